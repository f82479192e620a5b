"""The libraries, and a process of each."""

import socket
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import jdk
from machine import HERE, Running, Words, install, run, running


@dataclass(frozen=True)
class Library:
    name: str
    # Its row in the manual.
    title: str
    protocol: str
    tool: str
    source: str


LIBRARIES = [
    Library("kafka-java", "Kafka | Java", "kafka", "kafka/java", "KafkaApp.java"),
    Library("kafka-confluent", "Kafka | librdkafka, in confluent-kafka", "kafka", "kafka/python", "app.py"),
    Library("kafka-python", "Kafka | kafka-python", "kafka", "kafka/python", "app.py"),
    Library("kafka-franz", "Kafka | franz-go", "kafka", "go", "kafka.go"),
    Library("kafka-go", "Kafka | kafka-go", "kafka", "go", "kafka.go"),
    Library("kafka-sarama", "Kafka | Sarama", "kafka", "go", "kafka.go"),
    Library("kafka-js", "Kafka | KafkaJS", "kafka", "kafka/kafkajs", "kafka.js"),
    Library("pulsar-java", "Pulsar | Java", "pulsar", "pulsar/java", "PulsarApp.java"),
    Library("pulsar-python", "Pulsar | Python", "pulsar", "pulsar/python", "app.py"),
    Library("amqp-java", "AMQP | Java", "amqp", "amqp/spring", "AmqpApp.java"),
    Library("amqp-pika", "AMQP | pika, without a reconnect loop", "amqp", "amqp/python", "app.py"),
    Library("amqp-aio-pika", "AMQP | aio-pika, with `connect_robust`", "amqp", "amqp/python", "app.py"),
    Library("rocketmq-grpc", "RocketMQ | Java, gRPC", "grpc", "rocketmq/java", "RocketMqApp.java"),
    Library("rocketmq-remoting", "RocketMQ | Java, remoting", "rocketmq", "rocketmq/spring5", "RemotingApp.java"),
]


def _build(library: Library, home: Path) -> Words:
    tool, source = install(library.tool), HERE / "apps" / library.source
    if source.suffix != ".java":
        commands: dict[str, Words] = {".py": [tool / "bin/python", source], ".go": [tool / "app"], ".js": ["node", source]}
        return commands[source.suffix]
    (home / "hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")  # some clients look their host up
    files = [f"-Duser.home={home}", f"-Djava.io.tmpdir={home}", f"-Djdk.net.hosts.file={home}/hosts"]
    *jvm, jars = jdk.jvm(library.tool, "--add-opens=java.base/sun.net=ALL-UNNAMED", *files)
    run([*jvm, jars, "com.sun.tools.javac.Main", "-proc:none", "-d", home, source, HERE / "apps/App.java"]).lines()
    return [*jvm, f"{home}:{jars}", source.stem]


class Application:
    def __init__(self, library: Library, address: str, home: Path, stack: ExitStack) -> None:
        home.mkdir()
        self.library, self._home = library, home
        self._command = [*_build(library, home), library.name, address]
        self._process = stack.enter_context(ExitStack())
        self._runs: list[Running] = []

    def restart(self) -> None:
        self._process.close()
        env = {"LD_PRELOAD": f"{install('peers/loopback')}/loopback.so", "NODE_PATH": f"{install(self.library.tool)}/node_modules"}
        self._runs.append(self._process.enter_context(running(self._command, self._home / str(len(self._runs)), env)))

    def has_ended(self) -> bool:
        return self._runs[-1].process.poll() is not None

    def has_sent(self) -> bool:
        return any(line.startswith("sent ") for line in self._runs[-1].lines())

    def _times(self, verb: str, since_ms: int) -> set[int]:
        times = (int(line.split()[1]) for one in self._runs for line in one.lines() if line.startswith(f"{verb} "))
        return {time for time in times if time > since_ms}

    def works(self, since_ms: int) -> bool:
        """Whether a later message was confirmed and received."""
        return bool(self._times("sent", since_ms) & self._times("got", since_ms))

    def missing(self, since_ms: int, until_ms: int) -> list[int]:
        return sorted(time for time in self._times("sent", since_ms) - self._times("got", since_ms) if time <= until_ms)

    def errors(self) -> str:
        return self._runs[-1].err.read_text(errors="replace")[-2000:]
