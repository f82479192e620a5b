"""Apache Kafka and Geminga get the same ACLs, and must give the same verdict on every call.

SEED=7 runs one generated set, and SEEDS=500 the first 500.
"""

import itertools
import os
import random
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from typing import NamedTuple

import pytest

from acl_calls import (
    ALLOW,
    CLUSTER,
    DENY,
    EVERY_ACL,
    GROUP,
    INVOICES,
    LITERAL,
    ORDERS,
    PREFIXED,
    TOPIC,
    TRANSACTIONAL_ID,
    TRANSIENT,
    Names,
    Round,
    create_topic,
    must,
    produce,
    settled,
)
from apache import apache_kafka
from logins import ROOT_PASSWORD, with_users
from schema_wire import Line, definition

SEEDS = [int(os.environ["SEED"])] if "SEED" in os.environ else range(int(os.environ.get("SEEDS", "16")))
TYPES = {"topic": TOPIC, "group": GROUP, "cluster": CLUSTER, "id": TRANSACTIONAL_ID}
PREFIXES = {TOPIC: "t.", GROUP: "g.", TRANSACTIONAL_ID: "x."}
ALL, READ, WRITE, CREATE, DESCRIBE = 2, 3, 4, 5, 8
OPERATIONS = range(ALL, 13)
# The name needs an escape here.
USER, PASSWORD = "app@corp.example", "of-app"
UNCHECKED = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
ROUNDS = itertools.count(1)


class Acl(NamedTuple):
    resource_type: int
    name: str
    pattern: int
    operation: int
    principal: str = f"User:{USER}"
    permission: int = ALLOW


@dataclass(frozen=True)
class Server:
    address: str
    root: Line

    def acls(self) -> set[Acl]:
        resources = must(self.root, "DescribeAcls", EVERY_ACL)["Resources"]
        return {
            Acl(one["ResourceType"], one["ResourceName"], one["PatternType"], acl["Operation"], acl["Principal"], acl["PermissionType"])
            for one in resources
            for acl in one["Acls"]
        }

    def replace_acls(self, acls: set[Acl]) -> None:
        """They must read back as they were written, also after they are written again."""
        must(self.root, "DeleteAcls", {"Filters": [EVERY_ACL]})
        names = ("ResourceType", "ResourceName", "ResourcePatternType", "Operation", "Principal", "PermissionType")
        creations = [dict(zip(names, acl, strict=True), Host="*") for acl in sorted(acls)]
        must(self.root, "CreateAcls", {"Creations": creations * 2})

    def verdicts(self, acls: set[Acl], names: Names) -> dict[str, object]:
        self.replace_acls(acls)
        # Kafka applies its metadata in order, so it has the ACLs once it has this topic.
        create_topic(self.root, names.topic("scrap"))
        assert self.acls() == acls
        with closing(Line(self.address, USER, PASSWORD, self.root.versions)) as user:
            return Round(self.root, user, names).run()


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Server, Server]]:
    passwords = f'user_root="{ROOT_PASSWORD}" "user_{USER}"="{PASSWORD}"'
    more = {
        "sasl.enabled.mechanisms": "SCRAM-SHA-512,PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config": f"org.apache.kafka.common.security.plain.PlainLoginModule required {passwords};",
        "group.initial.rebalance.delay.ms": 0,
        "share.coordinator.state.topic.num.partitions": 1,
        "share.coordinator.state.topic.replication.factor": 1,
        "share.coordinator.state.topic.min.isr": 1,
    }
    with (
        apache_kafka(tmp_path_factory.mktemp("apache"), ROOT_PASSWORD, more=more) as old,
        with_users(tmp_path_factory.mktemp("users")) as new,
    ):
        new.set_user("app%40corp.example", PASSWORD)
        with closing(Line(new.kafka, "root", ROOT_PASSWORD, {})) as ours:
            ours.versions |= {api["ApiKey"]: api["MaxVersion"] for api in ours.ask("ApiVersions", {}, 2)["ApiKeys"]}
            with closing(Line(old.kafka, "root", ROOT_PASSWORD, ours.versions)) as theirs:
                for root in (theirs, ours):
                    prepare(root)
                yield Server(old.kafka, theirs), Server(new.kafka, ours)


def prepare(root: Line) -> None:
    for topic in (ORDERS, INVOICES):
        create_topic(root, topic)
    must(root, "Produce", produce(ORDERS))
    # Kafka creates the topics of its coordinators now.
    for key_type in (0, 1):
        settled(root, "FindCoordinator", {"KeyType": key_type, "CoordinatorKeys": ["any"]}, TRANSIENT)
    password = {"Name": "other", "Mechanism": 1, "Iterations": 4096, "Salt": b"salt" * 4, "SaltedPassword": bytes(32)}
    must(root, "AlterUserScramCredentials", {"Upsertions": [password]})


def compare(servers: tuple[Server, Server], acls: set[Acl], names: Names) -> dict[str, object]:
    kafka, geminga = (server.verdicts(acls, names) for server in servers)
    different = [f"{call}: Kafka {kafka[call]}, Geminga {geminga[call]}" for call in kafka if kafka[call] != geminga[call]]
    assert not different, "\n".join([*different, *map(str, sorted(acls))])
    return geminga


