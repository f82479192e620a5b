"""Flink's exactly-once sink: in an embedded cluster, and its producer alone."""

from contextlib import AbstractContextManager
from pathlib import Path

import pytest

import java
from cluster import Cluster
from exactly_once import JAVA_TIMEOUTS, PARTITIONS, check_exactly_once, to_topic
from machine import HERE, Running, install, run, running
from records import Client
from standalone import Standalone

# The job has one sink for each strategy of naming transactions, with a topic of that name.
STRATEGIES = ["INCREMENTING", "POOLING"]


@pytest.mark.timeout(900)
def test_flink_counts_each_message_once_through_faults_and_a_restart_from_a_checkpoint(failing_cluster: Cluster, tmp_path: Path) -> None:
    cluster, checkpoints, jars = failing_cluster, tmp_path / "checkpoints", f"{install('flink')}/lib/*"
    for topic in ("numbers", *STRATEGIES):
        Client(cluster.kafka).create(topic, PARTITIONS)
    # Flink loads the job's classes by name, so the launcher for source files will not do.
    jvm = java.jvm(
        "flink", f"-Djava.io.tmpdir={tmp_path}", *(f"--add-opens=java.base/java.{name}=ALL-UNNAMED" for name in ("lang", "util"))
    )
    run([*jvm, "com.sun.tools.javac.Main", "-proc:none", "-d", tmp_path / "classes", HERE / "CountingJob.java"]).lines()
    file = java.properties(tmp_path / "kafka.properties", {"bootstrap.servers": cluster.kafka, **JAVA_TIMEOUTS})

    def job(name: str) -> AbstractContextManager[Running]:
        complete = sorted((found.parent for found in checkpoints.glob("*/chk-*/_metadata")), key=lambda path: int(path.name[4:]))
        assert bool(complete) == (name == "second")
        return running([*jvm, "-cp", f"{jars}:{tmp_path}/classes", "CountingJob", file, checkpoints, *complete[-1:]], tmp_path / name)

    check_exactly_once(cluster, job, to_topic(cluster, "numbers"), outputs=STRATEGIES, inputs=["numbers"])


def test_flinks_producer_resumes_transactions_on_the_client_of_kafka_4(server: Standalone, topic: str, tmp_path: Path) -> None:
    Client(server.kafka).create(topic, 1)
    # The connector brings a client of Kafka 3, which the one before it on the class path replaces.
    jars = f"{install('java')}/lib/*:{install('flink')}/lib/*"
    jvm = [*java.jvm("java"), "-cp", f"{jars}:{tmp_path}"]
    # The launcher for source files fails to print an exception of the producer's thread.
    run([*jvm, "com.sun.tools.javac.Main", "-proc:none", "-d", tmp_path, HERE / "ResumingSteps.java"]).lines()
    epochs = run([*jvm, "ResumingSteps", server.kafka, topic]).lines()
    assert epochs == ["1"], "the first commit has raised the epoch"
    assert server.read(topic, 3) == ["committed", "prepared", "last"]
