"""One subject for Pulsar's schema commands and Confluent's serializers: each side reads the other's values."""

import base64
import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from typing import Any
from urllib.request import Request, urlopen

import pulsar
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    SchemaRegistryClient,
    record_subject_name_strategy,
    topic_record_subject_name_strategy,
    topic_subject_name_strategy,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format
from google.protobuf.message import DecodeError

from machine import TIMEOUT
from standalone import Standalone, geminga

ID = {"name": "id", "type": "int"}
NOTE = {"name": "note", "type": "string", "default": "none"}


def order(*fields: object) -> dict[str, object]:
    return {"type": "record", "name": "Order", "fields": list(fields)}


def avro(*fields: object) -> Any:
    return pulsar.schema.AvroSchema(None, order(*fields))


def registry(server: Standalone) -> Any:
    return SchemaRegistryClient({"url": server.url})


def first_record(server: Standalone, topic: str, offset: int = 0) -> Any:
    with closing(Consumer({"bootstrap.servers": server.kafka, "group.id": topic})) as consumer:
        consumer.assign([TopicPartition(topic, 0, offset)])
        return consumer.poll(TIMEOUT)


def write(server: Standalone, topic: str, serialize: Any, value: object, headers: Any = None) -> None:
    producer = Producer({"bootstrap.servers": server.kafka})
    producer.produce(topic, serialize(value, SerializationContext(topic, MessageField.VALUE)), partition=0, headers=headers or [])
    assert producer.flush(TIMEOUT) == 0


def test_kafka_and_native_readers_decode_what_a_pulsar_producer_wrote(server: Standalone, client: pulsar.Client, topic: str) -> None:
    sent = {"id": 7, "note": "from Pulsar"}
    client.create_producer(topic, schema=avro(ID, NOTE), batching_enabled=True, compression_type=pulsar.CompressionType.ZSTD).send(sent)
    deserialize: Any = AvroDeserializer(registry(server))
    assert deserialize(first_record(server, topic).value(), SerializationContext(topic, MessageField.VALUE)) == sent
    [shown] = geminga("--server", server.url, "consume", topic, "--reader", "--from", "earliest", "--count", 1, "--decode")
    assert json.loads(shown) == sent


def test_a_pulsar_consumer_decodes_each_version_that_a_kafka_producer_wrote(server: Standalone, client: pulsar.Client, topic: str) -> None:
    geminga("--server", server.url, "topic", "create", topic)
    producer = Producer({"bootstrap.servers": server.kafka})
    for schema, value in [(order(ID), {"id": 1}), (order(ID, NOTE), {"id": 2, "note": "from Kafka"})]:
        serialize: Any = AvroSerializer(registry(server), json.dumps(schema))
        producer.produce(topic, serialize(value, SerializationContext(topic, MessageField.VALUE)))
    assert producer.flush(TIMEOUT) == 0
    consumer = client.subscribe(topic, "work", schema=avro(ID, NOTE), initial_position=pulsar.InitialPosition.Earliest)
    got = [consumer.receive(TIMEOUT * 1000).value() for _ in range(2)]
    assert got == [{"id": 1, "note": "none"}, {"id": 2, "note": "from Kafka"}]


def test_a_producer_with_an_incompatible_schema_is_refused(client: pulsar.Client, topic: str) -> None:
    client.create_producer(topic, schema=avro(ID))
    with pytest.raises(pulsar.IncompatibleSchema):
        client.create_producer(topic, schema=avro({"name": "id", "type": "string"}))


def test_a_processor_that_keeps_the_headers_of_a_pulsar_message_writes_true_values(
    server: Standalone, client: pulsar.Client, topic: str
) -> None:
    client.create_producer(topic, schema=avro(ID)).send({"id": 7})
    headers, sums = first_record(server, topic).headers(), f"{topic}-sums"
    total = {"type": "record", "name": "Sum", "fields": [{"name": "total", "type": "long"}]}
    write(server, sums, AvroSerializer(registry(server), json.dumps(total)), {"total": 39980}, headers)
    output = first_record(server, sums)
    deserialize: Any = AvroDeserializer(registry(server))
    assert deserialize(output.value(), SerializationContext(sums, MessageField.VALUE, output.headers())) == {"total": 39980}


