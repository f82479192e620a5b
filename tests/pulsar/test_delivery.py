"""Policies on delays and on unacknowledged messages, and the messages of a reader during a restart."""

import json
import time
from collections.abc import Callable
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pulsar
import pytest

from admin_api import Secured, connected
from machine import TIMEOUT
from standalone import geminga, standalone, standalone_until_restart

WAIT_MS = 60_000


def until(holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_a_topic_inherits_a_maximum_delay_and_can_turn_delays_off(secured: Secured) -> None:
    n = secured.namespace("delays")
    limited = {"tickTime": 1000, "active": True, "maxDeliveryDelayInMillis": 3_600_000}
    secured.change("POST", f"namespaces/{n}/delayedDelivery", limited)
    with connected(secured) as client:
        consumer = client.subscribe(f"{n}/t", "s", pulsar.ConsumerType.Shared)
        producer = client.create_producer(f"{n}/t")
        assert secured.get(f"persistent/{n}/t/delayedDelivery?applied=true") == limited
        producer.send(b"waits", deliver_after=timedelta(minutes=59))
        with pytest.raises(pulsar.ChecksumError):
            producer.send(b"refused", deliver_after=timedelta(minutes=61))
        secured.change("POST", f"persistent/{n}/t/delayedDelivery", limited | {"active": False})
        producer.send(b"at once", deliver_after=timedelta(days=1))
        assert consumer.receive(WAIT_MS).data() == b"at once"
        assert secured.get(f"persistent/{n}/t/stats")["subscriptions"]["s"]["msgBacklog"] == 2


@pytest.mark.parametrize("kind", ["Shared", "KeyShared"])
@pytest.mark.parametrize("policy", ["PerConsumer", "OnConsumer", "PerSubscription", "OnSubscription"])
def test_consumers_get_no_more_than_the_limit_until_they_acknowledge(secured: Secured, policy: str, kind: str) -> None:
    n = secured.namespace(f"unacked-{policy}-{kind}")
    topic = f"persistent/{n}/t"
    limit = f"{topic if policy.startswith('On') else f'namespaces/{n}'}/maxUnackedMessages{policy}"
    with connected(secured) as client:
        consumer = client.subscribe(f"{n}/t", "s", getattr(pulsar.ConsumerType, kind))
        exclusive = client.subscribe(f"{n}/t", "exclusive")
        producer = client.create_producer(f"{n}/t")

        def refuses_producers() -> bool:
            try:
                client.create_producer(f"{n}/t").close()
            except pulsar.ProducerBusy:
                return True
            return False

        # The owner gets a topic's limits together, so the second one shows that it has the first.
        secured.change("POST", limit, 3)
        secured.change("POST", f"{topic}/maxProducers", 1)
        until(refuses_producers)
        assert secured.get(f"{topic}/maxUnackedMessages{policy.replace('Per', 'On')}?applied=true") == 3
        for number in range(10):
            producer.send(b"%d" % number, partition_key=str(number))
        assert len([exclusive.receive(WAIT_MS) for _ in range(10)]) == 10
        held = [consumer.receive(WAIT_MS) for _ in range(3)]
        assert secured.get(f"{topic}/stats")["subscriptions"]["s"]["unackedMessages"] == 3
        consumer.acknowledge(held[0])
        held.append(consumer.receive(WAIT_MS))
        assert secured.get(f"{topic}/stats")["subscriptions"]["s"]["unackedMessages"] <= 4
        secured.change("DELETE", limit)
        held += [consumer.receive(WAIT_MS) for _ in range(6)]
        assert sorted(int(message.data()) for message in held) == list(range(10))


@pytest.mark.parametrize("kind", ["Shared", "KeyShared"])
@pytest.mark.parametrize("policy", ["PerConsumer", "PerSubscription"])
def test_a_message_with_more_chunks_than_the_limit_arrives(secured: Secured, policy: str, kind: str) -> None:
    n = secured.namespace(f"chunks-{policy}-{kind}")
    secured.change("POST", f"namespaces/{n}/maxUnackedMessages{policy}", 1)
    with connected(secured) as client:
        consumer = client.subscribe(f"{n}/t", "s", getattr(pulsar.ConsumerType, kind))
        large = bytes(12 << 20)
        client.create_producer(f"{n}/t", chunking_enabled=True).send(large)
        assert len(consumer.receive(WAIT_MS).data()) == len(large)


def test_a_reset_into_a_batch_begins_at_its_message(secured: Secured) -> None:
    topic = f"{secured.namespace('reset-into-batch')}/t"
    with connected(secured) as client:
        with closing(client.subscribe(topic, "s")) as consumer:
            producer = client.create_producer(topic, batching_enabled=True, batching_max_publish_delay_ms=WAIT_MS)
            for number in range(4):
                producer.send_async(b"%d" % number, lambda _result, _id: None)
            producer.flush()
            first = consumer.receive(WAIT_MS).message_id()
        third = {"ledgerId": first.ledger_id(), "entryId": first.entry_id(), "batchIndex": 2}
        secured.change("POST", f"persistent/{topic}/subscription/s/resetcursor", third)
        consumer = client.subscribe(topic, "s")
        assert [consumer.receive(WAIT_MS).data() for _ in range(2)] == [b"2", b"3"]


def test_a_reader_finds_its_messages_after_a_restart_without_a_retention(tmp_path: Path) -> None:
    with standalone_until_restart(tmp_path) as server, closing(pulsar.Client(f"pulsar://{server.pulsar}")) as client:
        geminga("--server", server.url, "topic", "create", "native", "--segments", 1, "--retention", 0)
        for topic in ("t", "native"):
            client.create_producer(topic).send(b"unread")
    with standalone(tmp_path) as server, closing(pulsar.Client(f"pulsar://{server.pulsar}")) as client:

        def is_trimmed(topic: str) -> bool:
            described = json.loads("".join(geminga("--server", server.url, "-o", "json", "topic", "describe", topic)))
            return bool(described["segments"][0]["first_offset"] > 0)

        # Both are loaded, and the native one shows when a trim is due.
        for topic in ("t", "native"):
            client.create_producer(topic)
        until(lambda: is_trimmed("native"))
        assert client.create_reader("t", pulsar.MessageId.earliest).read_next(WAIT_MS).data() == b"unread"
