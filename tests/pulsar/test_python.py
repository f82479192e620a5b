"""Pulsar's Python client, and with it the C++ client that it wraps. Its codecs are in the conformance rows."""

import json
import os
import random
import sys
import time
from contextlib import closing
from pathlib import Path

import pulsar
import pytest
from pulsar.schema import AvroSchema

from access import PASSWORD, USER, Guarded
from cluster import http
from machine import TIMEOUT, run
from standalone import Standalone, geminga, standalone

WAIT_MS = TIMEOUT * 1000


def subscribe(client: pulsar.Client, topic: str, **options: object) -> pulsar.Consumer:
    return client.subscribe(topic, "work", initial_position=pulsar.InitialPosition.Earliest, **options)


def round_trip(client: pulsar.Client, topic: str) -> bytes:
    consumer = subscribe(client, topic)
    client.create_producer(topic).send(b"value")
    return bytes(consumer.receive(WAIT_MS).data())


def send_batch(producer: pulsar.Producer, values: list[bytes]) -> None:
    for value in values:
        producer.send_async(value, None)
    producer.flush()


def test_an_encrypted_batch_is_read_only_with_the_key(
    server: Standalone, client: pulsar.Client, topic: str, rsa_keys: tuple[Path, Path]
) -> None:
    keys, values = pulsar.CryptoKeyReader(*map(str, rsa_keys)), [b"first secret", b"second secret"]
    consumer = subscribe(client, topic, crypto_key_reader=keys)
    send_batch(client.create_producer(topic, batching_enabled=True, encryption_key="key", crypto_key_reader=keys), values)
    assert [consumer.receive(WAIT_MS).data() for _ in values] == values
    peeked = json.loads(http(f"{server.url}/v1/topics/public/default/{topic}/messages?segment=0&offset=0&messages_max=2") or "")
    assert ["is encrypted" in json.dumps(one) for one in peeked["messages"]] == [True, True], peeked


def test_a_message_above_the_size_limit_goes_in_chunks(client: pulsar.Client, topic: str) -> None:
    value = random.Random(1).randbytes(11 << 20)
    consumer = subscribe(client, topic)
    client.create_producer(topic, chunking_enabled=True, compression_type=pulsar.CompressionType.LZ4).send(value)
    assert consumer.receive(WAIT_MS).data() == value


def test_a_native_message_above_the_announced_size_arrives_whole(tmp_path: Path, topic: str) -> None:
    values = ["large " * 20_000, "small"]
    with standalone(tmp_path, ["--pulsar-message-bytes", 32_768]) as server, closing(pulsar.Client(f"pulsar://{server.pulsar}")) as client:
        consumer = subscribe(client, topic, receiver_queue_size=2)
        run([os.environ["GEMINGA_EXECUTABLE"], "--server", server.url, "produce", topic], given="\n".join(values) + "\n").lines()
        assert [consumer.receive(WAIT_MS).data().decode() for _ in values] == values


def test_a_message_names_its_partition(server: Standalone, client: pulsar.Client, topic: str) -> None:
    geminga("--server", server.url, "topic", "create", topic, "--partitions", 3, "--partitioner", "pulsar")
    consumer = subscribe(client, topic)
    for partition in range(3):
        client.create_producer(f"{topic}-partition-{partition}").send(bytes([partition]))
    got = [consumer.receive(WAIT_MS) for _ in range(3)]
    assert sorted((one.data()[0], one.message_id().partition()) for one in got) == [(0, 0), (1, 1), (2, 2)]


def test_batches_larger_than_the_receiver_queue_stay_acknowledged(client: pulsar.Client, topic: str) -> None:
    consumer = subscribe(client, topic, consumer_type=pulsar.ConsumerType.Shared, receiver_queue_size=3)
    producer = client.create_producer(topic, batching_enabled=True, batching_max_messages=8, batching_max_publish_delay_ms=WAIT_MS)
    send_batch(producer, [b"batched"] * 24)
    for _ in range(24):
        consumer.acknowledge(consumer.receive(WAIT_MS))
    consumer.close()
    send_batch(producer, [b"last"])
    assert subscribe(client, topic, consumer_type=pulsar.ConsumerType.Shared).receive(WAIT_MS).data() == b"last"


def test_a_refused_send_fails_and_logs_its_cause_and_the_next_one_succeeds(
    client: pulsar.Client, topic: str, capfd: pytest.CaptureFixture[str]
) -> None:
    consumer, producer = subscribe(client, topic), client.create_producer(topic, send_timeout_millis=0)
    with pytest.raises(pulsar.ChecksumError):
        producer.send(b"after the year 9999", deliver_at=2**62)
    assert "is after the year 9999" in capfd.readouterr().out
    producer.send(b"next")
    assert consumer.receive(WAIT_MS).data() == b"next"


def test_an_http_service_url_finds_the_broker(server: Standalone, topic: str) -> None:
    with closing(pulsar.Client(server.url)) as client:
        assert round_trip(client, topic) == b"value"


def connect(guarded: Guarded, authentication: object) -> closing[pulsar.Client]:
    url, ca = f"pulsar+ssl://{guarded.pulsar}", str(guarded.ca)
    return closing(pulsar.Client(url, authentication, tls_trust_certs_file_path=ca))


