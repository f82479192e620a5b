"""Batches, polling and traces, on `Work` and with a window. The suite of all SDKs (tests/sdks) has the protocol."""

import asyncio
import contextlib
import threading
import time
from unittest.mock import MagicMock

import pytest
from conftest import TIMEOUT, eventually, publish
from opentelemetry import trace

import geminga
from geminga import Settings
from geminga._records import Compression
from geminga._runtime import runtime
from geminga.sync import Client, Received

HOUR = 3600
TRACE = f"00-{0xABC:032x}-{0xDEF:016x}-01"
both_sources = pytest.mark.parametrize("window", [None, 100])


@both_sources
def test_a_batch_ends_when_it_is_full_or_has_waited(client: Client, topic: str, window: int | None) -> None:
    publish(client, topic, 11)
    with client.consumer(topic, "work", start="earliest", window_messages=window) as consumer:
        assert [message.offset for message in consumer.receive_batch(10, HOUR)] == list(range(10))
        [last] = consumer.receive_batch(10, 0.01)
        last.accept_up_to()
        with pytest.raises(TimeoutError):
            consumer.receive_batch(10, HOUR, timeout=0.01)
        with pytest.raises(geminga.reasons.InvalidRequest, match="messages_max is 0"):
            consumer.receive_batch(0, 1)
    assert client.admin.backlog(topic, "work") == 0


@both_sources
@pytest.mark.parametrize("compression", [None, "zstd"])
def test_scattered_messages_of_a_batch_arrive_with_their_own_values_and_times(
    client: Client, topic: str, window: int | None, compression: Compression | None
) -> None:
    later = int(time.time() + HOUR) * 1000
    times = [later if n % 7 else later - 2000 * HOUR + n for n in range(350)]
    with client.producer(topic, compression=compression) as producer:
        for n, at in enumerate(times):
            producer.enqueue(b"%0100d" % n, deliver_at_ms=at)
    shared = Settings(type="shared")
    with client.consumer(topic, "work", start="earliest", settings=shared, window_messages=window) as consumer:
        for _ in range(50):
            message = consumer.receive(TIMEOUT)
            assert (int(message.value), message.deliver_at_ms) == (message.offset, times[message.offset])
            message.accept()
    assert client.admin.backlog(topic, "work") == 300


@both_sources
def test_a_batch_that_is_cancelled_comes_again_in_order_and_uses_no_attempt(
    client: Client, server: str, topic: str, window: int | None
) -> None:
    async def main() -> None:
        async with geminga.Client(server) as own:
            consumer = await own.consumer(topic, "work", start="earliest", window_messages=window)
            gathering = asyncio.create_task(consumer.receive_batch(10, HOUR))
            await asyncio.to_thread(eventually, lambda: any(one.has_work() for one in consumer._inbox._settlers))
            gathering.cancel()
            publish(client, topic, 2)
            batch = await consumer.receive_batch(5, HOUR)
            assert [(message.offset, message.attempt) for message in batch] == [(n, 1) for n in range(5)]

    publish(client, topic, 3)
    asyncio.run(main())


@both_sources
def test_a_batch_whose_handler_fails_comes_again_before_the_next(
    client: Client, topic: str, window: int | None
) -> None:
    seen: list[tuple[int, int]] = []

    def handle(batch: list[Received]) -> None:
        seen.extend((message.offset, message.attempt) for message in batch)
        batch.clear()
        if len(seen) == 3:
            raise ValueError("on purpose")
        if len(seen) == 9:
            consumer.stop()

    publish(client, topic, 6)
    with client.consumer(topic, "work", start="earliest", window_messages=window) as consumer:
        consumer.run_batches(handle, 3, HOUR)
    assert seen == [(0, 1), (1, 1), (2, 1), (0, 2), (1, 2), (2, 2), (3, 1), (4, 1), (5, 1)]
    assert client.admin.backlog(topic, "work") == 0


def test_polling_without_a_wait_gets_jobs_which_stay_held_over_a_break(client: Client, topic: str) -> None:
    got: list[Received] = []

    def poll() -> bool:
        with contextlib.suppress(TimeoutError):
            got.append(consumer.receive(0))
        return len(got) == 3

    publish(client, topic, 3)
    with client.consumer(topic, "work", start="earliest", settings=Settings("shared")) as consumer:
        eventually(poll)
        assert consumer._inbox.worker is not None and consumer.segments == consumer.active_segments == [0]
        runtime.block(client._inner._session.connections.interrupt())
        for message in got:
            message.accept()


@both_sources
@pytest.mark.parametrize("settings", [Settings("shared"), Settings("exclusive")])
def test_a_job_keeps_its_lease_after_its_processing_time(
    client: Client, topic: str, settings: Settings, window: int | None
) -> None:
    publish(client, topic, 1)
    with client.consumer(
        topic, "work", start="earliest", settings=settings, window_messages=window, processing_time_max=0.001
    ) as consumer:
        [message] = consumer.receive_batch(1, 0)
        with pytest.raises(TimeoutError):
            consumer.receive(0.5)
        message.accept()


def test_a_handler_that_accepts_early_keeps_its_key_until_it_returns(client: Client, topic: str) -> None:
    steps: list[bytes] = []
    other_key = threading.Event()

    def handle(message: Received) -> None:
        if message.value == b"first":
            message.accept()
            producer.send("second", key="a")
            producer.send("other", key="b")
            other_key.wait(TIMEOUT)
        steps.append(message.value)
        other_key.set()
        if len(steps) == 3:
            consumer.stop()

    (producer := client.producer(topic)).send("first", key="a")
    with client.consumer(topic, "work", start="earliest", settings=Settings("key_shared")) as consumer:
        consumer.run(handle, concurrency=2)
    assert steps == [b"other", b"first", b"second"]


@both_sources
def test_other_settings_than_the_stored_ones_are_logged_once(
    client: Client, topic: str, window: int | None, caplog: pytest.LogCaptureFixture
) -> None:
    wide = client.admin.create_topic(f"{topic}-wide", segments=2).name
    client.admin.create_subscription(wide, "work", settings=Settings(attempts_max=3))
    client.consumer(wide, "work", start="latest", settings=Settings(attempts_max=5), window_messages=window).close()
    assert len([line for line in caplog.messages if "attempts_max" in line]) == 1


@pytest.mark.parametrize("has_provider", [False, True])
def test_trace_and_baggage_pass_through_a_handler_and_not_to_the_next(
    client: Client, topic: str, has_provider: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    span = MagicMock(trace.Span, get_span_context=lambda: trace.SpanContext(0xABC, 0x123, False, trace.TraceFlags(1)))
    if has_provider:
        monkeypatch.setattr(trace, "get_tracer", lambda _: MagicMock(start_span=lambda *_: span))

    def handle(message: Received) -> None:
        output.send(message.value)
        if message.offset == 2:
            consumer.stop()

    with client.producer(topic) as producer:
        producer.send("traced", headers={"traceparent": TRACE, "baggage": "shop=7"})
        producer.send("plain")
        producer.send("malformed", headers={"traceparent": "00-no"})
    with client.producer(f"{topic}-out") as output, client.consumer(topic, "work", start="earliest") as consumer:
        consumer.run(handle, concurrency=1)
    traced, plain, _ = client.peek(output.topic, messages_max=3).messages
    assert traced.headers == {
        "traceparent": TRACE.replace("def", "123") if has_provider else TRACE,
        "baggage": "shop=7",
    }
    assert (plain.headers, span.end.called) == ({}, has_provider)
