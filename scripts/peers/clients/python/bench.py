"""Publishes N messages to one fresh partition and waits for all acks, then consumes and acknowledges them.

Prints one JSON line for each phase, with the CPU time of this process in it. Connecting is outside the phases.
"""

import argparse
import asyncio
import json
import os
import time
import uuid
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

TIMEOUT = 120.0


@dataclass(frozen=True)
class Run:
    system: str
    address: str
    count: int
    value: bytes
    topic: str

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        began, cpu = time.monotonic(), time.process_time()
        yield
        measured = {"seconds": round(time.monotonic() - began, 4), "cpu_s": round(time.process_time() - cpu, 4)}
        print(json.dumps({"system": self.system, "phase": name, "messages": self.count, **measured}), flush=True)

    def check(self, value: bytes | None) -> None:
        if value is None or len(value) != len(self.value):
            raise SystemExit("a message came back with another size")


async def with_geminga(run: Run) -> None:
    """Its defaults; sends and accepts are pipelined, and every answer is looked at."""
    import geminga

    async with geminga.Client(run.address) as client:
        await client.admin.create_topic(run.topic)
        settings = geminga.Settings(type="shared") if run.system == "worker" else None
        await client.admin.create_subscription(run.topic, "bench", start="earliest", settings=settings)
        answers: deque[geminga.Pending[object]] = deque()

        def look() -> None:
            while answers and answers[0].done():
                answers.popleft().result()

        async def in_loop(consumer: geminga.Consumer) -> None:
            for number in range(run.count):
                message = await consumer.receive(TIMEOUT)
                run.check(message.value)
                answers.append(message.accept())
                if number % 256 == 0:
                    look()

        async def in_pool(consumer: geminga.Consumer) -> None:
            left = run.count

            async def handle(message: geminga.Received) -> None:
                nonlocal left
                run.check(message.value)
                left -= 1
                if not left:
                    consumer.stop()

            await consumer.run(handle, concurrency=16)

        async with client.producer(run.topic) as producer:
            with run.phase("publish"):
                for number in range(run.count):
                    answers.append(await producer.enqueue(run.value))
                    if number % 256 == 0:
                        look()
                await producer.flush()
                look()
        with run.phase("consume"):
            async with client.consumer(run.topic, "bench") as consumer:
                await (in_pool if run.system == "worker" else in_loop)(consumer)
            look()
        if answers or await client.admin.backlog(run.topic, "bench"):
            raise SystemExit("not everything was accepted")
        await client.admin.delete_topic(run.topic)


def with_kafka(run: Run) -> None:
    """Delivery reports by poll, `consume` in batches, offsets committed in the background and at the end."""
    from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
    from confluent_kafka.admin import AdminClient
    from confluent_kafka.cimpl import NewTopic

    servers: dict[str, Any] = {"bootstrap.servers": run.address}
    admin = AdminClient(servers)
    admin.create_topics([NewTopic(run.topic, 1, 1)])[run.topic].result()
    stored = 0

    def report(error: Any, _message: Any) -> None:
        nonlocal stored
        if error is not None:
            raise KafkaException(error)
        stored += 1

    producer = Producer({**servers, "acks": "all", "enable.idempotence": True, "linger.ms": 5})
    # Its first message waits for a producer id, and a group's first call for a coordinator: neither is throughput.
    producer.produce(run.topic, b"warm")
    producer.flush(TIMEOUT)
    with run.phase("publish"):
        for number in range(run.count):
            while True:
                try:
                    producer.produce(run.topic, run.value, on_delivery=report)
                    break
                except BufferError:
                    producer.poll(0.01)
            if number % 256 == 0:
                producer.poll(0)
        if producer.flush(TIMEOUT) or stored != run.count:
            raise SystemExit("not everything was stored")
    # By default it rests a second whenever its queue of fetched messages is full.
    consumer = Consumer({**servers, "group.id": run.topic, "fetch.queue.backoff.ms": 10})
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            consumer.committed([TopicPartition(run.topic, 0)], TIMEOUT)
            break
        except KafkaException as error:
            # A new Kafka names its coordinator before that is ready.
            if error.args[0].code() != KafkaError.NOT_COORDINATOR or time.monotonic() > deadline:
                raise
    with run.phase("consume"):
        consumer.assign([TopicPartition(run.topic, 0, 1)])
        left = run.count
        while left:
            messages = consumer.consume(min(left, 1000), TIMEOUT)
            if not messages:
                raise SystemExit("messages are missing")
            for message in messages:
                run.check(message.value())
            left -= len(messages)
        consumer.commit(asynchronous=False)
    consumer.close()
    admin.delete_topics([run.topic])[run.topic].result()


async def with_nats(run: Run) -> None:
    """JetStream on files: `publish_async`, then a pull consumer that fetches batches and acknowledges each message."""
    import nats
    from nats.js.api import ConsumerConfig, StorageType

    connection = await nats.connect(run.address if "://" in run.address else f"nats://{run.address}")
    jetstream = connection.jetstream(timeout=TIMEOUT)
    await jetstream.add_stream(name=run.topic, subjects=[run.topic], storage=StorageType.FILE)
    with run.phase("publish"):
        acks: deque[asyncio.Future[Any]] = deque()
        for _ in range(run.count):
            acks.append(await jetstream.publish_async(run.topic, run.value))
            while acks and acks[0].done():
                acks.popleft().result()
        for ack in acks:
            await ack
    config = ConsumerConfig(max_ack_pending=20_000)
    subscription = await jetstream.pull_subscribe(run.topic, "bench", config=config)
    with run.phase("consume"):
        left = run.count
        while left:
            for message in await subscription.fetch(min(left, 1000), TIMEOUT):
                run.check(message.data)
                left -= 1
                await (message.ack() if left else message.ack_sync(TIMEOUT))
    await jetstream.delete_stream(run.topic)
    await connection.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("system", choices=["geminga", "worker", "kafka", "nats"])
    parser.add_argument("address")
    parser.add_argument("--count", type=int, default=200_000)
    parser.add_argument("--size", type=int, default=1024)
    given = parser.parse_args()
    if given.count < 1 or given.size < 1:
        parser.error("count and size are at least 1")
    run = Run(given.system, given.address, given.count, os.urandom(given.size), f"bench-{uuid.uuid4().hex[:12]}")
    if run.system == "kafka":
        with_kafka(run)
    else:
        asyncio.run(with_nats(run) if run.system == "nats" else with_geminga(run))


if __name__ == "__main__":
    main()