@pytest.mark.parametrize("method", ["token", "jwt", "basic", "password", "certificate"])
def test_a_client_logs_in_over_tls(guarded: Guarded, topic: str, method: str) -> None:
    methods = {
        "token": pulsar.AuthenticationToken(guarded.token),
        "jwt": pulsar.AuthenticationToken(guarded.jwt),
        "basic": pulsar.AuthenticationBasic(USER, guarded.token),
        "password": pulsar.AuthenticationBasic(USER, PASSWORD),
        "certificate": pulsar.AuthenticationTLS(str(guarded.certificate), str(guarded.key)),
    }
    with connect(guarded, methods[method]) as client:
        assert round_trip(client, topic) == b"value"


def test_a_wrong_token_and_a_missing_grant_are_refused(guarded: Guarded, topic: str) -> None:
    with connect(guarded, pulsar.AuthenticationToken("gmt_wrong")) as client, pytest.raises(pulsar.AuthenticationError):
        client.create_producer(topic)
    with connect(guarded, pulsar.AuthenticationToken(guarded.token)) as client, pytest.raises(pulsar.AuthorizationError):
        client.create_producer(f"other/tenant/{topic}")


def test_a_subscription_that_is_older_than_the_compaction_sees_no_deleted_key(
    server: Standalone, client: pulsar.Client, topic: str
) -> None:
    subscribe(client, topic, is_read_compacted=True).close()
    producer = client.create_producer(topic)
    for key, value in (("deleted", b"1"), ("deleted", None), ("kept", b"2")):
        producer.send(value, partition_key=key)
    geminga("--server", server.url, "topic", "compact", topic)
    assert subscribe(client, topic, is_read_compacted=True).receive(WAIT_MS).partition_key() == "kept"


def test_the_manuals_copier_keeps_schemas_keys_order_and_large_messages(
    server: Standalone, client: pulsar.Client, topic: str, tmp_path: Path
) -> None:
    program = (Path(__file__).parents[2] / "examples/pulsar/copy_history.py").read_text()
    fields = [{"name": "text", "type": "string"}, {"name": "count", "type": "long", "default": 0}]
    old, new = (AvroSchema(None, {"type": "record", "name": "Note", "fields": fields[:count]}) for count in (1, 2))
    large = "x" * (6 << 20)
    notes: list[tuple[AvroSchema, dict[str, object] | None]] = [
        (old, {"text": "first"}),
        (new, {"text": large, "count": 2}),
        (old, {"text": "third"}),
        (new, None),
        (old, {"text": large}),
    ]
    with standalone(tmp_path) as other, closing(pulsar.Client(f"pulsar://{other.pulsar}")) as target:
        for url in (server.url, other.url):
            geminga("--server", url, "topic", "create", topic)
        geminga("--server", other.url, "policy", "set", f"public/default/{topic}", "--schema-validation", "id")
        for n, (schema, note) in enumerate(notes):
            producer = client.create_producer(topic, schema=schema, chunking_enabled=True)
            producer.send(note, {"n": str(n)}, partition_key=f"key-{n}", ordering_key=f"order-{n}", event_timestamp=n + 1)
        program = program.replace("pulsar.example:6650", server.pulsar).replace("geminga.example:6650", other.pulsar)
        run([sys.executable, "-c", program, topic]).lines()
        with pytest.raises(AssertionError, match="is not empty"):
            run([sys.executable, "-c", program, topic]).lines()
        reader = target.create_reader(topic, pulsar.MessageId.earliest, schema=new)
        for n, (_, note) in enumerate(notes):
            copy = reader.read_next(WAIT_MS)
            assert (copy.partition_key(), copy.ordering_key()) == (f"key-{n}", f"order-{n}")
            assert (copy.properties(), copy.event_timestamp()) == ({"n": str(n)}, n + 1)
            assert copy.has_null_value() if note is None else copy.value() == {"count": 0} | note


def test_a_stalled_consumer_of_a_non_persistent_topic_loses_the_oldest(server: Standalone, client: pulsar.Client, topic: str) -> None:
    name = f"non-persistent://public/default/{topic}"
    consumer, producer = client.subscribe(name, "slow", receiver_queue_size=1), client.create_producer(name)
    for number in range(24):
        producer.send(bytes([number]) * (1 << 20))
    stats, deadline = f"{server.url}/admin/v2/non-persistent/public/default/{topic}/stats", time.monotonic() + TIMEOUT
    while (backlog := json.loads(http(stats) or "")["backlogSize"]) > 16 << 20:
        assert time.monotonic() < deadline, backlog
        time.sleep(0.1)
    received = list(iter(lambda: consumer.receive(WAIT_MS).data()[0], 23))
    assert received == sorted(received) and 0 < len(received) < 20


def test_the_manuals_first_program_runs_and_its_router_places_a_key_as_the_topic_does(tmp_path: Path) -> None:
    page = (Path(__file__).parents[2] / "docs/clients/pulsar.md").read_text()
    programs = page.split("```python\n")[1].split("```")[0], (Path(__file__).parents[2] / "examples/pulsar/router.py").read_text()
    assert [program.count("pulsar://localhost:6650") for program in programs] == [1, 1]
    with standalone(tmp_path) as empty:
        first, router = (program.replace("localhost:6650", str(empty.pulsar)) for program in programs)
        assert "b'from Pulsar'" in run([sys.executable, "-c", first]).lines()

        geminga("--server", empty.url, "topic", "create", "routed", "--partitions", 3, "--partitioner", "pulsar")
        run([sys.executable, "-c", router.replace('"orders"', '"routed"')]).lines()
        native = [os.environ["GEMINGA_EXECUTABLE"], "--server", empty.url, "-o", "json"]
        [receipt] = run([*native, "produce", "routed", "--key", "customer-7"], given="native\n").lines()
        assert json.loads(receipt)["offset"] == 1, "it follows the router's message in one partition"
