"""An SDK, through its driver (../README.md)."""

import base64
import itertools
import json
import os
import queue
import re
import subprocess
import threading
import time
from pathlib import Path
from typing import Any

import pytest

from parties import TIMEOUT, Format, Order, Server

CHECKOUT = Path(__file__).resolve().parents[3]
RUST_FLAG = "--drive-the-rust-sdk"  # as in ../rust/mod.rs
LOOK_EVERY = 2


def rust_suite() -> str:
    if named := os.environ.get("GEMINGA_SDKS_SUITE"):
        return named
    # With the arguments of `cargo sdks`, so that the two share one build.
    command = ["cargo", "test", "--workspace", "--test", "sdks", "--no-run", "--message-format", "json-render-diagnostics"]
    built = map(json.loads, subprocess.check_output(command, cwd=CHECKOUT).splitlines())
    return next(str(one["executable"]) for one in built if one.get("executable") and one["target"]["name"] == "sdks")


def command_of(language: str) -> list[str]:
    if language == "rust":
        return [rust_suite(), RUST_FLAG]
    return subprocess.check_output([CHECKOUT / "scripts/sdks/driver", language], text=True, cwd=CHECKOUT).splitlines()


class Driver:
    def __init__(self, language: str, server: Server) -> None:
        self.language, self.url, self.ids = language, f"http://{server.native}", itertools.count(1)
        self.process = subprocess.Popen(command_of(language), stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=CHECKOUT)
        self.lines: queue.Queue[bytes] = queue.Queue()
        threading.Thread(target=self.listen, daemon=True).start()
        self.ask("connect", servers=self.url)

    def listen(self) -> None:
        assert self.process.stdout is not None
        for line in self.process.stdout:
            self.lines.put(line)
        self.lines.put(b"")

    def ask(self, op: str, **fields: object) -> Any:
        assert self.process.stdin is not None
        request = {"id": next(self.ids), "op": op, **fields}
        self.process.stdin.write(json.dumps(request).encode() + b"\n")
        self.process.stdin.flush()
        answer, deadline = dict[str, Any](), time.monotonic() + TIMEOUT
        while answer.get("id") != request["id"]:  # an earlier request may be answered after its test has failed
            try:
                line = self.lines.get(timeout=LOOK_EVERY)
            except queue.Empty:
                if op == "receive_typed":
                    self.fail_if_rejected(str(fields["topic"]))
                assert time.monotonic() < deadline, f"{self.language} does not answer {request}"
                continue
            assert line, f"the driver of {self.language} has ended at {request}"
            answer = json.loads(line)
        assert "ok" in answer, f"{self.language} answers {request} with {answer}"
        return answer["ok"]

    def fail_if_rejected(self, topic: str) -> None:
        """A pool would wait in vain for such a value."""
        command = [os.environ["GEMINGA_EXECUTABLE"], "--server", self.url, "sub", "dlq", "ls", topic, self.language, "-o", "json"]
        listed = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT)  # it fails until the subscription exists
        if reason := re.search(r'"reason": ?(".*?[^\\]")', listed.stdout):
            pytest.fail(f"{self.language} has rejected a value of {topic}: {reason[1]}", pytrace=False)

    def write(self, topic: str, format: Format, orders: list[Order]) -> None:
        for order in orders:
            self.ask("send_typed", topic=topic, format=format, order=order, key=base64.b64encode(b"customer-7").decode())

    def read(self, topic: str, format: Format, count: int) -> list[Order]:
        return list(self.ask("receive_typed", topic=topic, subscription=self.language, format=format, count=count)["orders"])

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
