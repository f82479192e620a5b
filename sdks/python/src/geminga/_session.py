"""State shared by a client and everything that it opens, and their opening and closing."""

import asyncio
from collections.abc import Coroutine, Generator
from types import TracebackType
from typing import Any, Protocol, Self

from google.protobuf.message import Message as Proto

from ._connections import Connections
from ._errors import Closed
from ._exit import Unconfirmed
from ._outbox import Outbox
from ._runtime import Job, runtime
from ._unobserved import Unobserved

_HURRY = 2.0  # for closing, when the block is left by Ctrl-C or cancellation


def close_timeout(leaving: type[BaseException] | None) -> float | None:
    return None if leaving is None or issubclass(leaving, Exception) else _HURRY


class Core(Protocol):
    """The side of a producer, consumer or reader that lives on the SDK's thread."""

    async def open(self, timeout: float) -> None: ...

    def on_block_left(self, error: BaseException | None) -> None: ...

    def refuse_more(self) -> None: ...

    async def close(self) -> None: ...

    def abort(self) -> None: ...


async def _within(timeout: float | None, closings: list[Coroutine[Any, Any, object]]) -> None:
    tasks = [runtime.spawn(closing) for closing in closings]
    try:
        if tasks:
            await asyncio.wait(tasks, timeout=timeout)
    finally:
        for task in tasks:
            task.cancel()


class Session:
    def __init__(self, connections: Connections, heartbeat: float, open_timeout: float) -> None:
        self.connections, self.heartbeat, self.open_timeout = connections, heartbeat, open_timeout
        self._cores: set[Core] = set()
        self.settles: set[Job[None]] = set()
        """Of pulled messages; closing waits for them."""
        self.held_epochs: dict[tuple[str, str], int] = {}
        """By namespace and transactional id. They are kept after fencing, so that the client stays fenced."""
        self.turns: dict[tuple[int, str, str], asyncio.Lock] = {}
        """By process, namespace and transactional id. An open transaction holds it, since a Begin would abort it."""
        self.unobserved = Unobserved()
        """Of the producers that the application has not closed itself."""
        self.closed = False
        runtime.senders.add(self)

    def on_exit(self) -> list[Unconfirmed]:
        return [Unconfirmed(job, 1, "settles of pulled messages") for job in list(self.settles) if not job.finished]

    def on_block_left(self, error: BaseException | None) -> None:
        self.unobserved.is_muted = error is not None
        for core in list(self._cores):
            core.on_block_left(error)

    def check(self) -> None:
        if self.closed:
            raise Closed("the client is closed")

    async def call[R: Proto](self, method: str, request: Proto, reply: type[R], wait: float = 0) -> R:
        """From any loop."""
        self.check()
        return await runtime.run(self.connections.call(method, request, reply, self.open_timeout + wait))

    async def open(self, core: Core) -> None:
        self.check()
        self._cores.add(core)
        await core.open(self.open_timeout)

    async def close_one(self, core: Core, timeout: float | None) -> None:
        await _within(timeout, [core.close()])
        core.abort()
        self.forget(core)

    async def close_dropped(self, core: Core) -> None:
        await self.close_one(core, None)
        self._keep_failures(core)

    def _keep_failures(self, core: Core) -> None:
        if isinstance(core, Outbox):
            core.unobserved.move_to(self.unobserved)

    def forget(self, core: Core) -> None:
        self._cores.discard(core)

    async def close(self, timeout: float | None) -> None:
        self.closed = True
        cores = list(self._cores)
        await _within(timeout, [*(core.close() for core in cores), *(job.wait() for job in list(self.settles))])
        for core in cores:
            core.abort()
            self._keep_failures(core)
        self._cores.clear()
        await self.connections.close()


class Part:
    """Opened by `async with` or `await`."""

    def __init__(self, session: Session, core: Core, client: object) -> None:
        self._session, self._core, self._client = session, core, client  # the client lives as long as its parts
        self._opening: Job[None] | None = None

    async def _open(self) -> Self:
        if self._opening is None:
            session, core = self._session, self._core
            self._opening = runtime.submit(session.open(core))
            runtime.when_dropped(self, lambda: runtime.spawn(session.close_dropped(core)))
        try:
            await self._opening
        except asyncio.CancelledError:
            runtime.submit(self._session.close_one(self._core, _HURRY))
            raise
        except Exception:
            await self.close(_HURRY)
            raise
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self._open().__await__()

    async def __aenter__(self) -> Self:
        return await self._open()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._core.on_block_left(error)
        await self.close(close_timeout(kind))

    async def close(self, timeout: float | None = None) -> None:
        """Waits until all that was sent or settled is answered, or for `timeout` seconds. It goes on if cancelled."""
        self._core.refuse_more()
        await runtime.submit(self._session.close_one(self._core, timeout))
