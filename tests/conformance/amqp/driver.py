"""The AMQP side of the conformance rows: pika unmodified, driven by commands in lines of JSON, as in ../pulsar/driver.py.

The arguments are the brokers' addresses. The client declares and consumes at the first, and publishes at the last. The topic's name is
that of its queue and of its direct exchange.
"""

import json
import sys
import time
from base64 import b64decode, b64encode
from typing import Any

import pika

Json = dict[str, Any]


def blob(data: bytes | str) -> str:
    return b64encode(data.encode() if isinstance(data, str) else data).decode()


def open_channel(address: str) -> Any:
    """Waits for a broker that is starting. Nothing serves heartbeats between orders."""
    host, _, port = address.partition(":")
    parameters = pika.ConnectionParameters(host, int(port), heartbeat=0, connection_attempts=200, retry_delay=0.1)
    return pika.BlockingConnection(parameters).channel()


class Driver:
    """Each public method is an order."""

    def __init__(self, addresses: list[str]) -> None:
        self._addresses = addresses

    def connect(self, topic: str) -> None:
        self._consuming, self._publishing = open_channel(self._addresses[0]), open_channel(self._addresses[-1])
        self._publishing.confirm_delivery()

    def declare(self, topic: str) -> None:
        self._consuming.queue_declare(topic, durable=True)
        self._consuming.exchange_declare(topic, "direct", durable=True)

    def bind(self, topic: str, key: str) -> None:
        self._consuming.queue_bind(topic, topic, key)

    def unbind(self, topic: str, key: str) -> None:
        self._consuming.queue_unbind(topic, topic, key)

    def publish(self, topic: str, key: str, records: list[Json]) -> bool:
        """Waits for each confirm. False if a message is returned."""
        try:
            for record in records:
                headers = {header["name"]: b64decode(header["value"]).decode() for header in record["headers"]}
                properties = pika.BasicProperties(headers=headers)
                self._publishing.basic_publish(topic, key, b64decode(record["value"]), properties, mandatory=True)
        except pika.exceptions.UnroutableError:
            return False
        return True

    def receive(self, topic: str, count: int) -> list[Json]:
        """The messages stay unacknowledged. Their tags count from 1 on each connection."""
        got: list[Json] = []
        while len(got) < count:
            method, properties, body = self._consuming.basic_get(topic)
            if method is None:
                time.sleep(0.02)
                continue
            texts = sorted((name, value) for name, value in (properties.headers or {}).items() if isinstance(value, str | bytes))
            got.append({"value": blob(body), "headers": [{"name": name, "value": blob(value)} for name, value in texts]})
        return got

    def ack(self, topic: str, tags: list[int]) -> None:
        for tag in tags:
            self._consuming.basic_ack(tag)

    def close(self, topic: str) -> None:
        self._consuming.connection.close()


def main() -> None:
    driver = Driver(sys.argv[1:])
    for line in sys.stdin:
        order = json.loads(line)
        try:
            answer = {"ok": getattr(driver, order.pop("op"))(**order)}
        except Exception as failure:
            answer = {"error": repr(failure)}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
