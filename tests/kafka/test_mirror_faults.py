"""A mirror under load, while a leader of Apache Kafka is killed, and Geminga's brokers are killed, frozen and drained."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count
from threading import Event

import pytest
from confluent_kafka.cimpl import NewTopic

from apache import apache_kafka
from cluster import Cluster
from logins import admin_client
from machine import TIMEOUT
from mirrors import NOT_READY, Mirror, rows
from records import Row

TOPIC = "orders"
REPLICAS = [[1, 0], [0, 1], [1, 0], [1, 0]]


@pytest.mark.timeout(900)
def test_the_copy_is_exact_after_faults_on_both_sides(failing_cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> None:
    with apache_kafka(tmp_path_factory.mktemp("first"), more={"broker.session.timeout.ms": 12_000}) as first:
        mirror = Mirror(TOPIC, first, failing_cluster.kafka, ["--server", failing_cluster.url])
        # Kafka's own topics have one replica, which must be on the broker that stays.
        mirror.add_topic("first")
        mirror.source.write_aborted("first", Row("key", "aborted"))
        mirror.source.commit("first", "first", {0: 0})
        admin, is_over = admin_client(first.kafka, {}), Event()

        def write_on() -> None:
            for number in count(0, 10):
                if number % 500 == 0:
                    mirror.source.write_aborted(TOPIC, Row("key", "aborted"))
                mirror.source.write(TOPIC, rows(number, number + 10))
                if is_over.wait(0.1):
                    return

        def copy_more() -> None:
            ends: dict[int, int] = {}

            def has_passed() -> bool:
                assert not writer.done(), writer.exception()
                ends.update(ends or mirror.source.ends(TOPIC, limit=3))
                copied = mirror.target.ends(TOPIC, limit=3)
                return bool(ends) and all(copied.get(partition, 0) > end + 10 for partition, end in ends.items())

            mirror.until(has_passed, "every partition has new copies")

        with apache_kafka(tmp_path_factory.mktemp("second"), joins=first) as second, ThreadPoolExecutor() as pool:
            admin.create_topics([NewTopic(TOPIC, len(REPLICAS), replica_assignment=REPLICAS)])[TOPIC].result()
            mirror.until(lambda: mirror.source.ends(TOPIC), "the topic has leaders")
            mirror.create()
            writer = pool.submit(write_on)
            try:
                copy_more()
                mirror("promote", "--quiet-for", 10, status=NOT_READY)
                assert admin.list_topics(TOPIC, TIMEOUT).topics[TOPIC].partitions[0].leader == 1
                second.server.process.kill()
                copy_more()
                failing_cluster.disturb(copy_more)
            finally:
                is_over.set()
            writer.result()
        mirror.compare(TOPIC)
        ends = mirror.source.ends(TOPIC)
        mirror.source.commit("billing", TOPIC, ends)
        mirror("promote", "--quiet-for", 1)
        mirror.target.write(TOPIC, [Row("key", "after the move")])
        assert mirror.target.committed("billing", TOPIC) == ends
        assert [row.value for found in mirror.target.read(TOPIC, ends).values() for row in found] == ["after the move"]
