"""The asyncio client."""

import os
import secrets
from collections.abc import Generator, Iterable, Sequence
from time import monotonic
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal

from . import _metrics
from . import _names as check
from ._admin import Admin
from ._batcher import Batching
from ._checker import Check, Checker
from ._connections import Connections
from ._consume_line import Consuming
from ._consumer import Consumer, Reader
from ._credentials import Credentials, Token
from ._errors import GemingaError, Unavailable
from ._files import File
from ._half import HalfProducer
from ._half_calls import HalfCalls
from ._inbox import Inbox
from ._message import Received
from ._outbox import Outbox
from ._producer import Producer
from ._publish_line import Publishing
from ._pull import Peeked, Pulled, peeked
from ._records import MESSAGE_BYTES_MAX, Compression, Data, Headers
from ._request import Reply, on_the_wire, send_request
from ._runtime import refuse_green_threads, runtime
from ._schemas import Schemas
from ._session import Session, close_timeout
from ._settings import (
    STARTS,
    Position,
    QueueSettings,
    Settings,
    Start,
    choice,
    position_on_the_wire,
    queue_on_the_wire,
    settings_on_the_wire,
)
from ._transaction import Transaction, TransactionCore
from ._typed import Typed
from ._values import Values
from ._window import Window
from .reasons import InvalidRequest
from .serde import Serde
from .v1 import publisher_pb2 as publisher
from .v1 import subscriber_pb2 as wire
from .v1.transactions_pb2 import BeginTransactionRequest

DEFAULT_SERVER = "http://127.0.0.1:8650"
_SUBSCRIBER = "/geminga.v1.Subscriber"
_WINDOW_BYTES = 8 * 1024 * 1024
_ACCESS = {
    "shared": publisher.ACCESS_MODE_SHARED,
    "exclusive": publisher.ACCESS_MODE_EXCLUSIVE,
    "exclusive_with_fencing": publisher.ACCESS_MODE_EXCLUSIVE_WITH_FENCING,
}


class _Default(float):
    """A value that the application has not chosen."""


_PROCESSING_TIME = _Default(300)


def _between(least: int, number: int, most: int) -> int:
    return max(least, min(int(number), most))


