"""The schema registry. The application encodes and decodes; the SDK adds and removes the schema's id."""

import base64
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import DecodeError
from google.protobuf.message import Message as Proto

from ._errors import Damaged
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
        header, rival = _header(data, message, header_name)
        if header is not None and rival is not None and await self._prefix_holds(data, header, rival):
            header = None
        split = split_name(data if header is None else header, header is not None)
        return None if split is None else _payload_of(await self._named(split[0]), data, split[1], header is not None)

    def _cached_value_of(self, message: Message) -> Payload | None:
        """As `value_of`, for a value that is not null. Raises KeyError if the registry must be asked."""
        data = message.value
        header, rival = _header(data, message, VALUE_HEADER)
        if rival is not None:
            raise KeyError(rival)
        split = split_name(data if header is None else header, header is not None)
        return None if split is None else _payload_of(self._cache[split[0]], data, split[1], header is not None)

    async def _descriptor(self, schema_id: int) -> FileDescriptorProto:
        request = wire.GetSchemaRequest(namespace=self._namespace, id=schema_id, form=wire.SCHEMA_FORM_SERIALIZED)
        text = (await self._call("Get", request, wire.RegisteredSchema)).schema.text
        try:
            return FileDescriptorProto.FromString(base64.b64decode(text))
        except (ValueError, DecodeError) as error:
            raise Damaged(f"the descriptor of schema {schema_id} cannot be decoded: {error}") from None

    async def _prefix_holds(self, value: bytes, header: bytes, schema_id: int) -> bool:
        """Whether a processor has copied the header of a Pulsar message to an output with a prefix of its own."""
        record = Record(value=value, more_headers=[Header(name=VALUE_HEADER, value=header)])
        request = wire.DecodeRequest(topic=f"{self._namespace}/any", records=[record])
        reply = await self._call("Decode", request, wire.DecodeResponse)
        return any(one.value.schema_id == schema_id for one in reply.records)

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


def _header(data: bytes, message: Message, name: str) -> tuple[bytes | None, int | None]:
    """The header that names the schema, and the id of a prefix that may be right instead."""
    if name not in message._record.headers and not message._record.more_headers:
        return None, None
    headers = dict(message.all_headers)  # the last of each name
    may_be_stale = name == VALUE_HEADER and name in headers and "pulsar-schema-version" in headers
    split = split_name(data, False) if may_be_stale else None
    return headers.get(name), None if split is None or int(split[0]) > _RIVAL_ID_MAX else int(split[0])


def _payload_of(schema: wire.RegisteredSchema, data: bytes, rest: bytes, has_header: bool) -> Payload:
    """`rest` follows the schema's name in the header, or else in the data."""
    indexes: tuple[int, ...] = ()
    if default_indexes(schema):
        indexes, rest = split_indexes((rest or b"\0") if has_header else rest, schema.id)
    return Payload(schema, indexes, data if has_header else rest)


def _on_the_wire(schema: Schema) -> wire.Schema:
    references = [
        wire.SchemaReference(name=name, subject=subject, version=unsigned("version", version, 32))
        for name, subject, version in schema.references
    ]
    return wire.Schema(type=choice("type", schema.type, _TYPES), text=schema.text, references=references)
