"""The channels of one client, and single calls over them. All on the SDK's thread."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from math import inf
from time import monotonic
from typing import Any, NamedTuple

import grpc
from google.protobuf.message import DecodeError
from google.protobuf.message import Message as Proto

from ._backoff import Backoff
from ._credentials import Credentials
from ._errors import Closed, Damaged, GemingaError, Indeterminate, Refused, Retry, Unavailable
from ._failover import SLACK_LASTS, Slack, monitor
from ._held_schemas import HEALTH_CHECK, TERM_HEADER, HeldBack, HeldSchemas, Term
from ._names import Address, address
from ._runtime import runtime
from ._servers import Servers
from ._status import Distrusted, error_of, retry_after
from .admin.v1.admin_pb2 import SplitSegmentRequest
from .reasons import (
    AccessEnded,
    ConsumerExists,
    InboxGone,
    MetadataUnavailable,
    SchemaNotFound,
    ShuttingDown,
    Standby,
    Unauthenticated,
)
from .v1.half_pb2 import PrepareHalfRequest
from .v1.messages_pb2 import SendRequest
from .v1.schemas_pb2 import FindSchemaRequest, GetSchemaVersionRequest, RegisterSchemaRequest, SchemaVersion

_VersionRequest = RegisterSchemaRequest | FindSchemaRequest | GetSchemaVersionRequest

_STREAMS_MAX = 100  # proxies often allow few more
_STREAMS_LEAST = 16
_CONNECT_TIMEOUT = 4.0
_DIALS_APART = 0.25
_NOT_SERVING = b"\x08\x02"  # a health check's answer if the broker stops or has stepped aside
_NO_METHOD = "/grpc.health.v1.Health/Ping"
_NEVER_CONNECTED = ("failed to connect to all addresses", "DNS resolution failed", "errors resolving")
_OPTIONS: dict[str, int | str] = {
    "grpc.max_receive_message_length": 18 << 20,
    "grpc.use_local_subchannel_pool": 1,  # a channel is a connection
    "grpc.min_reconnect_backoff_ms": int(_CONNECT_TIMEOUT * 1000),  # despite its name, the time to connect
    "grpc.enable_retries": 0,
    "grpc.primary_user_agent": "geminga-python",
    "grpc.enable_http_proxy": 0,
    "grpc.service_config_disable_resolution": 1,
    "grpc.keepalive_time_ms": 10_000,
    "grpc.keepalive_timeout_ms": 10_000,
    "grpc.http2.ping_timeout_ms": 10_000,
    "grpc.http2.max_pings_without_data": 0,
    "grpc.http2.max_frame_size": 128 << 10,
    "grpc.http2.lookahead_bytes": 8 << 20,
}


def is_unsent(error: GemingaError) -> bool:
    """Whether a request that failed in this way was certainly not published."""
    if isinstance(error, Refused):
        return error.retry_safe or "not_sent" in error.details
    return isinstance(error, Distrusted | HeldBack) or any(sign in str(error) for sign in _NEVER_CONNECTED)


def _present_task() -> asyncio.Task[Any]:
    task = asyncio.current_task()
    assert task is not None
    return task


def _acts_twice(request: Proto) -> bool:
    """Whether a repeat would take effect again. Even a refusal may come after its effect."""
    return isinstance(request, SplitSegmentRequest) and not (request.HasField("at") or request.dry_run)


class Answer(NamedTuple):
    data: bytes
    term: Term
    """None unless it was asked for."""


class Interrupted(Unavailable):
    """We closed the connection ourselves, for a fork."""


class Moved(Unavailable):
    """A stream is silent, and the layout names another owner."""


class Connection:
    def __init__(self, to: Address, for_owner: bool, channel: grpc.aio.Channel, servers: Servers, slack: int) -> None:
        self.to, self._servers = to, servers
        self.for_owner = for_owner
        """It carries streams to their owner. Else it carries watches, calls and relayed streams."""
        self.channel: grpc.aio.Channel | None = channel
        self.tasks: dict[asyncio.Task[Any], bool] = {}
        """Its streams and calls, and whether each is a watch."""
        self.retired = False
        """It takes nothing new, and is closed behind its last user."""
        self.is_verified = False
        """Its owner has named the client's cluster."""
        self.heard_at, self.slack = -inf, Slack(slack)
        self.monitor: asyncio.Task[None] | None = None
        self._given_up: set[asyncio.Task[Any]] = set()

    @property
    def users(self) -> int:
        return len(self.tasks)

    def on_heard(self) -> None:
        if self.heard_at == -inf and not self.for_owner:
            self._servers.on_answered(self.to)
        self.heard_at = monotonic()

    async def probe(self) -> bool:
        """Makes a health check."""

        def check(channel: grpc.aio.Channel) -> Awaitable[bytes]:
            call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(HEALTH_CHECK)
            return call(b"")

        return await self._is_answered(check)

    async def ping(self) -> bool:
        """Sends only headers: a message would wait while a relay leaves the connection's flow-control window full."""
        return await self._is_answered(lambda channel: channel.stream_stream(_NO_METHOD)().read())

    async def _is_answered(self, call: Callable[[grpc.aio.Channel], Awaitable[object]]) -> bool:
        """Any answer will do, unless it says that the server cannot work."""
        if self.channel is None:
            return False
        try:
            if await call(self.channel) == _NOT_SERVING:  # if that is cancelled, so is the call
                return False
        except grpc.aio.AioRpcError as status:
            if isinstance(error_of(status), Unavailable | MetadataUnavailable | ShuttingDown):
                return False
        except asyncio.CancelledError:
            return False  # not raised: its traceback would keep the call alive
        self.on_heard()
        return True

    def on_replaced(self) -> None:
        """Another server has answered while this one was silent."""
        self.retired = True
        self.give_up([task for task, is_watch in self.tasks.items() if is_watch])

    def give_up(self, tasks: Sequence[asyncio.Task[Any]]) -> None:
        self._given_up.update(tasks)
        for task in tasks:
            task.cancel()

    def why_cancelled(self) -> Unavailable:
        """The error of the present task, whose stream or call the SDK has cancelled."""
        if asyncio.current_task() in self._given_up:
            return Unavailable(f"{self.to} is silent, and another server answers")
        return Interrupted("the process forked")

    async def close(self) -> None:
        channel, self.channel = self.channel, None
        if self.monitor is not None:
            self.monitor.cancel()
        if channel is not None:
            await channel.close()


