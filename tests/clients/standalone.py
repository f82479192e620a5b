"""The server under test, on free ports of loopback."""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from machine import Running, Words, run, running

FREE = "127.0.0.1:0"
PROTOCOLS = ("kafka", "pulsar", "amqp")


def geminga(*words: str | int | Path) -> list[str]:
    return run([os.environ["GEMINGA_EXECUTABLE"], *words]).lines()


@dataclass(frozen=True)
class Standalone:
    kafka: str
    pulsar: str
    amqp: str
    url: str
    # RabbitMQ's management API and RocketMQ's name server; empty for an earlier release.
    management: str
    rocketmq: str

    def read(self, topic: str, count: int) -> list[str]:
        """Values as a native reader gets them."""
        return geminga("--server", self.url, "consume", topic, "--reader", "--from", "earliest", "--count", count)


@contextmanager
def _serving(data: Path, logs: Path, flags: Words) -> Iterator[tuple[Standalone, Running]]:
    logs.parent.mkdir(parents=True, exist_ok=True)
    listeners = ["--listen", FREE, "--health-listen", FREE, *(f"--{protocol}-listen={FREE}" for protocol in PROTOCOLS)]
    command: Words = [os.environ["GEMINGA_EXECUTABLE"], "standalone", "-o", "json", "--data-dir", data, *listeners, *flags]
    with running(command, logs, {"GEMINGA_ROCKETMQ_LISTEN": FREE}) as server:  # an earlier release would refuse the flag
        server.until(server.lines, "the server is ready")
        ready = json.loads(server.lines()[0])
        # With an empty address clients would take their default.
        assert all(ready[protocol].startswith("127.0.0.1:") for protocol in PROTOCOLS), ready
        url = ready["console"].removesuffix("/console/")
        management, rocketmq = ready.get("amqp_management", ""), ready.get("rocketmq", "")
        yield Standalone(ready["kafka"], ready["pulsar"], ready["amqp"], url, management, rocketmq), server


def _check(server: Running, status: int | None) -> None:
    log = server.err.read_text()
    assert server.process.poll() == status and "panicked" not in log, f"the server has failed:\n{log[-4000:]}"


@contextmanager
def standalone(directory: Path, flags: Words = ()) -> Iterator[Standalone]:
    """Fails at the end if the server has died or panicked. Its log stays."""
    try:
        with _serving(directory / "data", directory / "server", flags) as (addresses, server):
            yield addresses
            _check(server, None)
    finally:
        shutil.rmtree(directory / "data", ignore_errors=True)


@contextmanager
def standalone_until_restart(directory: Path) -> Iterator[Standalone]:
    """Ends with an orderly stop, and leaves its data for the next server in this directory."""
    with _serving(directory / "data", directory / "stopped", ()) as (addresses, server):
        yield addresses
        server.stop()
        _check(server, 0)
