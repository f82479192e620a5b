"""`geminga.testing` without asyncio.

```python
with testing.standalone() as server:
    server.client.producer("orders").send("hello")
```
"""

from types import TracebackType
from typing import Self, Unpack

from .._container import start_container
from .._files import File
from .._recording import Accepted, Fields, GivenBack, Recorded, Rejected, Released, construct, outcome, replies
from .._records import Data, Headers
from .._standalone import Running, StartFailed, start_process
from ._client import Client
from ._parts import Received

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
    """A message as a consumer would receive it, as `geminga.testing.received`."""
    return construct(_Received, value, key, headers, attempt, **more)


class Standalone:
    """A server for a test, which is ready. `with` closes it."""

    def __init__(self, running: Running) -> None:
        self._running = running
        self.address = running.address
        """Its address, for a `Client`."""
        try:
            self.client = Client(running.address)
            """A client of this server."""
        except BaseException:
            running.stop()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self.client.__exit__(kind, error, trace)
        finally:
            self._running.stop()

    def close(self) -> None:
        """Closes `client`, stops the server and deletes its data. Without this call it runs until the process exits."""
        self.__exit__(None, None, None)


def standalone(*, executable: File | None = None, resources: str | None = None) -> Standalone:
    """Starts a server and returns when it is ready, as `geminga.testing.standalone`. Raises `StartFailed`."""
    return Standalone(start_process(executable, resources))


def container(image: str | None = None, *, resources: str | None = None) -> Standalone:
    """As `standalone`, in a container: see `geminga.testing.container`."""
    return Standalone(start_container(image, resources))
