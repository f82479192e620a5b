"""RabbitMQ, the reference: one node on reserved ports of loopback."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from machine import HERE, TIMEOUT, Words, install, reserve_address, run, running


@dataclass(frozen=True)
class RabbitMQ:
    amqp: str
    management: str
    script: Words

    def ctl(self, *words: str | int | Path) -> list[str]:
        return run([*self.script, "ctl", *words]).lines()

    def restart(self) -> None:
        """As `stop_app` and `start_app`, which keep the Erlang runtime."""
        run([*self.script, "ctl", "eval", "ok = rabbit:stop(), ok = rabbit:start()."], limit=4 * TIMEOUT).lines()


@contextmanager
def rabbitmq(directory: Path, port: str = "", has_plugins: bool = False) -> Iterator[RabbitMQ]:
    install("rabbitmq")  # not on the time of its start
    directory.mkdir(parents=True, exist_ok=True)
    free, node, epmd, http = (reserve_address().partition(":")[2] for _ in range(4))
    script: Words = [HERE / "../../scripts/peers/rabbitmq", directory, epmd]
    try:
        with running([*script, "serve", port or free, node, http if has_plugins else ""], directory / "server") as server:
            # The start takes 8 s on an idle machine, and has taken over two minutes beside other suites.
            server.until(lambda: "Server startup complete" in server.out.read_text(), "RabbitMQ is ready", 4 * TIMEOUT)
            yield RabbitMQ(f"127.0.0.1:{port or free}", f"127.0.0.1:{http}", script)
    finally:
        shutil.rmtree(directory / "data", ignore_errors=True)
