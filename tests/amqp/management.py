"""A client of the management API, and Geminga with access control and RabbitMQ's first user."""

import base64
import json
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from typing import Any

from machine import TIMEOUT
from standalone import Standalone, standalone

EVERYTHING = {"configure": ".*", "write": ".*", "read": ".*"}


@dataclass(frozen=True)
class Answer:
    status: int
    body: Any
    location: str | None


@dataclass(frozen=True)
class Api:
    address: str
    login: str = "guest:guest"
    tls: ssl.SSLContext | None = None

    def ask(self, request: str, body: object = None) -> Answer:
        """The request is a method and a path below /api/."""
        method, path = request.split()
        headers = {"authorization": f"Basic {base64.b64encode(self.login.encode()).decode()}", "content-type": "application/json"}
        plain = HTTPConnection(self.address, timeout=TIMEOUT)
        with closing(HTTPSConnection(self.address, timeout=TIMEOUT, context=self.tls) if self.tls else plain) as connection:
            connection.request(method, f"/api/{path}", None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return Answer(response.status, json.loads(response.read() or "null"), response.getheader("location"))

    def __call__(self, request: str, body: object = None) -> Any:
        """For a request that must succeed."""
        answer = self.ask(request, body)
        assert answer.status < 300, f"{request}: {answer}"
        return answer.body


@contextmanager
def with_guest(directory: Path) -> Iterator[Standalone]:
    password = directory / "password"
    password.write_text("guest")
    with standalone(directory, ["--auth=on", "--auth-default-user=guest", "--auth-default-password-file", password]) as server:
        yield server
