"""Passwords with librdkafka: mechanisms, rotation, login names and failed logins."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from typing import Any

import pytest
from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

from access import PASSWORD_MECHANISMS
from logins import WithUsers, admin_client, sasl, with_users
from machine import TIMEOUT
from records import Client, Row


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WithUsers]:
    with with_users(tmp_path_factory.mktemp("users")) as started:
        yield started


def logs_in(users: WithUsers, name: str, password: str, mechanism: str) -> bool:
    errors: list[KafkaError] = []
    settings: dict[str, Any] = {"bootstrap.servers": users.kafka, "log_level": 0, "error_cb": errors.append}
    client = AdminClient(settings | sasl(name, password, mechanism))
    deadline = time.monotonic() + TIMEOUT
    while not any("the user or the password is wrong" in error.str() for error in errors):
        try:
            return bool(client.list_topics(timeout=1).brokers)
        except KafkaException:
            assert time.monotonic() < deadline, errors
            client.poll(0)
    return False


@pytest.mark.parametrize("mechanism", PASSWORD_MECHANISMS)
def test_both_passwords_and_a_token_work_until_the_rotation_ends(users: WithUsers, topic: str, mechanism: str) -> None:
    users.set_user(topic, "old, wörd")
    [token] = users.geminga("token", "create", f"user:{topic}")
    users.set_user(topic, "new", "--keep-old")
    assert [logs_in(users, topic, secret, mechanism) for secret in ("old, wörd", "new", token)] == [True] * 3
    users.set_user(topic, "new")
    assert [logs_in(users, topic, secret, mechanism) for secret in ("old, wörd", "new", token)] == [False, True, True]
    assert not logs_in(users, "nobody", "new", mechanism)


def test_a_tenant_s_user_keeps_its_bare_name_for_logins_passwords_and_acls(users: WithUsers) -> None:
    for line in (
        "tenant create acme",
        "namespace create acme/prod",
        "topic create acme/prod/orders",
        "grant add user:acme/boss admin acme",
    ):
        users.geminga(*line.split())
    users.geminga("user", "set", "acme/shop", "--login-name", "shop", "--home", "acme/prod")
    users.set_user("acme/boss", "word", "--home", "acme/prod")
    boss, info = admin_client(users.kafka, sasl("acme/boss", "word")), ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096)
    altered = boss.alter_user_scram_credentials([UserScramCredentialUpsertion(name, info, b"its-own") for name in ("shop", "root")])
    altered["shop"].result()
    with pytest.raises(KafkaException, match="CLUSTER_AUTHORIZATION_FAILED"):
        altered["root"].result()
    acl = (ResourceType.TOPIC, "orders", ResourcePatternType.LITERAL, "User:shop", "*", AclOperation.WRITE, AclPermissionType.ALLOW)
    [created] = boss.create_acls([AclBinding(*acl)]).values()
    created.result()
    assert boss.describe_acls(AclBindingFilter(*acl)).result() == [AclBinding(*acl)]
    for mechanism in ("SCRAM-SHA-512", "PLAIN"):
        Client(users.kafka, sasl("shop", "its-own", mechanism)).write("orders", [Row("key", mechanism)])
    assert users.geminga("consume", "acme/prod/orders", "--reader", "--from", "earliest", "--count", "2") == ["SCRAM-SHA-512", "PLAIN"]


def test_wrong_passwords_from_the_same_address_do_not_lock_a_user_out(users: WithUsers, topic: str) -> None:
    users.set_user(topic, "right")
    with ThreadPoolExecutor(10) as pool:
        guesses = [pool.submit(logs_in, users, topic, f"guess {number}", "PLAIN") for number in range(30)]
        next(as_completed(guesses))
        assert all(logs_in(users, topic, "right", mechanism) for mechanism in PASSWORD_MECHANISMS)
        assert not any(guess.result() for guess in guesses)
