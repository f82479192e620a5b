"""The few calls of Docker's API that Testcontainers makes. Its one container is the server's executable."""

import io
import json
import re
import subprocess
import tarfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from conftest import executable


class Engine(HTTPServer):
    def __init__(self, root: Path) -> None:
        super().__init__(("127.0.0.1", 0), Calls)
        self.root, self.created, self.is_removed = root, dict[str, Any](), False
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        command = [executable(), "standalone", "--data-dir", str(self.root / "data")]
        command += ["--listen", "127.0.0.1:0", "--health-listen", "127.0.0.1:0"]
        command += [f"--{name}-listen=off" for name in ("kafka", "pulsar", "amqp", "rocketmq")]
        named = dict(one.split("=", 1) for one in self.created["Env"])
        with (self.root / "log").open("wb") as log:
            environment = {"GEMINGA_APPLY": f"{self.root}{named['GEMINGA_APPLY']}"}
            self.process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)

    def log(self) -> bytes:
        return (self.root / "log").read_bytes() if self.process else b""

    def inspect(self) -> dict[str, Any]:
        port = re.search(rb"geminga is ready.*?127\.0\.0\.1:(\d+)", self.log(), re.S)
        state = "running" if self.process and self.process.poll() is None else "exited"
        ports = {"8650/tcp": [{"HostPort": port[1].decode()}]} if port else {}
        return {"Id": "one", "State": {"Status": state}, "Config": {"Tty": True}, "NetworkSettings": {"Ports": ports}}

    def stop(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()


class Calls(BaseHTTPRequestHandler):
    server: Engine

    def answer(self) -> None:
        engine, body = self.server, self.rfile.read(int(self.headers.get("Content-Length", 0)))
        answer: object = {"Id": "one", "ApiVersion": "1.47"}
        match self.command, self.path.partition("?")[0].rpartition("/")[2]:
            case "POST", "create":
                engine.created = json.loads(body)
            case "PUT", "archive":
                with tarfile.open(fileobj=io.BytesIO(body)) as archive:
                    archive.extractall(engine.root, filter="data")
            case "POST", "start":
                engine.start()
            case "GET", "logs":
                answer = engine.log()
            case "GET", "json":
                answer = engine.inspect()
            case "DELETE", _:
                engine.stop()
                engine.is_removed = True
        data = answer if isinstance(answer, bytes) else json.dumps(answer).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_POST = do_PUT = do_DELETE = answer

    def log_message(self, format: str, *args: object) -> None:
        """Nothing."""


@contextmanager
def engine(root: Path) -> Iterator[Engine]:
    with Engine(root) as running:
        threading.Thread(target=running.serve_forever, daemon=True).start()
        try:
            yield running
        finally:
            running.shutdown()
            running.stop()
