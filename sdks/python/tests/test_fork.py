"""A process that forks. Each case is a program of its own, with the newest gRPC and with the oldest."""

import os
import signal
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
from conftest import TIMEOUT, program, publish, run, stored

from geminga.sync import Client

FORK = """
        import os, signal, sys
        def in_child(work):
            pid = os.fork()
            if pid == 0:
                signal.alarm(30)
                work()
                sys.exit(0)
            assert os.waitpid(pid, 0)[1] == 0
        def raised(work):
            try:
                work()
            except geminga.GemingaError as error:
                print(type(error).__name__, flush=True)
"""


@pytest.fixture(params=["newest", "oldest"])
def python(request: pytest.FixtureRequest) -> str:
    if request.param == "newest":
        return sys.executable
    return os.environ.get("GEMINGA_OLDEST_PYTHON") or pytest.fail("run the tests by scripts/sdks/python test")


def test_children_go_on_with_an_open_producer_and_the_parents_messages_are_stored_once(
    client: Client, server: str, topic: str, python: str
) -> None:
    source = """
        producer = geminga.sync.Client(SERVER).producer(TOPIC)
        for turn in range(10):
            pending = [producer.enqueue(f"parent {turn * 300 + n}") for n in range(300)]
            in_child(lambda: producer.send(f"child {turn}"))
            for one in pending:
                one.result()
    """
    run(FORK + source, server, topic, python)
    values = stored(client, topic)
    assert [value for value in values if value.startswith(b"parent")] == [b"parent %d" % n for n in range(3000)]
    assert [value for value in values if value.startswith(b"child")] == [b"child %d" % n for n in range(10)]


def test_what_stays_with_the_parent_says_so_in_the_child_and_goes_on_in_the_parent(
    client: Client, server: str, topic: str, python: str
) -> None:
    publish(client, topic, 2)
    source = """
        client = geminga.sync.Client(SERVER)
        named = client.producer(TOPIC, name="only-one")
        named.send("before")
        consumer = client.consumer(TOPIC, "work", start="earliest")
        message = consumer.receive()
        def child():
            for work in (lambda: named.send("child"), consumer.receive, message.accept):
                raised(work)
            client.close()
        in_child(child)
        message.accept()
        named.send("after")
        print([(one.value, one.attempt) for one in (consumer.receive() for _ in range(3))])
    """
    lines = run(FORK + source, server, topic, python).splitlines()
    assert lines == ["Forked", "Forked", "Forked", "[(b'1', 1), (b'before', 1), (b'after', 1)]"]


def test_a_pool_that_is_forked_from_a_running_loop_uses_asyncio_of_its_own(
    client: Client, server: str, topic: str, python: str
) -> None:
    source = """
        import asyncio, concurrent.futures, multiprocessing
        async def send(number):
            async with geminga.Client(SERVER) as client, client.producer(TOPIC) as producer:
                await producer.send(str(number))
        def work(number):
            asyncio.run(send(number))
        async def main():
            async with geminga.Client(SERVER) as client, client.producer(TOPIC) as producer:
                await producer.send("0")
                with concurrent.futures.ProcessPoolExecutor(4, multiprocessing.get_context("fork")) as pool:
                    list(pool.map(work, range(1, 9)))
                await producer.send("9")
        asyncio.run(main())
    """
    run(source, server, topic, python)
    assert sorted(stored(client, topic)) == [b"%d" % n for n in range(10)]


def test_forks_amid_the_sends_of_another_thread_lose_and_repeat_nothing(
    client: Client, server: str, topic: str, python: str
) -> None:
    source = """
        import itertools, threading
        client, enough = geminga.sync.Client(SERVER), threading.Event()
        producer = client.producer(TOPIC, memory_bytes=50_000)
        def send():
            for number in itertools.takewhile(lambda _: not enough.is_set(), itertools.count()):
                last = producer.enqueue(str(number))
            last.result()
            print(number + 1)
        sender = threading.Thread(target=send)
        sender.start()
        for _ in range(15):
            in_child(lambda: client.producer(TOPIC + "-children").send("hello"))
        enough.set()
    """
    count = int(run(FORK + source, server, topic, python))
    assert stored(client, topic) == [b"%d" % n for n in range(count)]


def test_a_fork_amid_a_dial_leaves_the_child_able_to_connect(server: str, topic: str, python: str) -> None:
    source = """
        import socket
        silent = socket.create_server(("127.0.0.1", 0))
        client = geminga.sync.Client([f"127.0.0.1:{silent.getsockname()[1]}", SERVER])
        in_child(lambda: client.producer(TOPIC).send("child"))
    """
    run(FORK + source, server, topic, python)


def test_a_child_whose_parent_has_grpc_channels_of_its_own_gets_an_error_and_no_hang(
    server: str, topic: str, python: str
) -> None:
    source = """
        import asyncio, grpc
        async def dial():
            return grpc.aio.insecure_channel(SERVER.removeprefix("http://"))
        channel = asyncio.new_event_loop().run_until_complete(dial())
        producer = geminga.sync.Client(SERVER).producer(TOPIC)
        def child():
            raised(lambda: producer.send("child"))
            raised(lambda: geminga.sync.Client(SERVER))
            os._exit(0)
        in_child(child)
        print(producer.send("parent").offset)
    """
    assert run(FORK + source, server, topic, python).split() == ["Forked", "Forked", "0"]


def test_workers_of_gunicorn_use_the_producer_that_was_preloaded(
    client: Client, server: str, topic: str, tmp_path: Path
) -> None:
    source = """
        producer = geminga.sync.Client(SERVER).producer(TOPIC)
        producer.send("/loaded")
        def application(request, respond):
            respond("200 OK", [])
            return [b"%d" % producer.send(request["PATH_INFO"]).offset]
    """
    (tmp_path / "shop.py").write_text(program(source, server, topic))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", "--preload", "-w", "2", "-b", f"fd://{listener.fileno()}", "shop"]
        environment = {**os.environ, "HOME": str(tmp_path)}
        with subprocess.Popen(command, cwd=tmp_path, pass_fds=[listener.fileno()], env=environment) as gunicorn:
            try:
                browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
                for number in range(1, 7):
                    url = f"http://127.0.0.1:{listener.getsockname()[1]}/{number}"
                    assert browser.open(url, timeout=TIMEOUT).read() == b"%d" % number
            finally:
                gunicorn.send_signal(signal.SIGTERM)
            assert gunicorn.wait(TIMEOUT) == 0
    assert stored(client, topic) == [b"/loaded", *(b"/%d" % n for n in range(1, 7))]
