"""The publish streams of one segment: batches within the credit, receipts, and resending after a reconnect."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING

from ._batcher import Batch, Batcher, Batching
from ._chain import Chain
from ._connections import Connections
from ._errors import GemingaError, Indeterminate, NotSent, Refused, Retry, Unavailable
from ._layout import Layout, Table
from ._line import FEATURE_LEVEL, Line
from ._queues import NO_TTL, QUEUES_LEVEL, needs_upgrade
from ._records import Compression, compress, split
from ._runtime import runtime
from ._status import in_stream
from ._unpack import remove_records
from .reasons import InvalidRequest, LayoutChanged, OutOfSequence, ProducerExpired, ProducerFenced, UnexpectedFrame
from .v1.common_pb2 import PAYLOAD_FORMAT_NATIVE, Record, Route
from .v1.publisher_pb2 import AccessMode, BatchRefused, OpenPublish, Ping, PublishFrame, PublishReply

if TYPE_CHECKING:
    from ._instruments import Operation

_OWED_MAX = 120.0  # a server that lives may hold answers back, as for a rate limit, but no longer
_SEQUENCE_END = 1 << 62
_LEVEL_AGE_MAX = 10.0  # a stream of this age is replaced if a message fails by its feature level or a lost schema


@dataclass(frozen=True)
class Publishing:
    """State shared by all segments of a producer."""

    topic: str
    name: str
    batching: Batching
    compression: Compression | None
    access: AccessMode
    create_topic: bool
    heartbeat: float
    sends: Operation | None = None
    """The metrics, if there is a provider."""


class StreamNumbers:
    """Servers take only rising ones. A name outlives processes, so it counts from the wall clock, right or not."""

    def __init__(self, named: bool) -> None:
        self.first = max(time.time_ns() // 1000, 1) if named else 1
        self.opened = False

    def above(self, last: int) -> int | None:
        """The value to start with when the server has seen `last`; None if that is a newer producer."""
        if last >= self.first:
            if self.opened or last >= 1 << 63:
                return None
            self.first = last + (1 << 20)  # what the former one still has on its way stays below
        return self.first


def _outcome(batch: Batch, error: GemingaError) -> GemingaError:
    return Indeterminate(f"it may or may not be stored: {error}") if batch.uncertain else error


class PublishLine(Line[PublishReply]):
    method = "/geminga.v1.Publisher/PublishStream"
    reply = PublishReply

    def __init__(
        self,
        connections: Connections,
        layout: Layout,
        segment: int,
        lock: threading.Lock,
        settings: Publishing,
        numbers: StreamNumbers,
        answer: Callable[[Batch, GemingaError | None], None],
        routed_by: Table,
        reroute: Callable[[PublishLine, list[Batch]], None],
    ) -> None:
        super().__init__(connections, layout, segment, settings.heartbeat, lock)
        self._settings, self._numbers, self._answer = settings, numbers, answer
        self.operation = settings.sends
        self.routed_by, self._reroute = routed_by, reroute
        """The layout by which keys came here. After a split it lags, until the waiting messages are routed again."""
        self.batcher, self._chain = Batcher(segment, settings.batching), Chain()
        self.feature_level = 1
        self._opened_at = 0.0
        self.fenced: GemingaError | None = None
        self.closing = False
        self._resume_token = b""
        self._held_epoch: int | None = None
        self._stream_number: int | None = None
        self._has_opened = self._open_unanswered = self._follows_invalid = False
        self._granted_batches = self._granted_bytes = self._sent_batches = self._sent_bytes = 0
        self._hold_until = 0.0
        self._owed_since = inf
        self.trouble: GemingaError | None = None
        """The reason why nothing was stored since the last receipt."""

    def wants_stream(self) -> bool:
        return bool(self._chain or self.batcher.batches)

    def open_frame(self, route: Route) -> PublishFrame:
        self.layout.follow()
        if self._open_unanswered:
            # That open may have been granted: our own later epoch must not count as another producer's.
            self._held_epoch = None
        settings, number = self._settings, self._stream_number or self._numbers.first
        self._stream_number, self._open_unanswered = number + 1, True
        return PublishFrame(
            open=OpenPublish(
                topic=settings.topic,
                segment=self.segment,
                layout_epoch=self.layout.table.epoch,
                producer_name=settings.name,
                resume_token=self._resume_token,
                stream_number=number,
                route=route,
                access=settings.access,
                held_epoch=self._held_epoch,
                heartbeat_ms=self.heartbeat_ms,
                feature_level=FEATURE_LEVEL,
                topic_must_exist=not settings.create_topic,
            )
        )

    def on_opened(self, reply: PublishReply, now: float) -> None:
        opened = reply.opened
        if opened.last_persisted_sequence >= _SEQUENCE_END:
            self.fail(UnexpectedFrame("the server names a sequence that no producer reaches"), now)
            return
        for batch in self._chain.on_opened(opened.last_persisted_sequence):
            self.trouble = None
            self._answer(batch, None)  # where it is stored was in the receipt that got lost
        self.feature_level, self._resume_token = opened.feature_level, opened.resume_token
        self._held_epoch = opened.producer_epoch or None
        self._opened_at = now
        self._has_opened = self._numbers.opened = True
        self._open_unanswered = False
        self._granted_batches, self._granted_bytes = opened.granted_batches, opened.granted_bytes
        self._sent_batches = self._sent_bytes = 0
        self._hold_until = 0.0

    def on_frame(self, kind: str, reply: PublishReply, now: float) -> None:
        if kind != "pong":
            self._owed_since = inf
        if kind == "receipt":
            self.backoff.reset()
            self.trouble = None
            if batch := self._chain.on_stored(reply.receipt.hi_sequence):
                batch.receipt = reply.receipt
                self._answer(batch, None)
        elif kind == "credit":
            self._granted_batches = max(self._granted_batches, reply.credit.granted_batches)
            self._granted_bytes = max(self._granted_bytes, reply.credit.granted_bytes)
        elif kind == "refused":
            self._on_refused(reply.refused, now)

    def _on_refused(self, refused: BatchRefused, now: float) -> None:
        error = in_stream(refused.reason, refused.message, refused.retry_safe)
        if isinstance(error, ProducerFenced | ProducerExpired):
            self.fail(error, now)
            return
        if isinstance(error, LayoutChanged):
            self._chain.on_stale(refused.hi_sequence)
        self._follows_invalid = refused.HasField("record") or (self._follows_invalid and self._chain.is_refused)
        if refused.HasField("record") and self._remove_invalid(refused, error):
            return
        for_good = error.retry is Retry.NEVER
        # A pause for each invalid message would let the valid ones time out.
        is_innocent = self._follows_invalid and isinstance(error, OutOfSequence)
        if batch := self._chain.on_refused(refused.hi_sequence, refused.pushed_sequence, for_good):
            self._fail_all([batch], error)
        elif not for_good and not is_innocent:
            if self.operation is not None:
                self.operation.on_retry(error)
            self._note_trouble(error)
            if now >= self._hold_until:
                self._hold_until = now + self.backoff.pause()

    def _note_trouble(self, error: GemingaError) -> None:
        """The server's last refusal says more than a silence, or than the refusals of the batches behind it."""
        if not isinstance(self.trouble, Refused) or (isinstance(error, Refused) and type(error) is not OutOfSequence):
            self.trouble = error

    def _remove_invalid(self, refused: BatchRefused, error: GemingaError) -> bool:
        """Fails one message, so that the rest of its batch is sent again. False if they must share one outcome."""
        batch = self._chain.in_flight(refused.hi_sequence)
        if batch is None or batch.work is not None or error.retry is not Retry.NEVER or refused.record >= batch.count:
            return False
        self._fail_some(batch, {refused.record: error})
        if self._chain.on_refused(refused.hi_sequence, refused.pushed_sequence, for_good=not batch.count):
            self._answer(batch, None)
        return True

    def _fail_some(self, batch: Batch, errors: Mapping[int, GemingaError]) -> None:
        """Fails the messages at these places."""
        if not batch.removed:
            runtime.log(logging.WARNING, "a message for %s failed: %s", self._settings.topic, errors[min(errors)])
        remove_records(batch, errors, self._settings.compression)
        batch.removed += [(place, _outcome(batch, errors[place])) for place in sorted(errors, reverse=True)]

    def _withhold(self) -> bool:
        """Fails the next batch's messages that name a lost schema, if any. A transaction's batch fails as a whole."""
        schemas = self.connections.schemas
        if not schemas.lost or (batch := self._chain.sendable) is None:
            return False
        assert batch.frame is not None
        errors = (schemas.refuse(self._settings.topic, Record.FromString(body)) for body in split(batch.frame.batch))
        refused = {place: error for place, error in enumerate(errors) if error}
        if refused and (batch.work is not None or len(refused) == batch.count):
            self._fail_all([self._chain.skip()], refused[min(refused)])
        elif refused:
            self._fail_some(batch, refused)
        return bool(refused)

    def _renew(self, now: float) -> bool:
        """Replaces the stream once its batches are answered. False if it is too new for that."""
        if is_due := now >= self._opened_at + _LEVEL_AGE_MAX:
            self.leave_by = now + _LEVEL_AGE_MAX
        return is_due

    def on_left(self) -> None:
        self._chain.on_broken()
        self._owed_since = inf

    def on_failed(self, error: GemingaError, was_open: bool, retry_at: float) -> None:
        if isinstance(error, Refused) and error.retry is Retry.SAFE:
            self._open_unanswered = False
        if isinstance(error, ProducerFenced) and not self._has_opened:
            last = error.details.get("stream_number", "")
            if last.isdecimal() and (number := self._numbers.above(int(last[:30]))):
                self._stream_number = number
                return
        if isinstance(error, ProducerExpired):
            self._resume_token = b""
            self._fail_all(self._chain.take_uncertain(), error)
        elif error.retry is Retry.NEVER:
            self.give_up(error)
        else:
            self._note_trouble(error)

    def give_up(self, error: GemingaError) -> None:
        """Everything that waits fails. The next message tries again from the start, unless we are fenced."""
        if isinstance(error, ProducerFenced):
            self.fenced = error
        self._resume_token, self._held_epoch = b"", None
        self._fail_all(self._chain.expire(inf) + self.batcher.expire(inf), error)

    def _fail_all(self, batches: Iterable[Batch], error: GemingaError) -> None:
        count = 0
        for batch in batches:
            count += batch.count if batch.work is None else 0  # a transaction reports its own failure
            self._answer(batch, _outcome(batch, error))
        if count:
            runtime.log(logging.WARNING, "%d messages for %s failed: %s", count, self._settings.topic, error)

    def say_ping(self, now: float) -> None:
        self.send(PublishFrame(ping=Ping()), now)

    def work(self, now: float) -> float:
        if now >= min(self._chain.deadline, self.batcher.deadline):
            because = f": {self.trouble}" if self.trouble else ""
            late = NotSent(f"not confirmed within {self._settings.batching.timeout:g} s{because}")
            self._fail_all(self._chain.expire(now) + self.batcher.expire(now), late)
        if self.is_open and self.leave_by != inf and self._chain.idle:
            self.move_on(now)
        elif now >= self._owed_since + _OWED_MAX:
            self.fail(Unavailable("the server has stopped answering pending requests"), now)
        self._follow_layout()
        due = self._pump(now)
        if self.stream is not None and self.is_open:
            owes = not self._chain.idle or (self.wants_stream() and not self._has_credit())
            self._owed_since = min(self._owed_since, now) if owes else inf
            self.stream.set_busy(not self._chain.idle)
        if self.closing and not self.wants_stream():
            self.end(None, now)
        return min(due, self._chain.deadline, self.batcher.deadline, self._owed_since + _OWED_MAX)

    def _follow_layout(self) -> None:
        """Batches carry the old epoch until none may be stored: each is stored before the cut, or refused."""
        table = self.layout.table
        if table.ranges.get(self.segment) == self.routed_by.ranges.get(self.segment):
            self.routed_by = table
        elif self._chain.is_unstored:
            self.routed_by, self._hold_until = table, 0.0
            self._reroute(self, self._chain.expire(inf) + self.batcher.expire(inf))

    def _has_credit(self) -> bool:
        # A batch may begin while any byte is left: it cannot be cut, and must not wait for ever.
        return self._sent_batches < self._granted_batches and self._sent_bytes < self._granted_bytes

    def _pump(self, now: float) -> float:
        if now < self._hold_until:
            return self._hold_until
        while self.has_capacity and self.leave_by == inf and self._has_credit() and runtime.unpaused.is_set():
            if self._chain.wants_more:
                # Cut only what can be sent: a longer wait makes larger batches.
                batch = self.batcher.cut(now, self._chain.idle)
                if batch is None:
                    return self.batcher.ripe_at
                self._seal(batch, now)
            elif skipped := self._chain.skip_failed():
                self._answer(skipped, NotSent("its transaction has failed"))
            elif self._withhold():
                if self._renew(now):  # a new stream asks the cluster again
                    return now
            elif sending := self._chain.send():
                prev, batch = sending
                assert batch.frame is not None
                batch.frame.batch.prev_sequence = prev
                if batch.frame.batch.index.has_key and not batch.is_pinned and self.routed_by.ranges:
                    batch.frame.batch.layout_epoch = self.routed_by.epoch
                self.send(batch.frame, now)
                self._sent_batches += 1
                self._sent_bytes += batch.size
            else:
                break
        return inf

    def _seal(self, batch: Batch, now: float) -> None:
        if batch.needs_queues and self.feature_level < QUEUES_LEVEL:
            self._fail_all([batch], needs_upgrade("a priority or a TTL"))
            self._renew(now)  # the level may have risen, and only a new stream reports it
            return
        if batch.has_more_headers and self.feature_level == 0:
            # Later servers judge by themselves; the first release would store them, and drop them in a dead letter.
            self._fail_all([batch], InvalidRequest("headers that repeat or are no text need a newer server"))
            return
        records, hashes, has_keys, times = zip(*batch.entries, strict=True)
        self._chain.push(batch, len(records))
        plain = b"".join(records)
        codec, payload = compress(plain, self._settings.compression)
        batch.entries, batch.size, batch.frame = [], len(payload), PublishFrame()
        frame = batch.frame.batch
        frame.lo_sequence, frame.hi_sequence, frame.count = batch.lo, batch.hi, len(records)
        frame.format, frame.codec, frame.uncompressed_size = PAYLOAD_FORMAT_NATIVE, codec, len(plain)
        frame.payload, frame.traceparent = payload, batch.traceparent
        frame.index.key_hash.extend(hashes)
        if any(has_keys):
            frame.index.has_key.extend(has_keys)
        if any(times):
            frame.index.deliver_at_ms.extend(times)
        if batch.schedules:
            schedules = [batch.schedules.get(place, (0, NO_TTL)) for place in range(len(records))]
            if any(priority for priority, _ in schedules):
                frame.index.priority.extend(priority for priority, _ in schedules)
            if any(ttl_ms != NO_TTL for _, ttl_ms in schedules):
                frame.index.ttl_ms.extend(ttl_ms for _, ttl_ms in schedules)
            batch.schedules = {}
        if batch.work is not None:
            frame.txn = batch.work.id
        if batch.expected_offset is not None:
            frame.expected_offset = batch.expected_offset
