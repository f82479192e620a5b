"""Normal, delayed, priority and transactional messages."""

import time
import zlib

from scenario import EVERYWHERE, GEMINGA, Test, numbers, refused, scenario
from servers import Group


@scenario(*EVERYWHERE)
def a_message_keeps_its_id_tag_keys_and_properties(test: Test) -> None:
    sent = test.producer().send("größer", tag="paid", keys=["k1", "k2"], properties={"region": "eu"})
    [got] = test.simple().expect("größer")
    assert (got.id, got.tag, got.keys, got.group, got.attempt) == (sent.id, "paid", ["k1", "k2"], None, 1), got
    assert {name: value for name, value in got.properties.items() if not name.startswith("__")} == {"region": "eu"}, got
    test.backlog_empties()


@scenario(*EVERYWHERE)
def the_server_allows_bodies_of_4_mib(test: Test) -> None:
    producer, body = test.producer(), "x" * (4 << 20)
    producer.send(body)
    with refused("exceeds the threshold"):
        producer.send(body + "x")
    test.simple().expect(body)


@scenario(*GEMINGA)
def a_body_whose_crc32_begins_with_zero_is_not_corrupt(test: Test) -> None:
    body = next(text for text in numbers(1_000) if zlib.crc32(text.encode()) < 1 << 28)
    test.producer().send(body)
    assert test.push().next().body == body


@scenario(*EVERYWHERE, is_long=True)
def a_delayed_message_is_not_early_and_holds_no_other_up(test: Test) -> None:
    producer, consumer = test.producer(), test.simple()
    due = int(time.time()) + 8
    producer.send("tomorrow", due=due + 80_000)
    producer.send("soon", due=due)
    producer.send("now")
    arrivals = {message.body: message.arrived for message in consumer.expect("now", "soon")}
    assert arrivals["soon"] >= due - (0 if test.server.admin else 1), (arrivals, due)  # RocketMQ's timer has slots of a second


@scenario(*EVERYWHERE, is_long=True)
def a_recalled_message_is_never_delivered(test: Test) -> None:
    producer, consumer = test.producer(), test.simple()
    due = int(time.time()) + 20
    recalled = producer.send("recalled", due=due)
    for _ in range(2):
        assert producer.recall(recalled.handle) == recalled.id
    producer.send("kept", due=due + 1)
    consumer.expect("kept")
    test.backlog_empties()


@scenario(*EVERYWHERE, group=None, is_long=True)
def new_groups_get_the_delayed_messages_that_were_not_recalled(test: Test) -> None:
    producer, due = test.producer(), int(time.time()) + 20
    producer.recall(producer.send("recalled", due=due).handle)
    producer.send("kept", due=due + 1)
    test.simple().expect("kept")
    test.simple(group=f"{test.name}-inspect").expect("kept")


@scenario(*GEMINGA)
def a_recall_handle_works_only_on_its_own_topic(test: Test) -> None:
    other = f"{test.name}-other"
    test.geminga("topic", "create", other, "--segments", 4)
    test.geminga("sub", "create", other, "work", "--type", "shared")
    producer, due = test.producer(), int(time.time()) + 3_600
    producer.send("later", due=due)
    for handle in ("no-handle", test.producer(topic=other).send("later", due=due).handle):
        with refused("40000"):
            producer.recall(handle)


@scenario(*GEMINGA, group=None)
def higher_priorities_come_first(test: Test) -> None:
    topic = f"{test.name}-one-segment"
    test.geminga("topic", "create", topic, "--segments", 1)
    producer = test.producer(topic=topic)
    for priority in (1, 9, 0, 5):
        producer.send(str(priority), priority=priority)
    consumer = test.simple(topic=topic)
    assert [consumer.take(1)[0].body for _ in range(4)] == ["9", "5", "1", "0"]


@scenario(*EVERYWHERE)
def only_a_committed_half_message_is_delivered_and_an_undecided_one_holds_none_up(test: Test) -> None:
    producer, consumer = test.producer(), test.simple()
    committed, rolled_back = producer.send("committed", half=True, tag="paid"), producer.send("rolled back", half=True)
    producer.send("normal")
    consumer.expect("normal")
    producer.rollback(rolled_back)
    producer.commit(committed)
    [got] = consumer.expect("committed")
    assert (got.id, got.tag) == (committed.id, "paid"), got


@scenario(*GEMINGA)
def the_first_decision_about_a_half_message_holds(test: Test) -> None:
    producer = test.producer()
    committed, rolled_back = producer.send("committed", half=True), producer.send("rolled back", half=True)
    for _ in range(2):
        producer.commit(committed)
        producer.rollback(rolled_back)
    with refused("HALF_ROLLED_BACK"):
        producer.commit(rolled_back)
    with refused("HALF_COMMITTED"):
        producer.rollback(committed)
    assert [message["value"] for message in test.stored()] == ["committed"]


@scenario(*EVERYWHERE, is_long=True)
def another_producer_is_asked_about_the_half_messages_of_a_killed_one(test: Test) -> None:
    killed = test.producer(driver=test.second_process())
    sent = {decision: killed.send(decision, half=True, properties={"order": "7"}).id for decision in ("ROLLBACK", "COMMIT")}
    killed.driver.kill()
    successor, open_ones = test.producer(), set(sent)
    while open_ones:
        asked = successor.next()
        assert (asked.id, asked.properties["order"]) == (sent[asked.body], "7"), asked
        successor.answer(asked, asked.body)
        open_ones.discard(asked.body)
    test.simple().expect("COMMIT")


@scenario("cluster", "reference", group=Group(segments=1), is_long=True)
def a_checker_that_does_not_know_is_asked_again(test: Test) -> None:
    producer, consumer = test.producer(), test.simple()
    producer.send("half", half=True)
    producer.answer(producer.next(), "UNKNOWN")
    again = producer.next()
    assert consumer.receive() == []
    producer.answer(again, "COMMIT")
    consumer.expect("half")
