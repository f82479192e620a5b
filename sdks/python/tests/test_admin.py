"""The administrative calls that the shared suite does not make."""

from conftest import publish

from geminga.sync import Client
from geminga.v1.common_pb2 import Policies


def test_strict_publishing_is_turned_off_and_on(client: Client, topic: str) -> None:
    for is_strict in (False, True):
        assert client.admin.set_strict_publish(topic, is_strict).strict_publish == is_strict
        assert client.admin.describe_topic(topic).strict_publish == is_strict


def test_a_check_of_policies_says_what_they_would_delete_and_sets_none(client: Client, topic: str) -> None:
    publish(client, topic, 3)
    [checked] = client.admin.check_policies(topic, Policies(retention_ms=0))
    assert (checked.topic, checked.deleted_messages) == (topic, 3)
    assert not client.admin.get_policies(topic).own.HasField("retention_ms")
