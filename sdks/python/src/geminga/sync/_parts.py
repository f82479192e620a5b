"""Blocking producers, consumers, readers and messages."""

from collections.abc import Callable
from time import monotonic
from types import TracebackType
from typing import Any, Self

from .. import _consumer, _message, _producer
from .._exit import wait_or_report
from .._gathering import BatchLimits, batch, blocked, one
from .._inbox import Ended
from .._message import Held, Message, held_by
from .._names import no_timedelta
from .._outbox import Blocked, Receipt
from .._pending import Outcome, Pending
from .._pool import Pool
from .._records import Data, Headers
from .._runtime import runtime
from .._session import Part, close_timeout
from .._settles import ACCEPT, ACCEPT_UP_TO, Ask


class Received(Held):
    """A message that this consumer holds until it settles it.

    Each method waits until its effect is durable; with `wait=False` it returns the pending result instead.
    `with message` accepts it, or releases it with a backoff if the block raises, and does not wait.
    """

    __slots__ = ()

    def _ask(self, ask: Ask, wait: bool) -> Pending[None]:
        pending = self._settle(ask)
        if wait:
            pending.result()
        return pending

    def accept(self, *, wait: bool = True) -> Pending[None]:
        """Acknowledges the message, so that it is not redelivered."""
        return self._ask(ACCEPT, wait)

    def accept_up_to(self, *, wait: bool = True) -> Pending[None]:
        """Acknowledges the message and all before it in its segment (exclusive and failover subscriptions)."""
        return self._ask(ACCEPT_UP_TO, wait)

    def release(self, delay: float | None = None, *, reason: str = "", wait: bool = True) -> Pending[None]:
        """Nacks the message: it is redelivered after `delay` seconds or the subscription's backoff. Uses an attempt.

        If that was the last attempt, the dead letter carries the first 256 bytes of `reason`.
        """
        return self._ask(_message.release(delay, reason), wait)

    def give_back(self, delay: float = 0, *, wait: bool = True) -> Pending[None]:
        """Returns the message without using an attempt: it is redelivered to any consumer after `delay` seconds."""
        return self._ask(_message.give_back(delay), wait)

    def reject(self, reason: str = "", *, wait: bool = True) -> Pending[None]:
        """Sends the message to the dead-letter topic."""
        return self._ask(_message.reject(reason), wait)

    def extend(self, time: float = 0, *, wait: bool = True) -> Pending[None]:
        """Extends the lease to `time` seconds from now; 0 means the subscription's lease."""
        return self._ask(_message.extend(time), wait)

    def reply(self, value: Data | None, *, key: Data | None = None, headers: Headers | None = None) -> bool:
        """Replies to a request. Returns False if nobody waits for it any more. It does not settle the message."""
        return runtime.block(self._reply(value, key, headers))

    def __enter__(self) -> Received:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._leave_block(error)


class _Opened:
    def __init__(self, part: Part) -> None:
        self._part = runtime.block(part.__aenter__())

    def close(self, timeout: float | None = None) -> None:
        """Waits until all that was sent or settled is answered, or for `timeout` seconds."""
        runtime.block_closing(self._part.close(timeout))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._part._core.on_block_left(error)
        self.close(close_timeout(kind))


