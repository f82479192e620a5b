"""Addresses, TLS, tokens, namespaces, other protocols, what is left out, and the manual's examples."""

import re
from contextlib import closing

import confluent_kafka

from balancer import balanced
from clients import SOON
from machine import HERE
from scenario import GEMINGA, GUARDED, Test, refused, scenario

# Python's client only logs why it got no route.
NO_ROUTE = "|failed to fetch topic"


@scenario("standalone")
def with_default_tls_settings_all_traffic_stays_on_the_load_balancer(test: Test) -> None:
    """Java speaks TLS and Python plain text. In the cluster every scenario runs behind a load balancer."""
    balancer, body = test.cleanup.enter_context(balanced([test.server.endpoints])), "x" * 100_000
    test.producer(endpoints=balancer.address).send(body)
    assert test.push(endpoints=balancer.address).next().body == body
    assert balancer.forwarded_bytes > 2 * len(body)


@scenario("standalone")
def a_push_consumer_that_repeats_a_receive_gets_the_messages_of_the_lost_answer(test: Test) -> None:
    """Java's client repeats an attempt id only after a timeout."""
    if test.library.language == "python":
        balancer = test.cleanup.enter_context(balanced([test.server.endpoints]))
        balancer.cut_at = b"lost on its way"
        test.producer().send("lost on its way")
        message = test.push(endpoints=balancer.address).next(within=45)  # less than the lease
        assert (message.body, message.attempt) == ("lost on its way", 1) and not balancer.cut_at, message


def _token(test: Test, role: str) -> str:
    user = f"user:{test.library.language}-{role}-{abs(hash(test.name))}"
    test.geminga("grant", "add", user, role, f"public/default/{test.name}")
    return test.geminga("token", "create", user)[0]


@scenario(*GUARDED, group=None)
def the_access_key_is_a_token_and_its_grants_apply(test: Test) -> None:
    publishes, consumes = _token(test, "publish"), _token(test, "consume")
    producer = test.producer(token=publishes)
    producer.send("normal")
    producer.commit(producer.send("half", half=True))
    with refused("40300"):
        test.producer(token=consumes).send("forbidden")
    with refused("40300"):
        test.simple(token=publishes).receive()
    test.simple(token=consumes).expect("normal", "half")
    consumer = test.push(token=consumes)
    producer.send("pushed")
    consumer.answer(consumer.next())
    test.backlog_empties()


@scenario("guarded")
def a_key_pair_is_verified_and_its_user_works_in_its_home_namespace(test: Test) -> None:
    tenant, key = f"keys-{test.library.language}", f"AK{test.library.language}"
    test.geminga("tenant", "create", tenant)
    test.geminga("namespace", "create", f"{tenant}/eu")
    test.geminga("topic", "create", f"{tenant}/eu/{test.name}")
    test.geminga("user", "set", f"{tenant}/app", "--login-name", key, "--home", f"{tenant}/eu", "--secret-key-file", "-", given="as before")
    test.geminga("grant", "add", f"user:{tenant}/app", "manage", tenant)
    with refused("40100" + NO_ROUTE):
        test.producer(token=key, secret="wrong").send("refused")
    test.producer(token=key, secret="as before").send("signed")
    test.simple(token=key, secret="as before").expect("signed")
    assert test.stored() == []


@scenario(*GUARDED)
def a_grant_on_one_group_lets_its_consumer_create_it(test: Test) -> None:
    user, producer = f"user:{test.library.language}-later", test.producer(token=_token(test, "publish"))
    test.geminga("grant", "add", user, "consume", f"public/default/{test.name}:later")
    producer.send("old")
    test.simple(group="later", token=test.geminga("token", "create", user)[0]).expect("old")


@scenario(*GUARDED)
def a_client_without_a_valid_token_is_refused(test: Test) -> None:
    for credentials in ({}, {"token": "wrong"}, {"token": _token(test, "publish"), "tls": False}):
        with refused("40100" + NO_ROUTE):
            test.producer(**credentials).send("refused")
    assert test.stored() == []


