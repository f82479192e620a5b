"""Connections of pika, and waiting for messages."""

import time
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from typing import Any

import pika

from machine import TIMEOUT


def connect(address: str, virtual_host: str = "/", **options: object) -> AbstractContextManager[Any]:
    host, _, port = address.partition(":")
    return closing(pika.BlockingConnection(pika.ConnectionParameters(host, int(port), virtual_host, **options)))


def eventually[T](what: str, look: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT / 4
    while (found := look()) is None:
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.02)
    return found


def get(channel: Any, queue: str, auto_ack: bool = True) -> tuple[Any, Any, bytes] | None:
    method, properties, body = channel.basic_get(queue, auto_ack)
    return None if method is None else (method, properties, body)


def next_of(channel: Any, queue: str, auto_ack: bool = True) -> tuple[Any, Any, bytes]:
    return eventually(f"a message in {queue}", lambda: get(channel, queue, auto_ack))


def bodies(channel: Any, queue: str) -> list[bytes]:
    """Empties the queue."""
    return [found[2] for found in iter(lambda: get(channel, queue), None) if found]


def pump(connection: Any, what: str, holds: Callable[[], object]) -> None:
    """Runs the connection's callbacks until the condition holds."""

    def look() -> object:
        connection.process_data_events(0)
        return holds() or None

    eventually(what, look)
