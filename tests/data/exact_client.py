"""exact_client.py HOST:PORT: the Pulsar batch of the shape `exact`."""

import sys

import pulsar

client = pulsar.Client(f"pulsar://{sys.argv[1]}")
producer = client.create_producer("sought", batching_enabled=True, batching_max_publish_delay_ms=60_000)
for number in range(4):
    producer.send_async(f"message {number}".encode(), None)
producer.flush()
client.close()