def test_under_a_record_name_strategy_a_consumer_reads_its_type_and_fails_at_another(
    server: Standalone, client: pulsar.Client, topic: str
) -> None:
    settings = {"subject.name.strategy": topic_record_subject_name_strategy}
    for schema in (order(NOTE, ID), order(ID) | {"name": "Invoice"}):
        write(server, topic, AvroSerializer(registry(server), json.dumps(schema), conf=settings), {"id": 7, "note": "first"})
    consumer = client.subscribe(topic, "work", schema=avro(ID), initial_position=pulsar.InitialPosition.Earliest)
    assert consumer.receive(TIMEOUT * 1000).value() == {"id": 7}
    invoice = consumer.receive(TIMEOUT * 1000)
    with pytest.raises(EOFError):
        invoice.value()
    assert base64.b64decode(invoice.properties()["geminga-value-base64"]).endswith(b"\x0e")


def test_a_value_that_a_producer_without_a_schema_passes_on_in_chunks_arrives_true(
    server: Standalone, client: pulsar.Client, topic: str
) -> None:
    sent = {"id": 7, "note": "large " * 1_000_000}
    serialize: Any = AvroSerializer(registry(server), json.dumps(order(ID, NOTE)))
    value = serialize(sent, SerializationContext(topic, MessageField.VALUE))
    consumer = client.subscribe(topic, "work", schema=avro(ID, NOTE))
    client.create_producer(topic, chunking_enabled=True).send(value)
    message = consumer.receive(TIMEOUT * 1000)
    assert message.value() == sent
    consumer.acknowledge(message)
    consumer.close()
    with urlopen(f"{server.url}/admin/v2/persistent/public/default/{topic}/stats", timeout=TIMEOUT) as stats:
        assert json.load(stats)["subscriptions"]["work"]["msgBacklog"] == 0


@pytest.mark.parametrize("is_batch", [False, True])
def test_a_consumer_fails_at_a_message_whose_schema_was_deleted_permanently(
    server: Standalone, client: pulsar.Client, topic: str, is_batch: bool
) -> None:
    count = {"name": "count", "type": "int"}
    client.subscribe(topic, "work").close()
    producer = client.create_producer(topic, schema=avro(count, ID), batching_enabled=is_batch)
    for _ in range(2):
        producer.send_async({"count": 3, "id": 7}, None)
    producer.flush()
    for query in ("", "?permanent=true"):
        urlopen(Request(f"{server.url}/subjects/{topic}-value{query}", method="DELETE"), timeout=TIMEOUT).close()
    client.create_producer(topic, schema=avro(ID, count)).send({"id": 8, "count": 4})
    consumer = client.subscribe(topic, "work", schema=avro(ID, count))
    for _ in range(2):
        orphan = consumer.receive(TIMEOUT * 1000)
        with pytest.raises(EOFError):
            orphan.value()
        assert base64.b64decode(orphan.properties()["geminga-value-base64"]) == b"\x06\x0e"
    assert consumer.receive(TIMEOUT * 1000).value() == {"id": 8, "count": 4}


class Parcel(pulsar.schema.Record):  # type: ignore[misc]
    id = pulsar.schema.Long(required=True)


@pytest.mark.parametrize("first", ["kafka", "pulsar"])
def test_json_crosses_in_both_directions_whoever_begins_the_subject(
    server: Standalone, client: pulsar.Client, topic: str, first: str
) -> None:
    schema = json.dumps({"title": "Parcel", "type": "object", "properties": {"id": {"type": "integer"}}, "required": ["id"]})
    for number, writer in enumerate(["kafka", "pulsar"] if first == "kafka" else ["pulsar", "kafka"]):
        if writer == "kafka":
            write(server, topic, JSONSerializer(schema, registry(server)), {"id": number})
        else:
            client.create_producer(topic, schema=pulsar.schema.JsonSchema(Parcel)).send(Parcel(id=number))
    reader = client.create_reader(topic, pulsar.MessageId.earliest, schema=pulsar.schema.JsonSchema(Parcel))
    deserialize: Any = JSONDeserializer(None, schema_registry_client=registry(server))
    for number in range(2):
        assert reader.read_next(TIMEOUT * 1000).value().id == number
        assert deserialize(first_record(server, topic, number).value(), SerializationContext(topic, MessageField.VALUE)) == {"id": number}


@dataclass
class Type:
    """A record of one number, for both kinds of clients."""

    serializer: Any
    deserializer: Any
    of_pulsar: Any
    for_kafka: Callable[[int], object]
    for_pulsar: Callable[[int], object]


def avro_type(server: Standalone, name: str, field: str, settings: dict[str, Any]) -> Type:
    schema = {"type": "record", "name": name, "fields": [{"name": field, "type": "int"}]}
    serializer, deserializer = AvroSerializer(registry(server), json.dumps(schema), conf=settings), AvroDeserializer(registry(server))
    return Type(serializer, deserializer, pulsar.schema.AvroSchema(None, schema), lambda n: {field: n}, lambda n: {field: n})


