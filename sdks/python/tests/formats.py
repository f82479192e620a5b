"""The type `Order` of the shared suite (tests/sdks), in each format."""

from dataclasses import dataclass
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format, timestamp_pb2

from geminga import serde


@dataclass
class Order:
    id: int
    customer: str
    items: list[str]
    total: float


def protobuf_class(name: str, *files: str) -> Any:
    """A message type of these descriptors, each of which follows its imports. They may import timestamp.proto."""
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(timestamp_pb2.DESCRIPTOR.serialized_pb)
    for file in files:
        pool.AddSerializedFile(text_format.Parse(file, descriptor_pb2.FileDescriptorProto()).SerializeToString())
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


ORDER_FILE = """name: "shop/order.proto" package: "shop" syntax: "proto3" message_type { name: "Order"
    field { name: "id" number: 1 label: LABEL_OPTIONAL type: TYPE_INT64 }
    field { name: "customer" number: 2 label: LABEL_OPTIONAL type: TYPE_STRING }
    field { name: "items" number: 3 label: LABEL_REPEATED type: TYPE_STRING }
    field { name: "total" number: 4 label: LABEL_OPTIONAL type: TYPE_DOUBLE } }"""
ProtoOrder = protobuf_class("shop.Order", ORDER_FILE)

FORMATS: dict[str, tuple[Any, serde.Serde[Any]]] = {
    "json": (Order, serde.json(Order)),
    "avro": (Order, serde.avro(Order, namespace="shop")),
    "protobuf": (ProtoOrder, serde.protobuf(ProtoOrder)),
}
