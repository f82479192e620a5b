"""Apache Kafka, the reference: one node that is broker and controller, on reserved ports of loopback."""

import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import java
from machine import Running, reserve_address, run, running


@dataclass(frozen=True)
class Apache:
    kafka: str
    server: Running
    data: Path
    controller: str

    def compacted_below(self, topic: str, partition: int) -> int:
        """The offset that the log cleaner has reached. No request tells it."""
        lines = (self.data / "cleaner-offset-checkpoint").read_text().splitlines()
        return next((int(line.split()[2]) for line in lines if line.startswith(f"{topic} {partition} ")), 0)


@contextmanager
def apache_kafka(
    directory: Path, root_password: str = "", *, joins: Apache | None = None, listeners: str = "", more: Mapping[str, object] | None = None
) -> Iterator[Apache]:
    """With a password it requires SCRAM-SHA-512 and ACLs, and has the super user root. One further broker can join a node."""
    address, controller, data = reserve_address(), joins.controller if joins else reserve_address(), directory / "data"
    settings = {
        "node.id": 0,
        "process.roles": "controller,broker",
        "log.dirs": data,
        "listeners": f"PLAINTEXT://{address},QUORUM://{controller},{listeners}".rstrip(","),
        "controller.listener.names": "QUORUM",
        "controller.quorum.voters": f"0@{controller}",
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": 1,
        "transaction.state.log.replication.factor": 1,
        "transaction.state.log.min.isr": 1,
        "transaction.state.log.num.partitions": 1,
        "log.cleaner.backoff.ms": 100,
        "log.cleaner.dedupe.buffer.size": 2 << 20,
        # Geminga's default; see differences.py.
        "log.message.timestamp.after.max.ms": 2**63 - 1,
        # A starved node must not fence itself.
        "broker.session.timeout.ms": 600_000,
    }
    if joins:
        settings |= {"node.id": 1, "process.roles": "broker", "listeners": f"PLAINTEXT://{address}"}
    first_user = []
    if root_password:
        first_user = ["--add-scram", f"SCRAM-SHA-512=[name=root,password={root_password}]"]
        settings |= {
            "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,QUORUM:PLAINTEXT",
            "inter.broker.listener.name": "PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
            "listener.name.plaintext.scram-sha-512.sasl.jaas.config": java.scram_login("root", root_password)["sasl.jaas.config"],
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            # Only the controller's listener has anonymous clients.
            "super.users": "User:root;User:ANONYMOUS",
        }
    file = java.properties(directory / "server.properties", {**settings, **(more or {})})
    temporary = f"-Djava.io.tmpdir={directory}"
    run([*java.command("storage"), "format", "--config", file, "--cluster-id", "reference", *first_user]).lines()
    log_start = "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info"
    try:
        with running([*java.command("server-start", temporary, log_start), file], directory / "server") as server:
            server.until(lambda: "Kafka Server started" in server.err.read_text(), "Apache Kafka is ready", limit=240)
            yield Apache(address, server, data, controller)
    finally:
        shutil.rmtree(data, ignore_errors=True)
