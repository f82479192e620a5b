"""Places keys as Pulsar's Java client does. All messages without a key go to partition 0."""

import struct

import pulsar


def java_partition(key: str, partitions: int) -> int:
    code = 0
    for (unit,) in struct.iter_unpack(">H", key.encode("utf-16-be")):
        code = (31 * code + unit) & 0x7FFFFFFF
    return code % partitions


client = pulsar.Client("pulsar://localhost:6650")
producer = client.create_producer("orders", message_router=lambda message, count: java_partition(message.partition_key(), count))
producer.send(b"from Python", partition_key="customer-7")
client.close()