class Producer(_Opened):
    """Publishes to one topic. Messages with the same key are stored in the order of the calls."""

    def __init__(self, producer: _producer.Producer) -> None:
        super().__init__(producer)
        self._outbox, self.topic = producer._outbox, producer.topic

    def send(
        self,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        event_time_ms: int | None = None,
        deliver_at_ms: int | None = None,
        subject: str | None = None,
        priority: int = 0,
        ttl: float | None = None,
        segment: int | None = None,
        expected_offset: int | None = None,
    ) -> Receipt:
        """Publishes a message and waits until it is stored, as `geminga.Producer.send`."""
        sent = self._outbox.put(
            value, key, headers, event_time_ms, deliver_at_ms, segment, expected_offset, None, subject, priority, ttl
        )
        return (self._wait_for_space(sent) if isinstance(sent, Blocked) else sent).result()

    def enqueue(
        self,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        event_time_ms: int | None = None,
        deliver_at_ms: int | None = None,
        subject: str | None = None,
        priority: int = 0,
        ttl: float | None = None,
        segment: int | None = None,
        expected_offset: int | None = None,
    ) -> Pending[Receipt]:
        """As `send`, but waits only for space in the producer's buffer, and returns the pending receipt."""
        sent = self._outbox.put(
            value, key, headers, event_time_ms, deliver_at_ms, segment, expected_offset, None, subject, priority, ttl
        )
        pending = self._wait_for_space(sent) if isinstance(sent, Blocked) else sent
        if runtime.caller_must_wait:
            wait_or_report(self._outbox.on_exit())
        return pending

    def _wait_for_space(self, blocked: Blocked) -> Pending[Receipt]:
        try:
            blocked.block(blocked.deadline - monotonic())
        finally:
            self._outbox.withdraw(blocked)
        return blocked.taken()

    def flush(self) -> None:
        """Waits until every message queued so far has succeeded or failed, as `geminga.Producer.flush`."""
        for unanswered in self._outbox.flush():
            unanswered.block()
        self._outbox.report_unobserved()


class _Source[M: Message](_Opened):
    _kind: type[M]
    _settles = False

    def __init__(self, source: _consumer.Source[Any]) -> None:
        super().__init__(source)
        self._inbox, self.topic = source._inbox, source.topic

    @property
    def segments(self) -> list[int]:
        """The segments that it reads."""
        return self._inbox.segments()

    def receive(self, timeout: float | None = None) -> M:
        """Returns the next message. Raises TimeoutError after `timeout` seconds."""
        if timeout is not None and type(timeout) is not float:
            no_timedelta("timeout", timeout)
        if isinstance(taken := self._inbox.take(self._kind), Outcome):
            taken = blocked(one(self._inbox, self._kind, timeout))
        if self._settles:
            taken._consumer = self
        return taken

    def stop(self) -> None:
        """Stops delivery: iteration and `run` end. Received messages can be settled until `close`.

        It returns at once, and may be called from a signal handler or any thread.
        """
        self._inbox.stop()

    def __iter__(self) -> _Source[M]:
        return self

    def __next__(self) -> M:
        try:
            return self.receive()
        except Ended:
            raise StopIteration from None


class Consumer(_Source[Received]):
    """Consumes a subscription. Closing it ends iteration and returns unsettled messages to the broker."""

    _kind, _settles = Received, True

    def run(self, handler: Callable[[Received], object], *, concurrency: int = 16, stop_timeout: float = 30) -> None:
        """As `geminga.Consumer.run`, in `concurrency` threads.

        Ctrl-C is a `stop`, and is raised when the handlers have finished. A handler that is still running after
        `stop_timeout` is left behind, and does not keep the process from exiting. Threads cannot be cancelled, so a
        long handler should check `message.is_overdue`.
        """
        Pool(self._inbox, Received, concurrency, stop_timeout).run_threads(handler)

    def receive_batch(self, messages_max: int, wait: float, *, timeout: float | None = None) -> list[Received]:
        """Returns 1 to `messages_max` messages, as `geminga.Consumer.receive_batch`."""
        return held_by(self, blocked(batch(self._inbox, Received, BatchLimits.of(messages_max, wait), timeout)))

    def run_batches(
        self, handler: Callable[[list[Received]], object], messages_max: int, wait: float, *, stop_timeout: float = 30
    ) -> None:
        """As `geminga.Consumer.run_batches`, in a thread. It stops as `run` does."""
        pool = Pool(self._inbox, Received, 1, stop_timeout, BatchLimits.of(messages_max, wait))
        pool.run_threads(lambda messages: handler(list(messages)))  # the handler may change its list

    @property
    def active_segments(self) -> list[int]:
        """The segments that deliver to this consumer; on a failover subscription it is a standby for the others."""
        return self._inbox.segments(only_active=True)


class Reader(_Source[Message]):
    """Reads the messages of a topic without a subscription, as `geminga.Reader`."""

    _kind = Message
