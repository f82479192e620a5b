"""Prints the offsets and values of a topic with kafka-python, until it is killed. Arguments: the bootstrap address and the topic."""

import sys

from kafka import KafkaConsumer

for message in KafkaConsumer(sys.argv[2], bootstrap_servers=sys.argv[1], auto_offset_reset="earliest"):
    print(message.offset, message.value.decode(), flush=True)
