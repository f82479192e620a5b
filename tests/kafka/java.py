"""Kafka's own tools, started by their classes as its scripts do."""

from dataclasses import dataclass
from pathlib import Path

from jdk import jvm as jvm
from jdk import properties as properties
from machine import Ran, Words, run

TOOLS = "org.apache.kafka.tools"
CLASSES = {
    "acls": f"{TOOLS}.AclCommand",
    "configs": "kafka.admin.ConfigCommand",
    "console-consumer": f"{TOOLS}.consumer.ConsoleConsumer",
    "console-producer": f"{TOOLS}.ConsoleProducer",
    "console-share-consumer": f"{TOOLS}.consumer.ConsoleShareConsumer",
    "consumer-groups": f"{TOOLS}.consumer.group.ConsumerGroupCommand",
    "delete-records": f"{TOOLS}.DeleteRecordsCommand",
    "get-offsets": f"{TOOLS}.GetOffsetShell",
    "producer-perf-test": f"{TOOLS}.ProducerPerformance",
    "server-start": "kafka.Kafka",
    "share-groups": f"{TOOLS}.consumer.group.ShareGroupCommand",
    "storage": "kafka.tools.StorageTool",
    "topics": f"{TOOLS}.TopicCommand",
    "transactions": f"{TOOLS}.TransactionsCommand",
    "verifiable-consumer": f"{TOOLS}.VerifiableConsumer",
    "verifiable-producer": f"{TOOLS}.VerifiableProducer",
}


def command(tool: str, *flags: str) -> list[str]:
    return [*jvm("java", *flags), CLASSES[tool]]


def scram_login(user: str, password: str) -> dict[str, str]:
    module = f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{password}";'
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512", "sasl.jaas.config": module}


@dataclass(frozen=True)
class Tools:
    kafka: str
    flags: tuple[str, ...] = ()

    def command(self, tool: str, *words: str | int | Path) -> Words:
        return [*command(tool, *self.flags), "--bootstrap-server", self.kafka, *words]

    def run(self, tool: str, *words: str | int | Path, given: str = "") -> Ran:
        return run(self.command(tool, *words), given=given)

    def __call__(self, tool: str, *words: str | int | Path, given: str = "") -> list[str]:
        """Some tools end with 0 after an error."""
        ran = self.run(tool, *words, given=given)
        assert "Error" not in ran.text and "ERROR" not in ran.text, ran.text
        return ran.lines()


def warmed(kafka: str, archive: Path) -> Tools:
    """With an archive of the classes that one run loads, which the later ones start from."""
    Tools(kafka, (f"-XX:ArchiveClassesAtExit={archive}",))("topics", "--list")
    return Tools(kafka, (f"-XX:SharedArchiveFile={archive}",))
