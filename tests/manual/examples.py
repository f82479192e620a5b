"""Runs the manual's examples as printed, each page against a new standalone in a network of its own.

    GEMINGA_EXECUTABLE=target/debug/geminga python3 tests/manual/examples.py [PAGE...]

It runs a page's blocks in order, in one shell, except those that tested.py gives to another test. A `text` block
right after an `sh` block is what that prints: its lines must appear in this order, spaces do not count, and `…`
stands for any text. preparations.py has the pages that need more than a standalone, and the blocks that are no scripts.
"""

import fcntl
import os
import re
import shlex
import socket
import struct
import subprocess
import sys
import tempfile
import time
from functools import cache
from pathlib import Path

from blocks import ROOT, Block, blocks_of, pages
from preparations import BEFORE, BEGINNINGS, OWN_SERVER, USES
from tested import RUNNER, faults, test_of

PAGE_SECONDS_MAX = 300
SEPARATOR = "-- end of an example --"
ISOLATED = ("unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child")
# The variables of shell.sh. Each has the command that prints its value, and the words of the scripts that need it.
TOOLS = {
    "TOOL_etcd": ("scripts/etcd", "use etcd|start_etcd|start_kubernetes"),
    "TOOL_apiserver": ("scripts/kube-apiserver", "start_kubernetes"),
    "TOOL_helm": ("scripts/helm", "start_kubernetes"),
    # kubectl has only a packaged version.
    "TOOL_kubectl": ("GEMINGA_KUBERNETES= scripts/kubernetes/program kubectl", "start_kubernetes"),
    "TOOL_promtool": ("scripts/monitoring promtool", "use promtool|check_query"),
    "KCAT": ("scripts/kafka/install kcat", "KCAT"),
    "KAFKA_JARS": ("echo $(scripts/kafka/install java)/lib", "log_in_to_kafka"),
    "ECOSYSTEM_CRDS": ("scripts/ecosystem-crds", "ECOSYSTEM_CRDS"),
}


@cache
def tool(command: str) -> str:
    return subprocess.check_output(command, shell=True, cwd=ROOT, text=True).strip()


def missing_line(expected: str, output: str) -> str | None:
    """The first expected line that the output lacks."""
    rest = iter("".join(line.split()) for line in output.splitlines())
    for line in filter(str.strip, expected.splitlines()):
        pattern = ".*".join(map(re.escape, "".join(line.split()).split("…")))
        if not any(re.fullmatch(pattern, printed) for printed in rest):
            return line
    return None


def run(script: str, executable: Path) -> tuple[bool, str]:
    """Whether the script succeeds, and its output. All of its processes end with it."""
    tools = {name: tool(command) for name, (command, words) in TOOLS.items() if re.search(words, script)}
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryFile("w+", errors="replace") as output:
        programs = Path(directory, ".bin")
        programs.mkdir()
        (programs / "geminga").symlink_to(executable)
        for name in ("charts", "examples", "Containerfile"):
            Path(directory, name).symlink_to(ROOT / name)
        try:
            status = subprocess.run(
                [
                    *ISOLATED,
                    sys.executable,
                    "-B",
                    Path(__file__).resolve(),
                    "--shell",
                    f'. "$ROOT/tests/manual/shell.sh"\n{script}',
                ],
                cwd=directory,
                env={"PATH": f"{programs}:{os.environ['PATH']}", "HOME": directory, "ROOT": str(ROOT), **tools},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                timeout=PAGE_SECONDS_MAX,
                check=False,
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


def commands_of(block: Block) -> str:
    commands = [command for selector, command in BEFORE.items() if selector.matches(block)]
    if block.language == "sh":
        commands.append(block.code)
    else:
        commands.append(f"printf %s {shlex.quote(block.code)} >block")
        commands += [command for selector, command in USES.items() if selector.matches(block)]
    return "\n".join([*commands, f"echo; echo '{SEPARATOR}'"])


def failure_of(page: str, examples: list[Block], executable: Path) -> str | None:
    beginning = BEGINNINGS.get(page, "" if OWN_SERVER in (ROOT / page).read_text() else "start_standalone")
    has_succeeded, output = run("\n".join([beginning, *map(commands_of, examples)]), executable)
    outputs = output.split(SEPARATOR)
    for number, (example, printed) in enumerate(zip(examples, outputs, strict=False), 1):
        if number == len(outputs):
            return f"{example} failed:\n{example.code}It printed:\n{printed}"
        if (line := missing_line(example.output, printed)) is not None:
            return f"{example} did not print {line!r}:\n{example.code}It printed:\n{printed}"
    return None if has_succeeded else output


def main(names: list[str]) -> None:
    executable = Path(os.environ["GEMINGA_EXECUTABLE"]).resolve()
    untested = list(faults([block for page in pages() for block in blocks_of(page)]))
    for fault in untested:
        print(f"FAILED: {fault}")
    has_failed = bool(untested)
    for page in [str(Path(name).resolve().relative_to(ROOT)) for name in names] or pages():
        examples = [block for block in blocks_of(page) if test_of(block) == RUNNER]
        if examples or names:
            start = time.monotonic()
            failure = failure_of(page, examples, executable) if examples else "it has no example for this test"
            print(
                f"{page}: " + (f"FAILED: {failure}" if failure else f"ok in {time.monotonic() - start:.0f} s"),
                flush=True,
            )
            has_failed |= failure is not None
    sys.exit(has_failed)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--shell"]:
        become_shell(sys.argv[2])
    main(sys.argv[1:])
