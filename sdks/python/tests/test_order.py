"""Prefetched messages do not overtake a message that is released."""

import contextlib

import pytest
from conftest import TIMEOUT

from geminga import Settings
from geminga._settings import SubscriptionType
from geminga.sync import Client

ORDERED = ["exclusive", "failover", "key_shared"]


def publish(client: Client, topic: str, count: int, keys: int) -> None:
    with client.producer(topic, batch_messages_max=4) as producer:
        for number in range(count):
            producer.enqueue(str(number), key=str(number % keys))


@pytest.mark.parametrize("kind", ORDERED)
@pytest.mark.parametrize(
    ("how", "window"), [("block", 1000), ("release", 1), ("give_back", 6), ("block", None), ("give_back", None)]
)
def test_each_key_stays_in_order_behind_what_goes_back(
    client: Client, topic: str, kind: SubscriptionType, how: str, window: int | None
) -> None:
    count, keys = 60, 3
    publish(client, topic, count, keys)
    done: list[int] = []
    failed: set[int] = set()
    settings = Settings(kind, attempts_max=0 if window else 9, backoff=0.05 if how == "block" else 0)
    with client.consumer(topic, "work", start="earliest", settings=settings, window_messages=window) as consumer:
        while len(done) < count:
            with contextlib.suppress(ZeroDivisionError), consumer.receive(TIMEOUT) as message:
                number = int(message.value)
                assert message.attempt == 1 + (number in failed and how != "give_back")
                if number % 13 or number in failed:
                    done.append(number)
                    continue
                failed.add(number)
                if how == "block":
                    raise ZeroDivisionError
                getattr(message, how)(wait=how == "release")
    lanes = keys if kind == "key_shared" else 1
    assert sorted(done, key=lambda number: number % lanes) == sorted(range(count), key=lambda number: number % lanes)
    assert client.admin.backlog(topic, "work") == 0


@pytest.mark.parametrize("kind", ["exclusive", "failover"])
def test_what_the_application_has_stays_its_own_behind_a_release(
    client: Client, topic: str, kind: SubscriptionType
) -> None:
    publish(client, topic, 4, 1)
    with client.consumer(topic, "work", start="earliest", settings=Settings(kind)) as consumer:
        first, second = consumer.receive(TIMEOUT), consumer.receive(TIMEOUT)
        first.release(wait=False)
        rest = [consumer.receive(TIMEOUT) for _ in range(3)]
        assert [(message.offset, message.attempt) for message in rest] == [(0, 2), (2, 1), (3, 1)]
        second.accept()
