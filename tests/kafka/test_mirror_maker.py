"""Follows docs/clients/kafka-migration.md: MirrorMaker 2 copies from Apache Kafka while Geminga's brokers restart."""

import re
import shlex
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event

import pytest

import java
from apache import Apache
from cluster import Cluster
from machine import HERE, Running, run, running
from records import Client, Row

# With settings that are common on Kafka.
TOPICS = {
    "orders": (3, {"retention.ms": "2592000000", "max.message.bytes": "2097152", "compression.zstd.level": "6"}),
    "prices": (2, {"cleanup.policy": "compact", "delete.retention.ms": "604800000", "max.compaction.lag.ms": "2592000000"}),
    "history": (1, {"cleanup.policy": "compact,delete", "min.compaction.lag.ms": "3600000", "retention.ms": "-1"}),
}


class Page:
    """The code blocks of the page, with the addresses of this test."""

    def __init__(self, apache: Apache, cluster: Cluster) -> None:
        self._cluster = cluster
        text = (HERE / "../../docs/clients/kafka-migration.md").read_text().partition("## Users and ACLs")[0]
        text = text.replace("kafka.example:9092", apache.kafka).replace("geminga.example:9092", cluster.kafka)
        blocks: list[tuple[str, str]] = re.findall(r"^```(\w+)\n(.*?)^```$", text, flags=re.MULTILINE | re.DOTALL)
        assert not any(":9092" in block for _, block in blocks), "an address is not this test's"
        properties = (HERE / "../../examples/kafka/mm2.properties").read_text()
        self.properties = properties.replace("kafka.example:9092", apache.kafka).replace("geminga.example:9092", cluster.kafka)
        assert ":9092" not in self.properties, "an address is not this test's"
        self.commands = [shlex.split(line) for language, block in blocks if language == "sh" for line in block.splitlines()]

    def next_command(self, program: str) -> list[str]:
        """The arguments of the next command, which must be one of this program."""
        named, *arguments = self.commands.pop(0)
        assert named == program
        return arguments

    def run_tool(self, tool: str) -> list[str]:
        return run([*java.command(tool), *self.next_command(f"kafka-{tool}.sh")]).lines()

    def run_geminga(self) -> list[str]:
        return self._cluster.geminga(*self.next_command("geminga"))


def lags(described: list[str]) -> list[str]:
    return [line.split()[5] for line in described if line.startswith("billing")]


class Traffic:
    """Writes to Kafka, with yesterday's timestamps, and compares the copy."""

    def __init__(self, source: Client, target: Client) -> None:
        self._source, self._target = source, target
        self._yesterday = int(time.time() - 86_400) * 1000
        self._count = 0

    def write(self, count: int) -> None:
        numbers = range(self._count, self._count + count)
        self._count += count
        for topic in TOPICS:
            self._source.write(topic, [Row(f"key {n % 20}", None if n % 7 == 0 else f"value {n}", self._yesterday + n) for n in numbers])

    @contextmanager
    def flowing(self) -> Iterator[None]:
        is_over = Event()

        def write_on() -> None:
            while not is_over.wait(0.05):
                self.write(5)

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write_on)
            try:
                yield
            finally:
                is_over.set()
            writer.result()

    def wait_for_copy(self, mirror: Running, more: int = 0) -> None:
        """Of all that is written so far, and so many more records."""
        count = self._count + more
        mirror.until(lambda: all(sum(self._target.ends(topic).values()) >= count for topic in TOPICS), "all is copied", limit=300)

    def compare(self, mirror: Running) -> None:
        self.wait_for_copy(mirror)
        for topic in TOPICS:
            assert self._target.read(topic) == self._source.read(topic)


def table(partitions: dict[int, list[Row]]) -> dict[str, Row]:
    return {row.key: row for rows in partitions.values() for row in rows}


