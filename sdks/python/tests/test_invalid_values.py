"""A value that its schema refuses, among others in one batch."""

import json

import pytest
from conftest import eventually

import geminga
from geminga.reasons import SchemaViolation
from geminga.sync import Client
from geminga.v1.common_pb2 import SCHEMA_VALIDATION_PAYLOAD


def test_each_invalid_value_fails_only_its_own_send(client: Client, topic: str) -> None:
    def is_validated() -> bool:
        try:
            return not client.producer(topic).send("no schema")
        except SchemaViolation:
            return True

    schema = geminga.Schema("json", '{"type": "object", "required": ["id"]}')
    writer = client.schemas().writer(f"{topic.rpartition('/')[2]}-value", schema)
    client.admin.set_policies(topic, geminga.Policies(schema_validation=SCHEMA_VALIDATION_PAYLOAD))
    eventually(is_validated)
    invalid, first = {0, 2, 3, 9, *range(20, 30), 39}, client.peek(topic).next_offset
    values = [writer.frame(json.dumps({} if n in invalid else {"id": n})) for n in range(40)]
    with client.producer(topic, batch_messages_max=5, compression="zstd") as producer:
        sends = [producer.enqueue(value, key=str(n), priority=n % 7 + 1) for n, value in enumerate(values)]
    for n in invalid:
        with pytest.raises(SchemaViolation):
            sends[n].result()
    stored = client.peek(topic, start=geminga.Offset(first), messages_max=40).messages
    expected = [(sends[n].result().offset, values[n], n % 7 + 1) for n in range(40) if n not in invalid]
    assert [(message.offset, message.value, message.priority) for message in stored] == expected
