"""Standalones with TLS, and with identities."""

import base64
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from machine import Words, run
from standalone import geminga, standalone

USER = "shop"
PASSWORD = "as it: was"
PASSWORD_MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
# Only compared with a claim: the keys come from a file.
ISSUER = "https://issuer.invalid"


@dataclass(frozen=True)
class Encrypted:
    kafka: str
    pulsar: str
    amqp: str
    ca: Path


@dataclass(frozen=True)
class Guarded(Encrypted):
    """Each of its credentials may manage the default namespace."""

    token: str
    jwt: str
    certificate: Path
    key: Path
    management: str


def _tls(certs: Path) -> Words:
    geminga("tls", "issue", certs, "--host", "127.0.0.1")
    return ["--tls-cert-file", certs / "broker.crt", "--tls-key-file", certs / "broker.key"]


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def _issue_jwt(keys: Path) -> str:
    """Writes the issuer's key set, and returns a token of it."""
    private, public, text, signature = (keys.with_suffix(end) for end in (".pem", ".der", ".text", ".signature"))
    run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", private]).lines()
    run(["openssl", "pkey", "-in", private, "-pubout", "-outform", "DER", "-out", public]).lines()
    keys.write_text(json.dumps({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": _base64(public.read_bytes()[-32:])}]}))
    now = int(time.time())
    parts = [{"alg": "EdDSA", "kid": "1"}, {"iss": ISSUER, "aud": "geminga", "sub": USER, "iat": now, "exp": now + 3600}]
    text.write_text(".".join(_base64(json.dumps(part).encode()) for part in parts))
    run(["openssl", "pkeyutl", "-sign", "-rawin", "-inkey", private, "-in", text, "-out", signature]).lines()
    return f"{text.read_text()}.{_base64(signature.read_bytes())}"


@contextmanager
def encrypted(directory: Path) -> Iterator[Encrypted]:
    with standalone(directory, _tls(directory / "certs")) as server:
        yield Encrypted(server.kafka, server.pulsar, server.amqp, directory / "certs/ca.crt")


@contextmanager
def guarded(directory: Path) -> Iterator[Guarded]:
    certs, keys = directory / "certs", directory / "keys.json"
    ca, tls, jwt = certs / "ca.crt", _tls(certs), _issue_jwt(keys)
    geminga("tls", "issue", certs, "--client", USER)
    flags: Words = [*tls, "--tls-client-ca-file", ca, "--auth", "on", "--auth-issuers", f"name=corp url={ISSUER} keys_file={keys}"]
    with standalone(directory, flags) as server:
        admin: Words = ["--server", server.url, "--ca-file", ca, "--token-file", directory / "data/admin-token"]
        [token] = geminga(*admin, "token", "create", f"user:{USER}")
        (directory / "password").write_text(PASSWORD)
        geminga(*admin, "user", "set", USER, "--password-file", directory / "password")
        for principal in (f"user:{USER}", f"oidc:corp:{USER}", f"cert:{USER}"):
            geminga(*admin, "grant", "add", principal, "manage", "public/default")
        certificate, key = (certs / f"client-{USER}.{kind}" for kind in ("crt", "key"))
        yield Guarded(server.kafka, server.pulsar, server.amqp, ca, token, jwt, certificate, key, server.management)
