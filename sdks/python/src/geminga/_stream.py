"""One gRPC stream: frames go into a queue, replies come by callback. On the SDK's thread."""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable
from time import monotonic
from typing import NamedTuple

import grpc
from google.protobuf.message import DecodeError
from google.protobuf.message import Message as Proto

from ._connections import Connection, Connections, Interrupted
from ._errors import Closed, GemingaError, Unavailable
from ._held_schemas import TERM_HEADER
from ._names import Address
from ._runtime import log, runtime
from ._status import error_of
from .reasons import Internal
from .v1.publisher_pb2 import PublishFrame

_FRAMES_MAX = 16
_TAKEN_WITHIN = 5.0
_CONFIRMED_WITHIN = 20.0
_CLUSTER_HEADER = "geminga-cluster"


class Owner(NamedTuple):
    """A segment's owner, as a server of the cluster named it."""

    address: str
    cluster: str
    """The cluster that must answer there. Empty if the cluster is too old to say."""


class Stream[R: Proto]:
    """`on_end` comes once, with None for an orderly end. Nothing comes after `cancel`."""

    def __init__(
        self,
        connections: Connections,
        owner: Owner | None,
        method: str,
        first: Proto,
        reply: type[R],
        on_reply: Callable[[R], None],
        on_end: Callable[[GemingaError | None], None],
        on_capacity: Callable[[], None] = lambda: None,
        is_watch: bool = False,
    ) -> None:
        self._connections, self._reply, self._is_watch = connections, reply, is_watch
        self._on_reply, self._on_end, self._on_capacity = on_reply, on_end, on_capacity
        self._frames = deque([first.SerializeToString()])
        self._publishes_to = first.open.topic if isinstance(first, PublishFrame) else ""
        self._more = asyncio.Event()
        self._ends = is_watch
        self._over = False
        self._connection: Connection | None = None
        self._task = runtime.spawn(self._run(owner, method))

    @property
    def has_capacity(self) -> bool:
        return len(self._frames) < _FRAMES_MAX

    def send(self, frame: Proto) -> None:
        self._frames.append(frame.SerializeToString())
        self._more.set()

    def end(self) -> None:
        """Closes our side behind the last frame. To a consumer's server that says: gone for good."""
        self._ends = True
        self._more.set()

    def cancel(self, blame: GemingaError | None = None) -> None:
        if blame is not None and self._connection is not None:
            self._connections.blame(self._connection, blame)
        if not self._over:
            self._over = True
            self._task.cancel()

    def set_busy(self, busy: bool) -> None:
        if self._task in self._connections.users:
            self._connections.users[self._task] = busy

    async def _run(self, owner: Owner | None, method: str) -> None:
        error: GemingaError | None = None
        try:
            while not runtime.unpaused.is_set():
                await runtime.unpaused.wait()
            self._connections.users[self._task] = False
            await self._converse(owner, method)
        except asyncio.CancelledError:
            error = self._connection.why_cancelled() if self._connection else Interrupted("the process forked")
            if self._connections.closed:
                error = Closed("the client is closed")
        except grpc.aio.AioRpcError as status:
            error = error_of(status, self._connection.to if self._connection else None)
        except GemingaError as refusal:
            error = refusal.with_traceback(None)
        except DecodeError as damage:
            error = Unavailable(f"a frame of the server cannot be decoded: {damage}")
        except Exception as defect:
            log.exception("a stream failed")
            error = Internal(f"in the SDK: {defect!r}")
        self._connections.users.pop(self._task, None)
        if self._connection is not None:
            if error is not None and not self._over:
                self._connections.blame(self._connection, error)
            self._connections.give_back(self._connection)
            self._connection = None
        if not self._over:
            self._over = True
            self._on_end(error)

    async def _converse(self, owner: Owner | None, method: str) -> None:
        metadata = self._connections.credentials.metadata()
        self._connection = self._connections.take(owner.address if owner else None, self._is_watch)
        assert self._connection.channel is not None
        call: grpc.aio.StreamStreamCall[bytes, bytes] = self._connection.channel.stream_stream(method)(
            metadata=metadata
        )
        not_taken = runtime.loop.call_later(_TAKEN_WITHIN, self._on_not_taken)
        writer = None
        try:
            if owner and owner.cluster:
                await self._check_cluster(call, owner, self._connection.to)
                self._connection.is_verified = True
            writer = runtime.spawn(self._write(call, not_taken))
            if self._publishes_to and (term := (await call.initial_metadata()).get(TERM_HEADER)):
                await self._confirm_schemas(term)
            while isinstance(data := await call.read(), bytes) and not self._over:
                self._connection.on_heard()
                self._on_reply(self._reply.FromString(data))
        finally:
            not_taken.cancel()
            call.cancel()
            if writer is not None:
                writer.cancel()

    async def _confirm_schemas(self, term: str | bytes) -> None:
        if error := await self._connections.confirm_schemas(self._publishes_to, monotonic() + _CONFIRMED_WITHIN, term):
            raise error

    @staticmethod
    async def _check_cluster(call: grpc.aio.StreamStreamCall[bytes, bytes], owner: Owner, to: Address) -> None:
        """An owner's address may lead to any server, which gets a frame only after it has named the cluster.

        Any other answer counts as an owner that cannot be reached, so the next attempt is relayed.
        """
        headers = await call.initial_metadata()
        if headers.get(_CLUSTER_HEADER) == owner.cluster:
            return
        why = "the address leads to another cluster"
        try:
            if not headers:
                await call.read()  # the call has failed, and this says why
        except grpc.aio.AioRpcError as status:
            if isinstance(error := error_of(status, to), Unavailable):
                raise
            why = str(error)
        raise Unavailable(f"the owner at {owner.address} cannot be used: {why}")

    async def _write(self, call: grpc.aio.StreamStreamCall[bytes, bytes], not_taken: asyncio.TimerHandle) -> None:
        # If `call.write` meets a stream that the server has just ended, it puts INTERNAL in the place of the
        # server's status: a consumer that was replaced would come back. The method below it leaves the status alone.
        write = getattr(getattr(call, "_cython_call", None), "send_serialized_message", call.write)
        with contextlib.suppress(Exception, asyncio.CancelledError):  # why a write failed is what the reader hears
            await call.write(self._frames.popleft())
            not_taken.cancel()
            while True:
                while self._frames:
                    await write(self._frames.popleft())
                    if len(self._frames) == _FRAMES_MAX // 2:
                        runtime.loop.call_soon(self._on_capacity)
                if self._ends:
                    await call.done_writing()
                    return
                self._more.clear()
                await self._more.wait()

    def _on_not_taken(self) -> None:
        """gRPC queues a stream without a word when the connection has as many as its other end allows."""
        if self._connection is not None and not self._over:
            error = Unavailable("the connection does not take the stream")
            if self._connection.users > 1:
                self._connections.on_full(self._connection)
            self.cancel(error)
            self._on_end(error)
