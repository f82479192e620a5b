"""Follows docs/clients/kafka-migration.md with SCRAM and ACLs, and compares the answers about users with Apache Kafka's."""

import re
import shlex
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaException
from confluent_kafka.admin import ScramCredentialInfo, ScramMechanism, UserScramCredentialDeletion, UserScramCredentialUpsertion

import java
from apache import Apache, apache_kafka
from logins import ROOT_PASSWORD, WithUsers, admin_client, sasl, with_users
from machine import HERE, TIMEOUT, run, running
from records import Client, Row

ROOT = java.scram_login("root", ROOT_PASSWORD)
PAGE = (HERE / "../../docs/clients/kafka-migration.md").read_text()


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Apache]:
    with apache_kafka(tmp_path_factory.mktemp("apache"), ROOT_PASSWORD) as started:
        yield started


@pytest.fixture(scope="module")
def new(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WithUsers]:
    with with_users(tmp_path_factory.mktemp("users")) as started:
        yield started


def block(text: str, language: str) -> str:
    [found] = re.findall(f"```{language}\n(.*?)```", text, re.DOTALL)
    assert ":9092" not in found, "an address is not this test's"
    return str(found)


def create_users_and_acls(kafka: str, admin: Path) -> None:
    section = PAGE.partition("## Users and ACLs")[2].replace("geminga.example:9092", kafka).replace("admin.properties", str(admin))
    for program, *arguments in map(shlex.split, block(section, "sh").splitlines()):
        run([*java.command(program.removeprefix("kafka-").removesuffix(".sh")), *arguments]).lines()


def bill_one_order(kafka: str) -> None:
    """The application. Only the address differs between its runs."""
    login = sasl("billing", "as-before")
    with closing(Consumer({"bootstrap.servers": kafka, "group.id": "billing", "auto.offset.reset": "earliest", **login})) as consumer:
        consumer.subscribe(["orders"])
        order = consumer.poll(TIMEOUT)
        assert order and not order.error(), order and order.error()
        Client(kafka, login).write("invoices", [Row("key", f"for {(order.value() or b'').decode()}")])
        consumer.commit(message=order, asynchronous=False)
    with pytest.raises(AssertionError, match="TOPIC_AUTHORIZATION_FAILED"):
        Client(kafka, login).write("orders", [Row("key", "forbidden")])


@pytest.mark.timeout(1200)
def test_an_application_moves_by_changing_only_its_address(old: Apache, new: WithUsers, tmp_path: Path) -> None:
    source, target = Client(old.kafka, sasl()), Client(new.kafka, sasl())
    admin = java.properties(tmp_path / "admin.properties", ROOT)
    for topic in ("orders", "invoices"):
        source.create(topic, 1)
    create_users_and_acls(old.kafka, admin)
    source.write("orders", [Row("key", "the first")])
    bill_one_order(old.kafka)

    create_users_and_acls(new.kafka, admin)
    new.set_user("copier", "word")
    new.geminga("grant", "add", "user:copier", "manage", "public/default")
    new.geminga("grant", "add", "user:copier", "consume", "public/default/group/*")
    settings = (HERE / "../../examples/kafka/mm2.properties").read_text()
    settings = settings.replace("kafka.example:9092", old.kafka).replace("geminga.example:9092", new.kafka)
    for side, login in (("kafka", ROOT), ("geminga", java.scram_login("copier", "word"))):
        settings += "".join(f"{side}.{name} = {value}\n" for name, value in login.items())
    (tmp_path / "mm2.properties").write_text(settings)
    command = [*java.jvm("applications"), "org.apache.kafka.connect.mirror.MirrorMaker", str(tmp_path / "mm2.properties")]
    with running(command, tmp_path / "copier") as copier:
        copier.until(lambda: {"orders", "invoices"} <= target.topics(), "the topics exist", limit=300)
        copier.until(lambda: target.committed("billing", "orders") == target.ends("invoices") == {0: 1}, "all is copied", limit=300)
        copier.stop()

    target.write("orders", [Row("key", "the second")])
    bill_one_order(new.kafka)
    assert [row.value for row in target.read("invoices")[0]] == ["for the first", "for the second"]


def outcome(answer: Future[Any]) -> object:
    try:
        found = answer.result()
    except KafkaException as error:
        return error.args[0].name()
    return found and sorted((info.mechanism.name, info.iterations) for info in found.scram_credential_infos)


@pytest.mark.timeout(600)
def test_credentials_are_altered_and_described_as_on_kafka(old: Apache, new: WithUsers, tmp_path: Path) -> None:
    theirs, ours = admin_client(old.kafka, sasl()), admin_client(new.kafka, sasl())
    short, long = ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512

    def upsertion(mechanism: ScramMechanism, iterations: int) -> UserScramCredentialUpsertion:
        return UserScramCredentialUpsertion("ann", ScramCredentialInfo(mechanism, iterations), b"word")

    def are_described_alike() -> bool:
        answers: list[Any] = [admin.describe_user_scram_credentials(["ann"]) for admin in (theirs, ours)]
        return outcome(answers[0]["ann"]) == outcome(answers[1]["ann"])

    steps: list[list[Any]] = [
        [UserScramCredentialDeletion("ann", short)],
        [upsertion(short, 4095)],
        [upsertion(short, 16385)],
        [upsertion(short, 4096), upsertion(short, 8192)],
        [upsertion(short, 16384)],
        [upsertion(long, 4096)],
        [upsertion(long, 8192)],
        [UserScramCredentialDeletion("ann", short)],
    ]
    for number, step in enumerate(steps):
        expected, got = (outcome(admin.alter_user_scram_credentials(step)["ann"]) for admin in (theirs, ours))
        assert got == expected, number
        old.server.until(are_described_alike, f"both describe the same after step {number}")
    login = java.properties(tmp_path / "admin.properties", ROOT)
    describe = ("--command-config", login, "--describe", "--entity-type", "users", "--entity-name", "ann")
    assert java.Tools(new.kafka)("configs", *describe) == java.Tools(old.kafka)("configs", *describe)


def test_a_password_for_both_mechanisms_is_deleted_only_as_a_whole(new: WithUsers) -> None:
    new.set_user("bob", "word")
    admin: Any = admin_client(new.kafka, sasl())
    both = [UserScramCredentialDeletion("bob", one) for one in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512)]
    for deletion in both:
        assert outcome(admin.alter_user_scram_credentials([deletion])["bob"]) == "UNACCEPTABLE_CREDENTIAL"
    assert admin_client(new.kafka, sasl("bob", "word", "PLAIN")).list_topics(timeout=TIMEOUT).brokers
    admin.alter_user_scram_credentials(both)["bob"].result()
    assert outcome(admin.describe_user_scram_credentials(["bob"])["bob"]) == "RESOURCE_NOT_FOUND"
