"""Runs the manual's examples as printed, each page against a new standalone in a network of its own.

    GEMINGA_EXECUTABLE=target/debug/geminga python3 tests/manual/examples.py [PAGE...]

It takes the pages that have the comment in MARK, and runs their `sh` blocks in order, in one shell. A `text` block
right after one is what that block prints: its lines must appear in this order, spaces do not count, and `…` stands for
any text. A `console` block is not run, so it suits commands that need a cluster.
"""

import fcntl
import os
import re
import socket
import struct
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MARK = "<!-- CI runs the examples of this page. -->"
# A page with this comment begins without a server.
OWN_SERVER = "<!-- This page starts its own server. -->"
PAGE_SECONDS_MAX = 300
EXAMPLE = re.compile(r"^```sh\n(.*?)^```\n(?:\n*```text\n(.*?)^```\n)?", re.M | re.S)
SEPARATOR = "-- end of an example --"
ISOLATED = ("unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child")
SERVER = """geminga standalone >server.log 2>&1 &
until curl --silent --fail --output /dev/null http://127.0.0.1:8651/readyz; do kill -0 $! && sleep 0.1 || exit; done
"""


@dataclass(frozen=True)
class Example:
    commands: str
    expected: str

    def missing_line(self, output: str) -> str | None:
        """The first expected line that the output lacks."""
        rest = iter("".join(line.split()) for line in output.splitlines())
        for line in filter(str.strip, self.expected.splitlines()):
            pattern = ".*".join(map(re.escape, "".join(line.split()).split("…")))
            if not any(re.fullmatch(pattern, printed) for printed in rest):
                return line
        return None


def run(script: str, executable: Path) -> tuple[bool, str]:
    """Whether the script succeeds, and its output. All of its processes end with it."""
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryFile("w+", errors="replace") as output:
        programs = Path(directory, ".bin")
        programs.mkdir()
        (programs / "geminga").symlink_to(executable)
        try:
            status = subprocess.run(
                [*ISOLATED, sys.executable, Path(__file__).resolve(), "--shell", script],
                cwd=directory,
                env={"PATH": f"{programs}:{os.environ['PATH']}", "HOME": directory},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                timeout=PAGE_SECONDS_MAX,
            ).returncode
        except subprocess.TimeoutExpired:
            status = None
        output.seek(0)
        return status == 0, output.read() + (f"\nno end after {PAGE_SECONDS_MAX} s" if status is None else "")


def become_shell(script: str) -> None:
    """In the new network, whose loopback interface is down."""
    set_flags, is_up = 0x8914, 1
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, set_flags, struct.pack("16sH22x", b"lo", is_up))
    os.execvp("bash", ["bash", "-euo", "pipefail", "-c", script])


def failure_of(page: str, executable: Path) -> str | None:
    examples = [Example(*blocks) for blocks in EXAMPLE.findall(page)]
    if MARK not in page or not any(example.expected for example in examples):
        return f"it needs {MARK} and an example with its output"
    script = "".join(f"{example.commands}echo; echo '{SEPARATOR}'\n" for example in examples)
    has_succeeded, output = run(script if OWN_SERVER in page else SERVER + script, executable)
    outputs = output.split(SEPARATOR)
    for number, (example, printed) in enumerate(zip(examples, outputs, strict=False), 1):
        if number == len(outputs):
            return f"this example failed:\n{example.commands}It printed:\n{printed}"
        if (line := example.missing_line(printed)) is not None:
            return f"this example did not print {line!r}:\n{example.commands}It printed:\n{printed}"
    return None if has_succeeded else output


def main(names: list[str]) -> None:
    executable = Path(os.environ["GEMINGA_EXECUTABLE"]).resolve()
    marked = (page for page in sorted(ROOT.glob("docs/**/*.md")) if MARK in page.read_text())
    pages = [Path(name) for name in names] or list(marked)
    has_failed = not pages
    for page in pages:
        failure = failure_of(page.read_text(), executable)
        print(f"{os.path.relpath(page)}: " + (f"FAILED: {failure}" if failure else "ok"), flush=True)
        has_failed |= failure is not None
    sys.exit(has_failed)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--shell"]:
        become_shell(sys.argv[2])
    main(sys.argv[1:])
