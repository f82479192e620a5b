"""The ack timeout, the message size, and delayed exchanges, whose plug-in the reference lacks."""

import os
import time
from pathlib import Path

import pika
import pytest

from cluster import started_cluster
from connections import connect, next_of, pump
from standalone import Standalone, standalone


def test_a_consumer_loses_its_channel_after_the_ack_timeout_of_the_server(tmp_path: Path) -> None:
    with standalone(tmp_path, ["--amqp-consumer-timeout-ms", "1s"]) as server, connect(server.amqp) as connection:
        channel = connection.channel()
        channel.queue_declare("q", durable=True)
        channel.basic_publish("", "q", "job")
        channel.basic_consume("q", lambda *_: None)
        pump(connection, "the channel's end", lambda: channel.is_closed)
        assert next_of(connection.channel(), "q")[0].redelivered


def test_a_message_of_16_mib_is_delivered_and_dead_lettered(tmp_path: Path) -> None:
    body = os.urandom(8 << 20).hex().encode()
    with standalone(tmp_path, ["--amqp-message-bytes", "16MiB"]) as server, connect(server.amqp) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("dead", exclusive=True)
        channel.queue_declare("q", durable=True, arguments={"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
        channel.basic_publish("", "q", body, pika.BasicProperties(headers={"note": "x" * 100_000}))
        native = server.read("q", 1)[0].encode()
        method, _, delivered = next_of(channel, "q", auto_ack=False)
        channel.basic_reject(method.delivery_tag, requeue=False)
        assert [copy == body for copy in (native, delivered, next_of(channel, "dead")[2])] == [True] * 3
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match=r"406.*amqp\.message_bytes"):
            channel.basic_publish("", "q", body + b"x")


def test_a_message_of_16_mib_is_relayed_and_read_back_from_the_bookies(tmp_path: Path) -> None:
    body = os.urandom(16 << 20)
    with started_cluster(tmp_path, protocol="amqp", broker_flags=["--amqp-message-bytes=16MiB"]) as cluster:
        for address in cluster.amqp.split(","):
            with connect(address) as connection:
                channel = connection.channel()
                channel.confirm_delivery()
                channel.queue_declare("q", durable=True)
                channel.basic_publish("", "q", body)
        cluster.roll(lambda: None)
        intact = []
        for address in cluster.amqp.split(","):
            with connect(address) as connection:
                intact.append(next_of(connection.channel(), "q")[2] == body)
        assert intact == [True, True]


@pytest.mark.parametrize("is_exclusive", [False, True])
def test_a_delayed_message_is_never_early_and_holds_up_no_other(server: Standalone, name: str, is_exclusive: bool) -> None:
    with connect(server.amqp) as connection:
        channel = connection.channel()
        channel.exchange_declare(name, "x-delayed-message", arguments={"x-delayed-type": "fanout"})
        channel.queue_declare(name, durable=True, exclusive=is_exclusive)
        channel.queue_bind(name, name)
        began = time.monotonic()
        for delay in (3_600_000, 0, "500"):
            channel.basic_publish(name, "", "job", pika.BasicProperties(headers={"x-delay": delay}))
        assert [next_of(channel, name)[1].headers["x-delay"] for _ in range(2)] == [0, -500]
        assert time.monotonic() - began >= 0.5
