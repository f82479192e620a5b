"""A standalone with passwords, and the settings of its clients."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka.admin import AdminClient

from standalone import geminga, standalone

ROOT_PASSWORD = "of-root"


def sasl(user: str = "root", password: str = ROOT_PASSWORD, mechanism: str = "SCRAM-SHA-512") -> dict[str, str]:
    return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password}


def admin_client(kafka: str, login: dict[str, str]) -> AdminClient:
    return AdminClient({"bootstrap.servers": kafka, "log_level": 0, **login})


@dataclass(frozen=True)
class WithUsers:
    kafka: str
    url: str
    directory: Path

    def geminga(self, *words: str | Path) -> list[str]:
        return geminga("--server", self.url, "--token-file", self.directory / "data/admin-token", *words)

    def set_user(self, name: str, password: str, *flags: str) -> None:
        (self.directory / "password").write_text(password)
        self.geminga("user", "set", name, "--password-file", self.directory / "password", *flags)


@contextmanager
def with_users(directory: Path) -> Iterator[WithUsers]:
    (directory / "root").write_text(ROOT_PASSWORD)
    flags = ["--auth", "on", "--auth-default-user", "root", f"--auth-default-password-file={directory / 'root'}"]
    with standalone(directory, flags) as server:
        yield WithUsers(server.kafka, server.url, directory)
