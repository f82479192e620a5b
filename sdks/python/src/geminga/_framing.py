"""The bytes that tie a key or value to its schema, as Confluent's serializers write them.

```text
prefix   key or value: 0, id (4 bytes, big-endian), [message indexes], payload
header   0, id or 1, GUID (16 bytes), then [message indexes]; the key or value is the payload alone
```
Only Protobuf has message indexes: their count, then each, as zigzag varints. A single 0 stands for the first message.
"""

import uuid
from collections.abc import Sequence

from ._errors import Damaged
from ._names import unsigned
from .v1.schemas_pb2 import RegisteredSchema

_PREFIX_BYTES, _GUID_HEADER_BYTES = 5, 17
_INDEXES_MAX = 100
KEY_HEADER, VALUE_HEADER = "__key_schema_id", "__value_schema_id"


class SchemaWriter:
    """Writes the prefix that names one schema.

    For Protobuf, `message` selects the type: `[1]` is the file's second message, `[1, 0]` the first one nested in that.
    """

    def __init__(self, schema: RegisteredSchema, message: Sequence[int] | None = None) -> None:
        indexes = default_indexes(schema)
        if indexes and message is not None:
            numbers = [0] if list(message) == [0] else [len(message), *message]
            indexes = b"".join(_zigzag(unsigned("a message index", number, 31)) for number in numbers)
        self.id: int = schema.id
        self._prefix = b"\0" + self.id.to_bytes(4, "big") + indexes

    def frame(self, encoded: bytes | str) -> bytes:
        """The key or value to publish for the output of the application's encoder, which is not checked."""
        return self._prefix + (encoded.encode() if isinstance(encoded, str) else encoded)


def default_indexes(schema: RegisteredSchema) -> bytes:
    """The encoded message indexes in a schema's own header; empty unless it is Protobuf."""
    return schema.header[_GUID_HEADER_BYTES:]


def split_name(framed: bytes, is_header: bool) -> tuple[int | str, bytes] | None:
    """The id or GUID at the front of a header or a prefixed value, and the rest."""
    if len(framed) >= _PREFIX_BYTES and framed[0] == 0:
        number = int.from_bytes(framed[1:_PREFIX_BYTES], "big")
        return (number, framed[_PREFIX_BYTES:]) if 0 < number < 1 << 31 else None
    if is_header and len(framed) >= _GUID_HEADER_BYTES and framed[0] == 1:
        return str(uuid.UUID(bytes=framed[1:_GUID_HEADER_BYTES])), framed[_GUID_HEADER_BYTES:]
    return None


def split_indexes(data: bytes, schema_id: int) -> tuple[tuple[int, ...], bytes]:
    """The message indexes at the front, and the rest."""
    numbers: list[int] = []
    number = shift = 0
    for at, byte in enumerate(data):
        number, shift = number | (byte & 0x7F) << shift, shift + 7
        if number & 1 or shift > 35:
            break
        if byte < 0x80:
            numbers.append(number >> 1)
            number = shift = 0
            if numbers[0] > _INDEXES_MAX:
                break
            if len(numbers) > numbers[0]:
                return tuple(numbers[1:]) or (0,), data[at + 1 :]
    raise Damaged(f"the message indexes of schema {schema_id} are malformed")


def _zigzag(number: int) -> bytes:
    rest, out = number << 1, bytearray()
    while rest >= 0x80:
        out.append(rest & 0x7F | 0x80)
        rest >>= 7
    out.append(rest)
    return bytes(out)
