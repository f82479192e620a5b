"""Tools and processes. No process outlives the thread that started it."""

import functools
import os
import random
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

# The folder of the suites that run, such as tests/kafka. Their script sets it.
HERE = Path(os.environ["SUITE_DIRECTORY"])
# Seconds that anything may take which should happen at once.
TIMEOUT = 120

Words = Sequence[str | int | Path]
# A UDP socket on each chosen port reserves its number against other tests, as in tests/harness/src/ports.rs.
_reserved: list[socket.socket] = []


def reserve_address() -> str:
    """An address of loopback that stays free while its server starts or restarts."""
    while True:
        address = ("127.0.0.1", random.SystemRandom().randrange(20_000, 30_000))
        reservation = socket.socket(type=socket.SOCK_DGRAM)
        try:
            reservation.bind(address)
            socket.create_server(address).close()
        except OSError:
            reservation.close()
            continue
        _reserved.append(reservation)
        return f"{address[0]}:{address[1]}"


@functools.cache
def install(tool: str) -> Path:
    return Path(subprocess.check_output([HERE / f"../../scripts/{HERE.name}/install", tool], text=True).strip())


def _command(words: Words) -> list[str]:
    return ["setpriv", "--pdeathsig", "KILL", *map(str, words)]


def _environment(more: Mapping[str, str] | None) -> dict[str, str]:
    """Without the user's settings, which may name other servers."""
    theirs = ("GEMINGA_", "KAFKA_", "KGO_", "RDKAFKA_", "KCAT_", "PULSAR_", "TEST", "SUBTESTS", "ZOOKEEPER_", "OTEL_", "CELERY_")
    kept = ("GEMINGA_TOOLS", "GEMINGA_EXECUTABLE")
    return {name: value for name, value in os.environ.items() if name in kept or not name.startswith(theirs)} | dict(more or {})


@dataclass(frozen=True)
class Ran:
    status: int
    out: str
    err: str

    @property
    def text(self) -> str:
        return self.out + self.err

    def lines(self) -> list[str]:
        """The output of a command that must have succeeded."""
        assert self.status == 0, self.text
        return self.out.splitlines()


def run(words: Words, *, given: str = "", env: Mapping[str, str] | None = None, cwd: Path | None = None, limit: int = TIMEOUT) -> Ran:
    pipe = subprocess.PIPE
    with subprocess.Popen(_command(words), stdin=pipe, stdout=pipe, stderr=pipe, env=_environment(env), cwd=cwd, errors="replace") as child:
        try:
            out, err = child.communicate(given, timeout=limit)
        except subprocess.TimeoutExpired:
            child.kill()
            out, err = child.communicate()
            err += f"\nkilled after {limit} s"
        return Ran(child.returncode, out, err)


@dataclass(frozen=True)
class Running:
    process: subprocess.Popen[bytes]
    out: Path
    err: Path

    def lines(self) -> list[str]:
        """Those that are complete so far."""
        return self.out.read_text().split("\n")[:-1]

    def until(self, holds: Callable[[], object], what: str, limit: int = TIMEOUT) -> None:
        deadline, pause = time.monotonic() + limit, 0.01
        while not holds():
            assert self.process.poll() is None and time.monotonic() < deadline, f"{self.err.read_text()}\nwaited in vain until {what}"
            time.sleep(pause := min(2 * pause, 0.2))

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(TIMEOUT)


@contextmanager
def running(words: Words, logs: Path, env: Mapping[str, str] | None = None) -> Iterator[Running]:
    out, err = logs.with_suffix(".out"), logs.with_suffix(".err")
    with out.open("wb") as to_out, err.open("wb") as to_err:
        process = subprocess.Popen(_command(words), stdin=subprocess.DEVNULL, stdout=to_out, stderr=to_err, env=_environment(env))
    try:
        yield Running(process, out, err)
    finally:
        process.kill()
        process.wait()
