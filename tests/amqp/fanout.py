"""fanout.py PORT PID: the bytes that a server on loopback writes to disk for one message to 500 durable classic queues."""

import os
import sys
from pathlib import Path

import pika

QUEUES = 500
# Sizes and counts of messages.
LOADS = [(1_000, 100), (100_000, 5)]
# Seconds for the writes that a server delays: a bookie sorts small batches within 30.
SETTLING = 45


def written(pid: str) -> int:
    return int(dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())["write_bytes"])


def main(port: str, pid: str) -> None:
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", int(port))) as connection:
        channel = connection.channel()
        channel.exchange_declare("wide", "fanout", durable=True)
        for number in range(QUEUES):
            channel.queue_declare(f"wide-{number}", durable=True)
            channel.queue_bind(f"wide-{number}", "wide")
        channel.tx_select()

        def publish(size: int, count: int) -> None:
            for _ in range(count):
                channel.basic_publish("wide", "", os.urandom(size), pika.BasicProperties(delivery_mode=2))
            channel.tx_commit()
            connection.sleep(SETTLING)

        publish(1, 1)  # opens the queues' files
        for size, count in LOADS:
            before = written(pid)
            publish(size, count)
            print(f"{count} messages of {size} bytes: {(written(pid) - before) / count / 1e6:.2f} MB written for each", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