class Connections:
    def __init__(self, servers: Sequence[Address], credentials: Credentials, zone: str = "") -> None:
        self.servers, self.credentials, self.zone = Servers(servers), credentials, zone
        self._streams_max = _STREAMS_MAX
        self._crowded = _STREAMS_MAX, -inf  # the users of a lost connection, and until when new ones get fewer
        self._own_names = False  # whether owners show certificates of their own names, not that of the first server
        self.schemas = HeldSchemas()
        self.closed = False
        self.on_fork()
        runtime.heirs.add(self)

    def on_fork(self) -> None:
        self._pool: list[Connection] = []
        self.users: dict[asyncio.Task[Any], bool] = {}
        """The tasks that touch gRPC, and whether each waits for an answer that a fork should let come."""

    def take(self, owner: str | None, for_watch: bool = False, server: Address | None = None) -> Connection:
        """A place for the present task's stream or call; `give_back` returns it."""
        if self.closed:
            raise Closed("the client is closed")
        to = address(owner)._replace(tls=self.servers.configured[0].tls) if owner else server
        most = self._streams_max
        if not owner:
            crowded, until = self._crowded
            most = (min(most, crowded) if monotonic() < until else most) - 1  # one is for the probe
        for connection in self._pool:
            fits = connection.for_owner == bool(owner) and to in (None, connection.to)
            if fits and not connection.retired and connection.users < most:
                break
        else:
            connection = self._connect(to, bool(owner))
            self._pool.append(connection)
        connection.tasks[_present_task()] = for_watch
        if not owner and (connection.monitor is None or connection.monitor.done()):
            connection.monitor = runtime.spawn(monitor(self, connection))
            self.users[connection.monitor] = False
            connection.monitor.add_done_callback(self.users.pop)
        return connection

    def _verified_owners(self) -> list[Address]:
        """They have named the client's cluster and still have a stream, so their addresses lead to that cluster now."""
        return [one.to for one in self._pool if one.is_verified and one.users and not one.retired]

    def _connect(self, to: Address | None, for_owner: bool = False, slack: int = 1) -> Connection:
        to = to or self.servers.next(self._verified_owners(), monotonic())
        runtime.on_dialled(self)
        return Connection(to, for_owner, self._dial(to, to not in self.servers.configured), self.servers, slack)

    async def find_other(self, timeout: float, slack: int, is_needed: Callable[[], bool]) -> bool:
        """Asks the next server on a new connection, which becomes the first choice if it answers while it is needed."""
        try:
            other = self._connect(None, slack=slack)
        except GemingaError:  # a certificate cannot be read
            return False
        asking = runtime.spawn(other.probe())
        try:
            await asyncio.wait([asking], timeout=timeout)
            if not (asking.done() and asking.result() and is_needed()):
                return False
            for idle in self._pool:
                idle.retired |= not idle.users
            self._sweep()
            self._pool.insert(0, other)
            return True
        finally:
            if other not in self._pool:
                asking.cancel()
                await other.close()

    def on_lost(self, connection: Connection) -> None:
        """Ends all that a silent connection carries, which closes it."""
        # gRPC also holds a probe back if the connection is full, and does not say so. The next one leaves space for it.
        if connection.users >= _STREAMS_LEAST:
            self._crowded = connection.users, monotonic() + SLACK_LASTS
        connection.give_up(list(connection.tasks))

    def _dial(self, to: Address, is_owner: bool) -> grpc.aio.Channel:
        options: dict[str, int | str] = dict(_OPTIONS)
        if not to.tls:
            return grpc.aio.insecure_channel(f"dns:///{to}", list(options.items()))
        if not (is_owner and self._own_names):
            host = self.servers.configured[0].host if is_owner else to.host
            options["grpc.ssl_target_name_override"] = self.credentials.server_name or host
        return grpc.aio.secure_channel(f"dns:///{to}", self.credentials.tls(), list(options.items()))

    def blame(self, connection: Connection, error: GemingaError) -> None:
        """After such an error the next attempt dials anew: at another server, with the certificate of the moment."""
        if connection.retired or isinstance(error, Interrupted | HeldBack):
            return
        if isinstance(error, Standby):
            self.servers.standby_at = monotonic()
        if isinstance(error, MetadataUnavailable | Standby):
            if connection.for_owner or not self.servers.leaves(connection.to, monotonic()):
                return
        elif isinstance(error, Moved) and not connection.for_owner:
            return  # a relay is silent because its owner is
        elif not isinstance(error, Unavailable | AccessEnded | ShuttingDown):
            return
        connection.retired = True
        if isinstance(error, Distrusted) and connection.to not in self.servers.configured:
            self._own_names = not self._own_names
        if not isinstance(error, AccessEnded):
            self.servers.shun(connection.to, monotonic())

    def verdict(self, error: GemingaError) -> GemingaError:
        """On an error of a configured server: where the only one is not trusted, no retry helps."""
        if isinstance(error, Distrusted) and len(self.servers.configured) == 1:
            return Unauthenticated(f"the server's certificate is invalid: {error}")
        return error

    def on_full(self, connection: Connection) -> None:
        """It did not take a stream: new connections get fewer."""
        self._streams_max = min(self._streams_max, max(connection.users - 1, _STREAMS_LEAST))

    def give_back(self, connection: Connection) -> None:
        del connection.tasks[_present_task()]
        self._sweep()

    def _sweep(self) -> None:
        """Closes the unused connections, except those that later calls may take."""
        known = [*self.servers.configured, *self._verified_owners()]
        for one in list(self._pool):
            if not one.users and (one.retired or one.for_owner or one.to not in known):
                self._pool.remove(one)
                runtime.spawn(one.close())

    def is_busy(self) -> bool:
        # Closed amid a handshake, an older gRPC lives on until the time to connect is over.
        dialling = (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING)
        channels = (one.channel for one in self._pool if one.channel is not None and one.users)
        return any(self.users.values()) or any(channel.get_state() in dialling for channel in channels)

    async def interrupt(self) -> None:
        """Ends all streams and calls, and closes all channels."""
        tasks = list(self.users)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        pool, self._pool = self._pool, []
        runtime.networks.discard(self)
        for connection in pool:
            await connection.close()

    async def close(self) -> None:
        self.closed = True
        await self.interrupt()

    async def confirm_schemas(self, topic: str, deadline: float, term: Term = None) -> HeldBack | None:
        return await self.schemas.confirm(self._term_of, topic, deadline, term)

    async def _term_of(self, method: str, request: bytes, timeout: float) -> Term | GemingaError:
        answer = await self._attempt(method, request, timeout, with_term=True)
        return answer.term if isinstance(answer, Answer) else answer

    async def _attempt(
        self, method: str, request: bytes, timeout: float, server: Address | None = None, with_term: bool = False
    ) -> Answer | GemingaError:
        async def attempt() -> Answer | GemingaError:
            try:
                metadata = self.credentials.metadata()
                connection = self.take(None, server=server)
            except GemingaError as error:
                return error
            try:
                assert connection.channel is not None
                call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = connection.channel.unary_unary(method)
                calling = call(request, timeout=timeout, metadata=metadata)
                data = await calling
                term = (await calling.initial_metadata()).get(TERM_HEADER) if with_term else None
            except grpc.aio.AioRpcError as status:
                failure = error_of(status, connection.to)
                if not isinstance(failure, Unavailable):
                    connection.on_heard()
                self.blame(connection, failure)
                return failure
            except asyncio.CancelledError:
                return connection.why_cancelled()  # not raised: its traceback would keep the call alive
            finally:
                self.give_back(connection)
            connection.on_heard()
            return Answer(data, term)

        while not runtime.unpaused.is_set():
            await runtime.unpaused.wait()
        task = runtime.spawn(attempt())
        self.users[task] = True
        task.add_done_callback(self.users.pop)
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
        return Interrupted("the process forked") if task.cancelled() else task.result()

    async def call[R: Proto](
        self,
        method: str,
        request: Proto,
        reply: type[R],
        timeout: float,
        settles: bool = False,
        attempt_max: float = inf,
    ) -> R:
        """Makes a call at a configured server until it is answered for good. One of unknown outcome is made again.

        If it `settles`, no failure after that says that nothing happened: a repeat is refused where the first worked.
        One that would take effect twice is sent once, after a server has answered.
        """
        deadline, backoff = monotonic() + timeout, Backoff()
        once, final = _acts_twice(request), False
        holds = isinstance(request, _VersionRequest)
        doubt: str | None = None  # what `Indeterminate` says, once an attempt may have taken effect
        previous: GemingaError | None = None
        while True:
            answer = await self._attempt(HEALTH_CHECK, b"", deadline - monotonic()) if once else None
            if isinstance(request, PrepareHalfRequest | SendRequest):
                answer = await self.confirm_schemas(request.topic, min(deadline, monotonic() + attempt_max))
                for message in request.messages if isinstance(request, SendRequest) else [request.message]:
                    answer = answer or self.schemas.refuse(request.topic, message)
            if not isinstance(answer, Unavailable | SchemaNotFound):
                limit, final = min(deadline - monotonic(), attempt_max), once
                answer = await self._attempt(method, request.SerializeToString(), limit, with_term=holds)
            if isinstance(answer, Answer):
                try:
                    parsed = reply.FromString(answer.data)
                except DecodeError as error:
                    raise Damaged(f"the server's answer cannot be decoded: {error}") from None
                if isinstance(request, _VersionRequest) and isinstance(parsed, SchemaVersion):
                    self.schemas.note(request.namespace, parsed, answer.term)
                return parsed
            answer = self.verdict(answer)
            pause = backoff.pause(retry_after(answer))
            if is_unknown := isinstance(answer, Unavailable) or answer.retry is Retry.SAME_SEQUENCE:
                if settles:
                    doubt = "the settle was not confirmed"
                elif isinstance(request, PrepareHalfRequest | SendRequest) and not is_unsent(answer):
                    doubt = "a retry was refused"
            # A repeat would move a running Kafka group in the moment when its member restarts.
            final |= isinstance(answer, ConsumerExists) and method.endswith("/Seek")
            if final or answer.retry is Retry.NEVER or monotonic() + pause >= deadline:
                # The last attempt may have had no time for an answer.
                if not final and isinstance(answer, Unavailable) and isinstance(previous, Refused):
                    answer, is_unknown = previous, previous.retry is Retry.SAME_SEQUENCE
                passes_as_is = not settles and (is_unknown or isinstance(answer, InboxGone | Closed))
                raise answer if doubt is None or passes_as_is else Indeterminate(f"{doubt}: {answer}")
            previous = answer
            await asyncio.sleep(pause)

    async def reach(self, timeout: float) -> None:
        """Finds a configured server that answers. One that is silent does not hold up the others."""
        deadline, servers = monotonic() + timeout, self.servers.configured
        troubles: dict[Address, GemingaError] = {}

        async def knock(turn: int, server: Address) -> int | None:
            await asyncio.sleep(turn * min(_DIALS_APART, timeout / 2 / len(servers)))
            backoff = Backoff()
            while (left := deadline - monotonic()) > 0:
                answer = await self._attempt(HEALTH_CHECK, b"", left, server=server)
                if isinstance(answer, Closed):
                    raise answer
                if not isinstance(answer, Unavailable):
                    return turn  # a refusal is an answer too
                troubles[server] = answer
                if isinstance(answer, Distrusted):
                    break
                await asyncio.sleep(min(backoff.pause(), deadline - monotonic()))
            return None

        knocks = [runtime.spawn(knock(turn, server)) for turn, server in enumerate(servers)]
        try:
            for next_done in asyncio.as_completed(knocks):
                if (reached := await next_done) is not None:
                    for other in self._pool:
                        other.retired |= not other.for_owner and other.to != servers[reached]
                    return
        finally:
            for task in knocks:
                task.cancel()
        words = "; ".join(f"{server}: {troubles.get(server, 'it does not answer')}" for server in servers)
        if any(isinstance(trouble, Distrusted) for trouble in troubles.values()):
            raise Unauthenticated(f"the server's certificate is invalid: {words}")
        raise Unavailable(f"no connection to a server: {words}")
