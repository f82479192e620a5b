"""In each format, every SDK reads what every SDK has written, and values cross to and from Confluent's and Pulsar's clients."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest

from drivers import Driver
from others import Confluent, Pulsar
from parties import Format, Order, Party, Server

FORMATS = ["json", "avro", "protobuf"]
SDKS = ["rust", "python", "go", "java", "typescript"]
OTHERS: dict[str, type[Confluent | Pulsar]] = {"confluent": Confluent, "pulsar": Pulsar}
PAIRS = [(writer, reader) for writer in [*SDKS, *OTHERS] for reader in [*SDKS, *OTHERS] if writer in SDKS or reader in SDKS]

# By their ids. The highest is the highest that JSON's numbers have in JavaScript, and the second has no bytes in Protobuf.
ORDERS: list[Order] = [
    {"id": -7, "customer": 'Zoë "茶" 🫖', "items": ["tea", "", "jam\n"], "total": -0.1},
    {"id": 0, "customer": "", "items": [], "total": 0.0},
    {"id": 2**53 - 1, "customer": "customer-7", "items": ["x" * 300] * 70, "total": 1234567.890123},
]


class Parties:
    """Each one starts once, when a test first needs it, and writes one topic in each format."""

    def __init__(self, server: Server, cleanup: ExitStack) -> None:
        self.server, self.cleanup = server, cleanup
        self.started: dict[str, Party | None] = {}
        self.is_written: dict[str, bool] = {}

    def named(self, name: str) -> Party:
        if name not in self.started:
            self.started[name] = None
            party = OTHERS[name](self.server) if name in OTHERS else Driver(name, self.server)
            self.started[name] = self.cleanup.enter_context(closing(party))
        return self.started[name] or pytest.fail(f"{name} has failed to start in an earlier test")

    def topic_of(self, writer: str, format: Format) -> str:
        topic = f"{format}-by-{writer}"
        if topic not in self.is_written:
            self.is_written[topic] = False
            self.named(writer).write(topic, format, ORDERS)
            self.is_written[topic] = True
        assert self.is_written[topic], f"{writer} has failed to write {format} in an earlier test"
        return topic


@pytest.fixture(scope="session")
def parties(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Parties]:
    directory = tmp_path_factory.mktemp("server")
    command = [os.environ["GEMINGA_EXECUTABLE"], "standalone", "-o", "json", "--data-dir", str(directory / "data")]
    command += [f"--{name}=127.0.0.1:0" for name in ("listen", "health-listen", "kafka-listen", "pulsar-listen")]
    command += ["--amqp-listen=off", "--rocketmq-listen=off"]
    with ExitStack() as cleanup:
        log = cleanup.enter_context((directory / "log").open("wb"))
        process = cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log))
        cleanup.callback(process.kill)
        assert process.stdout is not None
        ready = process.stdout.readline()
        assert ready, (directory / "log").read_text()
        addresses = json.loads(ready)
        yield Parties(Server(addresses["listen"], addresses["kafka"], addresses["pulsar"]), cleanup)


@pytest.fixture
def started(parties: Parties, writer: str, reader: str) -> None:
    parties.named(writer)
    parties.named(reader)


@pytest.mark.usefixtures("started")
@pytest.mark.parametrize(("writer", "reader"), PAIRS, ids=[f"{writer}-to-{reader}" for writer, reader in PAIRS])
@pytest.mark.parametrize("format", FORMATS)
def test_values_cross(parties: Parties, format: Format, writer: str, reader: str) -> None:
    orders = parties.named(reader).read(parties.topic_of(writer, format), format, len(ORDERS))
    assert sorted(orders, key=lambda order: order["id"]) == ORDERS
