"""Every call that Geminga serves, made by a user that has only ACLs. Each call takes effect where it is allowed."""

import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from kafka.record.default_records import DefaultRecordBatchBuilder

from machine import TIMEOUT
from schema_wire import Fields, Line

TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
ANY, LITERAL, PREFIXED, DENY, ALLOW = 1, 3, 4, 2, 3
CONFIG_OF_BROKER, CONFIG_OF_GROUP = 4, 32
ORDERS, INVOICES = "t.orders", "t.invoices"
EVERY_ACL = {"ResourceTypeFilter": ANY, "PatternTypeFilter": ANY, "Operation": ANY, "PermissionType": ANY}
# The leader or the coordinator is not ready, or the last transaction is still ending.
TRANSIENT = {5, 6, 14, 15, 16, 19, 51}
TOPIC_AUTHORIZATION_FAILED, MEMBER_ID_REQUIRED, UNKNOWN_TOPIC_ID = 29, 79, 100
# A classic member's subscription to ORDERS.
SUBSCRIPTION = b"\0\0\0\0\0\1" + len(ORDERS).to_bytes(2) + ORDERS.encode() + b"\0\0\0\0"


def values(answer: Any, *names: str) -> Iterator[Any]:
    """The fields with one of these names, at any depth."""
    for name, value in answer.items() if isinstance(answer, dict) else enumerate(answer) if isinstance(answer, list) else ():
        yield from [value] if name in names else values(value, *names)


def codes(answer: Any) -> set[int]:
    return set(values(answer, "ErrorCode", "PartitionErrorCode", "AcknowledgeErrorCode")) - {0}


def settled(line: Line, kind: str, fields: Fields, transient: set[int] = TRANSIENT) -> Any:
    deadline = time.monotonic() + TIMEOUT
    while codes(answer := line.ask(kind, fields)) & transient:
        assert time.monotonic() < deadline, f"{kind}: {answer}"
        time.sleep(0.02)
    return answer


def must(line: Line, kind: str, fields: Fields) -> Any:
    answer = settled(line, kind, fields)
    assert not codes(answer), f"{kind}: {answer}"
    return answer


def new_topic(name: str) -> Fields:
    return {"Topics": [{"Name": name, "NumPartitions": 2, "ReplicationFactor": 1}]}


def create_topic(root: Line, name: str) -> None:
    must(root, "CreateTopics", new_topic(name))
    settled(root, "Metadata", {"Topics": [{"Name": name}], "AllowAutoTopicCreation": False}, TRANSIENT | {3})


def produce(topic: str, producer_id: int = -1, epoch: int = -1) -> Fields:
    builder = DefaultRecordBatchBuilder(2, 0, producer_id >= 0, producer_id, epoch, 0 if producer_id >= 0 else -1, 1 << 20)
    builder.append(0, int(time.time() * 1000), None, b"x", [])
    return {"Acks": -1, "TimeoutMs": 60_000, "TopicData": [{"Name": topic, "PartitionData": [{"Records": bytes(builder.build())}]}]}


def offsets(*topics: str) -> list[Fields]:
    return [{"Name": topic, "Partitions": [{"PartitionIndex": 0}, {"PartitionIndex": 1}]} for topic in topics]


@dataclass(frozen=True)
class Names:
    """The resources of one round. Those of a type begin with the same letter."""

    number: int

    def topic(self, role: str) -> str:
        return f"t.{self.number}.{role}"

    def group(self, role: str) -> str:
        return f"g.{self.number}.{role}"

    def of(self, resource_type: int) -> list[str]:
        return {
            TOPIC: [ORDERS, INVOICES, self.topic("scrap"), self.topic("new")],
            GROUP: [self.group(role) for role in ("idle", "classic", "workers", "modern", "share", "idle-share")],
            TRANSACTIONAL_ID: [f"x.{self.number}"],
            CLUSTER: ["kafka-cluster"],
        }[resource_type]


