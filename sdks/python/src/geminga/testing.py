"""Helps to test an asyncio application: `received` makes a message without a server, and `standalone` starts one.

`geminga.sync.testing` is the same without asyncio.

```python
message = testing.received("not an order", key="customer-7")
await handle(message)
assert testing.outcome(message) == testing.Rejected("no order")
```
"""

import asyncio
from collections.abc import Callable, Generator
from types import TracebackType
from typing import Any, Self, Unpack

from ._client import Client
from ._container import start_container
from ._files import File
from ._message import Received
from ._recording import Accepted, Fields, GivenBack, Recorded, Rejected, Released, construct, outcome, replies
from ._records import Data, Headers
from ._standalone import Running, StartFailed, start_process

__all__ = [
    "received", "outcome", "replies", "Accepted", "Released", "GivenBack", "Rejected",
    "standalone", "container", "Standalone", "StartFailed",
]  # fmt: skip


class _Received(Recorded, Received):
    __slots__ = ()


def received(
    value: Data | None,
    *,
    key: Data | None = None,
    headers: Headers | None = None,
    attempt: int = 1,
    **more: Unpack[Fields],
) -> Received:
    """A message as a consumer would receive it. Its settles and replies succeed: see `outcome` and `replies`.

    Its other attributes are keywords too, such as `topic`, `offset` and `subject`. No transaction takes it.
    """
    return construct(_Received, value, key, headers, attempt, **more)


def _stop_unused(starting: asyncio.Future[Running]) -> None:
    if starting.exception() is None:
        starting.result().stop()


class Standalone:
    """A server for a test. `async with` or `await` starts it and waits until it is ready, or raises `StartFailed`."""

    address: str
    """Its address, for a `Client`."""
    client: Client
    """A client of this server."""

    def __init__(self, start: Callable[[], Running]) -> None:
        self._start = start
        self._running: Running | None = None

    async def _open(self) -> Self:
        if self._running is None:
            starting = asyncio.get_running_loop().run_in_executor(None, self._start)
            try:
                running = await asyncio.shield(starting)
                self.address, self.client = running.address, await Client(running.address)
            except BaseException:
                if starting.done():
                    _stop_unused(starting)
                else:
                    starting.add_done_callback(_stop_unused)
                raise
            self._running = running
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self._open().__await__()

    async def __aenter__(self) -> Self:
        return await self._open()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if (running := self._running) is not None:
            try:
                await self.client.__aexit__(kind, error, trace)
            finally:
                await asyncio.to_thread(running.stop)

    async def close(self) -> None:
        """Closes `client`, stops the server and deletes its data. Without this call it runs until the process exits."""
        await self.__aexit__(None, None, None)


def standalone(*, executable: File | None = None, resources: str | None = None) -> Standalone:
    """`geminga standalone` on free loopback ports and a temporary directory. It serves the SDKs and REST.

    The default `executable` is the variable `GEMINGA_EXECUTABLE`, or else `geminga` on the `PATH`. It inherits no
    `GEMINGA_` variable. `resources` is the text of a file for `geminga apply`, with what to create first.
    """
    return Standalone(lambda: start_process(executable, resources))


def container(image: str | None = None, *, resources: str | None = None) -> Standalone:
    """As `standalone`, in a container. It needs `geminga[testcontainers]`.

    The default `image` is the variable `GEMINGA_IMAGE`, or else `geminga:VERSION` with the version of this package.
    """
    return Standalone(lambda: start_container(image, resources))
