"""Instances of Application.java, which speak the remoting protocol, and what their scenarios declare and get."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from clients import SOON, Client, Driver, Json, Library, Message
from scenario import Test, eventually, retried

# Seconds for what waits for the client's timers: routes and heartbeats every 30 s, then the division of queues every 20 s.
LATER = 3 * SOON
# Of a scenario's topic.
QUEUES = 4


@dataclass(frozen=True)
class Sent:
    id: str
    queue: int
    offset: int
    handle: str | None


@dataclass(frozen=True)
class Offsets:
    first: int
    end: int
    at_time: int
    committed: int


class Instance(Client):
    UNDECIDED = "SUCCESS"

    def call(self, op: str, **fields: object) -> Any:
        return self.driver.call(op, **{"ref": self.ref, "topic": self.topic} | fields)

    def stop(self) -> None:
        self.call("close")

    def take(self, count: int, answer: str = "SUCCESS") -> list[Message]:
        messages = []
        for _ in range(count):
            messages.append(self.next(LATER))
            self.answer(messages[-1], answer)
        return messages

    def expect(self, *bodies: str, answer: str = "SUCCESS") -> list[Message]:
        """The next messages must be these, in any order. Returns them in the order of the arguments."""
        messages = self.take(len(bodies), answer)
        assert sorted(message.body for message in messages) == sorted(bodies), [message.body[:20] for message in messages]
        return sorted(messages, key=lambda message: bodies.index(message.body))

    def waiting(self) -> list[Message]:
        """The callbacks that the scenario has not taken."""
        with self.callbacks.mutex:
            return list(self.callbacks.queue)

    def bodies(self) -> set[str]:
        return {message.body for message in self.waiting()}


class Sender(Instance):
    UNDECIDED = "UNKNOWN"

    def send(self, body: str, how: str = "sync", **fields: object) -> Sent:
        """`how` and the fields are those of `Application.call`."""
        result = self.call(how, body=body, **fields)
        assert result["sendStatus"] == "SEND_OK", result
        return Sent(result["msgId"], result["messageQueue"]["queueId"], result["queueOffset"], result.get("recallHandle"))

    def to_each_queue(self, word: str) -> list[str]:
        """Returns the bodies."""
        bodies = [f"{word} {queue}" for queue in range(QUEUES)]
        assert [self.send(body, "ordered", key=body[-1]).queue for body in bodies] == list(range(QUEUES))
        return bodies

    def queues(self, **fields: object) -> list[Offsets]:
        return [Offsets(**queue) for queue in self.call("queues", **fields)]

    def finds(self, topic: str) -> None:
        """Waits until the topic exists and has a message."""
        eventually(f"{topic} has a message", lambda: any(queue.end for queue in retried(lambda: self.queues(topic=topic))), LATER)

    def lag(self, group: str) -> int:
        return sum(queue.end - max(queue.committed, 0) for queue in self.queues(group=group))


type Start[Kind: Instance] = Callable[[Driver, str, Json], Kind]


@dataclass(frozen=True)
class SpringTest(Test):
    """The clients that it inherits speak gRPC."""

    application: Library
    jvm: Driver
    # Bean and group of the instances so far.
    started: set[tuple[str, str]] = field(default_factory=set)

    def sender(self, **settings: Any) -> Sender:
        return self.instance(Sender, "Sending", **settings)

    def consumer(self, bean: str = "Concurrent", **settings: Any) -> Instance:
        return self.instance(Instance, bean, **settings)

    def instance[Kind: Instance](
        self, kind: Start[Kind], bean: str, *, key: str = "", secret: str = "", namespace: str = "", **changed: object
    ) -> Kind:
        # Without a name server the client would ask a host on the internet for one.
        assert self.server.name_server.startswith("127.0.0.1:"), self.server
        self.application.given.update({self.server.name_server, self.server.broker or self.server.name_server})
        app: Json = {"topic": self.name, "group": self.name, "filter": "*", "tls": False} | self.server.settings | changed
        starter: Json = {"access-key": key, "secret-key": secret, "namespace": namespace, "tls-enable": app["tls"]}
        listens = bean not in ("Sending", "Pulling")
        if not listens:
            starter |= {"group": app["group"], "topic": app["topic"], "selector-expression": app["filter"]}
        pulling = "consumer" if self.application.language == "spring4" else "pull-consumer"
        section = {"Sending": "producer", "Pulling": pulling}.get(bean, "consumer")
        properties = {f"rocketmq.{section}.{name}": value for name, value in starter.items() if value}
        properties |= {f"app.{name}": value for name, value in app.items()} | {"rocketmq.name-server": self.server.name_server}
        instance = kind(self.jvm, "start", {"bean": bean, "topic": app["topic"], "properties": properties})
        self.cleanup.callback(instance.close)
        if listens and not self.server.admin and app["topic"] == self.name and (bean, app["group"]) not in self.started:
            # RocketMQ starts a new group at the end of an empty queue, and so skips a message that arrives in that moment.
            eventually("it reads every queue", lambda: instance.call("assigned") == QUEUES)
        self.started.add((bean, app["group"]))
        return instance

    def is_done(self, sender: Sender, consumer: Instance, group: str = "") -> None:
        """The group commits the end of each queue, and has got no further message."""
        eventually("the group has no lag", lambda: consumer.waiting() or sender.lag(group or self.name) == 0, LATER)
        assert not consumer.waiting(), consumer.bodies()


Body = Callable[[SpringTest], None]
CLIENTS = ("spring4", "spring5")
# Server, client and scenario.
CASES: list[tuple[str, str, Body]] = []


def scenario(*servers: str, clients: Sequence[str] = CLIENTS) -> Callable[[Body], None]:
    """Scenarios start in the order in which they are written."""
    return lambda body: CASES.extend((server, client, body) for server in servers for client in clients)
