"""What the Spring application does on healthy servers. Those that wait for timers come first."""

import itertools
import re
import time
from dataclasses import replace
from functools import partial

from clients import SOON, Message
from machine import HERE
from scenario import EVERYWHERE, GEMINGA, GUARDED, eventually, numbers, refused, retried
from servers import KEY, SECRET
from spring import LATER, QUEUES, Instance, SpringTest, scenario
from spring_faults import Handover


@scenario(*EVERYWHERE)
def after_a_restart_the_producers_group_is_asked_about_undecided_transactions(test: SpringTest) -> None:
    before, stranger, consumer = test.sender(), test.sender(group=f"{test.name}-other"), test.consumer()
    before.always("UNKNOWN")
    stranger.send("stranger")
    undecided = {body: before.send(body, "transaction", value="UNKNOWN").id for body in ("COMMIT", "ROLLBACK")}
    before.stop()
    after = test.sender()
    after.send("restarted")  # client 5 knows no broker before its first send
    consumer.expect("stranger", "restarted")
    for _ in range(2):
        check = after.next(LATER)
        assert (check.id, check.topic) == (undecided.pop(check.body), test.name), check
        after.answer(check, check.body)
    consumer.expect("COMMIT")
    test.is_done(after, consumer)
    assert not stranger.waiting()


def _fails_twice(consumer: Instance, body: str) -> tuple[Message, Message]:
    [first], [second] = (consumer.expect(body, answer="FAILURE") for _ in range(2))
    assert (first.attempt, second.attempt) == (1, 2), (first, second)
    assert (second.id, second.topic, second.tag, second.keys) == (first.id, consumer.topic, first.tag, first.keys), (first, second)
    return first, second


@scenario(*EVERYWHERE)
def a_failed_message_returns_to_its_group_after_ten_seconds_and_ends_as_a_dead_letter(test: SpringTest) -> None:
    sender, other = test.sender(), f"{test.name}-other"
    consumer, bystander = test.consumer("OneRetry", filter="paid"), test.consumer(group=other)
    sent = sender.send("poison", tag="paid", properties={"KEYS": "7", "region": "eu"})
    bystander.expect("poison")
    first, second = _fails_twice(consumer, "poison")
    assert second.arrived >= first.arrived + 9.999, (first, second)  # servers count whole milliseconds
    sender.finds(f"%DLQ%{test.name}")
    [letter] = test.consumer(topic=f"%DLQ%{test.name}", group=f"{test.name}-inspect").expect("poison")
    assert (letter.id, letter.tag, letter.keys, letter.properties["region"]) == (sent.id, "paid", ["7"], "eu"), letter
    test.is_done(sender, consumer)
    test.is_done(sender, bystander, other)


@scenario(*EVERYWHERE)
def a_namespace_has_its_own_topics_retries_and_dead_letters(test: SpringTest) -> None:
    if test.server.admin:
        replace(test, name=f"public/shop/{test.name}").create(None)
    sender, outside, inside = test.sender(), test.consumer(), test.consumer("ShopOneRetry")
    sender.send("outside")
    test.sender(namespace="shop").send("inside")
    outside.expect("outside")
    _fails_twice(inside, "inside")
    sender.finds(f"%DLQ%shop%{test.name}")
    test.consumer("ShopOneRetry", topic=f"%DLQ%{test.name}", group=f"{test.name}-inspect").expect("inside")
    test.is_done(sender, outside)


@scenario(*GUARDED, "guarded-reference")
def over_tls_a_key_pair_is_verified_on_every_kind_of_request(test: SpringTest) -> None:
    for wrong in ({}, {"key": KEY, "secret": "wrong"}):
        with refused("CODE: 16|No route info"):
            test.sender(**wrong).send("refused")
    keys, other = {"key": KEY, "secret": SECRET}, f"{test.name}-other"
    sender, consumer = test.sender(**keys), test.consumer(**keys)
    sender.send("retried")
    consumer.expect("retried", answer="FAILURE")
    sender.send("0\n1", "batch")
    sender.send("half", "transaction", value="COMMIT")
    sender.send("delayed", level=1)
    consumer.expect(*(bodies := ("retried", "0", "1", "half", "delayed")))
    orderly = test.consumer("Orderly", group=other, **keys)
    orderly.expect(*bodies)
    test.is_done(sender, consumer)
    test.is_done(sender, orderly, other)


@scenario("guarded")
def an_orderly_listener_that_may_only_consume_gives_a_message_up(test: SpringTest) -> None:
    reader, keys = test.name, {"key": KEY, "secret": SECRET}
    test.geminga("user", "set", reader, "--secret-key-file", "-", given=SECRET)
    test.geminga("grant", "add", f"user:{reader}", "consume", f"public/default/{test.name}")
    sender = test.sender(**keys)
    for body in ("poison", "next"):
        sender.send(body, "ordered", key="customer-7")
    consumer = test.consumer("OrderlyOneRetry", key=reader, secret=SECRET)
    _fails_twice(consumer, "poison")
    consumer.expect("next")
    test.is_done(sender, consumer)


