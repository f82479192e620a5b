"""The modules `testing`: constructed messages, and servers for tests."""

import asyncio
import os
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest
from conftest import TIMEOUT, executable, program, run
from engine import engine

import geminga
from geminga import testing
from geminga.reasons import InvalidRequest
from geminga.sync import testing as blocking

RESOURCES = "kind: Topic\nmetadata: {name: orders}\nspec: {segments: 2}\n"


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return tmp_path


def servers_in(directory: Path) -> list[str]:
    found = []
    for command in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):  # it has ended
            if f"--data-dir\0{directory}".encode() in command.read_bytes():
                found.append(command.parent.name)
    return found


def test_a_constructed_message_has_its_attributes() -> None:
    message = testing.received("v", key="k", headers=[("a", "1"), ("a", b"\xff")], attempt=3, offset=7, ttl=2)
    assert isinstance(message, geminga.Received) and not message.is_overdue
    assert (message.value, message.key, message.attempt, message.offset, message.ttl) == (b"v", b"k", 3, 7, 2)
    assert message.all_headers == [("a", b"1"), ("a", b"\xff")]
    other = blocking.received(None, topic="orders", subject="paid", priority=2)
    assert isinstance(other, geminga.sync.Received) and other.is_null and other.key is None
    assert (other.topic, other.subject, other.priority, other.attempt) == ("public/default/orders", "paid", 2, 1)
    with pytest.raises(TypeError, match="ofset is no attribute"):
        testing.received("v", ofset=7)  # type: ignore[call-arg]


def test_the_first_settle_and_every_reply_are_recorded() -> None:
    async def handle(message: geminga.Received) -> None:
        async with message:
            await message.extend(5)
            assert testing.outcome(message) is None and await message.reply("no", key="k")
            await message.reject("bad")

    asyncio.run(handle(message := testing.received("v")))
    assert testing.outcome(message) == testing.Rejected("bad")
    assert [(reply.key, reply.value) for reply in testing.replies(message)] == [(b"k", b"no")]

    accepted, released, given_back, failed = messages = [blocking.received("v") for _ in range(4)]
    with accepted:
        assert accepted.reply("yes")
    released.release(2, reason="later")
    released.accept()
    given_back.give_back(1)
    with pytest.raises(KeyError), failed:
        raise KeyError(7)
    assert list(map(blocking.outcome, messages)) == [
        blocking.Accepted(),
        blocking.Released(2, "later"),
        blocking.GivenBack(1),
        blocking.Released(reason="KeyError: 7"),
    ]


def test_a_standalone_serves_its_resources_and_leaves_nothing(temporary: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GEMINGA_APPLY", "a variable that the server does not get")
    with blocking.standalone(resources=RESOURCES) as server:
        assert server.address.startswith("http://127.0.0.1:") and len(servers_in(temporary)) == 1
        server.client.producer("orders").send("one", segment=1)
        message = server.client.consumer("orders", "work", start="earliest").receive(TIMEOUT)
        with pytest.raises(TypeError, match=r"only a message from testing\.received"):
            blocking.outcome(message)
        with pytest.raises(InvalidRequest, match="another client"):
            server.client.transaction().accept(blocking.received("v"))
    server.close()
    assert not servers_in(temporary) and not list(temporary.iterdir())


def test_under_asyncio_a_cancelled_start_leaves_nothing_either(temporary: Path) -> None:
    async def main() -> None:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await testing.standalone()
        async with testing.standalone(executable=Path(executable())) as server:
            assert await server.client.admin.list_topics() == []

    asyncio.run(main())
    assert not servers_in(temporary) and not list(temporary.iterdir())


def test_a_standalone_outlives_its_object_and_ends_with_the_program(temporary: Path) -> None:
    source = """
        import gc
        from geminga.sync import testing
        client = testing.standalone().client
        gc.collect()
        print(client.producer("orders").send("one").offset)
    """
    assert run(source, "", "") == "0\n"
    assert not servers_in(temporary) and not list(temporary.iterdir())


def test_a_failed_start_says_why(temporary: Path) -> None:
    with pytest.raises(testing.StartFailed, match="name it in GEMINGA_EXECUTABLE"):
        blocking.standalone(executable=temporary / "missing")
    with pytest.raises(testing.StartFailed, match=r"(?s)has ended.*Tropic"):
        blocking.standalone(resources=RESOURCES.replace("Topic", "Tropic"))
    assert not list(temporary.iterdir())


@pytest.mark.parametrize(("kind", "said"), [("Topic", "public/default/orders"), ("Tropic", "Tropic")])
def test_a_container_gets_its_resources_on_loopback_and_is_removed(tmp_path: Path, kind: str, said: str) -> None:
    """With Testcontainers itself, and a stand-in for the engine."""
    source = f"""
        from geminga.sync import testing
        try:
            with testing.container("geminga:test", resources={RESOURCES.replace("Topic", kind)!r}) as server:
                print(*(topic.name for topic in server.client.admin.list_topics()))
        except testing.StartFailed as error:
            print(error)
    """
    with engine(tmp_path) as docker:
        environment = {
            "PATH": os.defpath,
            "HOME": str(tmp_path),
            "DOCKER_HOST": f"tcp://127.0.0.1:{docker.server_port}",
            "TESTCONTAINERS_RYUK_DISABLED": "true",
            "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
        }
        command = [sys.executable, "-c", program(source, "", "")]
        assert said in subprocess.check_output(command, env=environment, text=True, timeout=TIMEOUT * 2)
        assert docker.created["Image"] == "geminga:test" and docker.is_removed
        assert docker.created["HostConfig"]["PortBindings"] == {"8650/tcp": [{"HostIp": "127.0.0.1", "HostPort": ""}]}
