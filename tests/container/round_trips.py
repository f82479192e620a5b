"""Sends and receives a message with a real client of every protocol. Standard input has NAME and the addresses GRPC KAFKA PULSAR AMQP."""

import subprocess
from urllib.request import urlopen

import confluent_kafka
import pika
import pulsar
import rocketmq

WAIT = 60


def by_rest_and_grpc(address: str, topic: str) -> None:
    geminga = ["geminga", "--server", f"http://{address}"]
    subprocess.check_output([*geminga, "produce", topic], input=b"grpc\n")
    urlopen(f"http://{address}/v1/topics/public/default/{topic}/messages", b"rest", WAIT).close()
    read = subprocess.check_output([*geminga, "consume", topic, "-s", "test", "--from", "earliest", "-n", "2"])
    assert read.split() == [b"grpc", b"rest"], read


def by_kafka(address: str, topic: str) -> None:
    """A client is sent to an address for a partition's leader, and for the coordinators of a transaction and of a group."""
    producer = confluent_kafka.Producer({"bootstrap.servers": address, "transactional.id": topic})
    producer.init_transactions(WAIT)
    producer.begin_transaction()
    producer.produce(topic, b"hello")
    producer.commit_transaction(WAIT)
    consumer = confluent_kafka.Consumer({"bootstrap.servers": address, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    message = consumer.poll(WAIT)
    assert message is not None and message.value() == b"hello"
    consumer.close()


def by_pulsar(url: str, topic: str) -> None:
    client = pulsar.Client(url, logger=pulsar.ConsoleLogger(pulsar.LoggerLevel.Error))
    consumer = client.subscribe(topic, "test")
    client.create_producer(topic).send(b"hello")
    assert consumer.receive(WAIT * 1000).data() == b"hello"
    client.close()


def by_amqp(address: str, queue: str) -> None:
    with pika.BlockingConnection(pika.URLParameters(f"amqp://{address}")) as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True)
        channel.basic_publish("", queue, b"hello")
        assert next(channel.consume(queue, inactivity_timeout=WAIT))[2] == b"hello"


def by_rocketmq(address: str, topic: str) -> None:
    settings = rocketmq.ClientConfiguration(address, rocketmq.Credentials(), request_timeout=WAIT)
    producer, message = rocketmq.Producer(settings, [topic]), rocketmq.Message()
    message.topic, message.body = topic, b"hello"
    producer.startup()
    producer.send(message)
    producer.shutdown()
    consumer = rocketmq.SimpleConsumer(settings, topic, {topic: rocketmq.FilterExpression()})
    consumer.startup()
    assert consumer.receive(1, WAIT)[0].body == b"hello"
    consumer.shutdown()


if __name__ == "__main__":
    name, grpc, kafka, pulsar_address, amqp = input().split()
    by_rest_and_grpc(grpc, f"{name}-grpc")
    by_kafka(kafka, f"{name}-kafka")
    by_pulsar(f"pulsar://{pulsar_address}", f"{name}-pulsar")
    by_pulsar(f"http://{grpc}", f"{name}-lookup")
    by_amqp(amqp, f"{name}-amqp")
    by_rocketmq(grpc, f"{name}-rocketmq")