@scenario("standalone", "reference")
def the_first_send_creates_a_topic_for_which_a_listener_waits(test: SpringTest) -> None:
    topic = f"{test.name}-new"
    consumer, sender = test.consumer(topic=topic), test.sender(topic=topic)
    consumer.expect(*sender.to_each_queue("first"))
    assert [queue.end for queue in sender.queues()] == [1] * QUEUES


@scenario(*EVERYWHERE)
def an_orderly_queue_is_not_handed_over_while_its_holder_works(test: SpringTest) -> None:
    handover = Handover(test)
    handover.join()
    handover.verify()


@scenario(*EVERYWHERE)
def an_orderly_listener_repeats_a_failed_message_in_place_and_then_gives_it_up(test: SpringTest) -> None:
    sender = test.sender()
    sent = [sender.send(body, "ordered", key="customer-7") for body in ("poison", *numbers(40))]
    assert [(one.queue, one.offset) for one in sent] == [(sent[0].queue, offset) for offset in range(41)], sent
    consumer = test.consumer("OrderlyOneRetry")
    _fails_twice(consumer, "poison")
    bodies = [message.body for message in consumer.take(40)]
    assert bodies == numbers(40), bodies
    sender.finds(f"%DLQ%{test.name}")
    test.consumer(topic=f"%DLQ%{test.name}", group=f"{test.name}-inspect").expect("poison")
    test.is_done(sender, consumer)


@scenario(*EVERYWHERE)
def a_delayed_message_of_either_protocol_is_early_for_neither(test: SpringTest) -> None:
    sender, consumer = test.sender(), test.consumer(group=f"{test.name}-other")
    grpc_producer, grpc_consumer = test.producer(), test.simple()
    retried(grpc_consumer.expect)  # RocketMQ fails a receive that overtakes the client's settings
    consumer.expect(*(first := sender.to_each_queue("at once")))
    grpc_consumer.expect(*first)
    due = int(time.time()) + 10  # RocketMQ's timer counts whole seconds
    timers = {"TIMER_DELIVER_MS": due * 1000, "TIMER_DELAY_SEC": 11, "TIMER_DELAY_MS": 11_000}
    ids = {name: sender.send(name, "timed", key=name, time=value).id for name, value in timers.items()}
    ids |= {"level": sender.send("level", level=3).id, "grpc": grpc_producer.send("grpc", due=due).id}
    for message in grpc_consumer.expect(*ids) + consumer.expect(*ids):
        assert message.arrived >= due and message.id == ids[message.body], (due, message)
    test.is_done(sender, consumer, f"{test.name}-other")


@scenario(*EVERYWHERE, clients=["spring5"])
def a_recalled_message_never_arrives(test: SpringTest) -> None:
    sender, consumer, due = test.sender(), test.consumer(), int(time.time()) + 20
    recalled = sender.send("recalled", "timed", key="TIMER_DELIVER_MS", time=due * 1000)
    assert sender.call("recall", value=recalled.handle) == recalled.id
    sender.send("kept", "timed", key="TIMER_DELIVER_MS", time=(due + 2) * 1000)
    consumer.expect("kept")
    test.is_done(sender, consumer)


@scenario(*EVERYWHERE)
def every_way_to_send_arrives_once_and_where_its_receipt_says(test: SpringTest) -> None:
    sender, consumer, compressed = test.sender(), test.consumer(), "größer " * 100_000
    fields = {"tag": "paid", "key": "7", "properties": {"KEYS": "7 8", "region": "华东"}}
    sent = {how: sender.send(how, how, **fields) for how in ("sync", "async", "ordered")}
    sent[compressed] = sender.send(compressed, "sync", **fields)
    sender.call("one-way", body="one-way", **fields)
    for decision in ("ROLLBACK", "COMMIT"):
        sender.send(decision, "transaction", value=decision, **fields)
    for got in consumer.expect(*sent, "one-way", "COMMIT"):
        assert (got.topic, got.tag, got.keys, got.properties["region"], got.attempt) == (test.name, "paid", ["7", "8"], "华东", 1), got
        if receipt := sent.get(got.body):
            assert (got.id, got.queue, got.offset) == (receipt.id, receipt.queue, receipt.offset), (receipt, got)
    batch = sender.send("\n".join(numbers(50)), "batch")
    places = [(got.id, got.queue, got.offset) for got in consumer.expect(*numbers(50))]
    assert places == [(one, batch.queue, offset) for offset, one in enumerate(batch.id.split(","), batch.offset)], places
    test.is_done(sender, consumer)


@scenario(*EVERYWHERE)
def tag_and_sql_filters_select_and_their_groups_pass_the_rest(test: SpringTest) -> None:
    sender, other = test.sender(), f"{test.name}-other"
    tags, sql = test.consumer(filter="paid || sent"), test.consumer("Sql", group=other, filter="TAGS = 'paid' AND amount > 5")
    for tag, amount in itertools.product(("paid", "sent", "lost", None), (3, 10)):
        sender.send(f"{tag} {amount}", tag=tag, properties={"amount": amount})
    tags.expect("paid 3", "paid 10", "sent 3", "sent 10")
    sql.expect("paid 10")
    test.is_done(sender, tags)
    test.is_done(sender, sql, other)
    with refused("CODE: 23"):
        test.consumer("Sql", group=f"{test.name}-wrong", filter="amount >")


