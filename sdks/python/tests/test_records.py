"""Messages as bytes."""

import random
import tracemalloc

import lz4.frame
import pytest
from conftest import ROOT

import geminga
from geminga._java_hash import pulsar_segment
from geminga._message import Origin
from geminga._murmur2 import kafka_segment, murmur2
from geminga._records import Compression, Repeats, compress, encode, split
from geminga._status import in_stream
from geminga.v1.common_pb2 import PAYLOAD_FORMAT_NATIVE, RecordBatch
from geminga.v1.subscriber_pb2 import Delivery


def delivery(plain: bytes, compression: Compression | None, size: int) -> Delivery:
    codec, payload = compress(plain, compression)
    return Delivery(count=1, format=PAYLOAD_FORMAT_NATIVE, codec=codec, payload=payload, uncompressed_size=size)


def test_a_sparse_delivery_has_records_and_schedules_only_for_its_offsets() -> None:
    plain = b"".join(encode(None, value, [], None)[0] for value in (b"a", b"b", b"c"))
    sparse = delivery(plain, None, len(plain))
    sparse.base_offset, sparse.count, sparse.sparse = 10, 11, True
    sparse.deliver.add(first=10, last=11)
    sparse.deliver.add(first=20, last=20)
    sparse.priority.extend([1, 2, 3])
    assert len(split(sparse)) == 3
    assert [Origin("t", 0, sparse, None).schedule(offset)[1] for offset in (10, 11, 20)] == [1, 2, 3]


def test_fields_that_are_left_out_come_from_the_previous_delivery() -> None:
    repeats, last = Repeats(), Delivery(same_handle=True, same_producer=True)
    repeats.restore(Delivery(handle=b"first", producer_name="shop"))
    repeats.restore(Delivery(handle=b"second", same_producer=True))
    repeats.restore(last)
    assert (last.handle, last.producer_name) == (b"second", "shop")


def test_keys_hash_as_in_every_sdk() -> None:
    lines = (ROOT / "proto/key_hash_vectors.txt").read_text().splitlines()
    vectors = [line.split("\t") for line in lines if not line.startswith("#")]
    assert vectors and all(geminga.key_hash(key.encode()) == int(hashed, 16) for key, hashed in vectors)


def test_keys_lie_where_kafkas_java_client_puts_them() -> None:
    lines = (ROOT / "proto/kafka_hash_vectors.txt").read_text(encoding="utf-8").splitlines()
    vectors = [line.split("\t") for line in lines if not line.startswith("#")]
    assert vectors
    for key, hashed, of_7 in vectors:
        assert (murmur2(key.encode()), kafka_segment(key.encode(), 7)) == (int(hashed, 16), int(of_7)), key


@pytest.mark.parametrize("seed", range(60))
def test_what_is_encoded_by_hand_reads_back_and_is_what_protobuf_reads(seed: int) -> None:
    dice = random.Random(seed)
    key, value = (dice.choice([None, b"", b"k" * 127, b"v" * 128, b"w" * 16_384]) for _ in range(2))
    headers = [(dice.choice("abä"), dice.choice([b"", b"text", b"\xff"])) for _ in range(dice.randrange(5))]
    time = dice.choice([None, 0, 2**64 - 1])
    plain, more = encode(key, value, headers, time)
    (record,) = RecordBatch.FromString(plain).records
    assert more == bool(record.more_headers) and len(record.headers) + len(record.more_headers) == len(headers)
    batch = delivery(plain, dice.choice([None, "lz4", "zstd"]), len(plain))
    message = geminga.Message(Origin("t", 0, batch, None), 0, split(batch)[0])
    read = message.key, None if message.is_null else message.value, message.all_headers, message.event_time_ms
    assert read == (key, value, headers, time)


@pytest.mark.parametrize("compression", ["lz4", "zstd"])
def test_a_payload_is_never_unpacked_beyond_its_declared_size(compression: Compression) -> None:
    bomb = delivery(bytes(50 << 20), compression, 1000)
    tracemalloc.start()
    with pytest.raises(geminga.Damaged):
        split(bomb)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 5 << 20


def test_a_payload_of_countless_frames_is_damaged_and_one_of_a_few_is_read() -> None:
    plain = encode(None, bytes(100), [], None)[0]
    batch = delivery(plain, "lz4", len(plain))
    batch.payload = lz4.frame.compress(plain[:9]) + lz4.frame.compress(plain[9:])
    assert len(split(batch)) == 1
    batch.payload = lz4.frame.compress(b"") * 20_000 + batch.payload
    with pytest.raises(geminga.Damaged):
        split(batch)


@pytest.mark.parametrize("compression", [None, "lz4", "zstd"])
def test_bytes_that_were_changed_are_read_or_damaged_and_nothing_else(compression: Compression | None) -> None:
    dice = random.Random(1)
    plain = encode(b"key", b"value" * 20, [("a", b"b"), ("a", b"\xff")], 7)[0]
    damaged = 0
    for _ in range(2000):
        batch = delivery(plain, compression, len(plain))
        at = dice.randrange(len(batch.payload))
        batch.payload = batch.payload[:at] + dice.randbytes(dice.randrange(3)) + batch.payload[at + 1 :]
        try:
            _ = geminga.Message(Origin("t", 0, batch, None), 0, split(batch)[0]).headers
        except geminga.Damaged:
            damaged += 1
    assert damaged


def test_a_reason_of_a_later_version_keeps_its_text_and_its_retry() -> None:
    error = in_stream("MOON_IS_FULL", "come\nback", retry_safe=True)
    assert (type(error), error.retry_safe, str(error)) == (geminga.Refused, True, "MOON_IS_FULL: come\\nback")


def test_keys_lie_where_pulsars_java_client_puts_them() -> None:
    keys = [b"hello", b"polygenelubricants", "\U0001f600".encode(), b"\xff\x01"]
    assert [pulsar_segment(key, 1 << 31) for key in keys] == [99_162_322, 0, 0xD83D * 31 + 0xDE00, 0xFF * 31 + 1]
