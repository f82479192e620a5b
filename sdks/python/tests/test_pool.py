"""`Consumer.run` and `stop`, in both faces; workers that end by an exception."""

import asyncio
import sys
import threading
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from conftest import TIMEOUT, publish

import geminga
from geminga import Settings
from geminga.sync import Client

Handler = Callable[[Any, Callable[[], None]], None]
Run = Callable[..., None]


@pytest.fixture(params=["asyncio", "sync"])
def run(request: pytest.FixtureRequest, server: str) -> Run:
    """Runs a handler on the subscription "work". It gets the message, and a function that stops the consumer."""

    def in_threads(topic: str, settings: Settings, handler: Handler, window: int | None = None, **options: Any) -> None:
        with (
            Client(server) as client,
            client.consumer(topic, "work", start="earliest", settings=settings, window_messages=window) as consumer,
        ):
            consumer.run(lambda message: handler(message, consumer.stop), **options)

    async def in_tasks(
        topic: str, settings: Settings, handler: Handler, window: int | None = None, **options: Any
    ) -> None:
        async with geminga.Client(server) as client:
            consumer = await client.consumer(topic, "work", start="earliest", settings=settings, window_messages=window)

            async def handle(message: geminga.Received) -> None:
                for _ in range(message.offset % 4):  # so that handlers overtake each other
                    await asyncio.sleep(0)
                handler(message, consumer.stop)

            await consumer.run(handle, **options)

    if request.param == "sync":
        return in_threads
    return lambda *args, **options: asyncio.run(in_tasks(*args, **options))


def attempts_of_the_rest(client: Client, topic: str) -> list[int]:
    attempts = []
    with client.consumer(topic, "work") as consumer:
        for _ in range(client.admin.backlog(topic, "work")):
            with consumer.receive(TIMEOUT) as message:
                attempts.append(message.attempt)
    return attempts


def dead_letter(client: Client, topic: str) -> geminga.Message:
    letters = f"{topic}~work~dlq"
    client.admin.create_topic(letters)
    with client.reader(letters) as reader:
        return reader.receive(TIMEOUT)


@pytest.mark.parametrize("kind", ["exclusive", "failover", "key_shared"])
@pytest.mark.parametrize("window", [None, 1000])
def test_each_key_keeps_its_order_though_handlers_fail(
    run: Run, client: Client, topic: str, kind: Any, window: int | None
) -> None:
    count, keys = 600, 10
    wide = client.admin.create_topic(f"{topic}-wide", segments=3).name
    with client.producer(wide, batch_messages_max=16) as producer:
        for number in range(count):
            producer.enqueue(str(number), key=str(number % keys))
    seen: list[tuple[int, int]] = []
    done: list[int] = []

    def handle(message: Any, stop: Callable[[], None]) -> None:
        number = int(message.value)
        seen.append((number, message.attempt))
        if message.attempt == 1 and number % 37 == 0:
            if number % 2:
                raise ValueError("on purpose")
            message.release()
            return
        done.append(number)
        if len(done) == count:
            stop()

    # Two workers reach the limit of parked messages.
    run(wide, Settings(kind, backoff=0.001), handle, window, concurrency=2 if kind == "key_shared" else 16)
    for key in range(keys):
        expected = [(n, attempt) for n in range(key, count, keys) for attempt in range(1, 3 if n % 37 == 0 else 2)]
        assert [one for one in seen if one[0] % keys == key] == expected
    assert client.admin.backlog(wide, "work") == 0


def test_the_error_of_a_handler_is_in_the_dead_letter(run: Run, client: Client, topic: str) -> None:
    def handle(message: Any, stop: Callable[[], None]) -> None:
        if message.attempt == 2:
            stop()
        raise ValueError(f"no customer \ud800 {'é' * 300}")

    publish(client, topic, 1)
    run(topic, Settings("shared", attempts_max=2), handle)
    assert "ValueError: no customer ? éé" in dead_letter(client, topic).headers["geminga-reason"]


def test_a_handler_that_exits_ends_the_run_and_fails_its_own_message_only(run: Run, client: Client, topic: str) -> None:
    publish(client, topic, 10)
    with pytest.raises(SystemExit):
        run(topic, Settings(), lambda message, stop: sys.exit(3))
    assert attempts_of_the_rest(client, topic) == [2] + [1] * 9