def json_type(server: Standalone, name: str, field: str, settings: dict[str, Any]) -> Type:
    schema = json.dumps({"title": name, "type": "object", "properties": {field: {"type": "integer"}}, "required": [field]})
    record = type(name, (pulsar.schema.Record,), {field: pulsar.schema.Long(required=True)})
    serializer = JSONSerializer(schema, registry(server), conf=settings)
    deserializer = JSONDeserializer(None, schema_registry_client=registry(server))
    return Type(serializer, deserializer, pulsar.schema.JsonSchema(record), lambda n: {field: n}, lambda n: record(**{field: n}))


def protobuf_type(server: Standalone, name: str, field: str, settings: dict[str, Any]) -> Type:
    """The second message of its file, so that its values need a message index."""
    text = f"""name: "{name}.proto" syntax: "proto3" message_type {{ name: "First" }}
        message_type {{ name: "{name}" field {{ name: "{field}" number: 1 label: LABEL_OPTIONAL type: TYPE_INT32 }} }}"""
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(text_format.Parse(text, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    message = message_factory.GetMessageClass(pool.FindMessageTypeByName(name))

    def value(n: int) -> object:
        return message(**{field: n})

    serializer = ProtobufSerializer(message, registry(server), settings)
    deserializer = ProtobufDeserializer(message, schema_registry_client=registry(server))
    return Type(serializer, deserializer, pulsar.schema.ProtobufNativeSchema(message), value, value)


@pytest.mark.parametrize("strategy", [topic_subject_name_strategy, record_subject_name_strategy, topic_record_subject_name_strategy])
@pytest.mark.parametrize("make_type", [avro_type, json_type, protobuf_type])
def test_values_stay_true_through_a_pulsar_processor_and_a_kafka_processor(
    server: Standalone, client: pulsar.Client, topic: str, make_type: Callable[..., Type], strategy: Any
) -> None:
    """Kafka's serializer writes the first topic. Each processor writes another type, and keeps its input's headers."""
    settings = {"subject.name.strategy": strategy}
    headers: Any = []
    for number, field in enumerate(["ordered", "invoiced", "paid"], start=7):
        name = f"{topic}-{field}"
        typed = make_type(server, name.title().replace("-", ""), field, settings)
        if field == "invoiced":
            properties = {key: value.decode() for key, value in headers}
            client.create_producer(name, schema=typed.of_pulsar).send(typed.for_pulsar(number), properties=properties)
        else:
            write(server, name, typed.serializer, typed.for_kafka(number), headers)

        by_pulsar = client.create_reader(name, pulsar.MessageId.earliest, schema=typed.of_pulsar).read_next(TIMEOUT * 1000)
        assert by_pulsar.value() == typed.for_pulsar(number)
        by_kafka = first_record(server, name)
        context = SerializationContext(name, MessageField.VALUE, by_kafka.headers())
        assert typed.deserializer(by_kafka.value(), context) == typed.for_kafka(number)
        [natively] = geminga("--server", server.url, "consume", name, "--reader", "--from", "earliest", "--count", 1, "--decode")
        assert json.loads(natively) == {field: number}
        of_pulsar = [(key, value.encode()) for key, value in by_pulsar.properties().items()]
        headers = of_pulsar if field == "ordered" else by_kafka.headers()


@pytest.mark.parametrize("strategy", [record_subject_name_strategy, topic_record_subject_name_strategy])
@pytest.mark.parametrize(("make_type", "error"), [(avro_type, EOFError), (json_type, ValueError), (protobuf_type, DecodeError)])
def test_a_pulsar_consumer_fails_at_another_type_of_its_topic_and_goes_on(
    server: Standalone, client: pulsar.Client, topic: str, make_type: Callable[..., Type], error: type[Exception], strategy: Any
) -> None:
    name, settings = topic.title().replace("-", ""), {"subject.name.strategy": strategy}
    invoices, orders = make_type(server, f"{name}Invoice", "due", settings), make_type(server, f"{name}Order", "id", settings)
    for typed in (invoices, orders):
        write(server, topic, typed.serializer, typed.for_kafka(7))
    consumer = client.subscribe(topic, "work", schema=orders.of_pulsar, initial_position=pulsar.InitialPosition.Earliest)
    invoice = consumer.receive(TIMEOUT * 1000)
    with pytest.raises(error):
        invoice.value()
    assert consumer.receive(TIMEOUT * 1000).value() == orders.for_pulsar(7)
