"""Apache Pulsar, the reference: its standalone on reserved ports of loopback."""

import shutil
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import jdk
from admin_api import SUPERUSER, token
from machine import TIMEOUT, Words, install, reserve_address, running
from tools import environment


@dataclass(frozen=True)
class Apache:
    pulsar: str
    url: str


def _is_ready(url: str, headers: dict[str, str]) -> bool:
    last_made = urllib.request.Request(f"{url}/admin/v2/persistent/pulsar/system/partitioned?includeSystemTopic=true", headers=headers)
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(last_made, timeout=TIMEOUT) as answer:
            return b"transaction_coordinator_assign" in answer.read()
    except OSError:
        return False


@contextmanager
def apache_pulsar(directory: Path, key: Path | None = None) -> Iterator[Apache]:
    """With a secret `key` for tokens, authentication and authorization are on."""
    home, data = install("java"), directory / "data"
    broker, web, bookie = (reserve_address().partition(":")[2] for _ in range(3))
    pairs = (line.split("=", 1) for line in (home / "conf/standalone.conf").read_text().splitlines() if "=" in line and line[0] != "#")
    settings = {name: value for name, value in pairs if value} | {
        "brokerServicePort": broker,
        "webServicePort": web,
        "bindAddress": "127.0.0.1",
        "advertisedAddress": "127.0.0.1",
        "listeningInterface": "lo",
        "allowLoopback": "true",
        # Geminga has no setting for these.
        "acknowledgmentAtBatchIndexLevelEnabled": "true",
        "isDelayedDeliveryDeliverAtTimeStrict": "true",
        "transactionCoordinatorEnabled": "true",
    }
    if key:
        settings |= {
            "authenticationEnabled": "true",
            "authorizationEnabled": "true",
            "authenticationProviders": "org.apache.pulsar.broker.authentication.AuthenticationProviderToken",
            "tokenSecretKey": key.as_uri(),
            "superUserRoles": SUPERUSER,
            "brokerClientAuthenticationPlugin": "org.apache.pulsar.client.impl.auth.AuthenticationToken",
            "brokerClientAuthenticationParameters": f"token:{token(key, SUPERUSER)}",
            "brokerDeleteInactiveTopicsEnabled": "false",
        }
    file = jdk.properties(directory / "standalone.conf", settings)
    env = environment(directory) | {"PULSAR_STANDALONE_CONF": str(file), "PULSAR_MEM": "-Xmx1g -XX:MaxDirectMemorySize=1g"}
    storage: Words = ["--metadata-dir", data / "metadata", "--bookkeeper-dir", data / "bookie", "--bookkeeper-port", bookie]
    command: Words = [home / "bin/pulsar", "standalone", "--no-functions-worker", "--no-stream-storage", *storage]
    started = Apache(f"127.0.0.1:{broker}", f"http://127.0.0.1:{web}")
    headers = {"authorization": f"Bearer {token(key, SUPERUSER)}"} if key else {}
    try:
        with running(command, directory / "server", env) as server:
            server.until(lambda: _is_ready(started.url, headers), "Apache Pulsar is ready", limit=240)
            yield started
    finally:
        shutil.rmtree(data, ignore_errors=True)