def test_a_run_raises_what_ends_a_segment(run: Run, client: Client, topic: str) -> None:
    publish(client, topic, 1)
    with pytest.raises(geminga.Refused, match="NOT_FOUND"):
        run(topic, Settings(), lambda message, stop: client.admin.delete_topic(topic))


def test_threads_run_side_by_side_and_a_stop_lets_them_finish(client: Client, topic: str) -> None:
    publish(client, topic, 20)
    with client.consumer(topic, "work", start="earliest", settings=Settings("shared")) as consumer:
        together = threading.Barrier(4, action=consumer.stop)
        consumer.run(lambda message: together.wait(TIMEOUT), concurrency=4)
        with pytest.raises(geminga.reasons.InvalidRequest, match="another consumer"):
            consumer.run(print)
    assert attempts_of_the_rest(client, topic) == [1] * 16


def test_a_thread_that_outlasts_the_stop_timeout_is_left_behind(client: Client, topic: str) -> None:
    publish(client, topic, 1)
    over = threading.Event()
    with pytest.raises(geminga.Indeterminate), client.consumer(topic, "work", start="earliest") as consumer:
        consumer.run(lambda message: (consumer.stop(), over.wait()), stop_timeout=0.1)  # type: ignore[func-returns-value]
    over.set()
    assert attempts_of_the_rest(client, topic) == [1]


@pytest.mark.parametrize("ended_by", ["cancel", "stop_timeout"])
def test_tasks_that_are_cancelled_cost_no_attempt(client: Client, server: str, topic: str, ended_by: str) -> None:
    counts: Counter[str] = Counter()

    async def main() -> None:
        async with geminga.Client(server) as client:
            consumer = await client.consumer(topic, "work", start="earliest", settings=Settings("shared"))

            async def hang(message: geminga.Received) -> None:
                counts["begun"] += 1
                if counts["begun"] == 4:
                    running.cancel() if ended_by == "cancel" else consumer.stop()
                try:
                    await asyncio.Event().wait()
                finally:
                    counts["unwound"] += 1

            running = asyncio.create_task(consumer.run(hang, concurrency=4, stop_timeout=0.1))
            with pytest.raises(asyncio.CancelledError if ended_by == "cancel" else geminga.Indeterminate):
                await running
            assert counts == {"begun": 4, "unwound": 4}

    publish(client, topic, 20)
    asyncio.run(main())
    assert attempts_of_the_rest(client, topic) == [1] * 20


def test_a_handler_of_the_other_face_is_refused_and_settles_nothing(client: Client, server: str, topic: str) -> None:
    async def never_awaited(message: object) -> None:
        pass

    async def main() -> None:
        async with geminga.Client(server) as client, client.consumer(topic, "work") as consumer:
            await consumer.run(lambda message: None)  # type: ignore[arg-type, return-value]

    publish(client, topic, 2)
    with pytest.raises(TypeError, match="async def"), client.consumer(topic, "work", start="earliest") as consumer:
        consumer.run(never_awaited)
    with pytest.raises(TypeError, match="async def"):
        asyncio.run(main())
    assert attempts_of_the_rest(client, topic) == [1, 1]


def test_a_stop_ends_iteration_and_the_message_in_work_can_still_be_accepted(client: Client, topic: str) -> None:
    publish(client, topic, 5)
    with client.consumer(topic, "work", start="earliest") as consumer:
        for message in consumer:
            consumer.stop()
            message.accept()
    assert attempts_of_the_rest(client, topic) == [1] * 4


@pytest.mark.parametrize("block", ["consumer", "client"])
def test_an_exception_that_ends_a_worker_fails_the_one_message_in_work(
    client: Client, server: str, topic: str, block: str
) -> None:
    publish(client, topic, 5)
    worker = Client(server)
    consumer = worker.consumer(topic, "work", start="earliest", settings=Settings(attempts_max=1))
    with pytest.raises(ZeroDivisionError), consumer if block == "consumer" else worker:
        for message in consumer:
            _ = 1 / (message.offset - 2)
            message.accept(wait=False)
    letter = dead_letter(client, topic)
    assert letter.value == b"2" and "ZeroDivisionError" in letter.headers["geminga-reason"]
    with client.consumer(topic, "work") as consumer:
        assert [consumer.receive(TIMEOUT).attempt for _ in range(2)] == [1, 1]