@scenario(*EVERYWHERE)
def members_divide_the_queues_and_a_later_one_resumes_where_they_stopped(test: SpringTest) -> None:
    sender, rounds = test.sender(), itertools.count()
    sent = set(sender.to_each_queue("before the group"))
    one, two = test.consumer(), test.consumer()
    one.always("SUCCESS")
    two.always("SUCCESS")

    def shares() -> list[int]:
        sent.update(bodies := set(sender.to_each_queue(str(next(rounds)))))
        eventually("the group has every message", lambda: one.bodies() | two.bodies() == sent, LATER)
        return [len(member.bodies() & bodies) for member in (one, two)]

    eventually("each member has half of the queues", lambda: shares() == [QUEUES // 2] * 2, LATER)
    one.stop()
    assert shares() == [0, QUEUES]
    eventually("the group has no lag", lambda: sender.lag(test.name) == 0)
    two.stop()
    backlog, later = sender.to_each_queue("meanwhile"), test.consumer()
    later.expect(*backlog)
    test.is_done(sender, later)


@scenario(*EVERYWHERE)
def each_broadcast_member_gets_all_that_is_sent_after_its_start(test: SpringTest) -> None:
    sender = test.sender()
    old = sender.to_each_queue("old")
    eventually("the old messages can be read", lambda: all(queue.end for queue in sender.queues()))
    members = [test.consumer("Broadcast") for _ in range(2)]
    for member in members:
        member.always("SUCCESS")

    def have(bodies: list[str]) -> bool:
        return all(member.bodies() >= set(bodies) for member in members)

    eventually("both read every queue", lambda: have(sender.to_each_queue("probe")), LATER)
    eventually("both have the new messages", partial(have, sender.to_each_queue("new")))
    assert all(member.bodies().isdisjoint(old) for member in members)


@scenario(*EVERYWHERE)
def a_lite_pull_consumer_polls_commits_resumes_and_seeks(test: SpringTest) -> None:
    def polls(consumer: Instance, wanted: list[str]) -> None:
        got: list[str] = []
        deadline = time.monotonic() + LATER
        while len(got) < len(wanted) and time.monotonic() < deadline:
            got += consumer.call("poll")
        assert sorted(got) == sorted(wanted), got

    sender = test.sender()
    old, first = sender.to_each_queue("old"), test.consumer("Pulling")
    polls(first, old)
    eventually("a poll commits", lambda: not first.call("poll") and sender.lag(test.name) == 0)
    first.stop()
    between = int(time.time() * 1000)
    new, second = sender.to_each_queue("new"), test.consumer("Pulling")
    polls(second, new)
    assert [(queue.first, queue.at_time, queue.end) for queue in sender.queues(time=between)] == [(0, 1, 2)] * QUEUES
    second.call("rewind")
    polls(second, old + new)


@scenario(*EVERYWHERE)
def a_request_gets_the_reply_of_a_listener(test: SpringTest) -> None:
    test.consumer("Replying").always("pong")
    assert test.sender().call("request", body="ping", time=SOON * 1000) == "pong"


@scenario(*GEMINGA)
def a_group_is_a_subscription_with_lag_and_an_explanation(test: SpringTest) -> None:
    sender, consumer = test.sender(), test.consumer()
    consumer.expect(*(done := sender.to_each_queue("done")))
    test.is_done(sender, consumer)
    test.backlog_empties()
    held = sender.to_each_queue("held")
    eventually("the listener works on them", lambda: consumer.bodies() == set(held))
    assert test.json("sub", "describe", test.name, test.name)["backlog_messages"] == QUEUES
    explain = partial(test.json, "sub", "explain", test.name, test.name)
    assert [(segment["mark_delete_next"], segment["next_offset"]) for segment in explain()] == [(1, 2)] * QUEUES
    eventually("each segment names its consumer", lambda: all(len(segment["consumers"]) == 1 for segment in explain()))
    consumer.expect(*held)
    test.backlog_empties()
    assert sorted(message["value"] for message in test.stored()) == done + held
    test.geminga("produce", test.name, "--segment", 2, "--subject", "paid", "-H", "region=eu", given="native\n")
    [got] = consumer.expect("native")
    assert (got.queue, got.offset, got.tag, got.properties["region"]) == (2, 2, "paid", "eu"), got


@scenario("standalone", "reference")
def the_example_of_the_manual_runs(test: SpringTest) -> None:
    code = (HERE / "../../examples/rocketmq/remoting/Example.java").read_text()
    assert code.count('"localhost:9876"') == 1
    address, program = test.server.name_server, test.application.directory / f"{test.name}.java"
    code = code.replace("localhost:9876", address).replace("public class", "class")
    program.write_text(re.sub('"orders"|"billing"', f'"{test.name}"', code))
    test.application.given.update({address, test.server.broker or address})
    with test.application.start(program) as process:
        try:
            assert "order 7" in process.communicate(timeout=LATER)[0].splitlines()
        finally:
            process.kill()