def covering(names: Names, resource_type: int, operation: int, form: int) -> set[Acl]:
    """Entries for all of a round's resources of one type: by their names, by a prefix or by the wildcard."""
    if form == 0 or resource_type == CLUSTER:
        return {Acl(resource_type, name, LITERAL, operation) for name in names.of(resource_type)}
    return {Acl(resource_type, PREFIXES[resource_type], PREFIXED, operation) if form == 1 else Acl(resource_type, "*", LITERAL, operation)}


def denying(acls: set[Acl]) -> set[Acl]:
    return {acl._replace(permission=DENY) for acl in acls}


def everything(names: Names) -> set[Acl]:
    return {acl for kind in TYPES.values() for acl in covering(names, kind, ALL, 2)}


def test_every_call_that_is_served_is_compared_and_allowed_by_all_operations(servers: tuple[Server, Server]) -> None:
    names = Names(next(ROUNDS))
    verdicts = compare(servers, everything(names), names)
    assert {call: verdict for call, verdict in verdicts.items() if isinstance(verdict, tuple) and verdict[0]} == {}
    compared = {call.split()[0] for call in verdicts} | UNCHECKED
    assert {definition(f"{kind}Request")["apiKey"] for kind in compared} == set(servers[1].root.versions)


@pytest.mark.parametrize("operation", OPERATIONS)
@pytest.mark.parametrize("kind", TYPES)
def test_one_operation_allows_what_it_allows_on_kafka(servers: tuple[Server, Server], kind: str, operation: int) -> None:
    names = Names(next(ROUNDS))
    compare(servers, covering(names, TYPES[kind], operation, operation % 3), names)


@pytest.mark.parametrize("operation", OPERATIONS)
@pytest.mark.parametrize("kind", TYPES)
def test_one_denial_refuses_what_it_refuses_on_kafka(servers: tuple[Server, Server], kind: str, operation: int) -> None:
    names = Names(next(ROUNDS))
    compare(servers, everything(names) | denying(covering(names, TYPES[kind], operation, operation % 3)), names)


def generated(names: Names, draw: random.Random, count: int) -> set[Acl]:
    acls: set[Acl] = set()
    for _ in range(count):
        kind, operation = draw.choice([TOPIC, GROUP, *TYPES.values()]), draw.choice([ALL, READ, READ, WRITE, WRITE, *OPERATIONS])
        principal = draw.choice([f"User:{USER}"] * 4 + ["User:*", "User:*", "User:CN=app,O=corp"])
        entries = sorted(covering(names, kind, operation, draw.randrange(3)))
        if kind != CLUSTER and draw.random() < 0.2:
            entries = [Acl(kind, PREFIXES[kind], LITERAL, operation), Acl(kind, "other.", PREFIXED, operation)]
        acls |= {acl._replace(principal=principal) for acl in entries if len(entries) == 1 or draw.random() < 0.8}
    return acls


@pytest.mark.parametrize("seed", SEEDS)
def test_a_generated_set_gets_kafkas_verdicts(servers: tuple[Server, Server], seed: int) -> None:
    names, draw = Names(next(ROUNDS)), random.Random(seed)
    compare(servers, generated(names, draw, draw.randint(3, 8)), names)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_generated_set_with_denials_gets_kafkas_verdicts(servers: tuple[Server, Server], seed: int) -> None:
    names, draw = Names(next(ROUNDS)), random.Random(seed)
    wide = {acl for acl in sorted(everything(names)) if draw.random() < 0.5}
    compare(servers, wide | generated(names, draw, draw.randint(3, 8)) | denying(generated(names, draw, draw.randint(1, 4))), names)


@pytest.mark.parametrize(
    ("allowed", "denied", "is_refused"),
    [
        ((ORDERS, LITERAL), (ORDERS, LITERAL), True),
        (("t.o", PREFIXED), ("t.", PREFIXED), True),
        (("t.", PREFIXED), ("t.o", PREFIXED), False),
        (("*", LITERAL), ("*", LITERAL), True),
    ],
)
@pytest.mark.parametrize("principal", [f"User:{USER}", "User:*"])
def test_a_producer_id_needs_a_topic_that_is_not_denied(
    servers: tuple[Server, Server], principal: str, allowed: tuple[str, int], denied: tuple[str, int], is_refused: bool
) -> None:
    acls = {Acl(TOPIC, *allowed, WRITE, principal), Acl(TOPIC, *denied, WRITE, permission=DENY)}
    assert (compare(servers, acls, Names(next(ROUNDS)))["InitProducerId without an id"] != ([], [])) == is_refused


def test_a_connect_worker_joins_its_group_with_read_on_that_group(servers: tuple[Server, Server]) -> None:
    names = Names(next(ROUNDS))
    of_topics = {Acl(TOPIC, INVOICES, LITERAL, operation) for operation in (READ, WRITE, CREATE, DESCRIBE)}
    verdicts = compare(servers, of_topics | {Acl(GROUP, names.group("workers"), LITERAL, READ)}, names)
    assert [verdicts[f"{call} workers"] for call in ("JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup")] == [([], [])] * 4
    assert verdicts["Fetch"] != ([], []) and verdicts["JoinGroup classic"] != ([], [])