@pytest.mark.timeout(1200)
def test_the_migration_page_moves_topics_configuration_and_groups(apache: Apache, cluster: Cluster, tmp_path: Path) -> None:
    page, source, target = Page(apache, cluster), Client(apache.kafka), Client(cluster.kafka)
    for topic, (partitions, configs) in TOPICS.items():
        source.create(topic, partitions, configs)
    source.write_aborted("orders", Row("key 0", "aborted"))
    traffic = Traffic(source, target)
    traffic.write(200)
    lagging = source.ends("orders")
    source.commit("billing", "orders", lagging)
    source.commit("audit", "orders", lagging)

    [file] = page.next_command("connect-mirror-maker.sh")
    (tmp_path / file).write_text(page.properties)
    command = [*java.jvm("applications"), "org.apache.kafka.connect.mirror.MirrorMaker", str(tmp_path / file)]
    with running(command, tmp_path / "mirror") as mirror:
        traffic.compare(mirror)
        for topic, (partitions, configs) in TOPICS.items():
            assert (len(target.partitions(topic)), target.configs(topic)) == (partitions, configs)
        assert "cleanup.policy=compact" in page.run_tool("topics")[0]

        with traffic.flowing():
            cluster.roll(lambda: traffic.wait_for_copy(mirror, more=50))
        traffic.compare(mirror)

        source.alter("orders", {"retention.ms": "5184000000", "compression.zstd.level": None})
        changed = {"retention.ms": "5184000000", "max.message.bytes": "2097152"}
        mirror.until(lambda: target.configs("orders") == changed, "the change of configuration has followed")

        source.commit("billing", "orders", source.ends("orders"))
        mirror.until(lambda: target.committed("billing", "orders") == target.ends("orders"), "the group has followed", limit=300)
        assert lags(page.run_tool("consumer-groups")) == lags(page.run_tool("consumer-groups")) == ["0"] * 3
        mirror.stop()
    assert source.topics() == {*TOPICS, "__consumer_offsets", "__transaction_state"}

    assert any("billing" in line for line in page.run_geminga()) and not page.commands
    target.write("orders", [Row("key 0", "after the switch")])
    unread = target.read("orders", target.committed("billing", "orders"))
    assert [row.value for rows in unread.values() for row in rows] == ["after the switch"]

    # The group that lagged skips nothing.
    offsets = target.committed("audit", "orders")
    assert offsets.keys() == lagging.keys() and all(offsets[partition] <= lagging[partition] for partition in lagging)

    cluster.geminga("topic", "compact", "prices")
    compacted = target.read("prices")
    assert table(compacted) == table(source.read("prices")) and sum(map(len, compacted.values())) == len(table(compacted))


@pytest.mark.timeout(1200)
def test_mirror_maker_copies_with_its_default_settings(apache: Apache, cluster: Cluster, tmp_path: Path) -> None:
    source, target = Client(apache.kafka), Client(cluster.kafka)
    partitions, configs = TOPICS["prices"]
    source.create("stock", partitions, configs)
    # The source has one broker.
    own_topics = ["old.offset.storage", "old.status.storage", "old.config.storage", "offset-syncs.topic", "heartbeats.topic"]
    properties = [
        "clusters = old, new",
        f"old.bootstrap.servers = {apache.kafka}",
        f"new.bootstrap.servers = {cluster.kafka}",
        "old->new.enabled = true",
        *(f"{topic}.replication.factor = 1" for topic in own_topics),
    ]
    (tmp_path / "mm2.properties").write_text("\n".join(properties))
    command = [*java.jvm("applications"), "org.apache.kafka.connect.mirror.MirrorMaker", str(tmp_path / "mm2.properties")]

    def copy_more() -> None:
        written = sum(source.ends("stock").values())
        source.write("stock", [Row(f"key {n % 20}", f"value {n}") for n in range(written, written + 100)])
        wanted = table(source.read("stock"))
        mirror.until(lambda: "old.stock" in target.topics() and table(target.read("old.stock")) == wanted, "all is copied", limit=300)

    with running(command, tmp_path / "mirror") as mirror:
        copy_more()
        assert (len(target.partitions("old.stock")), target.configs("old.stock")) == (partitions, configs)
        cluster.roll(copy_more)
        mirror.stop()
    # The default producer of MirrorMaker is not idempotent, so a record may come twice.
    copied = {partition: list(dict.fromkeys(rows)) for partition, rows in target.read("old.stock").items()}
    assert copied == source.read("stock")
