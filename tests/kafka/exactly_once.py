"""A steady flow of numbered messages through an application, and the check that each comes out exactly once."""

import signal
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition

from cluster import Cluster
from machine import TIMEOUT, Running

KEYS = 7
PARTITIONS = 2
SECONDS_PER_MESSAGE = 0.01
# Clients notice a frozen broker only by their timeouts.
JAVA_TIMEOUTS = {"request.timeout.ms": 5_000, "metadata.max.age.ms": 2_000, "socket.connection.setup.timeout.ms": 2_000}
SOCKET_TIMEOUT_MS = 5_000


def _settings(cluster: Cluster) -> dict[str, str | int | float | bool]:
    return {
        "bootstrap.servers": cluster.kafka,
        "log_level": 0,
        "reconnect.backoff.max.ms": 500,
        "topic.metadata.refresh.interval.ms": 1_000,
        "metadata.max.age.ms": 900_000,
    }


def counted(number: int) -> str:
    """The output for a number: itself, and how many messages its key has had."""
    return f"{number}:{number // KEYS + 1}"


def to_topic(cluster: Cluster, topic: str) -> Callable[[int], None]:
    writing = {"enable.idempotence": True, "message.timeout.ms": 0, "request.timeout.ms": 5_000, "socket.timeout.ms": SOCKET_TIMEOUT_MS}
    producer = Producer(_settings(cluster) | writing)
    return lambda number: producer.produce(topic, str(number), str(number % KEYS))


def write_aborted(cluster: Cluster, topics: Sequence[str]) -> None:
    """Leaves a message in each partition that no application and no check may see."""
    producer = Producer(_settings(cluster) | {"transactional.id": "aborting"})
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    for topic in topics:
        for partition in range(PARTITIONS):
            producer.produce(topic, "-1", "0", partition=partition)
    assert producer.flush(TIMEOUT) == 0
    producer.abort_transaction(TIMEOUT)


class Flow:
    """One consumer reads the outputs from first to last, so a message that is visible only for a moment counts too."""

    def __init__(self, cluster: Cluster, outputs: Sequence[str], consumer: Consumer) -> None:
        self._cluster, self._consumer = cluster, consumer
        self._seen: dict[str, Counter[str]] = {topic: Counter() for topic in outputs}
        self._places = [TopicPartition(topic, partition, OFFSET_BEGINNING) for topic in outputs for partition in range(PARTITIONS)]
        consumer.assign(self._places)
        self._sent = 0
        self.is_over = threading.Event()

    def feed(self, send: Callable[[int], None]) -> None:
        while not self.is_over.wait(SECONDS_PER_MESSAGE):
            send(self._sent)
            self._sent += 1

    def _has_all_below(self, end: int) -> bool:
        while messages := self._consumer.consume(1_000, 0):
            for message in messages:
                assert message.error() is None, message.error()
                seen, value = self._seen[message.topic() or ""], (message.value() or b"").decode()
                number = int(value.partition(":")[0])
                assert number >= 0 and value == counted(number) and not seen[value], f"{value} in {message.topic()} at {message.offset()}"
                seen[value] += 1
        return all(seen[counted(number)] for seen in self._seen.values() for number in range(end))

    def catch_up(self, process: Running) -> None:
        """Waits for the output of everything so far, and of a later message of each key."""
        end = self._sent + KEYS
        process.until(lambda: self._has_all_below(end), f"the outputs have the first {end} messages", limit=2 * TIMEOUT)

    def kill_in_transaction(self, process: Running) -> None:
        """Kills the application while an output has messages of an open transaction."""
        settings = _settings(self._cluster) | {"group.id": "ends", "isolation.level": "read_uncommitted"}
        with closing(Consumer(settings)) as uncommitted:

            def stays_frozen() -> bool:
                process.process.send_signal(signal.SIGSTOP)
                ends = (
                    [client.get_watermark_offsets(place, TIMEOUT)[1] for client in (uncommitted, self._consumer)] for place in self._places
                )
                try:
                    is_open = any(stable < end for end, stable in ends)
                except KafkaException as failure:
                    # Partitions may still be moving after the faults, and this call does not retry.
                    if failure.args[0].code() not in (KafkaError.NOT_LEADER_FOR_PARTITION, KafkaError.LEADER_NOT_AVAILABLE):
                        raise
                    is_open = False
                process.process.send_signal(signal.SIGKILL if is_open else signal.SIGCONT)
                return is_open

            process.until(stays_frozen, "a transaction is open")
        process.process.wait()

    def finish(self, process: Running, feeder: threading.Thread) -> None:
        """Ends the input. Kafka's consumer and a native reader must have seen the same."""
        self.is_over.set()
        feeder.join()
        process.until(lambda: self._has_all_below(self._sent), "the outputs are complete")
        for topic, seen in self._seen.items():
            read = self._cluster.geminga("consume", topic, "--reader", "--from", "earliest", "--exit-when-empty")
            assert Counter(read) == seen and len(seen) == self._sent, topic


@contextmanager
def _flow(cluster: Cluster, send: Callable[[int], None], outputs: Sequence[str]) -> Iterator[tuple[Flow, threading.Thread]]:
    reading = {"group.id": "check", "enable.auto.commit": False, "isolation.level": "read_committed", "auto.offset.reset": "error"}
    with closing(Consumer(_settings(cluster) | reading | {"fetch.wait.max.ms": 100, "socket.timeout.ms": SOCKET_TIMEOUT_MS})) as consumer:
        flow = Flow(cluster, outputs, consumer)
        feeder = threading.Thread(target=flow.feed, args=(send,))
        feeder.start()
        try:
            yield flow, feeder
        finally:
            flow.is_over.set()
            feeder.join()


def check_exactly_once(
    cluster: Cluster,
    application: Callable[[str], AbstractContextManager[Running]],
    send: Callable[[int], None],
    outputs: Sequence[str],
    inputs: Sequence[str] = (),
) -> None:
    """The instance "first" runs through the brokers' faults and is killed. The instance "second" must continue its work."""
    write_aborted(cluster, [*inputs, *outputs])
    with _flow(cluster, send, outputs) as (flow, feeder):
        with application("first") as first:
            flow.catch_up(first)
            cluster.disturb(lambda: flow.catch_up(first))
            flow.kill_in_transaction(first)
        with application("second") as second:
            flow.catch_up(second)
            flow.finish(second, feeder)
