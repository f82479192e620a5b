"""The layout of a topic: read once before anything is routed, then kept current."""

import asyncio
from bisect import bisect_right
from collections.abc import Callable
from time import monotonic

from ._backoff import Backoff
from ._connections import Connections, Interrupted
from ._errors import Closed, GemingaError, Retry, Unavailable
from ._java_hash import pulsar_segment
from ._murmur2 import kafka_segment
from ._pending import Outcome
from ._runtime import runtime
from ._status import retry_after
from ._stream import Stream
from .reasons import InvalidRequest, LayoutChanged, SegmentNotFound
from .v1.common_pb2 import PARTITIONER_KAFKA, PARTITIONER_PULSAR, PARTITIONER_UNSPECIFIED
from .v1.discovery_pb2 import WatchReply, WatchRequest

_ANSWER_TIMEOUT = 15.0


class Table:
    """One answer of the server. It never changes, so any thread may read it."""

    def __init__(self, reply: WatchReply) -> None:
        self.epoch, self.topic_id = reply.layout.epoch, reply.topic_id
        self.cluster = reply.cluster
        self._partitioner = reply.layout.partitioner
        self.owners = {hint.segment: hint.address for hint in reply.owners if hint.address}
        self._ranges = sorted((info.keys.first, info.keys.last, info.segment) for info in reply.layout.segments)
        self._firsts = [first for first, _, _ in self._ranges]
        self.segments = [segment for _, _, segment in self._ranges]
        self.first_hashes = dict(zip(self.segments, self._firsts, strict=True))
        has_ranges = self._partitioner == PARTITIONER_UNSPECIFIED
        self.ranges = {segment: range(first, last + 1) for first, last, segment in self._ranges if has_ranges}
        """The hashes of the keys that each segment takes; empty under another partitioner."""
        self.splits = {info.segment: info.split for info in reply.layout.segments if info.HasField("split")}
        """The split that created each child."""
        self.last_cuts = {split.parent: split.cut for _, split in sorted(self.splits.items())}
        """The cut of each parent's last split."""

    def segment_of(self, key: bytes, key_hash: int) -> int:
        if self._partitioner == PARTITIONER_KAFKA and self.segments:
            return kafka_segment(key, len(self.segments))
        if self._partitioner == PARTITIONER_PULSAR and self.segments:
            return pulsar_segment(key, len(self.segments))
        if self._partitioner not in (PARTITIONER_UNSPECIFIED, PARTITIONER_KAFKA, PARTITIONER_PULSAR):
            raise InvalidRequest("the topic places keys by a partitioner of a later version: upgrade this client")
        return self.segment_of_hash(key_hash)

    def segment_of_hash(self, key_hash: int) -> int:
        at = bisect_right(self._firsts, key_hash) - 1
        if at < 0 or key_hash > self._ranges[at][1]:
            raise SegmentNotFound("no segment of the topic accepts this message")
        return self.segments[at]


class Layout:
    def __init__(
        self, connections: Connections, topic: str, action: str, subscription: str = "", table: Table | None = None
    ) -> None:
        self._connections, self._topic = connections, topic
        self._action, self._subscription = action, subscription  # so that a refusal names the grant that is missing
        self.table = table or Table(WatchReply())
        self._last = self.table
        """The server's last answer. If its epoch is lower, that broker lags, or a restore has lost a change."""
        self.listeners: list[Callable[[], None]] = []
        self._backoff = Backoff()
        self._first = Outcome()
        self._create = False
        self._trouble: GemingaError = Unavailable("the server did not send the topic's layout in time")
        self._stream: Stream[WatchReply] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._stopped = False

    async def read(self, create: bool, deadline: float) -> None:
        """Begins to watch, and waits for the first answer."""
        self._create = create
        self._watch()
        self._first.finish(None if await self._first.wait(deadline - monotonic()) else self._trouble)
        self._first.check()

    def follow(self) -> None:
        """Begins to watch, unless that has happened; the table at hand will do until there is news."""
        if not self._first.finished:
            self._first.finish()
            self._watch()

    def on_refused(self, error: GemingaError) -> None:
        """Adopts a layout with a lower epoch, once a server has refused a stream for the present one."""
        if isinstance(error, LayoutChanged | SegmentNotFound) and self.table is not self._last:
            self.table = self._last
            runtime.soon(self._tell)  # the caller holds a lock that listeners take

    def _tell(self) -> None:
        for listener in self.listeners:
            listener()

    def stop(self) -> None:
        self._stopped = True
        self._first.finish(Closed("closed while opening"))
        self._set_timer(None)
        if self._stream is not None:
            self._stream.cancel()

    def _set_timer(self, timer: asyncio.TimerHandle | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = timer

    def _watch(self) -> None:
        if self._stopped:
            return
        request = WatchRequest(
            topic=self._topic,
            create_if_missing=self._create,
            action=self._action,
            subscription=self._subscription,
            zone=self._connections.zone,
        )
        method = "/geminga.v1.Discovery/Watch"
        self._stream = Stream(
            self._connections, None, method, request, WatchReply, self._on_reply, self._on_end, is_watch=True
        )
        self._set_timer(runtime.loop.call_later(_ANSWER_TIMEOUT, self._on_silence))

    def _on_silence(self) -> None:
        error = Unavailable("the server did not send the topic's layout in time")
        if self._stream is not None:
            self._stream.cancel(error)
        self._on_end(error)

    def _on_reply(self, reply: WatchReply) -> None:
        if not reply.HasField("layout"):
            return
        self._set_timer(None)
        self._backoff.reset()
        self._create = False  # a topic that is deleted later stays so
        self._last = Table(reply)
        if reply.layout.epoch >= self.table.epoch or reply.topic_id != self.table.topic_id:
            self.table = self._last
        self._first.finish()
        self._tell()

    def _on_end(self, error: GemingaError | None) -> None:
        self._trouble = error = self._connections.verdict(error or Unavailable("the server ended the watch"))
        if isinstance(error, Closed) or (error.retry is Retry.NEVER and not self._first.finished):
            self._first.finish(error)
            self.stop()
        else:
            pause = 0 if isinstance(error, Interrupted) else self._backoff.pause(retry_after(error))
            self._set_timer(runtime.loop.call_later(pause, self._watch))
