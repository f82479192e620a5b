"""Transactional messages: the example with SQLite, the manual, and checks in threads and on a loop."""

import asyncio
import itertools
import re
import runpy
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import grpc
import pytest
from conftest import ROOT, TIMEOUT, eventually, program, standalone

import geminga
from geminga import Decision, HalfMessage
from geminga.v1.half_pb2 import ListHalfRequest, ListHalfResponse

EXAMPLE = ROOT / "examples/transactional/orders.py"
Shop = runpy.run_path(str(EXAMPLE))["Shop"]
QUICK: dict[str, Any] = {"check_after": 0.01, "check_interval": 0.1, "checks_max": 1000}

KILLED = """
    import os, runpy, signal, sys, threading
    example, path, function, order, step = sys.argv[1:]
    shop, left, checked, own = runpy.run_path(example)["Shop"](path), int(step), threading.Event(), []

    def trace(frame, event, _):
        global left
        if frame.f_code.co_filename != example or frame.f_code.co_name != function:
            return None
        if event in ("line", "return") and (left := left - 1) < 0:
            os.kill(os.getpid(), signal.SIGKILL)
        return trace

    def check(message):
        if message.id in own:
            sys.settrace(trace)
            shop.check(message)
            checked.set()
        return geminga.Decision.UNKNOWN

    with geminga.sync.Client(SERVER) as client:
        producer = client.half_producer(TOPIC, check, check_after=0.01, check_interval=0.1, checks_max=1000)
        if function == "place":
            sys.settrace(trace)
            shop.place(producer, order)
        else:
            producer.commit = producer.rollback = own.append  # as if it had died before them
            shop.place(producer, order)
            checked.wait()
"""


def undecided(server: str, topic: str) -> list[bytes]:
    """Their keys."""
    with grpc.insecure_channel(server.removeprefix("http://"), [("grpc.enable_http_proxy", 0)]) as channel:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/geminga.v1.HalfMessages/List")
        request, keys = ListHalfRequest(topic=topic), list[bytes]()
        while True:
            page = ListHalfResponse.FromString(call(request.SerializeToString(), timeout=TIMEOUT))
            keys += [one.message.key for one in page.messages]
            if not page.next_page_token:
                return keys
            request.page_token = page.next_page_token


def delivered(client: geminga.sync.Client, topic: str) -> list[str]:
    with client.producer(topic) as producer, client.reader(topic) as reader:
        producer.send("end")
        return sorted(iter(lambda: reader.receive(TIMEOUT).value.decode(), "end"))


def rows(shop: Any) -> list[str]:
    with shop.connect() as db:
        return sorted(name for (name,) in db.execute("SELECT name FROM orders"))


@pytest.mark.timeout(600)  # it starts a process for each step, and each has its own timeout
@pytest.mark.parametrize("function", ["place", "check"])
def test_an_order_is_delivered_once_if_and_only_if_its_row_is_committed_wherever_the_producer_is_killed(
    client: geminga.sync.Client, server: str, topic: str, tmp_path: Path, function: str
) -> None:
    shop = Shop(str(tmp_path / "shop.db"))

    def is_killed(order: str, step: int) -> bool:
        arguments = str(EXAMPLE), shop.path, function, order, str(step)
        code = subprocess.run([sys.executable, "-c", program(KILLED, server, topic), *arguments], timeout=TIMEOUT)
        assert code.returncode in (0, -signal.SIGKILL)
        return code.returncode != 0

    steps = next(step for step in itertools.count() if not is_killed(f"order-{step}", step))
    assert steps >= 6
    # The path of a transaction that fails: this order exists.
    assert next(step for step in itertools.count() if not is_killed(f"order-{steps}", step)) >= 6
    left = {key.decode() for key in undecided(server, topic)}
    assert left & set(rows(shop)) - {f"order-{steps}"}, "some died between the two commits"
    assert function == "check" or left - set(rows(shop)), "some died before the local commit"
    with client.half_producer(topic, shop.check, **QUICK):
        eventually(lambda: not undecided(server, topic))
    assert delivered(client, topic) == rows(shop)


