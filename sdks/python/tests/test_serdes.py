"""Each format's schemas: made of a type, registered with their references, and resolved to the reader's."""

import enum
import json
import uuid
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from typing import Any, Literal

import pydantic
import pytest
from conftest import TIMEOUT
from formats import FORMATS, ORDER_FILE, Order, ProtoOrder, protobuf_class

from geminga import Schema, Undecodable, serde
from geminga.reasons import InvalidRequest
from geminga.sync import Client
from geminga.sync.testing import received
from geminga.v1.common_pb2 import SCHEMA_VALIDATION_PAYLOAD, Policies


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


@dataclass
class Part:
    colour: Colour = Colour.RED
    parts: list[Part] = field(default_factory=list)


class Parcel(pydantic.BaseModel):
    id: uuid.UUID
    sender_name: str = pydantic.Field(alias="senderName")
    part: Part
    spare: Part | None = None
    colour: Colour | None = Colour.BLUE
    speed: Literal["next-day", "slow"] = "slow"
    price: Decimal
    sent: datetime = datetime(2027, 1, 2, tzinfo=UTC)
    due: date
    opens: time
    label: bytes
    sizes: dict[int, float] = {}
    tags: frozenset[str] = frozenset()
    route: tuple[int, ...] | None = None
    count: int | str = 1


PARCEL = Parcel(
    id=uuid.UUID(int=7),
    senderName="Zoë",
    part=Part(Colour.BLUE, [Part()]),
    spare=Part(),
    price=Decimal("0.10"),
    due=date(2027, 3, 4),
    opens=time(9, 30),
    label=b"fragile",
    sizes={1: 0.5},
    tags=frozenset({"a"}),
    route=(1, 2),
    count="many",
)


def record(name: str, *fields: dict[str, Any]) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": list(fields)}


@pytest.mark.parametrize("make", [serde.json, serde.avro])
def test_a_rich_type_matches_its_own_schema_and_comes_back(client: Client, topic: str, make: Any) -> None:
    client.admin.set_policies(topic, Policies(schema_validation=SCHEMA_VALIDATION_PAYLOAD))
    parcels = client.typed(topic, make(Parcel | None))
    with parcels.producer() as producer:
        producer.send(PARCEL)
        producer.send(None, key="k")
    with client.reader(topic) as reader:
        assert [parcels.decode(reader.receive(TIMEOUT)) for _ in range(2)] == [PARCEL, None]


def test_an_avro_schema_has_the_defaults_of_its_type() -> None:
    schema = json.loads(serde.avro(Parcel, namespace="post").definition().schema.text)
    defaults = {one["name"]: one["default"] for one in schema["fields"] if "default" in one}
    assert schema["name"] == "post.Parcel"
    assert defaults == {
        "spare": None,
        "colour": "blue",
        "speed": "slow",
        "sizes": {},
        "tags": [],
        "route": None,
        "count": 1,
    }


@pytest.mark.parametrize("kind", [Any, list[Any], tuple[int, str], list[int] | list[str]])
def test_a_type_without_a_form_in_avro_names_its_field(kind: Any) -> None:
    with pytest.raises(TypeError, match=r"Odd\.extra has"):
        serde.avro(make_dataclass("Odd", [("extra", kind)]))


def test_avro_resolves_an_older_schema_with_references(client: Client, topic: str) -> None:
    registry = client.schemas()
    registry.register("cents", Schema("avro", json.dumps(record("Cents", {"name": "n", "type": "int"}))))
    money = record("Money", {"name": "cents", "type": "Cents"})
    registry.register("money", Schema("avro", json.dumps(money), [("Cents", "cents", 0)]))
    old = record("Bill", {"name": "gone", "type": "string", "default": None}, {"name": "sum", "type": "Money"})
    writer = registry.writer("bills", Schema("avro", json.dumps(old), [("Money", "money", 0)]))
    money = record("Money", {"name": "cents", "type": record("Cents", {"name": "n", "type": "long"})})
    total, note = {"name": "total", "aliases": ["sum"], "type": money}, {"name": "n", "type": "string", "default": "-"}
    bills = client.typed(topic, serde.avro(dict[str, Any], record("Bill", total, note)))
    assert bills.decode(received(writer.frame(b"\x02x\x0e"))) == {"total": {"cents": {"n": 7}}, "n": "-"}
    in_header = received(b"\x02x\x10", headers={"__value_schema_id": writer.frame(b"")})
    assert bills.decode(in_header)["total"] == {"cents": {"n": 8}}
    with pytest.raises(Undecodable, match="names no schema"):
        bills.decode(received(b"\x02x\x0e"))
    with pytest.raises(Undecodable, match="its type is Bill, not Order"):
        client.typed(topic, serde.avro(Order)).decode(received(writer.frame(b"\x02x\x0e")))
    with pytest.raises(InvalidRequest, match="more fields"):
        bills.encode({"total": {"cents": {"n": 7}}, "misspelt": 1})


def test_protobuf_registers_imports_and_refuses_another_type(client: Client, topic: str) -> None:
    file = """name: "bill.proto" package: "shop" syntax: "proto3"
        dependency: ["shop/order.proto", "google/protobuf/timestamp.proto"]
        message_type { name: "First" }
        message_type { name: "Bill" nested_type { name: "Line"
            field { name: "order" number: 1 label: LABEL_OPTIONAL type: TYPE_MESSAGE type_name: ".shop.Order" }
            field { name: "at" number: 2 label: LABEL_OPTIONAL type: TYPE_MESSAGE
                type_name: ".google.protobuf.Timestamp" } } }"""
    kind = protobuf_class("shop.Bill.Line", ORDER_FILE, file)
    lines, line = client.typed(topic, serde.protobuf(kind)), kind(order={"id": 7}, at={"seconds": 9})
    encoded = lines.encode(line)
    assert encoded is not None and encoded[5:] == b"\x04\x02\x00" + line.SerializeToString()
    schema = client.schemas().version(f"{topic.rpartition('/')[2]}-value").registered.schema
    assert [(one.name, one.subject) for one in schema.references] == [("shop/order.proto", "shop/order.proto")]
    assert lines.decode(received(encoded)) == lines.decode(received(line.SerializeToString())) == line
    with pytest.raises(Undecodable, match=r"its type is shop\.Bill\.Line, not shop\.Order"):
        client.typed(topic, serde.protobuf(ProtoOrder)).decode(received(encoded))
    with pytest.raises(Undecodable, match="no message at the indexes"):
        lines.decode(received(encoded[:5] + b"\x02\x12"))


def test_each_format_refuses_the_others(client: Client, topic: str) -> None:
    for written, (kind, writing) in FORMATS.items():
        message = received(
            client.typed(f"{topic}-{written}", writing).encode(kind(id=1, customer="", items=[], total=0))
        )
        for read in FORMATS.keys() - {written}:
            with pytest.raises(Undecodable, match=f"it is {written.upper()}, not {read.upper()}"):
                client.typed(topic, FORMATS[read][1]).decode(message)
