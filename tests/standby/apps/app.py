"""The Python libraries. Each is imported late, since they live in different environments."""

import asyncio
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

NAME, ADDRESS = sys.argv[1:]
AMQP_URL = f"amqp://guest:guest@{ADDRESS}/"


def say(verb: bytes, value: bytes) -> None:
    os.write(1, b"%s %s\n" % (verb, value))


def stamp() -> bytes:
    return b"%d" % (time.time_ns() // 1_000_000)


def repeat(step: Callable[[], object], pause: float = 0) -> None:
    def loop() -> None:
        while True:
            try:
                step()
                time.sleep(pause)
            except Exception as error:
                print(repr(error), file=sys.stderr)
                time.sleep(0.5)

    threading.Thread(target=loop, daemon=True).start()


def run(send: Callable[[bytes], object], receive: Callable[[], object]) -> None:
    def step() -> None:
        send(value := stamp())
        say(b"sent", value)

    repeat(step, 0.5)
    repeat(receive)
    threading.Event().wait()


def kafka_confluent() -> None:
    from confluent_kafka import Consumer, KafkaException, Producer

    producer = Producer({"bootstrap.servers": ADDRESS})
    consumer = Consumer({"bootstrap.servers": ADDRESS, "group.id": NAME, "auto.offset.reset": "earliest"})
    consumer.subscribe([NAME])

    def send(value: bytes) -> None:
        errors: list[object] = []
        producer.produce(NAME, value, on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        if errors != [None]:
            raise KafkaException(*errors)

    def receive() -> None:
        if (message := consumer.poll(1)) is not None:
            if message.error():
                raise KafkaException(message.error())
            say(b"got", message.value() or b"")

    run(send, receive)


def kafka_python() -> None:
    from kafka import KafkaConsumer, KafkaProducer

    producer = KafkaProducer(bootstrap_servers=ADDRESS)
    consumer = KafkaConsumer(NAME, bootstrap_servers=ADDRESS, group_id=NAME, auto_offset_reset="earliest")
    run(lambda value: producer.send(NAME, value).get(), lambda: say(b"got", next(consumer).value))


def pulsar_python() -> None:
    import pulsar

    client = pulsar.Client(f"pulsar://{ADDRESS}", logger=pulsar.FileLogger(pulsar.LoggerLevel.Warn, "/dev/stderr"))
    consumer = client.subscribe(NAME, NAME)

    def receive() -> None:
        message = consumer.receive()
        say(b"got", message.data())
        consumer.acknowledge(message)

    run(client.create_producer(NAME).send, receive)


def amqp_pika() -> None:
    import pika

    def on_message(channel: Any, method: Any, _properties: object, body: bytes) -> None:
        say(b"got", body)
        channel.basic_ack(method.delivery_tag)

    connection = pika.BlockingConnection(pika.URLParameters(AMQP_URL))
    channel = connection.channel()
    channel.queue_declare(NAME, durable=True)
    channel.confirm_delivery()
    channel.basic_consume(NAME, on_message)
    while True:  # a closed connection stays closed, so an error ends the program
        channel.basic_publish("", NAME, value := stamp(), pika.BasicProperties(delivery_mode=2))
        say(b"sent", value)
        connection.sleep(0.5)


def amqp_aio_pika() -> None:
    import aio_pika

    async def on_message(message: Any) -> None:
        say(b"got", message.body)
        await message.ack()

    async def main() -> None:
        connection = await aio_pika.connect_robust(AMQP_URL)
        channel = await connection.channel()
        queue = await channel.declare_queue(NAME, durable=True)
        await queue.consume(on_message)
        while True:
            try:
                await channel.default_exchange.publish(aio_pika.Message(value := stamp(), delivery_mode=2), NAME)
                say(b"sent", value)
            except Exception as error:
                print(repr(error), file=sys.stderr)
            await asyncio.sleep(0.5)

    asyncio.run(main())


globals()[NAME.replace("-", "_")]()
