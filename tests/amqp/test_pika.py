"""What applications rely on beyond the differential test: consumers, time, limits, replies and credentials."""

import ssl
import sys
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pika
import pytest

import access
from connections import bodies, connect, get, next_of, pump
from machine import HERE, run
from standalone import standalone

DIRECT_REPLY_TO = "amq.rabbitmq.reply-to"


def declare(channel: Any, queue: str, **arguments: object) -> None:
    channel.queue_declare(queue, durable=True, arguments={f"x-{key.replace('_', '-')}": value for key, value in arguments.items()})


def consume(channel: Any, queue: str, **options: object) -> list[tuple[Any, Any, bytes]]:
    heard: list[tuple[Any, Any, bytes]] = []
    channel.basic_consume(queue, lambda _, *delivery: heard.append(delivery), **options)
    return heard


def test_properties_and_a_body_of_many_frames_reach_every_queue_unchanged(channel: Any, name: str) -> None:
    nested = {"list": [1, "two", {"three": None}], "time": datetime(2030, 1, 2, tzinfo=UTC), "price": Decimal("1.25")}
    headers = {"text": "πράσινο", "large": 1 << 40, "negative": -7, "flag": True, "raw": b"\xff\x00", "nested": nested}
    texts = {key: key for key in ("content_type", "content_encoding", "correlation_id", "reply_to", "message_id", "type", "app_id")}
    sent = pika.BasicProperties(headers=headers, delivery_mode=2, priority=200, expiration="3600000", timestamp=1, user_id="guest", **texts)
    body, queues = bytes(range(256)) * 4096, [f"{name}-1", f"{name}-2"]
    for queue in queues:
        declare(channel, queue)
        channel.queue_bind(queue, "amq.direct", name)
    channel.confirm_delivery()
    channel.basic_publish("amq.direct", name, body, sent)
    for queue in queues:
        method, properties, got = next_of(channel, queue)
        assert (method.exchange, method.routing_key) == ("amq.direct", name)
        assert got == body
        for key, value in vars(sent).items():
            assert getattr(properties, key) == value, key


def test_prefetch_bounds_a_consumer_and_a_closed_channel_gives_back_what_it_held(channel: Any, name: str) -> None:
    declare(channel, name)
    for number in range(5):
        channel.basic_publish("", name, str(number))
    worker = channel.connection.channel()
    worker.basic_qos(prefetch_count=2)
    heard = consume(worker, name)
    pump(channel.connection, "two messages", lambda: len(heard) >= 2)
    assert next_of(channel, name)[2] == b"2"
    worker.basic_ack(heard[0][0].delivery_tag)
    pump(channel.connection, "a third message", lambda: len(heard) >= 3)
    assert [body for _, _, body in heard] == [b"0", b"1", b"3"]
    worker.close()
    rest = [next_of(channel, name) for _ in range(3)]
    assert [(body, method.redelivered) for method, _, body in rest] == [(b"1", True), (b"3", True), (b"4", False)]


def test_a_retry_loop_of_two_queues_counts_its_rounds(channel: Any, name: str) -> None:
    waiting = f"{name}-waiting"
    declare(channel, name, dead_letter_exchange="", dead_letter_routing_key=waiting)
    declare(channel, waiting, dead_letter_exchange="", dead_letter_routing_key=name, message_ttl=20)
    channel.basic_publish("", name, "again")
    for _ in range(3):
        channel.basic_reject(next_of(channel, name, auto_ack=False)[0].delivery_tag, requeue=False)
    headers = next_of(channel, name)[1].headers
    deaths = [(death["queue"], death["reason"], death["count"]) for death in headers["x-death"]]
    assert deaths == [(waiting, "expired", 3), (name, "rejected", 3)]
    assert (headers["x-first-death-queue"], headers["x-last-death-queue"]) == (name, waiting)


