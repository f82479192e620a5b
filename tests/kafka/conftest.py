"""Servers and names for the tests that drive kcat, confluent-kafka and Kafka's own tools."""

import re
from collections.abc import Callable, Iterator

import pytest

import access
import java
from apache import Apache, apache_kafka
from cluster import Cluster, started_cluster
from mirrors import Mirror
from standalone import Standalone, standalone


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Standalone]:
    with standalone(tmp_path_factory.mktemp("open")) as started:
        yield started


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with started_cluster(tmp_path_factory.mktemp("cluster")) as started:
        yield started


@pytest.fixture
def failing_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """For one test that kills and freezes brokers. It has the default lease."""
    with started_cluster(tmp_path_factory.mktemp("cluster"), lease_ms=5_000) as started:
        yield started


@pytest.fixture(scope="session")
def apache(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Apache]:
    with apache_kafka(tmp_path_factory.mktemp("apache")) as started:
        yield started


@pytest.fixture(scope="session")
def encrypted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[access.Encrypted]:
    with access.encrypted(tmp_path_factory.mktemp("encrypted")) as started:
        yield started


@pytest.fixture(scope="session")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[access.Guarded]:
    with access.guarded(tmp_path_factory.mktemp("guarded")) as started:
        yield started


@pytest.fixture(scope="session")
def kafka(server: Standalone, tmp_path_factory: pytest.TempPathFactory) -> java.Tools:
    return java.warmed(server.kafka, tmp_path_factory.mktemp("java") / "classes.jsa")


@pytest.fixture
def topic(request: pytest.FixtureRequest) -> str:
    """The test's own name for a topic, and for a group."""
    return re.sub(r"[^A-Za-z0-9]+", "-", request.node.name).strip("-")


@pytest.fixture
def mirror(apache: Apache, server: Standalone, topic: str) -> Mirror:
    return Mirror(topic, apache, server.kafka, ["--server", server.url])


@pytest.fixture
def shows(record_property: Callable[[str, object], None]) -> Callable[[str, str], None]:
    """Asserts that a client's text has these words, and reports the line that has them."""

    def check(text: str, words: str) -> None:
        assert words in text, text
        record_property("shows", next(line for line in text.splitlines() if words in line).strip())

    return check
