"""Flink's exactly-once sink, in an embedded cluster."""

from pathlib import Path

import pulsar

import jdk
from machine import HERE, run
from standalone import Standalone, geminga


def run_job(tmp_path: Path, *arguments: str) -> None:
    opens = (f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in ("java.lang", "java.util", "sun.net"))
    *jvm, jars = jdk.jvm("flink", "-Xmx512m", f"-Djava.io.tmpdir={tmp_path}", *opens)
    run([*jvm, jars, "com.sun.tools.javac.Main", "-proc:none", "-d", tmp_path / "classes", HERE / "SinkJob.java"]).lines()
    job = run([*jvm, f"{jars}:{tmp_path}/classes", "SinkJob", *arguments], limit=400)
    assert "the task fails" in job.lines()


def test_the_sink_writes_each_number_once(server: Standalone, client: pulsar.Client, topic: str, tmp_path: Path) -> None:
    consumer = client.subscribe(topic, "check")
    run_job(tmp_path, f"pulsar://{server.pulsar}", topic)
    # A failed task closes its client before it aborts its transaction, so no broker gets the abort (test_flink_reference.py).
    for row in geminga("--server", server.url, "txn", "ls"):
        if row.split()[1:2] == ["open"]:
            geminga("--server", server.url, "txn", "abort", row.split()[0])
    client.create_producer(topic).send(b"end")
    assert [int(value) for value in iter(lambda: consumer.receive(60_000).data(), b"end")] == list(range(500))