@scenario(*GEMINGA)
def namespaces_keep_topics_of_one_name_apart(test: Test) -> None:
    short = f"shop-{test.library.language}"
    test.geminga("tenant", "create", short)
    namespaces = {short: f"public/{short}", f"{short}/eu": f"{short}/eu"}
    for given, full in namespaces.items():
        test.geminga("namespace", "create", full)
        test.geminga("topic", "create", f"{full}/{test.name}")
        test.producer(namespace=given).send(full)
    for given, full in namespaces.items():
        test.simple(namespace=given).expect(full)
        assert test.geminga("consume", f"{full}/{test.name}", "--reader", "--from", "earliest", "--count", 1) == [full]
    assert test.stored() == []


@scenario("cluster")
def a_cluster_creates_no_missing_topic(test: Test) -> None:
    with refused("40402" + NO_ROUTE):
        test.producer(topic=f"{test.name}-missing").send("refused")


@scenario(*GEMINGA)
def native_and_kafka_clients_read_the_same_copy(test: Test) -> None:
    sent = test.producer().send("order", tag="paid", group="customer-7", properties={"region": "eu"})
    headers = {"geminga-subject": "paid", "rocketmq-id": sent.id, "region": "eu"}
    [native] = test.stored()
    assert (native["key"], native["value"]) == ("customer-7", "order") and headers.items() <= native["headers"].items(), native
    with closing(confluent_kafka.Consumer({"bootstrap.servers": test.server.kafka, "group.id": "unused"})) as kafka:
        kafka.assign([confluent_kafka.TopicPartition(test.name, native["segment"], native["offset"])])
        record = kafka.poll(SOON)
    assert record and (record.key(), record.value()) == (b"customer-7", b"order"), record
    assert ("rocketmq-id", sent.id.encode()) in (record.headers() or [])


@scenario(*GEMINGA)
def a_native_message_has_its_place_as_id_and_the_group_is_its_subscription(test: Test) -> None:
    test.geminga("produce", test.name, "--segment", 2, "--subject", "paid", "-H", "region=eu", given="first\nsecond\n")
    consumer = test.simple()
    [got] = consumer.take(1)
    assert got.id.endswith(f"{test.name}:2:0") and (got.body, got.tag, got.properties) == ("first", "paid", {"region": "eu"}), got
    consumer.ack(got)
    assert test.geminga("consume", test.name, "-s", test.name, "--count", 1) == ["second"]
    test.backlog_empties()


@scenario("standalone")
def lite_messages_and_pull_calls_are_refused(test: Test) -> None:
    with refused("not match with .*accept message types"):
        test.producer().send("refused", lite="session-7")
    if test.library.language == "python":
        answer = test.driver.call("pull", endpoints=test.server.endpoints)
        assert answer["code"] == 50100 and "consumer" in answer["message"], answer


@scenario("standalone", "reference", group=None, is_long=True)
def the_example_of_the_manual_runs(test: Test) -> None:
    language = test.library.language
    if language == "java":
        code = (HERE / "../../examples/rocketmq/transactional/Example.java").read_text()
    else:
        [code] = re.findall(f"```{language}\n(.*?)```", (HERE / "../../docs/clients/rocketmq.md").read_text(), re.DOTALL)
    assert code.count('"localhost:8650"') == 1
    program = test.library.directory / {"java": "Example.java", "python": "example.py"}[language]
    program.write_text(code.replace("localhost:8650", test.server.endpoints).replace('"orders"', f'"{test.name}"'))
    test.library.given.add(test.server.endpoints)
    with test.library.start(program) as process:
        try:
            assert process.communicate(timeout=5 * SOON)[0].splitlines()[-1:] == ["order 7"]
        finally:
            process.kill()
