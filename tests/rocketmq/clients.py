"""Both of RocketMQ's clients behind one interface, so that each scenario is written once.

A client library runs in a process of its own, Driver.java, Application.java or driver.py, which reads and writes lines of JSON:

    request   {"id": 1, "op": "send", "ref": 0, ...}     runs in a thread of its own; `ref` names an object that the driver keeps
    reply     {"id": 1, "result": ...} or {"id": 1, "error": "..."}
    callback  {"callback": 0, "message": {...}}          the listener or checker of the client that request 0 started waits for an `answer`
"""

import itertools
import json
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from queue import Empty, Queue
from typing import Any

import jdk
from machine import HERE, install, run

# Seconds that anything may take which should happen at once.
SOON = 60
Json = dict[str, Any]
# The main class for each set of jars.
JAVA = {"java": "Driver", "spring4": "Application", "spring5": "Application"}


class ClientError(Exception):
    """The text of the client's exception, with the server's code and message."""


@dataclass(frozen=True)
class Library:
    """Starts programs of a client with their logs in `directory`. They cannot connect beyond loopback, and each connect is recorded."""

    language: str
    directory: Path
    # The endpoints that its clients were given.
    given: set[str] = field(default_factory=set)

    def prepare(self) -> None:
        self.directory.mkdir()
        install("loopback")
        (self.directory / "hosts").write_text(f"127.0.0.1 localhost {socket.gethostname()}\n")  # Java's client looks its host up
        if self.language in JAVA:
            flags = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-nowarn", "-cp", f"{install(self.language)}/lib/*"]
            if self.language != "java":
                flags += ["--release", "17"]  # Spring 5 cannot read the class files of Java 25
            run([jdk.program("javac"), *flags, "-d", self.directory, HERE / f"{JAVA[self.language]}.java"]).lines()

    def start(self, program: Path | None = None, ca: Path | None = None) -> subprocess.Popen[str]:
        """Without a program, the driver."""
        home = Path(tempfile.mkdtemp(prefix="process.", dir=self.directory))
        words = [sys.executable, str(HERE / "offline.py"), str(program or HERE / "driver.py")]
        if self.language in JAVA:
            files = [f"-Duser.home={home}", f"-Djava.io.tmpdir={home}", f"-Djdk.net.hosts.file={self.directory}/hosts"]
            *jvm, jars = jdk.jvm(self.language, "-Xmx512m", *files)
            words = [*jvm, f"{self.directory}:{jars}", str(program or JAVA[self.language])]
        # None of the user's other settings: they may name proxies.
        env = {name: os.environ[name] for name in ("PATH", "PYTHONPYCACHEPREFIX")} | {"HOME": str(home)}
        env |= {"LD_PRELOAD": f"{install('loopback')}/loopback.so", "LOOPBACK_LOG": f"{self.directory}/dialed"}
        env |= {"GRPC_DEFAULT_SSL_ROOTS_FILE_PATH": str(ca)} if ca else {}
        with (home / "errors").open("w") as errors:
            command, pipe = ["setpriv", "--pdeathsig", "KILL", *words], subprocess.PIPE
            return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=errors, env=env, cwd=home, encoding="utf-8")

    def dialed(self) -> set[str]:
        return set((self.directory / "dialed").read_text().split())


@dataclass(frozen=True)
class Message:
    ref: int
    id: str
    body: str
    tag: str | None
    keys: list[str]
    properties: dict[str, str]
    group: str | None
    attempt: int
    # Only the remoting protocol reports these three.
    topic: str = ""
    queue: int = -1
    offset: int = -1
    arrived: float = field(default_factory=time.time)


class Driver:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self._ids, self._writing = itertools.count(), threading.Lock()
        self._replies: dict[int, Future[Any]] = {}
        self._callbacks: dict[int, Callable[[Message], None]] = {}
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self.process.stdout
        for text in self.process.stdout:
            line = json.loads(text) if text.startswith("{") and text.endswith("\n") else {}
            if "callback" in line:
                self._callbacks[line["callback"]](Message(**line["message"]))
            elif "error" in line:
                self._replies.pop(line["id"]).set_exception(ClientError(line["error"]))
            elif line:
                self._replies.pop(line["id"]).set_result(line.get("result"))

    def begin(self, op: str, callback: Callable[[Message], None] | None = None, /, **fields: object) -> Future[Any]:
        assert self.process.stdin
        with self._writing:
            number = next(self._ids)
            reply = self._replies[number] = Future()
            if callback:
                self._callbacks[number] = callback
            print(json.dumps({"id": number, "op": op, **fields}), file=self.process.stdin, flush=True)
        return reply

    def call(self, op: str, /, **fields: object) -> Any:
        return self.begin(op, **fields).result(2 * SOON)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@contextmanager
def started_driver(library: Library, ca: Path | None = None) -> Iterator[Driver]:
    driver = Driver(library.start(ca=ca))
    try:
        yield driver
    finally:
        driver.kill()


class Client:
    """`settings` are the fields of the request that starts it."""

    # The default answer to a callback that the scenario does not answer itself.
    UNDECIDED = "FAILURE"

    def __init__(self, driver: Driver, kind: str, settings: Json) -> None:
        self.driver, self.topic = driver, settings["topic"]
        self.callbacks: Queue[Message] = Queue()
        self._open: set[int] = set()
        self._always: str | None = None
        self.ref = driver.begin(kind, self._called, **settings).result(2 * SOON)

    def _called(self, message: Message) -> None:
        self._open.add(message.ref)
        self.callbacks.put(message)
        if self._always:
            self.answer(message, self._always)

    def next(self, within: int = SOON) -> Message:
        """The next call of its listener or checker, which waits for `answer`."""
        try:
            return self.callbacks.get(timeout=within)
        except Empty:
            raise AssertionError(f"no callback within {within} s") from None

    def answer(self, message: Message, value: str = "SUCCESS") -> None:
        self._open.discard(message.ref)
        self.driver.begin("answer", ref=message.ref, value=value)

    def always(self, value: str) -> None:
        """Answers the open callbacks and all later ones."""
        self._always = value
        for ref in list(self._open):
            self.driver.begin("answer", ref=ref, value=value)

    def close(self) -> None:
        """Does not wait, because a consumer ends only with its long poll."""
        with suppress(BrokenPipeError):
            self.always(self.UNDECIDED)
            self.driver.begin("close", ref=self.ref)


@dataclass(frozen=True)
class Receipt:
    id: str
    handle: str
    ref: int


class Producer(Client):
    UNDECIDED = "UNKNOWN"

    def send(self, body: str, **fields: object) -> Receipt:
        """Fields: tag, keys, properties, group, due (whole seconds since 1970), priority, lite, half."""
        return Receipt(**self.driver.call("send", ref=self.ref, topic=self.topic, body=body, **fields))

    def recall(self, handle: str) -> str:
        return str(self.driver.call("recall", ref=self.ref, topic=self.topic, handle=handle))

    def commit(self, half: Receipt) -> None:
        self.driver.call("commit", ref=half.ref)

    def rollback(self, half: Receipt) -> None:
        self.driver.call("rollback", ref=half.ref)


class SimpleConsumer(Client):
    def receive(self, count: int = 32, invisible: int = 300) -> list[Message]:
        return [Message(**fields) for fields in self.driver.call("receive", ref=self.ref, count=count, invisible=invisible)]

    def take(self, count: int, invisible: int = 300, within: int = SOON) -> list[Message]:
        """Exactly so many, unacknowledged."""
        deadline = time.monotonic() + within
        messages: list[Message] = []
        while len(messages) < count:
            assert time.monotonic() < deadline, f"wanted {count} messages, got {[message.body[:20] for message in messages]}"
            messages += self.receive(min(32, count - len(messages)), invisible)
        return messages

    def ack(self, *messages: Message) -> None:
        for message in messages:
            self.driver.call("ack", ref=self.ref, message=message.ref)

    def change(self, message: Message, invisible: int) -> None:
        self.driver.call("change", ref=self.ref, message=message.ref, invisible=invisible)

    def expect(self, *bodies: str, within: int = SOON) -> list[Message]:
        """Gets and acknowledges these, in any order. One more poll must find nothing."""
        messages = self.take(len(bodies), within=within)
        self.ack(*messages)
        got = sorted(message.body for message in messages + self.receive())
        assert got == sorted(bodies), [body[:20] for body in got]
        return messages
