"""Messages and batches as bytes, and compression."""

import functools
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal

import lz4.frame
import mmh3
import zstandard
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from ._errors import Damaged
from ._names import unsigned
from ._wire import fields, pair, varint
from .v1 import common_pb2 as common
from .v1.publisher_pb2 import Batch
from .v1.subscriber_pb2 import Delivery

Data = bytes | bytearray | memoryview | str
Headers = Mapping[str, str | bytes] | Iterable[tuple[str, str | bytes]]
Compression = Literal["lz4", "zstd"]

MESSAGE_BYTES_MAX = 5 * 1024 * 1024
BATCH_BYTES_MAX = 17 * 1024 * 1024
_HEADERS, _MORE_HEADERS = 3, 5
_LZ4_FRAMES_MAX = 256  # each costs a copy of the rest, under the lock that all streams wait for


def key_hash(key: bytes) -> int:
    """The hash that places a key on a segment, unless its topic has Kafka's partitioner: murmur3 x86_32, seed 0."""
    return mmh3.mmh3_32_uintdigest(key)


def as_bytes(what: str, data: Data) -> bytes:
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    raise TypeError(f"{what} must be bytes or str, not {type(data).__name__}")


def header_list(headers: Headers) -> list[tuple[str, bytes]]:
    listed = []
    for name, value in headers.items() if isinstance(headers, Mapping) else headers:
        if not isinstance(name, str):
            raise TypeError(f"a header's name must be str, not {type(name).__name__}")
        listed.append((name, as_bytes("a header's value", value)))
    return listed


def is_text(value: bytes) -> bool:
    try:
        value.decode()
    except UnicodeDecodeError:
        return False
    return True


def encode(
    key: bytes | None, value: bytes | None, headers: Sequence[tuple[str, bytes]], event_time_ms: int | None
) -> tuple[bytes, bool]:
    """One record as a batch holds it, and whether it has headers that the first release does not know."""
    if value is not None and not headers and event_time_ms is None:
        if key is None:
            return _before_a_bare_value(len(value)) + value, False
        before, between = _around_a_key(len(key), len(value))
        return b"".join((before, key, between, value)), False
    before = b"" if key is None else b"\x0a" + varint(len(key)) + key
    if value is None:
        value = b""
    else:
        before += b"\x12" + varint(len(value))
    behind, more = _encode_headers(headers) if headers else (b"", False)
    if event_time_ms is not None:
        behind += b"\x20" + varint(unsigned("event_time_ms", event_time_ms))
    return b"".join((b"\x0a", varint(len(before) + len(value) + len(behind)), before, value, behind)), more


@functools.lru_cache(maxsize=4096)
def _before_a_bare_value(size: int) -> bytes:
    field = b"\x12" + varint(size)
    return b"\x0a" + varint(len(field) + size) + field


@functools.lru_cache(maxsize=4096)
def _around_a_key(key_size: int, value_size: int) -> tuple[bytes, bytes]:
    before, between = b"\x0a" + varint(key_size), b"\x12" + varint(value_size)
    return b"\x0a" + varint(len(before) + key_size + len(between) + value_size) + before, between


def _encode_headers(headers: Sequence[tuple[str, bytes]]) -> tuple[bytes, bool]:
    parts, names, more = [], set(), False
    for name, value in headers:
        in_map = name not in names and is_text(value)
        names.add(name)
        more |= not in_map
        text = name.encode()
        body = b"".join((b"\x0a", varint(len(text)), text, b"\x12", varint(len(value)), value))
        parts += [b"\x1a" if in_map else b"\x2a", varint(len(body)), body]
    return b"".join(parts), more


def decode_headers(record: bytes) -> list[tuple[str, bytes]]:
    """In the order in which they were written, which a generated map forgets."""
    return [pair(body) for at, body in fields(record) if at in (_HEADERS, _MORE_HEADERS) and isinstance(body, bytes)]


def compress(plain: bytes, compression: Compression | None) -> tuple[common.Codec, bytes]:
    """The plain payload stays where compression gains nothing."""
    if compression == "lz4":
        codec, packed = common.CODEC_LZ4, lz4.frame.compress(plain)
    elif compression == "zstd":
        codec, packed = common.CODEC_ZSTD, zstandard.compress(plain, 1)
    else:
        return common.CODEC_UNSPECIFIED, plain
    return (codec, packed) if len(packed) < len(plain) else (common.CODEC_UNSPECIFIED, plain)


