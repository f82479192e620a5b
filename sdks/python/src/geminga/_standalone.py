"""A standalone for one test, in a child process."""

import atexit
import os
import re
import shutil
import subprocess
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from time import monotonic

from ._errors import GemingaError
from ._files import File

START_TIMEOUT = 60.0
_LOOK_EVERY = 0.01
_QUOTED_LINES = 20
_READY = re.compile(r'"listen":"([^"]+)"')
# The server chooses its ports itself, so no other process can take them first.
_LISTENERS = ["--listen", "127.0.0.1:0", "--health-listen", "127.0.0.1:0"] + [
    word for protocol in ("kafka", "pulsar", "amqp", "rocketmq") for word in (f"--{protocol}-listen", "off")
]


class StartFailed(GemingaError):
    """A server for a test did not start. The text says why, with the end of its log if it has one."""


def failure(state: str, log: bytes) -> StartFailed:
    last = log.decode(errors="replace").splitlines()[-_QUOTED_LINES:]
    return StartFailed("\n".join([f"the standalone {state}; its log ends with:", *last]))


class Running:
    """A server that is ready. It runs until `stop`, or until the process that has started it exits."""

    def __init__(self, address: str, cleanup: ExitStack) -> None:
        self.address, self._cleanup, self._pid = address, cleanup, os.getpid()
        atexit.register(self.stop)

    def stop(self) -> None:
        atexit.unregister(self.stop)
        if os.getpid() == self._pid:
            self._cleanup.close()


def start_process(executable: File | None, resources: str | None) -> Running:
    program = os.fspath(executable or os.environ.get("GEMINGA_EXECUTABLE") or "geminga")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GEMINGA_")}
    with ExitStack() as cleanup:
        # Not a TemporaryDirectory, which a forked child would remove when it exits.
        directory = Path(tempfile.mkdtemp(prefix="geminga-"))
        cleanup.callback(shutil.rmtree, directory)
        command = [program, "standalone", "-o", "json", "--data-dir", str(directory / "data"), *_LISTENERS]
        if resources is not None:
            (directory / "resources.yaml").write_text(resources, encoding="utf-8")
            command += ["--apply", str(directory / "resources.yaml")]
        # Files, since a pipe that nobody reads would block the server.
        with (directory / "output").open("wb") as output, (directory / "log").open("wb") as log:
            try:
                process = subprocess.Popen(
                    command, stdin=subprocess.DEVNULL, stdout=output, stderr=log, env=environment
                )
            except OSError as error:
                advice = "put geminga on the PATH, or name it in GEMINGA_EXECUTABLE"
                raise StartFailed(f"{program} cannot be started: {error.strerror}; {advice}") from None
        cleanup.callback(process.wait)
        cleanup.callback(process.kill)  # its data is thrown away, so it needs no time to drain
        return Running(f"http://{_wait_until_ready(process, directory)}", cleanup.pop_all())


def _wait_until_ready(process: subprocess.Popen[bytes], directory: Path) -> str:
    deadline = monotonic() + START_TIMEOUT
    while not (ready := _READY.search((directory / "output").read_text(errors="replace"))):
        with suppress(subprocess.TimeoutExpired):
            code = process.wait(_LOOK_EVERY)
            raise failure(f"has ended with the status {code}", (directory / "log").read_bytes())
        if monotonic() >= deadline:
            raise failure(f"is not ready after {START_TIMEOUT:g} s", (directory / "log").read_bytes())
    return ready[1]
