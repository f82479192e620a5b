"""Simple and push consumers: order, filters, invisible durations, retries and dead letters."""

import time

from clients import Message
from scenario import EVERYWHERE, GEMINGA, Test, numbers, refused, retried, scenario
from servers import Group


@scenario(*EVERYWHERE)
def a_push_consumer_gets_each_message_once(test: Test) -> None:
    """Python's gets none unless each answer has a delivery timestamp."""
    producer, consumer = test.producer(), test.push()
    consumer.always("SUCCESS")
    for body in numbers(40):
        producer.send(body)
    assert sorted((consumer.next().body for _ in range(40)), key=int) == numbers(40)
    test.backlog_empties()
    assert consumer.callbacks.empty()


@scenario(*EVERYWHERE, group=None)
def every_group_of_a_young_topic_starts_at_its_first_message(test: Test) -> None:
    """Several in each queue, because RocketMQ's latest position is before a queue's last message."""
    producer = test.producer()
    for body in numbers(12):
        producer.send(body)
    test.simple().expect(*numbers(12))
    test.simple(group=f"{test.name}-inspect").expect(*numbers(12))
    if test.server.admin:
        created = test.json("sub", "describe", test.name, test.name)
        assert (created["type"], created["attempts_max"]) == ("shared", 17), created


@scenario(*GEMINGA, is_long=True)
def a_consumer_may_hold_the_messages_of_more_than_1000_receives(test: Test) -> None:
    topic, count = f"{test.name}-one-segment", 1_010
    test.geminga("topic", "create", topic, "--segments", 1)
    test.geminga("produce", topic, given="\n".join(numbers(count)))
    consumer = test.simple(topic=topic)
    assert sorted((consumer.take(1, invisible=900)[0].body for _ in range(count)), key=int) == numbers(count)


@scenario(*EVERYWHERE, group=Group(fifo=True))
def push_consumers_keep_each_message_groups_order_through_a_retry(test: Test) -> None:
    producer, first, second = test.producer(), test.push(), test.push()
    second.callbacks = first.callbacks
    for body in numbers(6):
        for group in "abc":
            producer.send(body, group=group)
    seen: dict[str | None, list[str]] = {group: [] for group in "abc"}
    for _ in range(19):
        message = first.next()
        seen[message.group].append(message.body)
        first.answer(message, "FAILURE" if (message.group, seen["b"]) == ("b", ["0", "1", "2"]) else "SUCCESS")
    assert seen == {"a": numbers(6), "b": ["0", "1", "2", "2", "3", "4", "5"], "c": numbers(6)}, seen
    test.backlog_empties()


@scenario(*EVERYWHERE, group=Group(fifo=True))
def a_message_group_waits_for_the_simple_consumer_that_holds_it(test: Test) -> None:
    _second_waits_for_first(test, test.name)


@scenario(*GEMINGA, group=Group(fifo=True))
def a_fifo_group_keeps_its_order_on_a_further_topic(test: Test) -> None:
    topic = f"{test.name}-further"
    test.geminga("topic", "create", topic)
    _second_waits_for_first(test, topic)


@scenario(*GEMINGA, group=None)
def a_group_that_consumers_create_keeps_the_order_of_fifo_messages(test: Test) -> None:
    _second_waits_for_first(test, test.name)


def _second_waits_for_first(test: Test, topic: str) -> None:
    producer, holder, other = test.producer(topic=topic), test.simple(topic=topic), test.simple(topic=topic)
    producer.send("first", group="a")
    [held] = holder.take(1)
    producer.send("second", group="a")
    other.expect()
    holder.ack(held)
    other.expect("second")


@scenario(*EVERYWHERE, group=Group(fifo=True, attempts=2))
def a_fifo_push_consumer_forwards_a_failing_message_and_goes_on(test: Test) -> None:
    producer, consumer = test.producer(), test.push()
    for body in ("poison", "next"):
        producer.send(body, group="a")
    for body, result in (("poison", "FAILURE"), ("poison", "FAILURE"), ("next", "SUCCESS")):
        message = consumer.next()
        assert message.body == body, message
        consumer.answer(message, result)
    _dead_letter(test, "poison")


@scenario(*EVERYWHERE, group=Group(attempts=3))
def a_failing_message_is_retried_and_then_a_dead_letter(test: Test) -> None:
    sent = test.producer().send("poison", tag="paid")
    consumer = test.push()
    for attempt in (1, 2, 3):
        message = consumer.next(within=45)  # less than the lease: the failure releases it
        assert (message.id, message.attempt) == (sent.id, attempt), message
        consumer.answer(message, "FAILURE")
    letter = _dead_letter(test, "poison")
    assert (letter.id, letter.tag) == (sent.id, "paid"), letter


@scenario(*GEMINGA, group=None, is_long=True)
def a_push_consumer_with_default_settings_gets_a_failed_message_again_after_10_s(test: Test) -> None:
    """On a busy machine its start may take longer than the clients' default timeout."""
    sent, consumer = test.producer().send("order"), retried(lambda: test.push(timeout=3))
    first = consumer.next()
    failed = time.time()
    consumer.answer(first, "FAILURE")
    second = consumer.next(within=45)  # less than the lease: the failure releases it
    assert (second.id, second.attempt) == (sent.id, 2) and second.arrived >= failed + 10, (second, failed)
    consumer.answer(second)
    test.backlog_empties()


