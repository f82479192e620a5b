"""Java's share consumer and its tools. The first test follows examples/kafka/README.md."""

import re
import shlex
from collections import Counter
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

import java
from cluster import Cluster
from java import Tools
from machine import HERE, Running, running
from records import Client, Row
from standalone import Standalone, geminga

EXAMPLE = HERE / "../../examples/kafka"
MANUAL = (EXAMPLE / "README.md").read_text()


def blocks(language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", MANUAL, re.DOTALL)


def worker(kafka: Tools, directory: Path) -> AbstractContextManager[Running]:
    """The manual's worker, on the manual's topic and group."""
    for line in blocks("sh")[0].splitlines():
        script, _, _, *words = shlex.split(line)
        kafka(script.removeprefix("kafka-").removesuffix(".sh"), *words)
    source = directory / "Worker.java"
    source.write_text((EXAMPLE / "Worker.java").read_text())
    return running([*java.jvm("java"), source, kafka.kafka], directory / "worker")


def test_the_manuals_worker_accepts_renews_releases_and_rejects(server: Standalone, kafka: Tools, tmp_path: Path) -> None:
    listing, replaying = (["--server", server.url, *shlex.split(line)[1:]] for line in blocks("sh")[1].splitlines())
    with worker(kafka, tmp_path) as process:
        Client(server.kafka).write("jobs", [Row(job, job) for job in ("good", "slow", "flaky", "broken")])
        process.until(lambda: len(process.lines()) >= 7, "every job has its outcome")
        flaky = [f"flaky {count} release" for count in (1, 2, 3)]
        assert Counter(process.lines()) == Counter(["good 1 accept", "slow 1 renew", "slow 1 accept", "broken 1 reject", *flaky])
        assert sorted(server.read("jobs~workers~dlq", 2)) == ["broken", "flaky"]
        assert "rejected by a Kafka share consumer" in "".join(geminga(*listing))
        geminga(*replaying)
        process.until(lambda: process.lines().count("broken 1 reject") == 2, "the letter is replayed")
        assert "ERROR" not in process.err.read_text()


def test_a_group_is_consumed_listed_described_reset_and_deleted(kafka: Tools, server: Standalone, topic: str) -> None:
    values = [str(number) for number in range(10)]
    client = Client(server.kafka)
    client.create(topic, 1)
    client.write(topic, [Row(value, value) for value in values])
    kafka("configs", "--group", topic, "--alter", "--add-config", "share.auto.offset.reset=earliest")
    assert "share.auto.offset.reset=earliest" in "".join(kafka("configs", "--group", topic, "--describe"))
    consume = ("console-share-consumer", "--topic", topic, "--group", topic, "--max-messages")
    assert kafka(*consume, 7) == values[:7]
    assert topic in kafka("share-groups", "--list")
    [row] = [line.split() for line in kafka("share-groups", "--describe", "--group", topic) if line.startswith(topic)]
    assert row == [topic, topic, "0", "7", "3"]
    kafka("share-groups", "--reset-offsets", "--group", topic, "--topic", topic, "--to-earliest", "--execute")
    assert kafka(*consume, 10) == values
    kafka("share-groups", "--delete", "--group", topic)
    assert topic not in kafka("share-groups", "--list")


@pytest.mark.timeout(600)
def test_a_worker_gets_every_record_through_a_rolling_restart(cluster: Cluster, tmp_path: Path) -> None:
    client, sent = Client(cluster.kafka), set[str]()

    def work() -> None:
        jobs = [f"job-{len(sent) + number}" for number in range(300)]
        client.write("jobs", [Row(job, job) for job in jobs])
        sent.update(f"{job} 1 accept" for job in jobs)
        process.until(lambda: sent <= set(process.lines()), "every job is done")

    with worker(Tools(cluster.kafka), tmp_path) as process:
        work()
        cluster.roll(work)
        assert set(process.lines()) == sent