def _decompress(codec: int, payload: bytes, size: int) -> bytes:
    """Never makes more than a byte beyond the declared size."""
    if codec == common.CODEC_UNSPECIFIED:
        return payload
    if size > BATCH_BYTES_MAX:
        raise Damaged(f"it declares {size} bytes, at most {BATCH_BYTES_MAX} are allowed")
    plain = bytearray()
    if codec == common.CODEC_LZ4:
        for _ in range(_LZ4_FRAMES_MAX):
            if not payload or len(plain) > size:
                break
            frame = lz4.frame.LZ4FrameDecompressor()
            plain += frame.decompress(payload, max_length=size + 1 - len(plain))
            payload = frame.unused_data or b""
    elif codec == common.CODEC_ZSTD:
        reader = zstandard.ZstdDecompressor().stream_reader(payload, read_across_frames=True)
        while len(plain) <= size and (part := reader.read(size + 1 - len(plain))):
            plain += part
    else:
        raise Damaged(f"codec {codec} is not supported by this client")
    if len(plain) != size:
        raise Damaged(f"it does not have the {size} bytes that it declares")
    return bytes(plain)


def _shallow_batch() -> Any:
    """RecordBatch with its records left as bytes, so that a damaged one does not spoil its neighbours."""
    file = descriptor_pb2.FileDescriptorProto(name="shallow.proto", syntax="proto3")
    kinds = descriptor_pb2.FieldDescriptorProto
    batch = file.message_type.add(name="Batch")
    batch.field.add(name="records", number=1, type=kinds.TYPE_BYTES, label=kinds.LABEL_REPEATED)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Batch"))


_ShallowBatch = _shallow_batch()


def split(delivery: Delivery | Batch) -> Sequence[bytes]:
    """The encoded records of a batch. Raises Damaged."""
    if delivery.format == common.PAYLOAD_FORMAT_KAFKA_V2:
        raise Damaged("a Kafka batch that is not valid, or decompresses to more than native readers accept")
    if delivery.format == common.PAYLOAD_FORMAT_PULSAR:
        raise Damaged(
            "a Pulsar batch that is encrypted, is not valid, or decompresses to more than native readers accept; "
            "read it with a Pulsar client"
        )
    if delivery.format != common.PAYLOAD_FORMAT_NATIVE:
        raise Damaged(f"payload format {delivery.format} is not supported by this client")
    try:
        plain = _decompress(delivery.codec, delivery.payload, delivery.uncompressed_size)
        records: Sequence[bytes] = _ShallowBatch.FromString(plain).records
    except (DecodeError, RuntimeError, zstandard.ZstdError) as error:
        raise Damaged(str(error)) from None
    count = delivery.count
    if isinstance(delivery, Delivery) and delivery.sparse:
        count = sum(run.last + 1 - run.first for run in delivery.deliver)
    if len(records) != count:
        raise Damaged(f"it has {len(records)} messages and declares {count}")
    return records


class Repeats:
    """The fields of a stream's previous delivery, which the server does not send again."""

    def __init__(self) -> None:
        self._handle, self._producer = b"", ""

    def restore(self, delivery: Delivery) -> None:
        """Must see each delivery of a stream, in order. The first one leaves nothing out."""
        if delivery.same_handle:
            delivery.handle = self._handle
        else:
            self._handle = delivery.handle
        if delivery.same_producer:
            delivery.producer_name = self._producer
        else:
            self._producer = delivery.producer_name


def offsets_of(delivery: Delivery) -> list[int]:
    """The offsets that a delivery hands over. Raises Damaged unless they rise and lie within the batch."""
    offsets: list[int] = []
    least, end = delivery.base_offset, delivery.base_offset + delivery.count
    for run in delivery.deliver:
        # A record takes two bytes at least.
        if not least <= run.first <= run.last < end or delivery.count > BATCH_BYTES_MAX // 2:
            raise Damaged("a delivery names offsets outside its batch")
        offsets += range(run.first, run.last + 1)
        least = run.last + 1
    if not offsets:
        raise Damaged("a delivery names no offsets")
    return offsets
