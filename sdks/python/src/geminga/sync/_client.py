"""The blocking client. Its methods take their parameters from the asyncio client, so that the two cannot drift."""

import functools
from collections.abc import Callable, Coroutine, Sequence
from types import TracebackType
from typing import Any, Concatenate

from .. import _admin, _client, _message, _schemas
from .._credentials import Token
from .._files import File
from .._runtime import runtime
from .._session import close_timeout
from ..serde import Serde
from ._half import HalfProducer
from ._parts import Consumer, Producer, Reader, Received
from ._transaction import Transaction
from ._typed import Typed


def _then[**P, T, U](
    method: Callable[Concatenate[Any, P], T], finish: Callable[[T], U]
) -> Callable[Concatenate[Any, P], U]:
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> U:
        return finish(method(self._inner, *args, **kwargs))

    functools.update_wrapper(call, method)
    return call


def _blocking[**P, T](
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[Any, P], T]:
    return _then(method, runtime.block)


def _pulled(pulling: Coroutine[Any, Any, list[_message.Received]]) -> list[Received]:
    return [Received(one._origin, one.offset, one._encoded, one._hold) for one in runtime.block(pulling)]


class Admin:
    """As `geminga.Admin`."""

    def __init__(self, admin: _admin.Admin) -> None:
        self._inner = admin

    create_tenant = _blocking(_admin.Admin.create_tenant)
    list_tenants = _blocking(_admin.Admin.list_tenants)
    describe_tenant = _blocking(_admin.Admin.describe_tenant)
    delete_tenant = _blocking(_admin.Admin.delete_tenant)
    create_namespace = _blocking(_admin.Admin.create_namespace)
    list_namespaces = _blocking(_admin.Admin.list_namespaces)
    describe_namespace = _blocking(_admin.Admin.describe_namespace)
    delete_namespace = _blocking(_admin.Admin.delete_namespace)
    create_topic = _blocking(_admin.Admin.create_topic)
    grow_topic = _blocking(_admin.Admin.grow_topic)
    set_strict_publish = _blocking(_admin.Admin.set_strict_publish)
    split_segment = _blocking(_admin.Admin.split_segment)
    list_topics = _blocking(_admin.Admin.list_topics)
    describe_topic = _blocking(_admin.Admin.describe_topic)
    delete_topic = _blocking(_admin.Admin.delete_topic)
    create_subscription = _blocking(_admin.Admin.create_subscription)
    list_subscriptions = _blocking(_admin.Admin.list_subscriptions)
    describe_subscription = _blocking(_admin.Admin.describe_subscription)
    update_subscription = _blocking(_admin.Admin.update_subscription)
    purge_subscription = _blocking(_admin.Admin.purge_subscription)
    skip_barrier = _blocking(_admin.Admin.skip_barrier)
    delete_subscription = _blocking(_admin.Admin.delete_subscription)
    backlog = _blocking(_admin.Admin.backlog)
    list_dead_letters = _blocking(_admin.Admin.list_dead_letters)
    replay_dead_letters = _blocking(_admin.Admin.replay_dead_letters)
    discard_dead_letters = _blocking(_admin.Admin.discard_dead_letters)
    get_policies = _blocking(_admin.Admin.get_policies)
    set_policies = _blocking(_admin.Admin.set_policies)
    check_policies = _blocking(_admin.Admin.check_policies)


class Schemas:
    """As `geminga.Schemas`."""

    def __init__(self, schemas: _schemas.Schemas) -> None:
        self._inner = schemas

    writer = _blocking(_schemas.Schemas.writer)
    register = _blocking(_schemas.Schemas.register)
    find = _blocking(_schemas.Schemas.find)
    check = _blocking(_schemas.Schemas.check)
    version = _blocking(_schemas.Schemas.version)
    get = _blocking(_schemas.Schemas.get)
    value_of = _blocking(_schemas.Schemas.value_of)
    key_of = _blocking(_schemas.Schemas.key_of)


class Client:
    """As `geminga.Client`. It connects at once, and so does all that it opens. Any thread may use it."""

    def __init__(
        self,
        servers: str | Sequence[str] = _client.DEFAULT_SERVER,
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
        self._inner = _client.Client(
            servers,
            token=token,
            token_file=token_file,
            ca_file=ca_file,
            cert_file=cert_file,
            key_file=key_file,
            server_name=server_name,
            heartbeat=heartbeat,
            open_timeout=open_timeout,
            zone=zone,
        )
        runtime.block(self._inner.__aenter__())
        self.admin = Admin(self._inner.admin)

    producer = _then(_client.Client.producer, Producer)
    half_producer = _then(_client.Client.half_producer, HalfProducer)
    consumer = _then(_client.Client.consumer, Consumer)
    reader = _then(_client.Client.reader, Reader)
    transaction = _then(_client.Client.transaction, Transaction)
    schemas = _then(_client.Client.schemas, Schemas)
    pull = _then(_client.Client.pull, _pulled)
    request = _blocking(_client.Client.request)
    seek = _blocking(_client.Client.seek)
    peek = _blocking(_client.Client.peek)
    explain = _blocking(_client.Client.explain)
    close = _then(_client.Client.close, runtime.block_closing)

    def typed[T](self, topic: str, serde: Serde[T]) -> Typed[T]:
        """Applies a serde to a topic, as `geminga.Client.typed`."""
        return Typed(self._inner.typed(topic, serde))

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._inner._session.on_block_left(error)
        self.close(close_timeout(kind))