def test_the_example_survives_an_early_check_a_repeated_prepare_and_a_checker_of_another_database(
    client: geminga.sync.Client, server: str, topic: str, tmp_path: Path
) -> None:
    shop, other = Shop(str(tmp_path / "shop.db")), Shop(str(tmp_path / "other.db"))
    answers: list[Decision] = []

    def check_of_the_other(message: HalfMessage) -> Decision:
        answers.append(other.check(message))
        return answers[-1]

    class Slow:
        """A check comes between the prepare and the local transaction."""

        def prepare(self, order: str, **fields: Any) -> str:
            half_id = producer.prepare(order, **fields)
            eventually(lambda: not undecided(server, topic))
            return half_id

        def rollback(self, half_id: str) -> None:
            producer.rollback(half_id)

    with client.half_producer(topic, check_of_the_other, **QUICK) as producer:
        producer.prepare("repeated", headers={"database": shop.identity})  # as if its answer were lost
        assert shop.place(producer, "repeated")
        eventually(lambda: answers)
    with client.half_producer(topic, shop.check, **QUICK) as producer:
        assert not shop.place(Slow(), "slow")
    assert set(answers) == {Decision.UNKNOWN}
    assert delivered(client, topic) == rows(shop) == ["repeated"]


def test_a_thread_that_hangs_takes_one_place_and_holds_up_neither_checks_nor_close(
    client: geminga.sync.Client, server: str, topic: str, caplog: pytest.LogCaptureFixture
) -> None:
    asked: list[bytes] = []
    released = threading.Event()

    def check(message: HalfMessage) -> Any:
        asked.append(message.value)
        if message.value == b"hangs":
            released.wait()
        if asked.count(message.value) == 1:
            sys.exit("a check may raise anything")
        return True if asked.count(message.value) == 2 else Decision.COMMIT

    try:
        with client.half_producer(topic, check, check_timeout=0.05, **QUICK) as producer:
            producer.prepare("hangs", key="hangs")
            eventually(lambda: "no answer within 0.05 s" in caplog.text)
        with client.half_producer(topic, check, **QUICK) as producer:
            eventually(lambda: asked.count(b"hangs") == 2)
            producer.prepare("third time")
            eventually(lambda: undecided(server, topic) == [b"hangs"])
        assert asked.count(b"hangs") == 2, "once by each producer"
        assert "SystemExit" in caplog.text and "it returned True" in caplog.text
        assert delivered(client, topic) == ["third time"]
    finally:
        released.set()


def test_an_async_check_runs_on_the_loop_that_opened_its_producer_and_close_cancels_it(
    client: geminga.sync.Client, server: str, topic: str
) -> None:
    async def main() -> None:
        loops: asyncio.Queue[asyncio.AbstractEventLoop] = asyncio.Queue()

        async def check(message: HalfMessage) -> Decision:
            loops.put_nowait(asyncio.get_running_loop())
            try:
                return await asyncio.Future[Decision]()
            finally:
                loops.put_nowait(asyncio.get_running_loop())

        with pytest.raises(TypeError, match="async def"):
            client.half_producer(topic, check)
        async with geminga.Client(server) as own:
            async with own.half_producer(topic, check, check_timeout=3600, **QUICK) as producer:
                await producer.prepare("a")
                assert await loops.get() is asyncio.get_running_loop()
            await loops.get()

    asyncio.run(asyncio.wait_for(main(), TIMEOUT))


def test_a_wrong_setting_is_the_only_one_named(server: str) -> None:
    wrong: dict[str, Any] = {"check_interval": 3601, "checks_max": 5000, "check_timeout": 0}
    with geminga.sync.Client(server) as client:
        for name, value in wrong.items():
            with pytest.raises(geminga.reasons.InvalidRequest) as refused:
                client.half_producer("orders", lambda _: Decision.UNKNOWN, **{name: value})
            assert [one for one in wrong if one in str(refused.value)] == [name]


def test_the_readme_of_the_example_runs_as_it_says(tmp_path: Path) -> None:
    (command,) = re.findall(r"^```sh\n(.*?)\n```", EXAMPLE.with_name("README.md").read_text(), re.M | re.S)
    with standalone(tmp_path) as server, geminga.sync.Client(server.address) as client:
        command = command.replace("python3 orders.py", f"'{sys.executable}' '{EXAMPLE}'") + f" {server.address}"
        printed = subprocess.check_output(command, shell=True, text=True, cwd=tmp_path, timeout=TIMEOUT)
        assert printed.splitlines() == ["placed order-1", "placed order-2", "not placed order-1"]
        assert delivered(client, "orders") == ["order-1", "order-2"]
