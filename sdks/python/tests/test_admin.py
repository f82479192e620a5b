"""The administrative calls that the shared suite does not make."""

from dataclasses import asdict

import pytest
from conftest import TIMEOUT, eventually, publish

from geminga import DeadLetterFilter, QueueSettings, Settings, Subscription, Topic
from geminga.reasons import InvalidRequest
from geminga.sync import Client
from geminga.v1.common_pb2 import SUBSCRIPTION_TYPE_FAILOVER, Policies


def test_strict_publishing_is_turned_off_and_on(client: Client, topic: str) -> None:
    for is_strict in (False, True):
        assert client.admin.set_strict_publish(topic, is_strict).strict_publish == is_strict
        assert client.admin.describe_topic(topic).strict_publish == is_strict


def test_a_check_of_policies_says_what_they_would_delete_and_sets_none(client: Client, topic: str) -> None:
    publish(client, topic, 3)
    [checked] = client.admin.check_policies(topic, Policies(retention_ms=0))
    assert (checked.topic, checked.deleted_messages) == (topic, 3)
    assert not client.admin.get_policies(topic).own.HasField("retention_ms")


def test_dead_letters_are_listed_replayed_and_discarded_over_all_pages(client: Client, topic: str) -> None:
    count, admin, short = 205, client.admin, topic.rpartition("/")[2]
    with client.producer(topic) as producer:
        for number in range(count):
            producer.enqueue("v", key=str(number))
    with client.consumer(topic, "work", start="earliest", settings=Settings("shared")) as consumer:
        for _ in range(count):
            consumer.receive(TIMEOUT).reject("bad", wait=False)
        eventually(lambda: len(admin.list_dead_letters(short, "work", messages_max=1000)) == count)
        assert len(admin.list_dead_letters(short, "work", messages_max=3)) == 3
        [seventh] = admin.list_dead_letters(short, "work", filter=DeadLetterFilter(key="7"))
        assert (seventh.key, seventh.value, seventh.origin) == (b"7", b"v", "0:7") and "bad" in seventh.reason
        assert admin.replay_dead_letters(short, "work", filter=DeadLetterFilter(ids=[seventh.id])) == 1
        with consumer.receive(TIMEOUT) as again:
            assert again.key == b"7"
    assert isinstance(admin.describe_topic(short), Topic)
    assert isinstance(admin.describe_subscription(short, "work"), Subscription)
    for call in (admin.replay_dead_letters, admin.discard_dead_letters):
        with pytest.raises(InvalidRequest, match="the filter has no condition"):  # a mistake, and not "all"
            call(short, "work", filter=DeadLetterFilter())
        with pytest.raises(InvalidRequest, match="ids is empty"):
            call(short, "work", filter=DeadLetterFilter(ids=[], reason="bad"))
    assert admin.discard_dead_letters(short, "work") == count - 1
    eventually(lambda: not admin.list_dead_letters(short, "work"))


def test_an_update_changes_only_the_fields_that_it_names(client: Client, topic: str) -> None:
    settings = Settings("shared", attempts_max=3, backoff=1)
    queue = QueueSettings(filter="subject = 'paid'", backlog_max_messages=9)
    expected = client.admin.create_subscription(topic, "work", settings=settings, queue=queue)
    updated = client.admin.update_subscription(topic, "work", ttl=0, attempts_max=0, backlog_max_messages=None)
    expected.queue.ttl_ms = expected.settings.retry.attempts_max = 0
    expected.queue.ClearField("backlog_max_messages")
    assert (updated.settings, updated.queue) == (expected.settings, expected.queue)
    with pytest.raises(TypeError, match="start is no setting that can change"):
        client.admin.update_subscription(topic, "work", start="latest")  # type: ignore[call-arg]
    with pytest.raises(InvalidRequest):
        client.admin.update_subscription(topic, "work", Settings(attempts_max=1))
    changed = client.admin.update_subscription(topic, "work", type="failover")
    assert changed.settings.type == SUBSCRIPTION_TYPE_FAILOVER
    every = asdict(settings) | asdict(queue)
    del every["type"]
    assert client.admin.update_subscription(topic, "work", **every).queue.backlog_max_messages == 9
    assert client.admin.update_subscription(topic, "work", queue=QueueSettings()).settings.retry.attempts_max == 3
