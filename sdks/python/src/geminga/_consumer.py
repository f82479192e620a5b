"""The asyncio consumers and readers."""

import asyncio
from collections.abc import Awaitable, Callable

from ._gathering import BatchLimits, awaited, batch, one
from ._inbox import Ended, Inbox
from ._message import Message, Received, held_by
from ._names import no_timedelta
from ._pending import Outcome
from ._pool import Pool
from ._session import Part, Session

_TURN = 256  # messages handed out before other tasks get the loop


class Source[M: Message](Part):
    _kind: type[M]
    _settles = False

    def __init__(self, session: Session, inbox: Inbox, client: object, topic: str) -> None:
        super().__init__(session, inbox, client)
        self._inbox, self.topic = inbox, topic
        self._handed_out = 0

    @property
    def segments(self) -> list[int]:
        """The segments that it reads."""
        return self._inbox.segments()

    async def receive(self, timeout: float | None = None) -> M:
        """Returns the next message, or raises TimeoutError after `timeout` seconds. Cancelling loses no message."""
        if timeout is not None and type(timeout) is not float:
            no_timedelta("timeout", timeout)
        self._handed_out += 1
        if self._handed_out % _TURN == 0:
            await asyncio.sleep(0)
        if isinstance(taken := self._inbox.take(self._kind), Outcome):
            taken = await awaited(one(self._inbox, self._kind, timeout))
        if self._settles:
            taken._consumer = self
        return taken

    def stop(self) -> None:
        """Stops delivery: iteration and `run` end. Received messages can be settled until `close`.

        It returns at once, and may be called from a signal handler or any thread.
        """
        self._inbox.stop()

    def __aiter__(self) -> Source[M]:
        return self

    async def __anext__(self) -> M:
        try:
            return await self.receive()
        except Ended:
            raise StopAsyncIteration from None


class Consumer(Source[Received]):
    """Consumes a subscription. Closing it ends iteration and returns unsettled messages to the broker."""

    _kind, _settles = Received, True

    async def run(
        self, handler: Callable[[Received], Awaitable[object]], *, concurrency: int = 16, stop_timeout: float = 30
    ) -> None:
        """Calls the handler for each message, in up to `concurrency` tasks, until `stop` is called or a segment fails.

        Unless the handler has settled the message, returning accepts it, and an exception releases it and is logged.
        Handlers run concurrently for different segments (exclusive, failover), different keys (key-shared), or any
        messages (shared). After `stop` they have `stop_timeout` seconds; then they are cancelled, and `Indeterminate`
        is raised. Cancelling `run` cancels them at once. A cancelled handler costs its message no attempt.

        A failed message backs off. The handler runs in its message's OpenTelemetry context.

        A handler that outlasts its processing time is cancelled, and its attempt fails. If it still runs `stop_timeout`
        later, and the pool cannot go on without it, `Indeterminate` is raised: restart the process.

        Call `run` once per consumer, and do not mix it with `receive`. `close` waits for the accepts.
        """
        await Pool(self._inbox, Received, concurrency, stop_timeout).run_tasks(handler)

    async def receive_batch(self, messages_max: int, wait: float, *, timeout: float | None = None) -> list[Received]:
        """Returns 1 to `messages_max` messages, at the latest `wait` seconds after the first has arrived.

        Raises TimeoutError if none arrives within `timeout` seconds. Cancelling loses no message and uses no attempt.
        """
        await asyncio.sleep(0)
        return held_by(self, await awaited(batch(self._inbox, Received, BatchLimits.of(messages_max, wait), timeout)))

    async def run_batches(
        self,
        handler: Callable[[list[Received]], Awaitable[object]],
        messages_max: int,
        wait: float,
        *,
        stop_timeout: float = 30,
    ) -> None:
        """As `run`, for one batch of `receive_batch` at a time.

        Returning accepts the messages that the handler has not settled, and an exception releases them all.
        """
        pool = Pool(self._inbox, Received, 1, stop_timeout, BatchLimits.of(messages_max, wait))
        await pool.run_tasks(lambda messages: handler(list(messages)))  # the handler may change its list

    @property
    def active_segments(self) -> list[int]:
        """The segments that deliver to this consumer; on a failover subscription it is a standby for the others."""
        return self._inbox.segments(only_active=True)


class Reader(Source[Message]):
    """Reads the messages of a topic without a subscription, each once and in the order of its segment.

    For messages that cannot be decoded it raises Damaged, and continues after them on the next call.
    """

    _kind = Message