@scenario(*GEMINGA, group=None)
def a_group_that_its_consumer_created_dead_letters_what_is_never_acknowledged(test: Test) -> None:
    consumer = test.simple()
    consumer.expect()
    test.geminga("sub", "update", test.name, test.name, "--attempts-max", 2)
    test.geminga("produce", test.name, "--segment", 0, given="ignored\n")
    assert [consumer.take(1, invisible=1)[0].attempt for _ in range(2)] == [1, 2]
    consumer.expect()
    _dead_letter(test, "ignored")


def _dead_letter(test: Test, body: str) -> Message:
    test.backlog_empties()
    return test.simple(topic=f"%DLQ%{test.name}", group=f"{test.name}-inspect").expect(body)[0]


@scenario(*EVERYWHERE, is_long=True)
def a_message_returns_after_its_invisible_duration_which_can_be_changed(test: Test) -> None:
    producer, consumer = test.producer(), test.simple()
    producer.send("extended")
    [extended] = consumer.take(1, invisible=10)
    consumer.change(extended, 600)
    producer.send("shortened")
    consumer.change(consumer.take(1, invisible=600)[0], 12)
    asked = time.time()
    producer.send("left")
    assert consumer.take(1, invisible=10)[0].body == "left"
    returned = [consumer.take(1)[0] for _ in range(2)]
    assert sorted(message.body for message in returned) == ["left", "shortened"], returned
    assert all(message.arrived >= asked + 10 for message in returned), returned
    consumer.ack(extended, *returned)
    test.backlog_empties()


@scenario(*GEMINGA)
def a_late_ack_is_refused_and_leaves_the_next_delivery_alone(test: Test) -> None:
    test.producer().send("slow")
    consumer = test.simple()
    [late] = consumer.take(1, invisible=1)
    [current] = consumer.take(1)
    with refused("40013"):
        consumer.ack(late)
    assert test.json("sub", "describe", test.name, test.name)["backlog_messages"] == 1
    consumer.ack(current)
    test.backlog_empties()


@scenario(*GEMINGA, group=Group(lease=30), is_long=True)
def a_push_consumer_keeps_a_message_beyond_the_lease_until_it_is_killed(test: Test) -> None:
    """Python's has stopped reading its Telemetry stream by then."""
    test.producer().send("slow")
    holder = test.push(driver=test.second_process())
    held, other = holder.next(), test.simple(wait=5)
    while time.time() < held.arrived + 35:
        assert other.receive() == []
    assert holder.callbacks.empty()
    holder.driver.kill()
    other.expect("slow")


def _send_orders(test: Test) -> None:
    producer = test.producer()
    for body, tag, amount in (("small", "paid", "5"), ("large", "paid", "500"), ("sent", "sent", "500"), ("new", "new", "500")):
        producer.send(body, tag=tag, properties={"amount": amount})
    producer.send("untagged")


@scenario(*EVERYWHERE)
def a_tag_filter_selects(test: Test) -> None:
    _send_orders(test)
    test.simple(filter="paid || sent").expect("small", "large", "sent")


@scenario(*EVERYWHERE)
def an_sql_filter_selects_by_tags_and_properties(test: Test) -> None:
    _send_orders(test)
    consumer = test.push(filter="TAGS IS NOT NULL AND TAGS IN ('paid', 'sent') AND amount > 100", sql=True)
    consumer.always("SUCCESS")
    assert sorted(consumer.next().body for _ in range(2)) == ["large", "sent"]
    test.backlog_empties()
    assert consumer.callbacks.empty()


@scenario(*EVERYWHERE)
def the_sql_filter_true_selects_every_message(test: Test) -> None:
    _send_orders(test)
    test.simple(filter="True", sql=True).expect("small", "large", "sent", "new", "untagged")


@scenario(*EVERYWHERE, is_long=True)
def a_delayed_message_meets_the_filter_of_its_delivery_time(test: Test) -> None:
    producer, old = test.producer(), test.simple(filter="paid")
    old.expect()
    producer.send("later", tag="sent", due=int(time.time()) + 30)
    producer.send("now", tag="paid")
    old.expect("now")
    test.simple(filter="paid || sent").expect("later")


@scenario(*GEMINGA)
def a_malformed_filter_is_refused_and_skips_nothing(test: Test) -> None:
    test.producer().send("kept")
    with refused("40010"):
        test.simple(filter="amount >", sql=True).receive()
    test.simple().expect("kept")


@scenario(*GEMINGA)
def members_that_disagree_on_the_filter_each_get_their_messages(test: Test) -> None:
    producer, paid, sent = test.producer(), test.simple(filter="paid"), test.simple(filter="sent")
    paid.expect()
    sent.expect()
    for body in numbers(8):
        producer.send(body, tag="sent" if int(body) % 2 else "paid")
    paid.expect("0", "2", "4", "6")
    assert {message.attempt for message in sent.expect("1", "3", "5", "7")} == {1}
    test.backlog_empties()


@scenario(*GEMINGA)
def a_member_cannot_change_an_administrators_filter(test: Test) -> None:
    test.geminga("sub", "update", test.name, test.name, "--filter", "subject = 'paid'")
    _send_orders(test)
    with refused("40010"):
        test.simple(filter="sent").receive()
    test.simple().expect("small", "large")
