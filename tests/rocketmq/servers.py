"""The servers that scenarios run against, all on loopback."""

import json
import os
import secrets
import shutil
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from balancer import balanced
from clients import Json
from cluster import Cluster, started_cluster
from machine import HERE, Running, Words, install, reserve_address, running
from standalone import FREE, PROTOCOLS, geminga, standalone


@dataclass(frozen=True)
class Server:
    endpoints: str
    # The flags of an administrator's command line. RocketMQ has none.
    admin: Words = ()
    kafka: str = ""
    # Client settings other than the defaults.
    settings: Json = field(default_factory=dict)


@dataclass(frozen=True)
class Group:
    """A group that is created beforehand, and its topic."""

    fifo: bool = False
    attempts: int = 17
    lease: int = 60
    segments: int = 4


def _address(url: str) -> str:
    """Without the name localhost, which a client would look up."""
    return f"127.0.0.1:{url.rpartition(':')[2]}"


@contextmanager
def open_standalone(directory: Path) -> Iterator[Server]:
    with standalone(directory) as server:
        yield Server(_address(server.url), ["--server", server.url], server.kafka)


@contextmanager
def guarded_standalone(directory: Path, certs: Path) -> Iterator[Server]:
    flags: Words = ["--tls-cert-file", certs / "broker.crt", "--tls-key-file", certs / "broker.key", "--auth", "on"]
    with standalone(directory, flags) as server:
        admin: Words = ["--server", server.url, "--ca-file", certs / "ca.crt", "--token-file", directory / "data/admin-token"]
        yield Server(_address(server.url), admin, settings={"tls": True})


@contextmanager
def balanced_cluster(directory: Path, lease_ms: int = 15_000) -> Iterator[tuple[Server, Cluster]]:
    """Clients know only the load balancer."""
    directory.mkdir()
    with started_cluster(directory, lease_ms) as cluster, balanced(cluster.url.split(",")) as balancer:
        yield Server(balancer.address, ["--server", cluster.url], cluster.kafka), cluster


class GuardedCluster(Cluster):
    """With TLS and grants."""

    def __init__(self, directory: Path, processes: ExitStack, certs: Path) -> None:
        self._certs, self._token = certs, directory / "admin-token"
        self._token.write_text(secrets.token_hex())  # or both brokers would create it at once
        super().__init__(directory, processes, 15_000, "kafka")

    @property
    def admin(self) -> Words:
        return ["--server", self.url.replace("http:", "https:"), "--ca-file", self._certs / "ca.crt", "--token-file", self._token]

    def _start_role(self, role: str, name: str, flags: Words) -> Running:
        files = {"ca": "ca.crt", "cert": f"{role}.crt", "key": f"{role}.key"}
        tls = [f"--tls-{flag}-file={self._certs / file}" for flag, file in files.items()]
        auth = ["--auth=on", f"--auth-admin-token-file={self._token}"] if role == "broker" else []
        return super()._start_role(role, name, [*flags, *tls, *auth])

    def geminga(self, *words: str | int | Path) -> list[str]:
        return geminga(*self.admin, *words)


@contextmanager
def guarded_cluster(directory: Path, certs: Path) -> Iterator[Server]:
    directory.mkdir()
    with ExitStack() as processes:
        processes.callback(shutil.rmtree, directory / "data", ignore_errors=True)
        cluster = GuardedCluster(directory, processes, certs)
        yield Server(processes.enter_context(balanced(cluster.url.split(","))).address, cluster.admin, settings={"tls": True})


class Restartable:
    """A standalone that keeps its address and its data."""

    def __init__(self, directory: Path, processes: ExitStack) -> None:
        directory.mkdir()
        self._directory, self._processes, self._starts = directory, processes, 0
        address = reserve_address()
        self.server = Server(address, ["--server", f"http://{address}"])
        processes.callback(shutil.rmtree, directory / "data", ignore_errors=True)
        self._running = self._start()

    def _start(self) -> Running:
        self._starts += 1
        listeners = ["--listen", self.server.endpoints, "--health-listen", FREE, *(f"--{name}-listen=off" for name in PROTOCOLS)]
        command: Words = [os.environ["GEMINGA_EXECUTABLE"], "standalone", "-o", "json", "--data-dir", self._directory / "data", *listeners]
        started = self._processes.enter_context(running(command, self._directory / f"{self._starts}-server"))
        started.until(started.lines, "the server is ready")
        return started

    def kill_and_start(self) -> None:
        self._running.process.kill()
        self._running.process.wait()
        self._running = self._start()


def issue_certificates(certs: Path) -> None:
    geminga("tls", "issue", certs, "--host", "127.0.0.1")


@contextmanager
def apache_rocketmq(directory: Path, groups: Mapping[str, Group]) -> Iterator[Server]:
    """Has a topic for all message types, and a group, under each of these names."""
    install("rocketmq")
    config = directory / "store/config"
    config.mkdir(parents=True)
    pauses = {"type": "CUSTOMIZED", "customizedRetryPolicy": {"next": [1000] * 20}}
    topics, subscriptions = {}, {}
    for name, group in groups.items():
        for topic, queues in ((name, group.segments), (f"%DLQ%{name}", 1)):
            sizes = {"readQueueNums": queues, "writeQueueNums": queues}
            topics[topic] = {"topicName": topic, "perm": 6, "attributes": {"message.type": "MIXED"}, **sizes}
        retries = {"retryMaxTimes": group.attempts - 1, "groupRetryPolicy": pauses}
        subscriptions[name] = {"groupName": name, "consumeMessageOrderly": group.fifo, **retries}
    for name in ("billing", *(f"{name}-inspect" for name in groups)):  # its proxy creates no group
        subscriptions[name] = {"groupName": name}
    (config / "topics.json").write_text(json.dumps({"topicConfigTable": topics}))
    (config / "subscriptionGroup.json").write_text(json.dumps({"subscriptionGroupTable": subscriptions}))
    ports = [reserve_address().partition(":")[2] for _ in range(5)]
    try:
        with running([HERE / "../../scripts/peers/rocketmq", directory, *ports], directory / "server") as server:
            server.until(lambda: "startup successfully" in server.out.read_text(), "RocketMQ is ready")
            yield Server(f"127.0.0.1:{ports[0]}")
    finally:
        shutil.rmtree(directory / "store", ignore_errors=True)
