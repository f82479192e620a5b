"""A standalone of the tests' own, and ways to run programs against it."""

import itertools
import json
import os
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

import geminga

SDK = Path(__file__).resolve().parents[1]
ROOT = SDK.parents[1]
TIMEOUT = 40.0
_numbers = itertools.count()


def executable() -> str:
    return os.environ.get("GEMINGA_EXECUTABLE") or pytest.fail("set GEMINGA_EXECUTABLE to the server's executable")


@dataclass
class Server:
    address: str
    health: str
    process: subprocess.Popen[bytes]

    def freeze(self) -> None:
        """Returns when the server has stopped: it may still answer just after the signal."""
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)


@contextmanager
def standalone(directory: Path, *flags: str, listen: str = "127.0.0.1:0") -> Iterator[Server]:
    command = [executable(), "standalone", "-o", "json", "--listen", listen, "--health-listen", "127.0.0.1:0"]
    command += ["--kafka-listen", "off", "--pulsar-listen", "off", "--amqp-listen", "off"]
    command += ["--rocketmq-listen", "off"]
    command += ["--bookies", "1", "--data-dir", str(directory / "data"), *flags]
    log = directory / "log"
    with log.open("ab") as errors, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors) as process:
        try:
            assert process.stdout is not None
            ready = process.stdout.readline()
            assert ready, log.read_text()
            addresses = json.loads(ready)
            yield Server(addresses["listen"], addresses["health"], process)
        finally:
            process.kill()


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with standalone(tmp_path_factory.mktemp("server")) as running:
        yield f"http://{running.address}"


@pytest.fixture
def client(server: str) -> Iterator[geminga.sync.Client]:
    with geminga.sync.Client(server) as connected:
        yield connected


@pytest.fixture
def topic(client: geminga.sync.Client) -> str:
    return client.admin.create_topic(f"topic-{next(_numbers)}").name


def stored(client: geminga.sync.Client, topic: str) -> list[bytes]:
    """The values of a topic with one segment."""
    with client.reader(topic) as reader:
        return [reader.receive(TIMEOUT).value for _ in range(client.peek(topic).next_offset)]


def publish(client: geminga.sync.Client, topic: str, count: int) -> None:
    with client.producer(topic) as producer:
        for number in range(count):
            producer.enqueue(str(number))


def eventually(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not holds():
        assert time.monotonic() < deadline, "it did not come true"
        time.sleep(0.01)


def program(source: str, server: str, topic: str) -> str:
    return f"SERVER, TOPIC = {server!r}, {topic!r}\nimport geminga\n{textwrap.dedent(source)}"


def run(source: str, server: str, topic: str, python: str = sys.executable, cwd: Path | None = None) -> str:
    """Returns a program's output. The program and its children must exit by themselves, without errors."""
    command = [python, "-c", program(source, server, topic)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT * 2, cwd=cwd)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr and "was destroyed" not in done.stderr, done.stderr
    return done.stdout
