"""Writing back what Kafka's admin API or the schema registry shows changes nothing, for Kafka's clients and for native ones."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from cluster import http
from provisioning import BROKER, GROUP, TOPIC, Provisioner
from standalone import Standalone, geminga, standalone
from subjects import SET_ON_TOPIC, TIMEOUT, Subject, now_ms
from wire import Connection, Record

SET_ON_GROUP = 8
REQUESTS = ["AlterConfigs", "IncrementalAlterConfigs"]
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "3600000", "retention.ms": "-1"}
CONFIGS = {
    "default": {},
    "sized": {"retention.bytes": "1000000", "max.message.bytes": "10485760"},
    "long": {"retention.ms": "7776000000", "message.timestamp.type": "LogAppendTime"},
    "compacted": {"cleanup.policy": "compact", "min.compaction.lag.ms": "1000"},
    "both": {"cleanup.policy": "compact,delete", "retention.ms": "86400000"},
    "kept": {"cleanup.policy": ""},
    "tiered": TIERED,
}
NATIVE_POLICIES = {"plain": [], "retained": ["--retention-ms", "90d"], "expiring": ["--ttl-ms", "30d", "--offload-after-ms", "1h"]}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Standalone]:
    directory = tmp_path_factory.mktemp("tiered")
    with standalone(directory, ["--tier-url", (directory / "cold").as_uri()]) as started:
        yield started


@pytest.fixture
def admin(server: Standalone) -> Iterator[Provisioner]:
    with Provisioner(server.kafka) as connected:
        yield connected


def native(server: Standalone, *words: str) -> Any:
    return json.loads("".join(geminga("--server", server.url, "-o", "json", *words)))


def policies(server: Standalone, topic: str) -> dict[str, Any]:
    rows = native(server, "policy", "get", f"public/default/{topic}")
    return {row["policy"]: row["effective"] for row in rows if row["effective"] is not None}


def values(admin: Provisioner, kind: int, name: str, source: int | None = None) -> dict[str, str]:
    return {key: config.value for key, config in admin.configs(kind, name).items() if source in (None, config.config_source)}


def check_topic(server: Standalone, admin: Provisioner, topic: str, request: str) -> None:
    shown, own, before = values(admin, TOPIC, topic), values(admin, TOPIC, topic, SET_ON_TOPIC), policies(server, topic)
    assert admin.set_configs(TOPIC, topic, own, request) == "NONE"
    assert (values(admin, TOPIC, topic), values(admin, TOPIC, topic, SET_ON_TOPIC), policies(server, topic)) == (shown, own, before)
    assert admin.set_configs(TOPIC, topic, shown, request) == "NONE"
    assert values(admin, TOPIC, topic) == shown
    after = policies(server, topic)
    # A default that is written back is set: "for ever" is then the largest number, under which no group expires either.
    changed = {name: after.get(name) for name in before | after if before.get(name) != after.get(name)}
    assert all(name not in before and int(value or 0) >= 316_224_000_000 for name, value in changed.items()), (before, after)


@pytest.mark.parametrize("request_kind", REQUESTS)
@pytest.mark.parametrize("case", CONFIGS)
def test_a_topic_of_kafkas_clients(server: Standalone, admin: Provisioner, topic: str, case: str, request_kind: str) -> None:
    assert admin.create(topic, CONFIGS[case]) == "NONE"
    check_topic(server, admin, topic, request_kind)


@pytest.mark.parametrize("request_kind", REQUESTS)
@pytest.mark.parametrize("case", NATIVE_POLICIES)
def test_a_native_topic(server: Standalone, admin: Provisioner, topic: str, case: str, request_kind: str) -> None:
    native(server, "topic", "create", topic)
    if NATIVE_POLICIES[case]:
        native(server, "policy", "set", f"public/default/{topic}", *NATIVE_POLICIES[case])
    check_topic(server, admin, topic, request_kind)


def test_local_retention_is_the_policy_that_offloads(server: Standalone, admin: Provisioner, topic: str) -> None:
    assert admin.create(topic, TIERED) == "NONE"
    assert policies(server, topic)["offload_after_ms"] == 3_600_000


@pytest.mark.parametrize("request_kind", REQUESTS)
def test_a_group(server: Standalone, admin: Provisioner, topic: str, request_kind: str) -> None:
    own = {"consumer.session.timeout.ms": "60000", "share.auto.offset.reset": "earliest"}
    assert admin.set_configs(GROUP, topic, own) == "NONE"
    # The group shows the lease of one of its subscriptions.
    leases = {f"{topic}-a": "10s", f"{topic}-b": "20s"}
    for name, lease in leases.items():
        assert admin.create(name) == "NONE"
        native(server, "sub", "create", name, topic, "--type", "shared", "--lease", lease)

    def state() -> list[object]:
        return [values(admin, GROUP, topic), *(native(server, "sub", "describe", name, topic)["lease_ms"] for name in leases)]

    before = state()
    assert own.items() <= values(admin, GROUP, topic, SET_ON_GROUP).items()
    for source in (SET_ON_GROUP, None):
        assert admin.set_configs(GROUP, topic, values(admin, GROUP, topic, source), request_kind) == "NONE"
        assert state() == before


def test_a_share_group_shows_the_level_that_applies_and_takes_kafkas_default(admin: Provisioner, topic: str) -> None:
    assert values(admin, GROUP, topic)["share.isolation.level"] == "read_committed"
    assert admin.set_configs(GROUP, topic, {"share.isolation.level": "read_uncommitted"}) == "NONE"
    assert values(admin, GROUP, topic)["share.isolation.level"] == "read_uncommitted"


def test_a_broker_shows_types_and_nothing_as_writable(admin: Provisioner) -> None:
    assert all(config.read_only and config.config_type for config in admin.configs(BROKER, str(admin.brokers()[0])).values())


def test_quotas(admin: Provisioner) -> None:
    assert admin.set_quota((("user", "a"),), {"producer_byte_rate": 2.0**62, "consumer_byte_rate": 1.0}) == "NONE"
    assert admin.set_quota((("user", "b"), ("client-id", None)), {"consumer_byte_rate": 1e9}) == "NONE"
    shown = admin.quotas()
    assert isinstance(shown, dict) and len(shown) == 2
    assert [admin.set_quota(entity, rates) for entity, rates in shown.items()] == ["NONE"] * 2
    assert admin.quotas() == shown


def test_replicas(admin: Provisioner, topic: str) -> None:
    [broker] = admin.brokers()
    assert admin.create(topic, replication_factor=3) == "NONE"
    assert admin.reassign(topic, {0: [broker] * 2}) == ["NONE"]
    admin.ask("CreatePartitions", topics=[{"name": topic, "count": 3, "assignments": None}], validate_only=False, **TIMEOUT)
    shown = admin.replicas(topic)
    assert [len(each) for each in shown] == [2, 3, 2]
    assert admin.reassign(topic, dict(enumerate(shown))) == ["NONE"] * 3
    assert admin.replicas(topic) == shown


def test_offsets(server: Standalone, topic: str) -> None:
    connection = Connection(server.kafka)
    subject = Subject(connection, topic, now_ms())
    subject.create({})
    subject.produce(0, [Record(0, None, b"value", [])] * 5, "none")
    subject.commit("g", 0, 3, "note")

    def state() -> list[Any]:
        return [subject.committed("g", False)["committed"], native(server, "sub", "describe", topic, f"{topic}-g")["backlog_messages"]]

    before = state()
    for partition, (offset, metadata, _) in before[0].items():
        assert subject.commit("g", partition, offset, metadata) == {"error": "NONE"}
    assert state() == before
    connection.close()


@pytest.mark.parametrize("scope", ["", "/written-back"])
def test_registry_settings(server: Standalone, scope: str) -> None:
    for path, set_first in (("config", {"compatibility": "FULL", "compatibilityPolicy": "LENIENT"}), ("mode", {"mode": "READONLY"})):
        url = f"{server.url}/{path}{scope}"
        assert http(url, "PUT", set_first)
        shown = http(url)
        assert shown and http(url, "PUT", json.loads(shown))
        assert http(url) == shown
    assert http(f"{server.url}/mode{scope}", "PUT", {"mode": "READWRITE"})
