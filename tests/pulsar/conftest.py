"""Servers, keys and names for the tests that drive Pulsar's clients and tools."""

import os
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pulsar
import pytest

import access
from admin_api import SUPERUSER, Secured
from apache import apache_pulsar
from machine import run
from standalone import Standalone, geminga, standalone


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Standalone]:
    with standalone(tmp_path_factory.mktemp("open")) as started:
        yield started


@pytest.fixture(scope="session")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[access.Guarded]:
    with access.guarded(tmp_path_factory.mktemp("guarded")) as started:
        yield started


@pytest.fixture(scope="session")
def secret_key(tmp_path_factory: pytest.TempPathFactory) -> Path:
    file = tmp_path_factory.mktemp("tokens") / "secret.key"
    file.write_bytes(os.urandom(32))
    return file


@pytest.fixture(scope="session")
def reference(tmp_path_factory: pytest.TempPathFactory, secret_key: Path) -> Iterator[Secured]:
    with apache_pulsar(tmp_path_factory.mktemp("reference"), secret_key) as started:
        yield Secured(started.pulsar, started.url, secret_key)


@pytest.fixture(scope="session")
def secured(tmp_path_factory: pytest.TempPathFactory, secret_key: Path) -> Iterator[Secured]:
    """Geminga with the reference's key and superuser, as the migration page sets it up."""
    directory = tmp_path_factory.mktemp("secured")
    with standalone(directory, ["--auth", "on", "--auth-pulsar-secret-key-files", secret_key]) as started:
        geminga("--server", started.url, "--token-file", directory / "data/admin-token", "grant", "add", f"user:{SUPERUSER}", "admin", "/")
        yield Secured(started.pulsar, started.url, secret_key)


@pytest.fixture(params=["secured", "reference"])
def either(request: pytest.FixtureRequest) -> Secured:
    found: Secured = request.getfixturevalue(request.param)
    return found


@pytest.fixture
def client(server: Standalone) -> Iterator[pulsar.Client]:
    with closing(pulsar.Client(f"pulsar://{server.pulsar}")) as connected:
        yield connected


@pytest.fixture(scope="session")
def rsa_keys(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """A public and a private key for end-to-end encryption."""
    directory = tmp_path_factory.mktemp("keys")
    public, private = directory / "public.pem", directory / "private.pem"
    run(["openssl", "genrsa", "-traditional", "-out", private, 2048]).lines()
    run(["openssl", "rsa", "-in", private, "-pubout", "-out", public]).lines()
    return public, private


@pytest.fixture
def topic(request: pytest.FixtureRequest) -> str:
    """The test's own name for a topic."""
    return re.sub(r"[^A-Za-z0-9]+", "-", request.node.name).strip("-")
