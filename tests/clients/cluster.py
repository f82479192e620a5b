"""A cluster on reserved ports of loopback: etcd, three bookies, and two brokers that can be restarted, killed, frozen and drained."""

import json
import os
import shutil
import signal
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from machine import TIMEOUT, Running, Words, install, reserve_address, running
from standalone import geminga

BROKERS = ("broker-0", "broker-1")
BOOKIES = ("bookie-0", "bookie-1", "bookie-2")
# Seconds. Every new client that tries a frozen broker first waits for a timeout, and Flink creates one for each checkpoint.
FREEZE_MAX = 20
_http = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def http(url: str, method: str = "GET", body: object = None) -> str | None:
    """The body of a successful answer."""
    data = None if body is None else json.dumps(body).encode()
    try:
        with _http.open(urllib.request.Request(url, data, {"content-type": "application/json"}, method=method), timeout=TIMEOUT) as answer:
            return str(answer.read().decode())
    except OSError:
        return None


class Cluster:
    def __init__(self, directory: Path, processes: ExitStack, lease_ms: int, protocol: str, broker_flags: Words = ()) -> None:
        self._broker_flags = broker_flags
        self._directory, self._processes = directory, processes
        self._addresses = {name: {flag: reserve_address() for flag in ("broker", "broker-health", protocol)} for name in BROKERS}
        self.kafka, self.pulsar, self.amqp, self.rocketmq = (self._listeners(name) for name in ("kafka", "pulsar", "amqp", "rocketmq"))
        self.url = ",".join(f"http://{addresses['broker']}" for addresses in self._addresses.values())
        self._starts = 0
        etcd, peer = f"http://{reserve_address()}", f"http://{reserve_address()}"
        urls = [f"--{flag}-urls={etcd}" for flag in ("listen-client", "advertise-client")]
        urls += [f"--{flag}-urls={peer}" for flag in ("listen-peer", "initial-advertise-peer")]
        self._start("etcd", [install("etcd") / "etcd", f"--data-dir={directory}/data/etcd", *urls, f"--initial-cluster=default={peer}"])
        self._shared = [f"--metadata-endpoints={etcd}", f"--metadata-lease-ttl-ms={lease_ms}"]
        for name in BOOKIES:
            listeners = [f"--{flag}-listen={reserve_address()}" for flag in ("bookie", "bookie-health")]
            self._start_role("bookie", name, [f"--bookie-data-dir={directory}/data/{name}", *listeners])
        self._brokers = {name: self._start_broker(name) for name in BROKERS}
        self._wait_for_brokers()

    def _listeners(self, protocol: str) -> str:
        """Empty unless the brokers serve this protocol."""
        return ",".join(addresses[protocol] for addresses in self._addresses.values() if protocol in addresses)

    def _start(self, name: str, words: Words) -> Running:
        self._starts += 1
        return self._processes.enter_context(running(words, self._directory / f"{self._starts}-{name}"))

    def _start_role(self, role: str, name: str, flags: Words) -> Running:
        return self._start(name, [os.environ["GEMINGA_EXECUTABLE"], role, f"--{role}-id={name}", *self._shared, *flags])

    def _start_broker(self, name: str) -> Running:
        flags = [f"--{flag}-listen={address}" for flag, address in self._addresses[name].items()]
        return self._start_role(
            "broker", name, [*flags, *self._broker_flags, *(["--broker-auto-create-topics=true"] if self.pulsar else [])]
        )

    def _wait_for_brokers(self) -> None:
        for name, broker in self._brokers.items():
            broker.until(partial(http, f"http://{self._addresses[name]['broker-health']}/readyz"), f"{name} is ready")
        self.geminga("cluster", "wait", "--brokers", len(BROKERS), "--bookies", len(BOOKIES))

    def geminga(self, *words: str | int | Path) -> list[str]:
        return geminga("--server", self.url, *words)

    def roll(self, work: Callable[[], None]) -> None:
        """Restarts the brokers in turn. The work is done while each is away and when it is back, so every owner and coordinator moves."""
        for name in BROKERS:
            self._brokers[name].stop()
            work()
            self._brokers[name] = self._start_broker(name)
            self._wait_for_brokers()
            work()

    def disturb(self, work: Callable[[], None]) -> None:
        """Kills one broker, freezes the other, and drains the first. Each time all owners and coordinators move, and the work is done."""
        first, second = BROKERS
        self._brokers[first].process.kill()
        work()
        self._brokers[first] = self._start_broker(first)
        self._wait_for_brokers()
        frozen = self._brokers[second].process
        frozen.send_signal(signal.SIGSTOP)
        thaw = threading.Timer(FREEZE_MAX, frozen.send_signal, [signal.SIGCONT])
        thaw.daemon = True
        thaw.start()
        work()
        thaw.cancel()
        frozen.send_signal(signal.SIGCONT)
        work()
        self._wait_for_brokers()
        self.geminga("broker", "drain", first)
        work()


@contextmanager
def started_cluster(directory: Path, lease_ms: int = 15_000, protocol: str = "kafka", broker_flags: Words = ()) -> Iterator[Cluster]:
    """A long lease keeps a starved broker from being taken for dead. Fails at the end if a process has panicked. The logs stay."""
    try:
        with ExitStack() as processes:
            yield Cluster(directory, processes, lease_ms, protocol, broker_flags)
            assert not [log for log in directory.glob("*.err") if "panicked" in log.read_text()]
    finally:
        shutil.rmtree(directory / "data", ignore_errors=True)
