"""Five clients take the same steps on a topic with one partition, whose name is also their transactional id and their group.

1. Commit "first".
2. Commit "second", with the group's offset 1.
3. Abort "aborted", with the offset 2.
4. Send "zombie". Another producer takes the id, and the commit fails.
5. That producer commits "last".

Each client prints the error of step 4, and the values that it then reads at each isolation level.
"""

import json
from collections.abc import Callable
from contextlib import closing

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

import java
from machine import HERE, TIMEOUT, install, run
from standalone import Standalone, geminga

COMMITTED = ["first", "second", "last"]
STORED = ["first", "second", "aborted", "zombie", "last"]
# Takes the bootstrap address and the topic, and returns the printed lines.
Steps = Callable[[str, str], list[str]]


def producer(address: str, name: str) -> Producer:
    made = Producer({"bootstrap.servers": address, "transactional.id": name})
    made.init_transactions(TIMEOUT)
    return made


def begin(transactional: Producer, topic: str, value: str) -> None:
    transactional.begin_transaction()
    transactional.produce(topic, value.encode())
    assert transactional.flush(TIMEOUT) == 0


def consumer(address: str, group: str, level: str = "read_committed") -> closing[Consumer]:
    settings = {"group.id": group, "isolation.level": level, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    return closing(Consumer({"bootstrap.servers": address, **settings}))


def read_until(reader: Consumer, last: str) -> list[str]:
    values: list[str] = []
    while last not in values:
        message = reader.poll(TIMEOUT)
        assert message is not None and message.error() is None, message and message.error()
        values.append((message.value() or b"").decode())
    return values


def with_confluent_kafka(address: str, topic: str) -> list[str]:
    old = producer(address, topic)
    begin(old, topic, "first")
    old.commit_transaction(TIMEOUT)
    with consumer(address, topic) as member:
        member.subscribe([topic])
        read_until(member, "first")
        for value, offset, end in (("second", 1, old.commit_transaction), ("aborted", 2, old.abort_transaction)):
            begin(old, topic, value)
            old.send_offsets_to_transaction([TopicPartition(topic, 0, offset)], member.consumer_group_metadata(), TIMEOUT)
            end(TIMEOUT)
    begin(old, topic, "zombie")
    successor = producer(address, topic)
    with pytest.raises(KafkaException) as fenced:
        old.commit_transaction(TIMEOUT)
    begin(successor, topic, "last")
    successor.commit_transaction(TIMEOUT)
    lines = [f"fenced: {fenced.value}"]
    for level in ("read_committed", "read_uncommitted"):
        with consumer(address, topic, level) as reader:
            reader.assign([TopicPartition(topic, 0, 0)])
            lines.append(f"{level}: {' '.join(read_until(reader, 'last'))}")
    return lines


def with_java(protocol: str) -> Steps:
    return lambda address, topic: run([*java.jvm("java"), HERE / "TransactionSteps.java", address, topic, protocol]).lines()


def with_go(client: str) -> Steps:
    return lambda address, topic: run([install("go-clients") / "steps", client, address, topic]).lines()


def with_kafkajs(address: str, topic: str) -> list[str]:
    return run(["node", HERE / "transaction_steps.js", address, topic], env={"NODE_PATH": str(install("kafkajs") / "node_modules")}).lines()


# The steps of each client, and the words with which it reports that it is fenced.
CLIENTS: dict[str, tuple[Steps, str]] = {
    "java-classic": (with_java("classic"), "ProducerFencedException"),
    "java-consumer": (with_java("consumer"), "ProducerFencedException"),
    "confluent-kafka": (with_confluent_kafka, "_FENCED"),
    "franz-go": (with_go("franz-go"), "PRODUCER_FENCED"),
    "sarama": (with_go("sarama"), "newer producer with the same transactionalId"),
    "kafkajs": (with_kafkajs, "INVALID_PRODUCER_EPOCH"),
}
# The others keep their epoch until the id has a new holder.
EPOCH_PER_TRANSACTION = {"java-classic", "java-consumer", "franz-go"}


@pytest.mark.parametrize("client", CLIENTS)
def test_a_client_commits_aborts_and_is_fenced(server: Standalone, topic: str, shows: Callable[[str, str], None], client: str) -> None:
    geminga("--server", server.url, "topic", "create", topic, "--segments", 1, "--partitioner", "kafka")
    steps, fenced = CLIENTS[client]
    printed = dict(line.split(": ", 1) for line in steps(server.kafka, topic))
    shows(printed["fenced"], fenced)
    assert (printed["read_committed"].split(), printed["read_uncommitted"].split()) == (COMMITTED, STORED)
    assert server.read(topic, len(COMMITTED)) == COMMITTED
    with consumer(server.kafka, topic) as group:
        assert group.committed([TopicPartition(topic, 0)], TIMEOUT)[0].offset == 1
    named = ("--transactional-id", topic, "--namespace", "public/default")
    described = geminga("--server", server.url, "txn", "describe", *named, "-o", "json")
    assert (json.loads("".join(described))["epoch"] > len(STORED)) == (client in EPOCH_PER_TRANSACTION)


def test_kafkas_tool_shows_and_ends_an_open_transaction(server: Standalone, topic: str, shows: Callable[[str, str], None]) -> None:
    tools = java.Tools(server.kafka)

    def rows(*words: str | int) -> list[dict[str, str]]:
        names, *lines = (line.split() for line in tools("transactions", *words))
        return [dict(zip(names, line, strict=False)) for line in lines]

    holder = Producer({"bootstrap.servers": server.kafka, "transactional.id": topic, "transaction.timeout.ms": 3_600_000})
    holder.init_transactions(TIMEOUT)
    begin(holder, topic, "open")
    [listed] = rows("list", "--transactional-id-pattern", topic)
    [described] = rows("describe", "--transactional-id", topic)
    [active] = rows("describe-producers", "--topic", topic, "--partition", 0)
    assert (listed["TransactionState"], described["TopicPartitions"], active["CurrentTransactionStartOffset"]) == (
        "Ongoing",
        f"{topic}-0",
        "0",
    )
    assert listed["ProducerId"] == described["ProducerId"] == active["ProducerId"]
    assert rows("find-hanging", "--topic", topic, "--max-transaction-timeout", 0) == []
    shows(tools.run("transactions", "abort", "--topic", topic, "--partition", 0, "--start-offset", 0).text, "WRITE_TXN_MARKERS")
    tools("transactions", "forceTerminateTransaction", "--transactionalId", topic)
    with consumer(server.kafka, topic) as reader:
        assert reader.get_watermark_offsets(TopicPartition(topic, 0), TIMEOUT) == (0, 1)
