"""Confluent's serializers on a Kafka client, and Pulsar's typed client, each with an `Order` of its own."""

import json
import logging
from typing import Any

import pulsar
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format

from parties import TIMEOUT, Format, Order, Server

AVRO = {
    "type": "record",
    "name": "Order",
    "namespace": "shop",
    "fields": [
        {"name": "id", "type": "long"},
        {"name": "customer", "type": "string"},
        {"name": "items", "type": {"type": "array", "items": "string"}},
        {"name": "total", "type": "double"},
    ],
}
JSON = {
    "title": "Order",
    "type": "object",
    "properties": {
        "id": {"type": "integer"},
        "customer": {"type": "string"},
        "items": {"type": "array", "items": {"type": "string"}},
        "total": {"type": "number"},
    },
    "required": ["id", "customer", "items", "total"],
}
PROTOBUF = """name: "shop/order.proto" package: "shop" syntax: "proto3" message_type { name: "Order"
    field { name: "id" number: 1 label: LABEL_OPTIONAL type: TYPE_INT64 }
    field { name: "customer" number: 2 label: LABEL_OPTIONAL type: TYPE_STRING }
    field { name: "items" number: 3 label: LABEL_REPEATED type: TYPE_STRING }
    field { name: "total" number: 4 label: LABEL_OPTIONAL type: TYPE_DOUBLE } }"""

POOL = descriptor_pool.DescriptorPool()
POOL.AddSerializedFile(text_format.Parse(PROTOBUF, descriptor_pb2.FileDescriptorProto()).SerializeToString())
ProtoOrder: Any = message_factory.GetMessageClass(POOL.FindMessageTypeByName("shop.Order"))


def pulsar_order(*, allows_null: bool) -> Any:
    fields = {
        "id": pulsar.schema.Long(required=True),
        "customer": pulsar.schema.String(required=not allows_null),
        "items": pulsar.schema.Array(pulsar.schema.String(), required=not allows_null),
        "total": pulsar.schema.Double(required=True),
    }
    return type("Order", (pulsar.schema.Record,), fields)


def as_order(value: Any) -> Order:
    if isinstance(value, dict):
        return value
    return {"id": value.id, "customer": value.customer, "items": list(value.items), "total": value.total}


class Confluent:
    def __init__(self, server: Server) -> None:
        self.settings: dict[str, Any] = {"bootstrap.servers": server.kafka, "group.id": "matrix"}
        self.registry = SchemaRegistryClient({"url": f"http://{server.native}"})
        self.producer = Producer({"bootstrap.servers": server.kafka})

    def serializer(self, format: Format) -> Any:
        match format:
            case "json":
                return JSONSerializer(json.dumps(JSON), self.registry)
            case "avro":
                return AvroSerializer(self.registry, json.dumps(AVRO))
            case "protobuf":
                return ProtobufSerializer(ProtoOrder, self.registry)

    def deserializer(self, format: Format) -> Any:
        """JSON is checked against the writer's schema, and Avro is resolved to the reader's."""
        match format:
            case "json":
                return JSONDeserializer(None, schema_registry_client=self.registry)
            case "avro":
                return AvroDeserializer(self.registry, json.dumps(AVRO))
            case "protobuf":
                return ProtobufDeserializer(ProtoOrder, schema_registry_client=self.registry)

    def write(self, topic: str, format: Format, orders: list[Order]) -> None:
        serialize, errors = self.serializer(format), list[object]()
        for order in orders:
            value = serialize(ProtoOrder(**order) if format == "protobuf" else order, SerializationContext(topic, MessageField.VALUE))
            self.producer.produce(topic, value, b"customer-7", on_delivery=lambda error, _: errors.append(error))
        self.producer.flush(TIMEOUT)
        assert errors == [None] * len(orders)

    def read(self, topic: str, format: Format, count: int) -> list[Order]:
        deserialize, consumer = self.deserializer(format), Consumer(self.settings | {"enable.auto.commit": False, "fetch.wait.max.ms": 10})
        try:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
            records = consumer.consume(count, TIMEOUT)
        finally:
            consumer.close()
        assert not any(record.error() for record in records)
        return [as_order(deserialize(one.value(), SerializationContext(topic, MessageField.VALUE, one.headers()))) for one in records]

    def close(self) -> None:
        self.producer.close()


class Pulsar:
    def __init__(self, server: Server) -> None:
        self.client = pulsar.Client(f"pulsar://{server.pulsar}", logger=logging.getLogger("pulsar"))

    def typed(self, format: Format, *, allows_null: bool = False) -> tuple[Any, Any]:
        """The schema, and the class of its values."""
        match format:
            case "json":
                kind = pulsar_order(allows_null=allows_null)
                return pulsar.schema.JsonSchema(kind), kind
            case "avro":
                return pulsar.schema.AvroSchema(None, AVRO), dict
            case "protobuf":
                return pulsar.schema.ProtobufNativeSchema(ProtoOrder), ProtoOrder

    def write(self, topic: str, format: Format, orders: list[Order]) -> None:
        schema, kind = self.typed(format)
        producer = self.client.create_producer(topic, schema=schema)
        for order in orders:
            producer.send(kind(**order), partition_key="customer-7")
        producer.close()

    def read(self, topic: str, format: Format, count: int) -> list[Order]:
        # Java writes null for a field that is not primitive, so the server refuses a reader that cannot take it.
        schema, _ = self.typed(format, allows_null=topic.endswith("-by-java"))
        consumer = self.client.subscribe(topic, "pulsar", schema=schema, initial_position=pulsar.InitialPosition.Earliest)
        try:
            return [as_order(consumer.receive(TIMEOUT * 1000).value()) for _ in range(count)]
        finally:
            consumer.close()

    def close(self) -> None:
        self.client.close()
