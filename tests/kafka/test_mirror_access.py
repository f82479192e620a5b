"""Mirrors from an Apache Kafka with TLS, SASL and ACLs. Their user has only the ACLs that docs/operate/mirrors.md names."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.admin import AclBinding, AclBindingFilter, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from access import PASSWORD_MECHANISMS
from apache import Apache, apache_kafka
from logins import ROOT_PASSWORD, WithUsers, admin_client, sasl, with_users
from machine import Words, reserve_address, run
from mirrors import NOT_READY, Mirror, rows
from records import Client
from standalone import geminga

PASSWORD = "of the copier"
SESSION_MS = 2_000
MODULES = "org.apache.kafka.common.security"


@dataclass(frozen=True)
class Secured:
    apache: Apache
    with_sasl: str
    with_certificates: str
    files: Path

    def flags(self, login: str, password: str = "password", ca: str = "ca.crt") -> Words:
        tls: Words = ["--source-tls", "--source-ca-file", self.files / ca]
        if login == "certificate":
            identity = [f"--source-cert-file={self.files}/client-copier.crt", f"--source-key-file={self.files}/client-copier.key"]
            return ["--bootstrap-server", self.with_certificates, *tls, *identity]
        user = [f"--sasl-mechanism={login}", "--username=copier", f"--password-file={self.files / password}"]
        return ["--bootstrap-server", self.with_sasl, *tls, *user]


def acl(user: str, operation: str, kind: str, name: str, permission: str = "ALLOW", host: str = "*") -> list[Any]:
    return [kind, name, "LITERAL", f"User:{user}", host, operation, permission]


def add_acls(apache: Apache, *acls: list[Any]) -> None:
    admin = admin_client(apache.kafka, sasl())
    for added in admin.create_acls([AclBinding(*one) for one in acls]).values():
        added.result()
    apache.server.until(lambda: has_acl(apache.kafka, acls[-1]), "the broker knows the ACLs")


def has_acl(kafka: str, wanted: list[Any]) -> bool:
    admin = admin_client(kafka, sasl())
    return bool(admin.describe_acls(AclBindingFilter(*wanted)).result())


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    files, with_sasl, with_certificates = tmp_path_factory.mktemp("files"), reserve_address(), reserve_address()
    geminga("tls", "issue", files, "--host", "127.0.0.1")
    geminga("tls", "issue", files, "--client", "copier")
    geminga("tls", "issue", files / "other")
    (files / "store.pem").write_text((files / "broker.key").read_text() + "\n" + (files / "broker.crt").read_text())
    (files / "password").write_text(PASSWORD)
    (files / "wrong").write_text(f"not {PASSWORD}")
    more = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,QUORUM:PLAINTEXT,LOGIN:SASL_SSL,MUTUAL:SSL",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": files / "store.pem",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": files / "ca.crt",
        "ssl.principal.mapping.rules": "RULE:^.*$/copier/",
        "listener.name.mutual.ssl.client.auth": "required",
        "listener.name.login.scram-sha-256.connections.max.reauth.ms": SESSION_MS,
        "listener.name.login.sasl.enabled.mechanisms": ",".join(PASSWORD_MECHANISMS),
        "listener.name.login.plain.sasl.jaas.config": f'{MODULES}.plain.PlainLoginModule required user_copier="{PASSWORD}";',
        "listener.name.login.scram-sha-256.sasl.jaas.config": f"{MODULES}.scram.ScramLoginModule required;",
        "listener.name.login.scram-sha-512.sasl.jaas.config": f"{MODULES}.scram.ScramLoginModule required;",
    }
    listeners = f"LOGIN://{with_sasl},MUTUAL://{with_certificates}"
    with apache_kafka(tmp_path_factory.mktemp("apache"), ROOT_PASSWORD, listeners=listeners, more=more) as apache:
        admin = admin_client(apache.kafka, sasl())
        for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
            password = UserScramCredentialUpsertion("copier", ScramCredentialInfo(mechanism, 4096), PASSWORD.encode())
            admin.alter_user_scram_credentials([password])["copier"].result()
        on_topics = [acl("copier", operation, "TOPIC", "*") for operation in ("READ", "DESCRIBE_CONFIGS")]
        add_acls(apache, *on_topics, acl("copier", "DESCRIBE", "GROUP", "*"), acl("copier", "DESCRIBE", "BROKER", "kafka-cluster"))
        yield Secured(apache, with_sasl, with_certificates, files)


@pytest.fixture(scope="module")
def new(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WithUsers]:
    with with_users(tmp_path_factory.mktemp("users")) as started:
        yield started


@pytest.fixture
def mirror(old: Secured, new: WithUsers, topic: str) -> Mirror:
    made = Mirror(topic, old.apache, new.kafka, ["--server", new.url, "--token-file", new.directory / "data/admin-token"], sasl())
    made.add_topic(topic)
    made.source.write(topic, rows(0, 5))
    return made


@pytest.mark.parametrize("login", [*PASSWORD_MECHANISMS, "certificate"])
def test_a_mirror_logs_in_and_shows_no_secret(mirror: Mirror, old: Secured, new: WithUsers, topic: str, login: str) -> None:
    mirror("create", *old.flags(login), "--topics", topic, "--skip-acls")
    mirror.compare(topic)
    mirror("update", "--bandwidth", "10MiB")
    mirror.source.write(topic, rows(5, 10))
    mirror.compare(topic)
    shown = f"{mirror('status')} {mirror('check')} {(new.directory / 'server.err').read_text()}"
    assert PASSWORD not in shown and (old.files / "client-copier.key").read_text().splitlines()[2] not in shown


def test_a_mirror_logs_in_again_before_its_session_ends(mirror: Mirror, old: Secured, new: WithUsers, topic: str) -> None:
    mirror("create", *old.flags("SCRAM-SHA-256"), "--topics", topic, "--skip-acls")
    deadline, count = time.monotonic() + 3 * SESSION_MS / 1_000, 5
    while time.monotonic() < deadline:
        mirror.source.write(topic, rows(count, count := count + 1))
        mirror.compare(topic)
    log = (new.directory / "server.err").read_text().splitlines()
    assert not [line for line in log if topic in line and "copying was interrupted" in line]


def test_a_check_names_users_and_entries_and_what_its_user_cannot_see(mirror: Mirror, old: Secured, topic: str) -> None:
    everyone = [acl("*", "READ", "TOPIC", topic), acl("outsider", "READ", "TOPIC", topic, "DENY", "192.0.2.1")]
    add_acls(old.apache, *everyone, acl("CN=shop", "WRITE", "TOPIC", topic), acl("shop", "WRITE", "TOPIC", f"{topic}-later"))
    problems = mirror.problems(*old.flags("PLAIN"), "--topics", f"{topic}*")
    assert "DENY" in problems[f"acl User:* on {topic}"] and "no topic matches" in problems[f"acl User:shop on {topic}-later"]
    assert "host" in problems[f"acl DENY User:outsider on {topic}"]
    assert f"acl User:CN=shop on {topic}" not in problems and "user user:root" not in problems
    assert all("DescribeConfigs on the cluster" in problems[hidden] for hidden in ("config brokers", "quota *"))

    admin = admin_client(old.apache.kafka, sasl())
    password = UserScramCredentialUpsertion("idle@shop", ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096), b"secret")
    admin.alter_user_scram_credentials([password])["idle@shop"].result()
    mirror.until(lambda: "user user:idle" in str(mirror.problems(*old.flags("PLAIN"), "--topics", topic)), "a user without ACLs is named")


def test_a_wrong_password_or_ca_creates_no_mirror(mirror: Mirror, old: Secured, topic: str) -> None:
    for flags, cause in (
        (old.flags("SCRAM-SHA-512", password="wrong"), "password"),
        (old.flags("PLAIN", password="wrong"), "password"),
        (old.flags("PLAIN", ca="other/ca.crt"), "certificate"),
    ):
        refused = mirror.run("create", *flags, "--topics", topic)
        assert refused.status == 4 and cause in refused.err.replace(topic, "") and PASSWORD not in refused.text, refused.text
    assert topic not in "".join(run(mirror.command("mirror", "ls")).lines())


def test_acls_follow_and_a_denied_user_gains_nothing(mirror: Mirror, old: Secured, new: WithUsers, topic: str) -> None:
    reads, joins = acl("billing", "READ", "TOPIC", topic), acl("billing", "READ", "GROUP", "reader")
    limited, denial = acl("banned", "ALL", "TOPIC", topic), acl("banned", "READ", "TOPIC", topic, "DENY")
    add_acls(old.apache, joins, limited, denial, reads)
    mirror.source.commit("billing", topic, {0: 2})
    flags = [*old.flags("SCRAM-SHA-512"), "--topics", topic]
    problems = mirror("check", *flags)["problems"]
    assert not any(problem["kind"] == "acl" and "banned" in problem["name"] for problem in problems), problems
    assert any(problem["kind"] == "user" and "billing" in problem["name"] for problem in problems), problems

    for user in ("billing", "banned"):
        new.set_user(user, "as-before")
    mirror("create", *flags)
    mirror.compare(topic)
    mirror.until(lambda: all(has_acl(new.kafka, one) for one in (reads, joins, limited)), "the ACLs are copied")
    assert has_acl(new.kafka, denial)
    assert mirror("release", "billing")[0]["offset"] == 2
    assert Client(new.kafka, sasl("billing", "as-before")).read(topic) == mirror.source.read(topic)

    admin = admin_client(old.apache.kafka, sasl())
    for deleted in admin.delete_acls([AclBindingFilter(*one) for one in (reads, limited, denial)]).values():
        deleted.result()
    mirror.until(lambda: not has_acl(new.kafka, denial), "the DENY entry is removed")
    assert not has_acl(new.kafka, reads) and not has_acl(new.kafka, limited)


def test_a_group_that_kafka_hides_holds_up_no_other_group(mirror: Mirror, old: Secured, topic: str) -> None:
    hides = acl("copier", "DESCRIBE", "GROUP", "hidden", "DENY")
    for group in ("hidden", "shown"):
        mirror.source.commit(group, topic, {0: 2})
    add_acls(old.apache, hides)
    try:
        mirror("create", *old.flags("PLAIN"), "--topics", topic, "--skip-acls")
        mirror.compare(topic)
        mirror.until(lambda: "group hidden:" in str(mirror.status()["error"]), "a round names the group")
        mirror.target.commit("new", topic, {0: 1})
        for group in ("hidden", "shown"):
            assert run(mirror.command("sub", "describe", topic, group)).status == 0
        assert "GROUP_AUTHORIZATION_FAILED" in mirror.run("release", "hidden").err
        mirror("promote", "--quiet-for", 0, status=NOT_READY)
    finally:
        admin = admin_client(old.apache.kafka, sasl())
        [deleted] = admin.delete_acls([AclBindingFilter(*hides)]).values()
        deleted.result()
    mirror.until(lambda: mirror.status()["state"] == "copying", "the group is copied")
    assert mirror("release", "hidden")[0]["offset"] == 2