@dataclass
class Round:
    """`root` prepares what a call needs. `verdicts` gets each call's kind, its error codes and what it shows."""

    root: Line
    user: Line
    names: Names
    verdicts: dict[str, object] = field(default_factory=dict)

    def call(self, label: str, fields: Fields, *shown: str) -> Any:
        answer = settled(self.user, label.split()[0], fields)
        # Geminga does not say that an id exists to a client that may not see its topic.
        found = sorted({TOPIC_AUTHORIZATION_FAILED if code == UNKNOWN_TOPIC_ID else code for code in codes(answer)})
        own = {name for kind in (TOPIC, GROUP, TRANSACTIONAL_ID) for name in self.names.of(kind)}
        facts = [fact for fact in values(answer, *shown) if isinstance(fact, int) or fact in own]
        self.verdicts[label] = (found, [] if found else sorted(facts, key=str))
        return answer

    def run(self) -> dict[str, object]:
        for part in (self.records, self.offsets, self.classic_members, self.modern_members, self.share_groups, self.transactions):
            part()
        for part in (self.cluster, self.configs, self.deletions):
            part()
        return self.verdicts

    def records(self) -> None:
        named = {"Topics": [{"Name": ORDERS}], "AllowAutoTopicCreation": False, "IncludeTopicAuthorizedOperations": True}
        self.call("Metadata", named, "TopicAuthorizedOperations")
        self.call("Metadata of all", {}, "Name")
        self.call("Produce", produce(ORDERS))
        partitions = [{"Partition": 0, "PartitionMaxBytes": 1}]
        self.call("Fetch", {"ReplicaId": -1, "Topics": [{"Topic": ORDERS, "Partitions": partitions}]})
        for timestamp in (-1, 1):
            topics = [{"Name": ORDERS, "Partitions": [{"Timestamp": timestamp}]}]
            self.call(f"ListOffsets at {timestamp}", {"ReplicaId": -1, "Topics": topics})
        self.call("DescribeProducers", {"Topics": [{"Name": ORDERS, "PartitionIndexes": [0]}]})
        self.call("InitProducerId without an id", {})

    def offsets(self) -> None:
        group = self.names.group("idle")
        commit = {"GroupId": group, "Topics": offsets(ORDERS, INVOICES)}
        must(self.root, "OffsetCommit", commit)
        self.call("FindCoordinator", {"CoordinatorKeys": [group]})
        self.call("OffsetCommit", commit)
        self.call("OffsetFetch", {"Groups": [{"GroupId": group, "Topics": [{"Name": ORDERS, "PartitionIndexes": [0]}]}]})
        self.call("OffsetFetch of all", {"Groups": [{"GroupId": group}], "RequireStable": True}, "Name")
        answer = self.call("DescribeGroups", {"Groups": [group], "IncludeAuthorizedOperations": True}, "AuthorizedOperations")
        self.verdicts["DescribeGroups state"] = list(values(answer, "GroupState"))

    def classic_members(self) -> None:
        """Connect's workers form a group that reads no topic."""
        for role, protocol in (("classic", "consumer"), ("workers", "connect")):
            group = {"GroupId": self.names.group(role)}
            protocols = [{"Name": "p", "Metadata": SUBSCRIPTION}]
            join = group | {"SessionTimeoutMs": 300_000, "RebalanceTimeoutMs": 300_000, "ProtocolType": protocol, "Protocols": protocols}
            answer = self.call(f"JoinGroup {role}", join)
            if answer["ErrorCode"] == MEMBER_ID_REQUIRED:
                answer = self.call(f"JoinGroup {role}", join | {"MemberId": answer["MemberId"]})
            member = group | {"MemberId": answer["MemberId"], "GenerationId": answer["GenerationId"]}
            self.call(f"SyncGroup {role}", member | {"ProtocolType": protocol, "ProtocolName": "p"})
            self.call(f"Heartbeat {role}", member)
            self.call(f"LeaveGroup {role}", group | {"Members": [member]})

    def modern_members(self) -> None:
        group = self.names.group("modern")
        join = {"GroupId": group, "RebalanceTimeoutMs": 300_000, "SubscribedTopicNames": [ORDERS], "TopicPartitions": []}
        must(self.root, "ConsumerGroupHeartbeat", join | {"MemberId": "first"})
        self.call("ConsumerGroupDescribe", {"GroupIds": [group], "IncludeAuthorizedOperations": True}, "AuthorizedOperations")
        self.call("ConsumerGroupHeartbeat", join | {"MemberId": "second"})

    def share_groups(self) -> None:
        group, idle = self.names.group("share"), self.names.group("idle-share")
        [topic_id] = values(must(self.root, "Metadata", {"Topics": [{"Name": ORDERS}]}), "TopicId")
        starts = {"Topics": [{"TopicName": ORDERS, "Partitions": [{"PartitionIndex": 0}, {"PartitionIndex": 1}]}]}
        for one in (group, idle):
            must(self.root, "AlterShareGroupOffsets", starts | {"GroupId": one})
        join = {"GroupId": group, "SubscribedTopicNames": [ORDERS]}
        must(self.root, "ShareGroupHeartbeat", join | {"MemberId": "first"})
        self.call("ShareGroupDescribe", {"GroupIds": [group], "IncludeAuthorizedOperations": True}, "AuthorizedOperations")
        member = {"GroupId": group, "MemberId": f"{self.names.number:021}A"}
        self.call("ShareGroupHeartbeat", join | member)
        partitions = [{"PartitionIndex": 1}]
        self.call("ShareFetch", member | {"MaxRecords": 1, "BatchSize": 1, "Topics": [{"TopicId": topic_id, "Partitions": partitions}]})
        self.call("ShareAcknowledge", member | {"ShareSessionEpoch": -1})
        self.call("DescribeShareGroupOffsets", {"Groups": [{"GroupId": idle, "Topics": [{"TopicName": ORDERS, "Partitions": [0]}]}]})
        self.call("DescribeShareGroupOffsets of all", {"Groups": [{"GroupId": idle}]}, "TopicName")
        self.call("AlterShareGroupOffsets", starts | {"GroupId": idle})

    def transactions(self) -> None:
        [name], group = self.names.of(TRANSACTIONAL_ID), self.names.group("idle")
        take = {"TransactionalId": name, "TransactionTimeoutMs": 600_000}
        held = must(self.root, "InitProducerId", take)
        # On a slow machine, a connection from before that request would count as one that the producer has left (TX18).
        self.user.reconnect()
        self.call("FindCoordinator of a transaction", {"KeyType": 1, "CoordinatorKeys": [name]})
        if not codes(taken := self.call("InitProducerId", take)):
            held = taken
        holder = {"TransactionalId": name, "ProducerId": held["ProducerId"], "ProducerEpoch": held["ProducerEpoch"]}
        added = holder | {"Topics": [{"Name": INVOICES, "Partitions": [0]}]}
        self.call("AddPartitionsToTxn", {f"V3AndBelow{key}": value for key, value in added.items()})
        self.call("Produce in a transaction", produce(INVOICES, held["ProducerId"], held["ProducerEpoch"]) | holder)
        self.call("DescribeTransactions", {"TransactionalIds": [name]}, "Topic")
        self.call("AddOffsetsToTxn", holder | {"GroupId": group})
        self.call("TxnOffsetCommit", holder | {"GroupId": self.names.group("classic"), "Topics": offsets(ORDERS)})
        self.call("ListTransactions", {}, "TransactionalId")
        self.call("EndTxn", holder)

    def cluster(self) -> None:
        self.call("DescribeCluster", {"IncludeClusterAuthorizedOperations": True}, "ClusterAuthorizedOperations")
        listed = self.call("ListGroups", {})
        lasting = {self.names.group(role) for role in ("idle", "modern", "share", "idle-share")}
        self.verdicts["ListGroups names"] = lasting & set(values(listed, "GroupId"))
        self.call("DescribeLogDirs", {"Topics": [{"Topic": ORDERS, "Partitions": [0]}]}, "Name")
        self.call("ListPartitionReassignments", {"Topics": [{"Name": ORDERS, "PartitionIndexes": [0]}]})
        [node] = values(must(self.root, "Metadata", {"Topics": []}), "NodeId")
        self.call("AlterPartitionReassignments", {"Topics": [{"Name": ORDERS, "Partitions": [{"Replicas": [node]}]}]})
        self.call("ElectLeaders", {})
        self.call("UpdateFeatures", {"FeatureUpdates": [{"Feature": "transaction.version", "MaxVersionLevel": 2}]})
        self.call("DescribeClientQuotas", {})
        entity = [{"EntityType": "user", "EntityName": "other"}]
        self.call("AlterClientQuotas", {"Entries": [{"Entity": entity, "Ops": [{"Key": "producer_byte_rate", "Value": 1e6}]}]})
        self.call("DescribeUserScramCredentials", {"Users": [{"Name": "other"}]}, "Iterations")
        password = {
            "Name": "other",
            "Mechanism": 1,
            "Iterations": 4096,
            "Salt": b"salt" * 4,
            "SaltedPassword": bytes([self.names.number % 256] * 32),
        }
        self.call("AlterUserScramCredentials", {"Upsertions": [password]})
        self.call("DescribeAcls", EVERY_ACL, "ResourceName")
        acl = {"ResourceType": TOPIC, "ResourceName": "u", "ResourcePatternType": LITERAL, "Principal": "User:other", "Host": "*"}
        self.call("CreateAcls", {"Creations": [acl | {"Operation": 3, "PermissionType": ALLOW}]})
        self.call("DeleteAcls", {"Filters": [EVERY_ACL | {"PrincipalFilter": "User:other"}]})

    def configs(self) -> None:
        for kind, name, config in (
            (TOPIC, self.names.topic("scrap"), {"Name": "retention.ms", "Value": "604800001"}),
            (CONFIG_OF_GROUP, self.names.group("idle-share"), {"Name": "share.record.lock.duration.ms", "Value": "20000"}),
        ):
            resources = {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": [config]}]}
            for call in ("DescribeConfigs", "AlterConfigs", "IncrementalAlterConfigs"):
                self.call(f"{call} of type {kind}", resources)
        self.call("DescribeConfigs of brokers", {"Resources": [{"ResourceType": CONFIG_OF_BROKER}]})

    def deletions(self) -> None:
        scrap, idle, share = self.names.topic("scrap"), self.names.group("idle"), self.names.group("idle-share")
        self.call("OffsetDelete", {"GroupId": idle, "Topics": [{"Name": ORDERS, "Partitions": [{"PartitionIndex": 0}]}]})
        self.call("DeleteGroups", {"GroupsNames": [idle]})
        self.call("DeleteShareGroupOffsets", {"GroupId": share, "Topics": [{"TopicName": ORDERS}]})
        self.call("CreateTopics", new_topic(self.names.topic("new")))
        self.call("CreatePartitions", {"Topics": [{"Name": scrap, "Count": 3}], "TimeoutMs": 60_000})
        self.call("DeleteRecords", {"Topics": [{"Name": scrap, "Partitions": [{"Offset": -1}]}], "TimeoutMs": 60_000})
        self.call("DeleteTopics", {"Topics": [{"Name": scrap}], "TimeoutMs": 60_000})
