"""Groups, schemas and a Streams application move from Apache Kafka, as docs/operate/mirrors.md describes."""

import json
import re
import shlex
import time
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer

import java
from apache import Apache
from cluster import http
from machine import HERE, TIMEOUT, run, running
from mirrors import NOT_READY, Mirror, rows
from records import Client, Row
from standalone import Standalone, standalone


def member(kafka: str, group: str, topic: str, protocol: str = "classic") -> closing[Consumer]:
    settings = {"group.id": group, "group.protocol": protocol, "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": kafka, **settings})
    consumer.subscribe([topic])
    return closing(consumer)


def take(consumer: Consumer, count: int) -> list[int | None]:
    """Commits so many records, and returns their offsets."""
    messages = consumer.consume(count, TIMEOUT)
    assert [message.error() for message in messages] == [None] * count
    consumer.commit(message=messages[-1], asynchronous=False)
    return [message.offset() for message in messages]


def test_the_runbook_moves_a_group_and_then_the_producers(apache: Apache, server: Standalone) -> None:
    mirror = Mirror("old", apache, server.kafka, ["--server", server.url])
    page = (HERE / "../../docs/operate/mirrors.md").read_text().partition("## TLS")[0].replace("kafka.example:9092", apache.kafka)
    commands = re.findall(r"^geminga (.*)$", page, re.MULTILINE)
    assert not any(":9092" in command for command in commands), "an address is not this test's"

    def follow(verb: str) -> str:
        words = shlex.split(commands.pop(0), comments=True)
        ran = run(mirror.command(*words))
        assert words[1] == verb and ran.status == 0, ran.text
        return ran.text

    mirror.add_topic("orders")
    last_month = int(time.time() - 30 * 86_400) * 1000
    mirror.source.write("orders", [Row("key", "expired", last_month), *rows(1, 10)])
    mirror.source.commit("billing", "orders", {0: 4})
    follow("check")
    follow("create")
    mirror.compare("orders")
    assert "billing" in follow("status")
    follow("release")
    with member(server.kafka, "billing", "orders") as billing:
        mirror.source.write("orders", rows(10, 12))
        assert take(billing, 8) == list(range(4, 12))
        assert "retention would delete 1 offsets of orders" in follow("promote")
        follow("promote")
        mirror.target.write("orders", rows(12, 13))
        assert take(billing, 1) == [12]
    follow("delete")
    assert not commands and mirror.target.ends("orders") == {0: 13}


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_groups_move_one_by_one_and_an_early_member_waits(mirror: Mirror, topic: str, protocol: str) -> None:
    first, second = f"first-{protocol}", f"second-{protocol}"
    mirror.add_topic(topic)
    mirror.source.write(topic, rows(0, 20))
    mirror.source.commit(second, topic, {0: 1})
    with member(mirror.apache.kafka, first, topic, protocol) as old:
        take(old, 3)
        mirror.create()
        mirror.compare(topic)
        mirror("release", first, status=NOT_READY)
        take(old, 2)
    with member(mirror.kafka, second, topic, protocol) as early:
        assert mirror("release", first) == [{"topic": topic, "partition": 0, "offset": 5}]
        with member(mirror.kafka, first, topic, protocol) as new:
            assert take(new, 2) == [5, 6]
        assert {group["group"]: bool(group["released_at"]) for group in mirror.status()["groups"]} == {first: True, second: False}

        for group in (first, second):
            mirror.source.commit(group, topic, {0: 15})
        mirror("release", second)
        assert take(early, 1) == [15]
    mirror("promote", "--quiet-for", 1)
    assert [mirror.target.committed(group, topic) for group in (first, second)] == [{0: 7}, {0: 16}]


def test_schemas_keep_their_ids(mirror: Mirror, server: Standalone, topic: str, tmp_path: Path) -> None:
    """The source's registry is another standalone."""

    def register(url: str, subject: str, kind: str, **more: int) -> str | None:
        return http(f"{url}/subjects/{subject}/versions", "POST", {"schema": json.dumps(kind), **more})

    with standalone(tmp_path) as registry:
        assert http(f"{registry.url}/mode", "PUT", {"mode": "IMPORT"})
        assert register(registry.url, f"{topic}-value", "string", id=41, version=3)
        mirror.add_topic(topic)
        mirror.source.write(topic, [Row("key", "\0\0\0\0\x29\x08text")])
        mirror.create("--schema-registry", registry.url)
        mirror.compare(topic)
        decoded = run(mirror.command("consume", topic, "--reader", "--from", "earliest", "-n", 1, "--decode", "-o", "json"))
        assert json.loads(decoded.lines()[0])["decoded"] == {"value": "text", "value_schema_id": 41}
        assert register(server.url, "local", "long") is None, "the registry is read-only"

        assert register(registry.url, "late", "int", id=77, version=1)
        mirror("promote", "--quiet-for", 1)
    for path, expected in ((f"{topic}-value/versions/3", 41), ("late/versions/1", 77)):
        assert json.loads(http(f"{server.url}/subjects/{path}") or "{}").get("id") == expected
    assert json.loads(register(server.url, "local", "long") or "{}")["id"] > 77


@pytest.mark.timeout(900)
def test_a_streams_application_goes_on_counting(mirror: Mirror, tmp_path: Path) -> None:
    keys = 10

    def count(kafka: str, first: int, end: int) -> None:
        """A new instance, without local state, takes these numbers."""
        client, directory = Client(kafka), tmp_path / f"from-{first}"
        settings = {"bootstrap.servers": kafka, "state.dir": directory, "session.timeout.ms": 6_000, "heartbeat.interval.ms": 1_000}
        file = java.properties(tmp_path / "streams.properties", settings)

        def counted() -> list[str]:
            return sorted(str(row.value) for found in client.read("counted").values() for row in found)

        client.write("numbers", [Row(f"key-{number % keys}", str(number)) for number in range(first, end)])
        jvm = java.jvm("applications", f"-Djava.io.tmpdir={tmp_path}")
        with running([*jvm, HERE / "CountingApplication.java", file], directory) as application:
            application.until(lambda: len(counted()) >= end, "all is counted", limit=300)
        assert counted() == sorted(f"{number}:{number // keys + 1}" for number in range(end))

    for topic in ("numbers", "counted"):
        mirror.add_topic(topic, 2)
    mirror.create(topics="numbers,counted,counting-*")
    count(mirror.apache.kafka, 0, 200)
    mirror.until(lambda: mirror.run("release", "counting").status == 0, "Kafka has expired the member")
    mirror.until(lambda: mirror.run("promote", "--dry-run").status == 0, "nothing prevents the promotion")
    assert "counting-counts-changelog" in [promoted["topic"] for promoted in mirror("promote", "--quiet-for", 1)["topics"]]
    count(mirror.kafka, 200, 400)
