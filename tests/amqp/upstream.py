"""The integration tests of amqp091-go and kombu, unchanged, against either server."""

import os
import re
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

import pytest

from machine import HERE, TIMEOUT, Words, install, run
from outcomes import Outcome, State, of_pytest
from rabbitmq import RabbitMQ
from standalone import Standalone

Start = Callable[[Path], AbstractContextManager[Standalone | RabbitMQ]]
# It opens and closes 80,000 channels.
SLOW = "TestChannelCounterShouldNotPanicIssue136"
# Many of Go's tests wait only 200 ms, which a sync on a busy machine can exceed.
LATE = re.compile(r"[Tt]imeout|timed out|200ms|wasn't received")
ATTEMPTS = 3


def amqp091_go(start: Start, work: Path, part: str) -> list[Outcome]:
    names = (install("amqp091-go") / "names").read_text().split()
    with start(work) as server:
        return [_go_test(server.amqp, name) for name in names if part in name and name != SLOW]


def amqp091_go_channels(start: Start, work: Path, _part: str) -> list[Outcome]:
    with start(work) as server:
        return [_go_test(server.amqp, SLOW, 10 * TIMEOUT)]


def _go_test(address: str, name: str, limit: int = TIMEOUT // 2) -> Outcome:
    """In a process of its own, because some of them panic when they fail."""
    words: Words = [install("amqp091-go") / "amqp.test", "-test.v", f"-test.run=^{name}$", f"-test.timeout={limit}s"]
    for attempt in range(1, ATTEMPTS + 1):
        ran = run(words, env={"AMQP_URL": f"amqp://guest:guest@{address}/"}, limit=2 * limit)
        if ran.status == 0 and f"--- PASS: {name} " in ran.out:
            return Outcome(name, State.PASSED, f"passed at attempt {attempt}, after a timeout" if attempt > 1 else "")
        if not LATE.search(ran.out) or "test timed out" in ran.text:
            break
    return Outcome(name, State.FAILED, ran.text)


def kombu(start: Start, work: Path, part: str) -> list[Outcome]:
    source = install("kombu")
    with start(work) as server:
        host, _, port = server.amqp.partition(":")
        env = {"RABBITMQ_HOST": host, "RABBITMQ_5672_TCP": port, "PYTHONPATH": f"{source}:{HERE}:{os.environ['PYTHONPATH']}"}
        flags: Words = ["--noconftest", "-p", __name__, "-o", "python_classes=test_*", f"--timeout={TIMEOUT}"]
        return of_pytest(work, [*flags, source / "t/integration/test_py_amqp.py"], part, env)


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """As a plug-in of kombu's run: keeps the tests that connect to the server that they are given, and nowhere else."""
    ours, others = {"connection", "confirm_publish_connection"}, {"invalid_connection", "failover_connection"}
    kept = [item for item in items if ours & set(item.fixturenames) and not others & set(item.fixturenames)]
    items[:] = [item for item in kept if "Failover" not in item.nodeid]
