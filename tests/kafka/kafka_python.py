"""kafka-python's integration tests."""

import re
from dataclasses import replace
from pathlib import Path

from machine import Words, install
from outcomes import Outcome, State, of_pytest
from standalone import standalone

# The release that kafka-python infers from the versions that are announced; one of its tests compares the two.
RELEASE = "3.8.0"
# Its source archive lacks this module, with which the tests start brokers of their own.
SERVICE = """
def ExternalService(host, port):
    return None

def SpawnedService(*_):
    raise NotImplementedError
"""
# A consumer that subscribes while its first request for metadata is on the way takes the answer for its own, and never asks again.
RACE = re.compile(r"Updating subscribed topics to.*\n.*Updated metadata: ClusterMetadata\(brokers: 1, topics: 0")
# If a poll times out while the leader rejoins for new metadata, no later poll takes the assignment, and no heartbeat is sent.
UNFINISHED_REJOIN = re.compile(r"Setting newly assigned.*Successfully joined group(?!.*Setting newly assigned)", re.DOTALL)


def raced(log: str) -> set[str]:
    """The failed tests whose log shows one of those races."""
    _, *parts = re.split(r"^_+ (test_\S+) _+$", log, flags=re.MULTILINE)
    return {test for test, text in zip(parts[::2], parts[1::2], strict=True) if RACE.search(text) or UNFINISHED_REJOIN.search(text)}


def suite(work: Path, part: str) -> list[Outcome]:
    source = install("kafka-python")
    (work / "test").mkdir()
    (work / "test/__init__.py").write_text(f"__path__.append({str(source / 'test')!r})\n")
    (work / "test/service.py").write_text(SERVICE)
    with standalone(work, ["--kafka-partitions", 4]) as server:
        env = {"KAFKA_URI": f"kafka://{server.kafka}", "KAFKA_VERSION": RELEASE, "KAFKA_ROOT": str(work), "PYTHONPATH": f"{work}:{source}"}
        tests = source / "test/integration"
        words: Words = [tests, f"--ignore={tests / 'test_ssl_integration.py'}", "--log-level=INFO"]
        # Its own timeout method ends the whole run, without the log of the test that hangs.
        words = [*words, "--timeout=120", "--timeout-method=signal"]
        outcomes = {outcome.test: outcome for outcome in of_pytest(work, words, part, env)}
        for test in raced((work / "pytest.log").read_text()):
            (work / test).mkdir()
            [again] = [outcome for outcome in of_pytest(work / test, words, test, env) if outcome.test == test]
            outcomes[test] = replace(again, text="ran twice: a race in the client") if again.state is State.PASSED else again
        return list(outcomes.values())
