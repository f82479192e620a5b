"""Two standalones that mirror each other, behind one load balancer for each protocol."""

import os
import shutil
import threading
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from balancer import balanced
from machine import Words, reserve_address, running
from standalone import geminga

NAMESPACE = "public/default"
PROTOCOLS = ("grpc", "kafka", "pulsar", "amqp", "rocketmq")


class Side:
    def __init__(self, directory: Path, stack: ExitStack, rocketmq: str) -> None:
        self.addresses = {name: reserve_address() for name in (*PROTOCOLS, "health")}
        flags = [f"--{name}-listen={address}" for name, address in self.addresses.items()]
        command: Words = [os.environ["GEMINGA_EXECUTABLE"], "standalone", "-o", "json", "--data-dir", directory, *flags]
        stack.callback(shutil.rmtree, directory, ignore_errors=True)
        self.server = stack.enter_context(
            running([*command, "--amqp-management-listen=off", f"--rocketmq-advertise={rocketmq}"], directory)
        )
        self.server.until(self.server.lines, "the server is ready")
        # The other side's mirror comes this way.
        self.link = stack.enter_context(balanced([self.addresses["grpc"]]))

    def geminga(self, *words: str | int) -> list[str]:
        return geminga("--server", f"http://{self.addresses['grpc']}", *words)

    def is_writable(self) -> bool:
        try:
            with closing(HTTPConnection(self.addresses["health"], timeout=10)) as connection:
                connection.request("GET", f"/writable/{NAMESPACE}")
                return connection.getresponse().status == 200
        except OSError, HTTPException:
            return False


class Pair:
    """`east` is writable at first."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.front = {protocol: stack.enter_context(balanced([])) for protocol in PROTOCOLS}
        self.east, self.west = (Side(directory / name, stack, self.front["rocketmq"].address) for name in ("east", "west"))
        for own, other in ((self.west, self.east), (self.east, self.west)):
            own.geminga("mirror", "create", "dr", "--source", f"http://{other.link.address}", "--namespace", NAMESPACE)
        self._writable: list[Side] = []
        ended = threading.Event()
        stack.callback(ended.set)
        threading.Thread(target=self._check_health, args=[ended], daemon=True).start()
        self.leads_to(self.east)

    def _check_health(self, ended: threading.Event) -> None:
        while not ended.wait(0.5):
            writable = [side for side in (self.east, self.west) if side.is_writable()]
            for protocol, balancer in self.front.items():
                balancer.lead_to([side.addresses[protocol] for side in writable])
            self._writable = writable

    def leads_to(self, side: Side) -> None:
        side.server.until(lambda: self._writable == [side], "the load balancers lead only here")