def test_a_full_queue_drops_its_head_or_refuses(channel: Any, name: str) -> None:
    dead, refusing = f"{name}-dead", f"{name}-refusing"
    declare(channel, dead)
    declare(channel, name, max_length=2, dead_letter_exchange="", dead_letter_routing_key=dead)
    declare(channel, refusing, max_length=2, overflow="reject-publish")
    channel.confirm_delivery()
    for body in "abc":
        channel.basic_publish("", name, body)
    _, properties, dropped = next_of(channel, dead)
    assert (dropped, properties.headers["x-death"][0]["reason"]) == (b"a", "maxlen")
    assert bodies(channel, name) == [b"b", b"c"]
    for body in "ab":
        channel.basic_publish("", refusing, body)
    with pytest.raises(pika.exceptions.NackError):
        channel.basic_publish("", refusing, "c")
    assert bodies(channel, refusing) == [b"a", b"b"]


def test_the_single_active_consumer_stays_until_it_leaves(channel: Any, name: str) -> None:
    declare(channel, name, single_active_consumer=True)
    first, second = (channel.connection.channel() for _ in range(2))
    active, idle = consume(first, name, auto_ack=True), consume(second, name, auto_ack=True)
    for _ in range(10):
        channel.basic_publish("", name, "early")
    pump(channel.connection, "ten messages", lambda: len(active) + len(idle) == 10)
    assert not idle
    first.close()
    channel.basic_publish("", name, "late")
    pump(channel.connection, "the takeover", lambda: b"late" in [body for _, _, body in idle])


def test_a_transaction_publishes_at_its_commit(channel: Any, name: str) -> None:
    declare(channel, name)
    channel.tx_select()
    channel.basic_publish("", name, "rolled back")
    channel.tx_rollback()
    channel.basic_publish("", name, "committed")
    assert get(channel, name) is None
    channel.tx_commit()
    assert bodies(channel, name) == [b"committed"]


def test_a_direct_reply_reaches_the_channel_that_asked(address: str, channel: Any, name: str) -> None:
    declare(channel, name)
    replies = consume(channel, DIRECT_REPLY_TO, auto_ack=True)
    channel.basic_publish("", name, "ping", pika.BasicProperties(reply_to=DIRECT_REPLY_TO))
    with connect(address) as other:
        answering = other.channel()
        answering.basic_publish("", next_of(answering, name)[1].reply_to, "pong")
    pump(channel.connection, "the reply", lambda: replies)
    assert replies[0][2] == b"pong"


def test_an_exclusive_queue_is_locked_for_others(address: str, channel: Any, name: str) -> None:
    channel.queue_declare(name, exclusive=True)
    with connect(address) as other, pytest.raises(pika.exceptions.ChannelClosedByBroker) as refused:
        other.channel().queue_declare(name, exclusive=True)
    assert refused.value.reply_code == 405


def test_tokens_and_certificates_authenticate_over_tls(tmp_path: Path, name: str) -> None:
    with access.guarded(tmp_path) as guarded:

        def send(credentials: object, has_certificate: bool = False) -> list[bytes]:
            context = ssl.create_default_context(cafile=guarded.ca)
            if has_certificate:
                context.load_cert_chain(guarded.certificate, guarded.key)
            with connect(guarded.amqp, credentials=credentials, ssl_options=pika.SSLOptions(context, "127.0.0.1")) as connection:
                channel = connection.channel()
                declare(channel, name)
                channel.basic_publish("", name, "hello")
                return bodies(channel, name)

        for token in (guarded.token, guarded.jwt):
            assert send(pika.PlainCredentials(access.USER, token)) == [b"hello"]
        assert send(pika.credentials.ExternalCredentials(), has_certificate=True) == [b"hello"]
        with pytest.raises(pika.exceptions.ProbableAuthenticationError):
            send(pika.PlainCredentials("guest", "guest"))


def test_the_manuals_first_program_runs_on_an_empty_server(tmp_path: Path) -> None:
    program = (HERE / "../../docs/clients/amqp.md").read_text().split("```python\n")[1].split("```")[0]
    assert program.count("localhost:5672") == 1
    with standalone(tmp_path) as empty:
        assert run([sys.executable, "-c", program.replace("localhost:5672", str(empty.amqp))]).lines() == ["b'from pika'"]