class Client:
    """The connections to one cluster. `async with` or `await` waits until a server answers. Times are in seconds.

    It and all that it opens may be used from any task, event loop and thread. A `token` that is a function is called
    for each call and stream on the SDK's thread, and must not block.

    Streams of a diskless topic go to brokers in the availability zone `zone`. Its default is the environment variable
    `GEMINGA_ZONE`, or else the zone of the configured server.
    """

    def __init__(
        self,
        servers: str | Sequence[str] = DEFAULT_SERVER,
        *,
        token: Token | None = None,
        token_file: File | None = None,
        ca_file: File | None = None,
        cert_file: File | None = None,
        key_file: File | None = None,
        server_name: str | None = None,
        heartbeat: float = 10,
        open_timeout: float = 30,
        zone: str | None = None,
    ) -> None:
        refuse_green_threads()
        texts = servers.split(",") if isinstance(servers, str) else servers
        addresses = [check.address(text.strip()) for text in texts if text.strip()]
        if len({address.tls for address in addresses}) != 1:
            raise Unavailable(f"{servers!r}: expected servers that all have https://, or none of them")
        credentials = Credentials(token, token_file, ca_file, cert_file, key_file, server_name)
        credentials.check(addresses[0].tls)
        heartbeat = check.seconds("heartbeat", heartbeat) and min(max(heartbeat, 1), 24 * 3600)
        connections = Connections(addresses, credentials, os.environ.get("GEMINGA_ZONE", "") if zone is None else zone)
        session = Session(connections, heartbeat, check.seconds("open_timeout", open_timeout))
        self._session = session
        runtime.when_dropped(self, lambda: runtime.spawn(session.close(None)))

    async def _connect(self) -> Client:
        self._session.check()
        await runtime.run(self._session.connections.reach(self._session.open_timeout))
        return self

    def __await__(self) -> Generator[Any, None, Client]:
        return self._connect().__await__()

    async def __aenter__(self) -> Client:
        return await self._connect()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._session.on_block_left(error)
        await self.close(close_timeout(kind))

    if not TYPE_CHECKING:  # so that a type checker refuses `with` too

        def __enter__(self):
            raise TypeError("geminga.Client is for asyncio: use `async with`, or `with geminga.sync.Client(...)`")

        def __exit__(self, kind, error, trace):
            """`with` looks for it before it enters."""

    async def close(self, timeout: float | None = None) -> None:
        """Aborts open transactions, closes producers, consumers and readers as their `close` does, and disconnects."""
        self._session.closed = True
        await runtime.submit(self._session.close(timeout))
        self._session.unobserved.report()

    @property
    def admin(self) -> Admin:
        """Administers tenants, namespaces, topics, subscriptions, dead letters and policies."""
        return Admin(self._session, self)

    def schemas(self, namespace: str = "public/default") -> Schemas:
        """The schema registry of a namespace. Keep the result, since it caches the schemas that it has read."""
        return Schemas(self._session, check.namespace_name(namespace), self)

    def typed[T](self, topic: str, serde: Serde[T]) -> Typed[T]:
        """Applies a serde to a topic, as in `typed("orders", serde.json(Order))`, to send and receive its values."""
        topic = check.topic_name(topic)
        return Typed(Values(self.schemas(topic.rpartition("/")[0]), topic, serde), self.producer)

    def producer(
        self,
        topic: str,
        *,
        name: str | None = None,
        compression: Compression | None = None,
        batch_bytes_max: int = 64 * 1024,
        batch_messages_max: int = 4096,
        linger: float = 0.001,
        message_timeout: float = 120,
        memory_bytes: int = 64 * 1024 * 1024,
        access: Literal["shared", "exclusive", "exclusive_with_fencing"] = "shared",
        create_topic: bool = True,
    ) -> Producer:
        """Opens a producer, which a newer one of the same `name` fences. `memory_bytes` limits unacknowledged sends."""
        if access == "exclusive_with_fencing" and name is None:
            raise InvalidRequest("exclusive access with fencing needs a producer name")
        if compression is not None:
            choice("compression", compression, dict.fromkeys(["lz4", "zstd"]))
        batching = Batching(
            bytes_max=_between(1, batch_bytes_max, MESSAGE_BYTES_MAX),
            messages_max=_between(1, batch_messages_max, 65_536),
            linger=min(check.seconds("linger", linger), 60),
            timeout=check.seconds("message_timeout", message_timeout),
        )
        settings = Publishing(
            topic=check.topic_name(topic),
            name="" if name is None else check.name("producer", name),
            batching=batching,
            compression=compression,
            access=choice("access", access, _ACCESS),
            create_topic=create_topic,
            heartbeat=self._session.heartbeat,
            sends=_metrics.operation("send", check.topic_name(topic)),
        )
        outbox = Outbox(self._session.connections, settings, check.unsigned("memory_bytes", memory_bytes))
        return Producer(self._session, outbox, self)

    def half_producer(
        self,
        topic: str,
        check: Check,
        *,
        check_after: float = 6,
        check_interval: float = 30,
        checks_max: int = 15,
        check_timeout: float = 30,
    ) -> HalfProducer:
        """Opens a producer of transactional messages, each published if and only if a local transaction commits.

        While it is open, `check` is called for the undecided messages of every producer of the topic, up to 16 at a
        time: `check_after` their prepare, and then every `check_interval`. After `checks_max` checks a message becomes
        a dead letter. An exception or no answer within `check_timeout` is logged, and counts as `Decision.UNKNOWN`.
        """
        calls = HalfCalls(self._session, topic, check_after)
        checker = Checker(calls, check, check_interval, checks_max, check_timeout)
        return HalfProducer(self._session, calls, checker, self)

    def consumer(
        self,
        topic: str,
        subscription: str,
        *,
        start: Start | None = None,
        settings: Settings | None = None,
        queue: QueueSettings | None = None,
        name: str | None = None,
        segments: Iterable[int] | None = None,
        window_messages: int | None = None,
        window_bytes: int | None = None,
        processing_time_max: float = _PROCESSING_TIME,
        create_topic: bool = False,
    ) -> Consumer:
        """Opens a consumer. `start` creates a missing subscription, with `settings` and `queue`.

        An existing one keeps its own: another type is an error, and any other difference is logged.

        The broker sends jobs as the application is free for them. With a window or `segments` the consumer prefetches
        instead, by default up to 20,000 messages and 8 MiB per segment.

        On shared types, a message's lease is extended for `processing_time_max` after it was handed out, and then runs
        out. On the other types it limits the handlers of `run` and `run_batches`, and only if you set it.
        """
        if (settings is not None or queue is not None) and start is None:
            raise InvalidRequest(
                'settings count only with a start: give start="earliest" or "latest", '
                "which moves no subscription that exists"
            )
        opening = wire.OpenConsume(
            topic=check.topic_name(topic),
            subscription=check.name("subscription", subscription),
            consumer_name=f"consumer-{secrets.token_hex(8)}" if name is None else check.name("consumer", name),
            create_at=None if start is None else choice("start", start, STARTS),
            settings=settings_on_the_wire(settings),
            queue=queue_on_the_wire(queue),
            reports_starts=True,
            short_deliveries=True,
        )
        consuming = Consuming(
            opening,
            Window.of(window_messages, _WINDOW_BYTES if window_bytes is None else window_bytes),
            self._session.heartbeat,
            check.seconds("processing_time_max", processing_time_max),
            is_worker=segments is None and window_messages is None and window_bytes is None,
            has_chosen_time=not isinstance(processing_time_max, _Default),
            receives=_metrics.operation("receive", opening.topic, subscription),
            settles=_metrics.operation("settle", opening.topic, subscription),
            processes=_metrics.operation("process", opening.topic, subscription),
        )
        inbox = self._inbox(consuming, segments, create_topic)
        return Consumer(self._session, inbox, self, opening.topic)

    def reader(
        self,
        topic: str,
        *,
        start: Position = "earliest",
        compacted: bool = False,
        filter: str = "",
        segments: Iterable[int] | None = None,
        window_messages: int = 20_000,
        window_bytes: int = _WINDOW_BYTES,
    ) -> Reader:
        """Opens a reader. With `compacted`, the compacted part of the log yields only each key's latest message.

        With a `filter`, it reads only the messages for which that condition is true.
        """
        opening = wire.OpenConsume(
            topic=check.topic_name(topic),
            consumer_name=f"reader-{secrets.token_hex(8)}",
            reader=position_on_the_wire(start),
            compacted=compacted,
            filter=filter,
        )
        window, receives = Window.of(window_messages, window_bytes), _metrics.operation("receive", opening.topic)
        consuming = Consuming(opening, window, self._session.heartbeat, receives=receives)
        inbox = self._inbox(consuming, segments, False)
        return Reader(self._session, inbox, self, opening.topic)

    def transaction(
        self, *, namespace: str = "public/default", timeout: float = 0, transactional_id: str = "", held: bool = True
    ) -> Transaction:
        """Begins a transaction, which may use any topic of the namespace's tenant.

        The server aborts it after `timeout` seconds; 0 means one minute, or the policy's limit if that is lower.
        While `held`, it also aborts it 5 seconds after this client has died or lost its connection.
        A `transactional_id` names this instance of a job, and has one transaction at a time: the next one waits,
        and raises `Busy` after the client's `open_timeout`. A client's first transaction with it aborts the open one
        of the previous holder, whose later ones raise `TxnFenced`.
        """
        request = BeginTransactionRequest(
            namespace=check.namespace_name(namespace),
            timeout_ms=check.millis("timeout", timeout),
            transactional_id=transactional_id,
            held=held,
        )
        return Transaction(self._session, TransactionCore(self._session, request), self)

    def _inbox(self, settings: Consuming, segments: Iterable[int] | None, create: bool) -> Inbox:
        return Inbox(self._session.connections, settings, None if segments is None else list(segments), create)

    async def pull(
        self,
        topic: str,
        subscription: str,
        *,
        messages_max: int = 100,
        bytes_max: int = 1024 * 1024,
        wait: float = 0,
        lease: float = 0,
        segment: int | None = None,
        name: str | None = None,
    ) -> list[Received]:
        """Pulls messages without a stream. Returns none after `wait` (at most 30 s).

        Their lease is not extended automatically. Messages of a cancelled call are redelivered when it expires.
        """
        request = wire.PullRequest(
            topic=check.topic_name(topic),
            subscription=check.name("subscription", subscription),
            segment=_segment(segment),
            consumer_name="" if name is None else check.name("consumer", name),
            messages_max=check.unsigned("messages_max", messages_max, 32),
            bytes_max=check.unsigned("bytes_max", bytes_max),
            wait_ms=min(check.millis("wait", wait), 30_000),
            lease_ms=check.millis("lease", lease),
        )
        receives, since = _metrics.operation("receive", request.topic, subscription), monotonic()
        try:
            answer = await self._session.call(f"{_SUBSCRIBER}/Pull", request, wire.PullResponse, request.wait_ms / 1000)
        except GemingaError as error:
            if receives is not None:
                receives.on_ended(since, error)
            raise
        messages = Pulled(self._session, request, answer, self).messages(answer, Received)
        if receives is not None:
            receives.on_ended(since, None, len(messages))
        return messages

    async def request(
        self,
        topic: str,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        subject: str | None = None,
        priority: int = 0,
        timeout: float = 30,
        needs_subscription: bool = False,
    ) -> Reply:
        """Publishes a message to an existing topic, and returns the first reply of a consumer.

        Raises `NoReply` after `timeout` (at most an hour), when the message also expires. After that error and after
        `Indeterminate`, a consumer may have processed the request. With `needs_subscription`, a topic without one
        raises `SubscriptionNotFound` at once.
        """
        self._session.check()
        message = on_the_wire(value, key, headers, subject, priority)
        topic, timeout = check.topic_name(topic), check.seconds("timeout", timeout)
        return await runtime.run(send_request(self._session.connections, topic, message, timeout, needs_subscription))

    async def seek(self, topic: str, subscription: str, to: Position, *, segment: int | None = None) -> dict[int, int]:
        """Moves a subscription, and revokes unsettled deliveries. Returns each segment's first unsettled offset."""
        request = wire.SeekRequest(
            topic=check.topic_name(topic),
            subscription=check.name("subscription", subscription),
            segment=_segment(segment),
            to=position_on_the_wire(to),
        )
        answer = await self._session.call(f"{_SUBSCRIBER}/Seek", request, wire.SeekResponse)
        return {place.segment: place.mark_delete_next for place in answer.segments}

    async def peek(
        self, topic: str, *, segment: int = 0, start: Position = "earliest", messages_max: int = 1
    ) -> Peeked:
        """Reads messages of one segment, without a subscription."""
        request = wire.PeekRequest(
            topic=check.topic_name(topic),
            segment=_segment(segment),
            messages_max=check.unsigned("messages_max", messages_max, 32),
        )
        position, skipped_to = getattr(request, "from"), 0
        position.CopyFrom(position_on_the_wire(start))
        while True:  # a long run of aborted messages takes several calls
            answer = await self._session.call(f"{_SUBSCRIBER}/Peek", request, wire.PeekResponse)
            if answer.deliveries or not skipped_to < answer.resume_offset < answer.stable_offset:
                return peeked(request.topic, segment, answer)
            position.offset = skipped_to = answer.resume_offset

    async def explain(
        self, topic: str, subscription: str, *, segment: int | None = None
    ) -> list[wire.SegmentExplained]:
        """Explains why the messages of a subscription are not being delivered."""
        request = wire.ExplainRequest(
            topic=check.topic_name(topic),
            subscription=check.name("subscription", subscription),
            segment=_segment(segment),
        )
        return list((await self._session.call(f"{_SUBSCRIBER}/Explain", request, wire.ExplainResponse)).segments)


def _segment(segment: int | None) -> int | None:
    return None if segment is None else check.unsigned("segment", segment, 32)
