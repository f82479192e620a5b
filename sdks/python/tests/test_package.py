"""The package as users get it, and the manual as they read it."""

import os
import re
import shutil
import signal
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest
from conftest import ROOT, SDK, TIMEOUT, publish, run, standalone

import geminga

FRAME = """import signal, threading, time, geminga
with geminga.sync.Client("http://127.0.0.1:8650") as client:
"""
ROUND_TRIP = """
    import sys
    from geminga.v1 import publisher_pb2_grpc
    from geminga.admin.v1 import admin_pb2_grpc
    assert geminga.__file__.startswith(sys.prefix)
    from geminga.sync import testing
    missing = lambda: geminga.serde.json(int), lambda: geminga.serde.avro(int), testing.container
    for extra, use in zip(("json", "avro", "testcontainers"), missing):
        try:
            use()
        except ModuleNotFoundError as error:
            assert f"install geminga[{extra}]" in str(error)
        else:
            assert False, extra
    with geminga.sync.Client(SERVER) as client:
        for compression in ("lz4", "zstd"):
            client.producer(TOPIC, compression=compression).send("hello " * 100, key="k")
        print(*(len(message.value) for message in client.peek(TOPIC, messages_max=2).messages))
"""


@pytest.mark.timeout(170)
@pytest.mark.parametrize("source", ["wheel", "git"])
def test_it_installs_outside_the_checkout_and_works(source: str, server: str, topic: str, tmp_path: Path) -> None:
    def call(*command: str | Path) -> None:
        subprocess.run(command, check=True, cwd=tmp_path)

    pip = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check"]
    shutil.copytree(SDK, tmp_path / "checkout/sdks/python", ignore=shutil.ignore_patterns(".*_cache", "__pycache__"))
    if source == "wheel":
        call(*pip, "wheel", "--no-deps", "checkout/sdks/python")
        (wheel,) = tmp_path.glob("geminga-*-py3-none-any.whl")
        wanted = str(wheel)
    else:
        git = ["git", "-C", "checkout", "-c", "user.name=test", "-c", "user.email=test@example.com"]
        for words in (["init", "-q"], ["add", "."], ["commit", "-qm", "all"]):
            call(*git, *words)
        wanted = f"git+file://{tmp_path}/checkout#subdirectory=sdks/python"
    call(sys.executable, "-m", "venv", "--without-pip", "fresh")
    python = str(tmp_path / "fresh/bin/python")
    call(*pip, "--python", python, "install", "--no-compile", wanted)
    assert list(tmp_path.glob("fresh/lib/*/site-packages/geminga/py.typed"))
    assert run(ROUND_TRIP, server, topic, python, tmp_path) == "600 600\n"


def test_a_program_without_typed_values_or_metrics_loads_none_of_their_libraries(server: str, topic: str) -> None:
    source = """
        import sys, geminga.testing
        with geminga.sync.Client(SERVER) as client:
            client.producer(TOPIC).send("one")
            client.consumer(TOPIC, "work", start="earliest").receive().accept()
        print(sys.modules.keys() & {"pydantic", "fastavro", "testcontainers", "opentelemetry.sdk"})
    """
    assert run(source, server, topic) == "set()\n"


def examples_of_the_manual(workers: bool) -> list[str]:
    """Those that run until SIGTERM, or the others. One that opens no client gets the frame."""
    names = ("python", "queues", "requests", "schemas", "transactional-messages")
    pages = [ROOT / f"docs/clients/{name}.md" for name in names]
    pages += [*sorted(ROOT.glob("docs/guides/*.md")), ROOT / "README.md", SDK / "README.md"]
    blocks = re.findall(r"^```python\n(\S.*?)^```", "".join(page.read_text() for page in pages), re.M | re.S)
    examples = [block if "Client(" in block else FRAME + textwrap.indent(block, "    ") for block in blocks]
    return [example for example in examples if ("SIGTERM" in example) == workers]


EXAMPLES = examples_of_the_manual(workers=False)


@pytest.fixture(scope="module")
def address_of_examples(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Of a new standalone, which the examples use in the manual's order."""
    with standalone(tmp_path_factory.mktemp("examples")) as server:
        yield server.address


@pytest.mark.parametrize("number", range(max(len(EXAMPLES), 9)))  # fewer would mean that the search has missed some
def test_an_example_of_the_manual_runs_and_prints_what_it_says(address_of_examples: str, number: int) -> None:
    example, python = EXAMPLES[number], [sys.executable, os.environ["GEMINGA_OLDEST_PYTHON"]][number % 2]
    printed = run(example.replace("127.0.0.1:8650", address_of_examples), "", "", python)
    assert printed.splitlines() == re.findall(r"# prints (.*)", example), example


@pytest.mark.parametrize("number", [0, 1])
def test_the_workers_of_the_manual_finish_their_messages_on_sigterm_and_cost_no_attempt(
    client: geminga.sync.Client, server: str, topic: str, number: int
) -> None:
    count = 500
    publish(client, topic, count)
    client.admin.create_subscription(topic, "workers", start="earliest", settings=geminga.Settings("shared"))
    example = examples_of_the_manual(workers=True)[number]
    example = example.replace("http://127.0.0.1:8650", server).replace('"jobs"', repr(topic))
    with subprocess.Popen([sys.executable, "-u", "-c", example], stdout=subprocess.PIPE, text=True) as worker:
        assert worker.stdout is not None
        said = worker.stdout.readline()
        worker.send_signal(signal.SIGTERM)
        said += worker.stdout.read()
    started, finished = (set(re.findall(rf"{word} (\d+)", said)) for word in ("started", "finished"))
    assert worker.returncode == 0 and started == finished and 0 < len(started) < count
    with client.consumer(topic, "workers") as consumer:
        for _ in range(count - len(finished)):
            with consumer.receive(TIMEOUT) as message:
                assert message.value.decode() not in finished and message.attempt == 1
