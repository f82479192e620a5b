"""Quotas, reassignments, features and elections are answered as by Apache Kafka, and what release 0.4 accepted is still accepted."""

from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from apache import Apache
from provisioning import Entity, Provisioner
from standalone import Standalone, standalone
from subjects import TIMEOUT
from wire import error_name

Both = tuple[Provisioner, Provisioner]
EXACT, DEFAULT, ANY = range(3)
RATES = ("producer_byte_rate", "consumer_byte_rate")
USER: Entity = (("user", "CN=a b"),)


@pytest.fixture
def both(apache: Apache, server: Standalone) -> Iterator[Both]:
    with Provisioner(apache.kafka) as reference, Provisioner(server.kafka) as tested:
        yield reference, tested


def test_quotas_are_set_selected_and_removed_alike(apache: Apache, both: Both) -> None:
    reference, tested = both
    ids: list[Entity] = [(), (("client-id", "c"),), (("client-id", None),)]
    users: list[Entity] = [(), USER, (("user", None),)]
    entities = [client + user for client, user in product(ids, users) if client + user]
    for (number, entity), side in product(enumerate(entities), both):
        assert side.set_quota(entity, dict.fromkeys(RATES[number % 2 :], 1e9 + number)) == "NONE"
        assert side.set_quota(entity, {RATES[0]: 1e8}, only_checks=True) == "NONE"
    apache.server.until(lambda: reference.quotas() == tested.quotas(), "both have the same quotas")
    matches = [(EXACT, "c"), (EXACT, "CN=a b"), (EXACT, None), (DEFAULT, None), (ANY, None)]
    single = [(kind, *match) for kind in ("user", "client-id", "ip", "other") for match in matches]
    for filters, is_strict in product([(), *((one,) for one in single), *product(single[:5], single[:10])], (False, True)):
        assert tested.quotas(*filters, is_strict=is_strict) == reference.quotas(*filters, is_strict=is_strict), (filters, is_strict)
    for entity, side in product(entities, both):
        assert side.set_quota(entity, dict.fromkeys([*RATES, "request_percentage"])) == "NONE"
    assert tested.quotas() == {}


@pytest.mark.parametrize(
    ("entity", "key", "value"),
    [
        *((USER, RATES[0], value) for value in (0.0, -1.0, 1.5, 1e30)),
        (USER, "no_such_rate", 1.0),
        *((entity, RATES[0], 1.0) for entity in [(), (("user", ""),), (("other", "a"),), (("ip", None), *USER)]),
    ],
)
def test_a_wrong_quota_is_refused_alike(both: Both, entity: Entity, key: str, value: float) -> None:
    assert [side.set_quota(entity, {key: value}) for side in both] == ["INVALID_REQUEST"] * 2


def test_reassignments_are_answered_alike(apache: Apache, both: Both, topic: str) -> None:
    def answers(side: Provisioner) -> list[object]:
        [broker] = side.brokers()
        assert side.create(topic) == "NONE"
        apache.server.until(lambda: side.replicas(topic), "the topic is known")
        asked: list[dict[int, list[int] | None]] = [{0: [broker], 1: None}, {2: [broker]}, {0: []}, {0: [broker + 1]}]
        listed = side.ask("ListPartitionReassignments", topics=None, **TIMEOUT)
        missing = side.reassign(f"{topic}-missing", {0: [broker]})
        return [*(side.reassign(topic, each) for each in asked), missing, error_name(listed.error_code), list(listed.topics)]

    assert answers(both[1]) == answers(both[0])


def test_requests_that_kafka_refuses_and_earlier_releases_took_still_succeed(server: Standalone, topic: str) -> None:
    with Provisioner(server.kafka) as side:
        [broker] = side.brokers()

        def assigned(*counts: tuple[int, int]) -> dict[str, Any]:
            listed = [{"partition_index": index, "broker_ids": [broker] * count} for index, count in counts]
            return {"num_partitions": -1, "replication_factor": -1, "assignments": listed}

        one = assigned((0, 1))
        cases = [one | {"num_partitions": 1}, one | {"replication_factor": 1}, assigned((1, 1)), assigned((0, 1), (1, 2))]
        assert [side.create(f"{topic}-{number}", **fields) for number, fields in enumerate(cases)] == ["NONE"] * 4
        assert side.create(f"{topic}-null", {"retention.ms": None}) == "NONE"
        assert side.create(f"{topic}-tiered", {"remote.storage.enable": "true", "local.retention.ms": "1000"}) == "NONE"
        new = {"name": topic, "num_partitions": 1, "replication_factor": 1, "assignments": [], "configs": []}
        results = list(side.ask("CreateTopics", topics=[new] * 2, **TIMEOUT).topics)
        more = {"name": topic, "count": 2, "assignments": [{"broker_ids": [broker, broker]}]}
        results += side.ask("CreatePartitions", topics=[more] * 2, validate_only=False, **TIMEOUT).results
        results += side.ask("DeleteTopics", topic_names=[topic] * 2, **TIMEOUT).responses
        assert [error_name(result.error_code) for result in results] == ["NONE"] * 3


def test_a_namespace_that_does_not_exist_has_no_quotas(tmp_path: Path) -> None:
    with standalone(tmp_path, ["--kafka-namespace", "public/missing"]) as server, Provisioner(server.kafka) as side:
        assert side.quotas() == {}


def test_a_feature_can_be_set_to_its_level_and_to_none_that_does_not_exist(both: Both) -> None:
    def answer(side: Provisioner, levels: dict[str, int]) -> object:
        updates = [{"feature": name, "max_version_level": level, "upgrade_type": 1} for name, level in levels.items()]
        found = side.ask("UpdateFeatures", feature_updates=updates, validate_only=False, **TIMEOUT)
        return error_name(found.error_code), [(result.feature, result.error_code) for result in found.results]

    for levels in ({"transaction.version": 2}, {"transaction.version": 99}, {"transaction.version": 2, "other": 1}, {"other": 0}):
        assert answer(both[1], levels) == answer(both[0], levels), levels


def test_no_election_is_needed_and_a_topic_with_two_different_items_is_left_alone(both: Both, topic: str) -> None:
    def answers(side: Provisioner) -> list[object]:
        new = {"name": topic, "num_partitions": 1, "replication_factor": 1, "assignments": [], "configs": []}
        results = list(side.ask("CreateTopics", topics=[new, new | {"num_partitions": 2}], **TIMEOUT).topics)
        assert side.create(topic) == "NONE"
        more = {"name": topic, "count": 3, "assignments": None}
        results += side.ask("CreatePartitions", topics=[more, more | {"count": 4}], validate_only=False, **TIMEOUT).results
        elected = side.ask("ElectLeaders", election_type=0, topic_partitions=[{"topic": topic, "partitions": [0, 2]}], **TIMEOUT)
        results += elected.replica_election_results[0].partition_result
        return [error_name(result.error_code) for result in results]

    assert answers(both[1]) == answers(both[0])
