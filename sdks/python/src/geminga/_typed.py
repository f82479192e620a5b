"""Typed values, for asyncio."""

import inspect
from collections.abc import Awaitable, Callable, Generator
from types import TracebackType
from typing import Any, Literal, Self, TypedDict, Unpack

from ._gathering import awaited
from ._message import Message, Received
from ._outbox import Receipt
from ._pending import Pending
from ._pool import NotAsync
from ._producer import Producer
from ._records import Compression, Data, Headers
from ._session import close_timeout
from ._transaction import Transaction
from ._values import Values, without_schema


class ProducerOptions(TypedDict, total=False):
    """Those of `Client.producer`."""

    name: str | None
    compression: Compression | None
    batch_bytes_max: int
    batch_messages_max: int
    linger: float
    message_timeout: float
    memory_bytes: int
    access: Literal["shared", "exclusive", "exclusive_with_fencing"]
    create_topic: bool


class MessageOptions(TypedDict, total=False):
    """Those of `Transaction.send`, apart from the headers."""

    key: Data | None
    event_time_ms: int | None
    deliver_at_ms: int | None
    subject: str | None
    priority: int
    ttl: float | None
    segment: int | None


class SendOptions(MessageOptions, total=False):
    """Those of `Producer.send`, apart from the headers."""

    expected_offset: int | None


class TypedProducer[T]:
    """Publishes values. Opening it registers their schema, and raises `IncompatibleSchema` if the subject refuses it.

    A value that does not fit its schema raises `InvalidRequest`, and nothing is sent.
    """

    def __init__(self, values: Values[T], producer: Producer) -> None:
        self._values = values
        self.untyped = producer
        """The producer that sends the encoded messages."""

    async def _open(self) -> Self:
        await self.untyped
        try:
            await awaited(self._values.register())  # not at the first send, which later ones could overtake meanwhile
        except BaseException as error:
            await self.untyped.close(close_timeout(type(error)))
            raise
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self._open().__await__()

    async def __aenter__(self) -> Self:
        return await self._open()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.untyped.__aexit__(kind, error, trace)

    async def send(self, value: T, *, headers: Headers | None = None, **options: Unpack[SendOptions]) -> Receipt:
        """Publishes a value and waits until it is stored, as `Producer.send`."""
        return await self.untyped.send(self._values.encode(value), headers=without_schema(headers), **options)

    async def enqueue(
        self, value: T, *, headers: Headers | None = None, **options: Unpack[SendOptions]
    ) -> Pending[Receipt]:
        """As `send`, but waits only for space in the producer's buffer, and returns the pending receipt."""
        return await self.untyped.enqueue(self._values.encode(value), headers=without_schema(headers), **options)

    async def send_in(
        self, transaction: Transaction, value: T, *, headers: Headers | None = None, **options: Unpack[MessageOptions]
    ) -> Pending[Receipt]:
        """As `Transaction.send`. A value that cannot be encoded leaves the transaction as it was."""
        encoded = self._values.encode(value)
        return await transaction.send(self.untyped, encoded, headers=without_schema(headers), **options)

    async def flush(self) -> None:
        """As `Producer.flush`."""
        await self.untyped.flush()

    async def close(self, timeout: float | None = None) -> None:
        """As `Producer.close`."""
        await self.untyped.close(timeout)


def _awaitable(handling: Awaitable[object]) -> Awaitable[object]:
    if not inspect.isawaitable(handling):
        raise NotAsync
    return handling


class Typed[T]:
    """The values of one topic, whose schema is in the subject `TOPIC-value`. Keep it, since it caches schemas."""

    def __init__(self, values: Values[T], producer: Callable[..., Producer]) -> None:
        self._values, self._producer = values, producer
        self.topic = values.topic

    def producer(self, **options: Unpack[ProducerOptions]) -> TypedProducer[T]:
        """Opens a producer of values, with the options of `Client.producer`."""
        return TypedProducer(self._values, self._producer(self.topic, **options))

    async def encode(self, value: T) -> bytes | None:
        """The value for any call that takes bytes, such as `prepare` or `request`. The first registers the schema."""
        await awaited(self._values.register())
        return self._values.encode(value)

    async def decode(self, message: Message) -> T:
        """The value of a consumer's or reader's message. Nothing is settled.

        Raises `Undecodable` if the value is at fault: reject the message. Any other error is the registry's, which is
        asked for the client's `open_timeout`: the value may be good, so try again later.
        """
        return await awaited(self._values.decode(message))

    def handler(self, handler: Callable[[T, Received], Awaitable[object]]) -> Callable[[Received], Awaitable[None]]:
        """A handler for `Consumer.run`, which calls this one with the value and its message.

        A message whose value cannot be decoded is rejected instead. If the registry does not give its schema, it is
        given back, which uses no attempt, and comes again after a second.
        """

        async def handle(message: Received) -> None:
            if decoded := await awaited(self._values.for_handler([message])):
                await _awaitable(handler(*decoded[0]))

        return handle

    def batch_handler(
        self, handler: Callable[[list[tuple[T, Received]]], Awaitable[object]]
    ) -> Callable[[list[Received]], Awaitable[None]]:
        """As `handler`, for `Consumer.run_batches`. It gets the messages that are not rejected, and never none."""

        async def handle(messages: list[Received]) -> None:
            if decoded := await awaited(self._values.for_handler(messages)):
                await _awaitable(handler(decoded))

        return handle
