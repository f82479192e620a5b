"""Typed values, without asyncio."""

from collections.abc import Callable
from types import TracebackType
from typing import Self, Unpack

from .. import _typed
from .._gathering import blocked
from .._message import Message
from .._outbox import Receipt
from .._pending import Pending
from .._records import Headers
from .._typed import MessageOptions, ProducerOptions, SendOptions
from .._values import Values, without_schema
from ._parts import Producer, Received
from ._transaction import Transaction


class TypedProducer[T]:
    """As `geminga.TypedProducer`."""

    def __init__(self, values: Values[T], producer: Producer) -> None:
        self._values = values
        self.untyped = producer
        """The producer that sends the encoded messages."""
        try:
            blocked(values.register())
        except BaseException:
            producer.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.untyped.__exit__(kind, error, trace)

    def send(self, value: T, *, headers: Headers | None = None, **options: Unpack[SendOptions]) -> Receipt:
        """Publishes a value and waits until it is stored, as `Producer.send`."""
        return self.untyped.send(self._values.encode(value), headers=without_schema(headers), **options)

    def enqueue(self, value: T, *, headers: Headers | None = None, **options: Unpack[SendOptions]) -> Pending[Receipt]:
        """As `send`, but waits only for space in the producer's buffer, and returns the pending receipt."""
        return self.untyped.enqueue(self._values.encode(value), headers=without_schema(headers), **options)

    def send_in(
        self, transaction: Transaction, value: T, *, headers: Headers | None = None, **options: Unpack[MessageOptions]
    ) -> Pending[Receipt]:
        """As `Transaction.send`. A value that cannot be encoded leaves the transaction as it was."""
        return transaction.send(self.untyped, self._values.encode(value), headers=without_schema(headers), **options)

    def flush(self) -> None:
        """As `Producer.flush`."""
        self.untyped.flush()

    def close(self, timeout: float | None = None) -> None:
        """As `Producer.close`."""
        self.untyped.close(timeout)


class Typed[T]:
    """As `geminga.Typed`."""

    def __init__(self, typed: _typed.Typed[T]) -> None:
        self._values, self._producer = typed._values, typed._producer
        self.topic = typed.topic

    def producer(self, **options: Unpack[ProducerOptions]) -> TypedProducer[T]:
        """Opens a producer of values, with the options of `Client.producer`."""
        return TypedProducer(self._values, Producer(self._producer(self.topic, **options)))

    def encode(self, value: T) -> bytes | None:
        """The value for any call that takes bytes, as `geminga.Typed.encode`."""
        blocked(self._values.register())
        return self._values.encode(value)

    def decode(self, message: Message) -> T:
        """The value of a consumer's or reader's message, as `geminga.Typed.decode`."""
        return blocked(self._values.decode(message))

    def handler(self, handler: Callable[[T, Received], object]) -> Callable[[Received], object]:
        """A handler for `Consumer.run`, as `geminga.Typed.handler`."""

        def handle(message: Received) -> object:
            decoded = blocked(self._values.for_handler([message]))
            return handler(*decoded[0]) if decoded else None

        return handle

    def batch_handler(
        self, handler: Callable[[list[tuple[T, Received]]], object]
    ) -> Callable[[list[Received]], object]:
        """A handler for `Consumer.run_batches`, as `geminga.Typed.batch_handler`."""

        def handle(messages: list[Received]) -> object:
            decoded = blocked(self._values.for_handler(messages))
            return handler(decoded) if decoded else None

        return handle
