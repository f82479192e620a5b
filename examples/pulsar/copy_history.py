"""Copies a topic's history from Pulsar to Geminga. docs/clients/pulsar-migration.md has the steps and the limits."""

import sys
from contextlib import closing
from typing import Any

import pulsar


class Raw(pulsar.schema.BytesSchema):
    """Writes bytes unchanged under the schema `info`. A reader's value is the message's schema version."""

    def __init__(self, info: Any = None) -> None:
        super().__init__()
        self.info = info or super().schema_info()

    def schema_info(self) -> Any:
        return self.info

    def decode_message(self, message: Any) -> int:
        return message.int_schema_version()

    def attach_client(self, client: Any) -> None:
        self.fetch = client.get_schema_info


def copy(source: pulsar.Client, target: pulsar.Client, partition: str) -> None:
    with closing(target.create_reader(partition, pulsar.MessageId.earliest)) as existing:
        if existing.has_message_available():
            sys.exit(f"{partition} is not empty on the target")
    raw = Raw()
    reader = source.create_reader(partition, pulsar.MessageId.earliest, schema=raw, is_read_compacted=True)
    producers: dict[int, pulsar.Producer] = {}
    while reader.has_message_available():
        message = reader.read_next()
        version: int = message.value()  # -1 without a schema
        if version not in producers:
            schema = Raw(raw.fetch(partition, version) if version >= 0 else None)
            producers[version] = target.create_producer(partition, schema=schema, chunking_enabled=True)
        producers[version].send(  # Waits for the receipt, which keeps the order across producers.
            None if message.has_null_value() else message.data(),
            properties=message.properties(),
            partition_key=message.partition_key() or None,
            ordering_key=message.ordering_key() or None,
            event_timestamp=message.event_timestamp() or None,
        )
    reader.close()
    for producer in producers.values():
        producer.close()


with (
    closing(pulsar.Client("pulsar://pulsar.example:6650")) as source,
    closing(pulsar.Client("pulsar://geminga.example:6650")) as target,
):
    partitions: list[str] = source.get_topic_partitions(sys.argv[1])
    if target.get_topic_partitions(sys.argv[1]) != partitions:
        sys.exit("the target has another number of partitions")
    for partition in partitions:
        copy(source, target, partition)
