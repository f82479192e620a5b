"""The metrics, as OpenTelemetry's own SDK collects them."""

import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from conftest import TIMEOUT, eventually, standalone
from opentelemetry import metrics
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader

from geminga import Closed, NotHeld, NotSent, Settings
from geminga.reasons import SegmentNotFound
from geminga.sync import Client, Received

SENT, CONSUMED = "messaging.client.sent.messages", "messaging.client.consumed.messages"
DURATION, PROCESSING = "messaging.client.operation.duration", "messaging.process.duration"


class Collected:
    def __init__(self) -> None:
        self.reader = InMemoryMetricReader()

    def points(self, name: str, topic: str) -> list[Any]:
        data = self.reader.get_metrics_data()
        scopes = [scope for one in (data.resource_metrics if data else ()) for scope in one.scope_metrics]
        found = [one for scope in scopes if scope.scope.name == "geminga" for one in scope.metrics if one.name == name]
        points: list[Any] = [point for one in found for point in one.data.data_points]
        return [point for point in points if point.attributes["messaging.destination.name"] == topic]

    def numbers(self, name: str, topic: str) -> dict[str, int]:
        """A sum or a histogram's count, by operation, subscription and error."""
        names = "messaging.operation.name", "messaging.destination.subscription.name", "error.type"
        return {
            " ".join(filter(None, map(point.attributes.get, names))): getattr(point, "value", None) or point.count
            for point in self.points(name, topic)
        }


@pytest.fixture
def collected(monkeypatch: pytest.MonkeyPatch) -> Iterator[Collected]:
    """A global provider cannot be removed, so the other tests would have one too."""
    collected = Collected()
    provider = MeterProvider([collected.reader])
    monkeypatch.setattr(metrics, "get_meter_provider", lambda: provider)
    yield collected
    provider.shutdown()


def test_without_a_provider_nothing_is_prepared(client: Client, topic: str) -> None:
    assert client.producer(topic)._outbox.settings.sends is None


def test_each_operation_is_counted_and_timed(collected: Collected, client: Client, topic: str) -> None:
    with client.producer(topic, memory_bytes=1 << 20) as producer:
        for number in range(5):
            producer.enqueue(str(number))
        with pytest.raises(SegmentNotFound):
            producer.send("lost", segment=9)
        assert [point.value for point in collected.points("geminga.client.buffer.limit", topic)] == [1 << 20]
    assert not collected.points("geminga.client.buffer.limit", topic)
    assert collected.numbers(SENT, topic) == {"send": 5, "send SEGMENT_NOT_FOUND": 1}

    def handle(message: Received) -> None:
        if message.value == b"4":
            consumer.stop()
            raise RuntimeError("the last one")

    with client.consumer(topic, "pool", start="earliest") as consumer:
        consumer.run(handle)
    assert collected.numbers(PROCESSING, topic) == {"process pool": 4, "process pool handler": 1}

    with client.consumer(topic, "loop", start="earliest") as consumer:
        (message := consumer.receive(TIMEOUT)).accept()
        with pytest.raises(NotHeld):
            message.reject()
    client.admin.create_subscription(topic, "pull", start="earliest", settings=Settings("shared"))
    client.pull(topic, "pull", messages_max=1, wait=30)[0].accept()
    with client.reader(topic) as reader:
        reader.receive(TIMEOUT)
        eventually(lambda: "receive" in collected.numbers(CONSUMED, topic))  # also while it is open
    assert collected.numbers(CONSUMED, topic) == {"receive pool": 5, "receive loop": 1, "receive pull": 1, "receive": 1}
    timed = collected.numbers(DURATION, topic)
    assert 1 <= timed.pop("send") <= 5
    assert timed == {"settle loop": 1, "settle loop not_held": 1, "receive pull": 1, "settle pull": 1}
    [point] = collected.points(PROCESSING, topic)[:1]
    assert (point.explicit_bounds[0], point.explicit_bounds[-1]) == (0.005, 10)
    assert (point.attributes["messaging.system"], point.attributes["messaging.operation.type"]) == (
        "geminga",
        "process",
    )


def test_an_outage_shows_in_the_buffer_the_retries_and_the_failures(collected: Collected, tmp_path: Path) -> None:
    with standalone(tmp_path) as server, Client(server.address) as client:
        waiting, hasty = client.producer("orders"), client.producer("orders", message_timeout=0.1)
        server.process.kill()
        server.process.wait()
        with socket.socket() as deaf:  # so that no other server gets the port
            deaf.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            deaf.bind(("127.0.0.1", int(server.address.rpartition(":")[2])))
            waiting.enqueue(bytes(1000))
            with pytest.raises(NotSent):
                hasty.send("one")
            [usage] = collected.points("geminga.client.buffer.usage", waiting.topic)
            assert 1000 < usage.value < 2000
            eventually(lambda: collected.numbers("geminga.client.retries", waiting.topic).get("send unavailable"))
            with pytest.raises(Closed):
                waiting.close(0)
    assert collected.numbers(SENT, waiting.topic) == {"send not_sent": 1, "send closed": 1}
