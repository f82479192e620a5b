"""The schema registry. The application encodes and decodes; the SDK adds and removes the schema's id."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from google.protobuf.message import Message as Proto

from ._framing import KEY_HEADER, VALUE_HEADER, SchemaWriter, default_indexes, split_indexes, split_name
from ._message import Message
from ._names import unsigned
from ._session import Session
from ._settings import choice
from .v1 import schemas_pb2 as wire
from .v1.common_pb2 import Header, Record

_TYPES = {"avro": wire.SCHEMA_TYPE_AVRO, "protobuf": wire.SCHEMA_TYPE_PROTOBUF, "json": wire.SCHEMA_TYPE_JSON}
_CACHED_MAX = 1_000
_RIVAL_ID_MAX = (1 << 17) - 1
"""Beside a header, a higher id is taken for the beginning of a value, as many have one."""


@dataclass(frozen=True)
class Schema:
    """The text of an Avro schema, a .proto file or a JSON Schema."""

    type: Literal["avro", "protobuf", "json"]
    text: str
    references: Sequence[tuple[str, str, int]] = ()
    """The schemas that it uses, as name, subject and version; version 0 is the latest."""


@dataclass(frozen=True)
class Payload:
    """A key or value for the application's decoder."""

    schema: wire.RegisteredSchema
    """The schema that it was written with. It is cached: do not change it."""
    message_indexes: tuple[int, ...]
    """For Protobuf its message type, as for `SchemaWriter`; otherwise empty."""
    data: bytes
    """The encoded data, without a prefix."""


class Schemas:
    """The schema registry of one namespace. A topic's subjects are `TOPIC-key` and `TOPIC-value`."""

    def __init__(self, session: Session, namespace: str, client: object) -> None:
        self._session, self._namespace, self._client = session, namespace, client
        self._cache: dict[int | str, wire.RegisteredSchema] = {}

    async def _call[R: Proto](self, method: str, request: Proto, reply: type[R]) -> R:
        return await self._session.call(f"/geminga.v1.Schemas/{method}", request, reply)

    async def writer(self, subject: str, schema: Schema, *, message: Sequence[int] | None = None) -> SchemaWriter:
        """Registers a schema, and returns a writer that keeps its id."""
        return SchemaWriter((await self.register(subject, schema)).registered, message)

    async def register(self, subject: str, schema: Schema) -> wire.SchemaVersion:
        """Adds a version to a subject, or returns the version that has this schema."""
        request = wire.RegisterSchemaRequest(namespace=self._namespace, subject=subject, schema=_on_the_wire(schema))
        return await self._call("Register", request, wire.SchemaVersion)

    async def find(self, subject: str, schema: Schema) -> wire.SchemaVersion:
        """The version of a subject that has this schema. It registers nothing."""
        request = wire.FindSchemaRequest(namespace=self._namespace, subject=subject, schema=_on_the_wire(schema))
        return await self._call("Find", request, wire.SchemaVersion)

    async def check(self, subject: str, schema: Schema) -> wire.CheckSchemaResponse:
        """Whether a schema could be registered, and if not, which change breaks which reader."""
        request = wire.CheckSchemaRequest(namespace=self._namespace, subject=subject, schema=_on_the_wire(schema))
        return await self._call("Check", request, wire.CheckSchemaResponse)

    async def version(self, subject: str, version: int | None = None) -> wire.SchemaVersion:
        """The latest version of a subject, or the given one, even if that is deleted."""
        request = wire.GetSchemaVersionRequest(
            namespace=self._namespace,
            subject=subject,
            version=unsigned("version", version or 0, 32),
            include_deleted=bool(version),
        )
        return await self._call("GetVersion", request, wire.SchemaVersion)

    async def get(self, schema_id: int) -> wire.RegisteredSchema:
        """The schema with this id. It is cached: do not change it."""
        return await self._named(unsigned("schema_id", schema_id, 32))

    async def value_of(self, message: Message) -> Payload | None:
        """A message's value with its schema, which its header or else its prefix names. None if it names none."""
        return await self._payload(None if message.is_null else message.value, message, VALUE_HEADER)

    async def key_of(self, message: Message) -> Payload | None:
        """As `value_of`, for the key."""
        return await self._payload(message.key, message, KEY_HEADER)

    async def _payload(self, data: bytes | None, message: Message, header_name: str) -> Payload | None:
        if data is None:
            return None
        headers = dict(message.all_headers)  # the last of each name
        header = headers.get(header_name)
        may_be_stale = header_name == VALUE_HEADER and "pulsar-schema-version" in headers
        if header is not None and may_be_stale and await self._prefix_holds(data, header):
            header = None
        split = split_name(data if header is None else header, header is not None)
        if split is None:
            return None
        schema, rest = await self._named(split[0]), split[1]
        indexes: tuple[int, ...] = ()
        if default_indexes(schema):
            indexes, rest = split_indexes(rest if header is None else rest or b"\0", schema.id)
        return Payload(schema, indexes, rest if header is None else data)

    async def _prefix_holds(self, value: bytes, header: bytes) -> bool:
        """Whether a processor has copied the header of a Pulsar message to an output with a prefix of its own."""
        split = split_name(value, False)
        if split is None or int(split[0]) > _RIVAL_ID_MAX:
            return False
        record = Record(value=value, more_headers=[Header(name=VALUE_HEADER, value=header)])
        request = wire.DecodeRequest(topic=f"{self._namespace}/any", records=[record])
        reply = await self._call("Decode", request, wire.DecodeResponse)
        return any(one.value.schema_id == split[0] for one in reply.records)

    async def _named(self, name: int | str) -> wire.RegisteredSchema:
        schema = self._cache.get(name)
        if schema is None:
            request = wire.GetSchemaRequest(namespace=self._namespace)
            if isinstance(name, int):
                request.id = name
            else:
                request.guid = name
            schema = await self._call("Get", request, wire.RegisteredSchema)
            if len(self._cache) >= _CACHED_MAX:
                self._cache.clear()
            self._cache[name] = schema
        return schema


def _on_the_wire(schema: Schema) -> wire.Schema:
    references = [
        wire.SchemaReference(name=name, subject=subject, version=unsigned("version", version, 32))
        for name, subject, version in schema.references
    ]
    return wire.Schema(type=choice("type", schema.type, _TYPES), text=schema.text, references=references)
