"""The Spring application sends and consumes, and its instances come and go, while servers are killed, restarted, frozen and drained."""

import itertools
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import partial

from clients import ClientError, Driver, Json, Message
from scenario import eventually, retried
from spring import LATER, QUEUES, Instance, Sent, SpringTest

# Seconds. A client trusts a lock for 30.
HOLD = 20
Disturb = Callable[[Callable[[], None]], None]


class Handover:
    """An orderly member is busy with a message of each queue when a second one joins."""

    def __init__(self, test: SpringTest) -> None:
        self.test, self.sender = test, test.sender()
        bodies = self.sender.to_each_queue("held")
        self.holder = test.consumer("Orderly")
        self.held_until = time.time() + HOLD
        eventually("the holder works on each queue", lambda: self.holder.bodies() == set(bodies), LATER)
        release = threading.Timer(self.held_until - time.time(), self.holder.always, ["SUCCESS"])
        test.cleanup.callback(release.cancel)
        release.start()
        self.joiner: Instance | None = None

    def join(self) -> None:
        self.joiner = self.joiner or self.test.consumer("Orderly")
        self.joiner.always("SUCCESS")

    def verify(self) -> None:
        joiner = self.joiner
        assert joiner

        def has_a_queue() -> bool:
            retried(partial(self.sender.to_each_queue, "later"))
            return bool(joiner.waiting())

        eventually("the second member has a queue", has_a_queue, LATER)
        assert joiner.next().arrived >= self.held_until, "two members held one queue"


class Member(Instance):
    """Takes a moment for each message, so that two holders of a queue would overlap."""

    def __init__(self, members: list[Member], driver: Driver, kind: str, settings: Json) -> None:
        self.finished: dict[int, float] = {}
        members.append(self)  # an application that fails to start may have consumed and committed by then
        super().__init__(driver, kind, settings)

    def _called(self, message: Message) -> None:
        self.callbacks.put(message)
        threading.Timer(0.05, self._finish, [message]).start()

    def _finish(self, message: Message) -> None:
        self.finished[message.ref] = time.time()
        with suppress(BrokenPipeError):
            self.answer(message)


def _deliveries(members: Iterable[Instance]) -> list[Message]:
    return sorted((message for member in members for message in member.waiting()), key=lambda message: message.arrived)


class Flow:
    """One sender that never pauses, and four groups. Each attempt to send has a body of its own, which begins with its tag."""

    def __init__(self, test: SpringTest) -> None:
        self.test, self.sender = test, test.sender()
        self.attempts: dict[str, float] = {}
        self.receipts: dict[str, Sent] = {}
        self.ended = threading.Event()
        threads = test.cleanup.enter_context(ThreadPoolExecutor(1))
        test.cleanup.callback(self.ended.set)
        self.sending = threads.submit(self._send_until_the_end)
        eventually("each queue has a message", lambda: all(queue.end for queue in retried(self.sender.queues)))
        self.orderly: list[Member] = []
        for _ in range(2):
            self._add_orderly()
        # The only member of its group is replaced in each fault, so it asks for the group's offsets then.
        self.resuming: list[Member] = []
        self._resume()
        self.filtered = test.instance(partial(Member, []), "Sql", group=f"{test.name}-sql", filter="TAGS = 'ordered'")
        test.consumer("OneRetry", group=f"{test.name}-failing", filter="poison").always("FAILURE")

    def _add_orderly(self) -> None:
        self.test.instance(partial(Member, self.orderly), "Orderly")

    def _resume(self) -> None:
        self.test.instance(partial(Member, self.resuming), "Concurrent", group=f"{self.test.name}-resuming")

    def _send_until_the_end(self) -> None:
        ways: list[Json] = [{"tag": "ordered", "how": "ordered", "key": str(queue)} for queue in range(QUEUES)]
        ways += [{"tag": decision, "how": "transaction", "value": decision} for decision in ("COMMIT", "ROLLBACK")]
        ways += [{"tag": "delayed", "level": 2}, {"tag": "poison", "how": "async"}]
        for number, way in enumerate(itertools.cycle(ways)):
            if self.ended.wait(0.2):
                return
            body = f"{way['tag']} {number}"
            self.attempts[body] = time.time()
            with suppress(ClientError):
                self.receipts[body] = self.sender.send(body, **way)
            self._answer_checks()

    def _answer_checks(self) -> None:
        while self.sender.waiting():
            check = self.sender.next()
            self.sender.answer(check, check.body.split()[0])

    def step(self) -> None:
        """Ends when sends succeed, and both groups have got a message that was sent after the fault."""
        began, receipts, leaving = time.time(), len(self.receipts), self.orderly[-1]
        self.resuming[-1].stop()
        # An application fails to start if its name server is silent, as a frozen broker behind the load balancer is.
        retried(self._resume)
        retried(self._add_orderly)
        eventually("sends succeed", lambda: self.sending.done() or len(self.receipts) >= receipts + 16, LATER)
        assert not self.sending.done(), self.sending.exception()

        def goes_on(members: list[Member]) -> bool:
            return any(self.attempts[message.body] > began for message in _deliveries(members))

        eventually("the concurrent group goes on", partial(goes_on, self.resuming), LATER)
        eventually("the orderly group goes on", partial(goes_on, self.orderly), LATER)
        leaving.stop()  # the first one stays through all faults

    def _gets(self, group: str, members: Sequence[Instance], *tags: str) -> list[Message]:
        """Every message with a receipt and one of these tags, and none with another tag."""
        deadline, wanted = time.monotonic() + LATER, {body for body in self.receipts if body.startswith(tags)}
        assert {body.split()[0] for body in wanted} == set(tags), wanted
        while missing := wanted.difference(*(member.bodies() for member in members)):
            assert time.monotonic() < deadline, f"{self.test.name}: {group} lacks { {body: self.receipts[body] for body in missing} }"
            self._answer_checks()
            time.sleep(0.5)
        messages = _deliveries(members)
        assert not (wrong := [one for one in messages if one.body not in self.attempts or not one.body.startswith(tags)]), (group, wrong)
        return messages

    def verify(self) -> None:
        self.ended.set()
        self.sending.result()
        visible = ("ordered", "COMMIT", "delayed", "poison")
        orderly = self._gets("the orderly group", self.orderly, *visible)
        others = self._gets("the concurrent group", self.resuming, *visible) + self._gets("the filter", [self.filtered], "ordered")
        places = {(sent.queue, sent.offset): body for body, sent in self.receipts.items() if body.startswith(("ordered", "poison"))}
        assert places.keys() <= {(message.queue, message.offset) for message in orderly}, "a receipt names an empty place"
        for message in orderly + others:
            assert places.setdefault((message.queue, message.offset), message.body) == message.body, f"the place is another's: {message}"
            assert message.tag != "delayed" or message.arrived >= self.attempts[message.body] + 4.999, f"early: {message}"
        for queue in range(QUEUES):
            self._verify_queue(queue, [message for message in orderly if message.queue == queue])
        letters = f"%DLQ%{self.test.name}-failing"
        self.sender.finds(letters)
        inspecting = self.test.instance(partial(Member, []), "Concurrent", topic=letters, group=f"{self.test.name}-inspect")
        self._gets(letters, [inspecting], "poison")

    def _verify_queue(self, queue: int, messages: list[Message]) -> None:
        """A new holder may repeat what the last one has not committed."""
        offsets = list(dict.fromkeys(message.offset for message in messages))
        assert offsets == sorted(offsets), f"queue {queue} was consumed out of order: {offsets}"
        stored = [sent.offset for body, sent in self.receipts.items() if sent.queue == queue and body.startswith("ordered")]
        assert stored == sorted(set(stored)), f"queue {queue} was stored out of order: {stored}"
        if not self.test.server.admin:
            return  # after a restart RocketMQ does let two members hold one queue
        finished = {ref: at for member in self.orderly for ref, at in member.finished.copy().items()}
        for one, following in itertools.pairwise(messages):
            assert finished.get(one.ref, time.time()) <= following.arrived, f"two members held one queue:\n{one}\n{following}"


def no_receipt_is_lost_and_an_orderly_queue_has_its_order_and_one_holder(tests: Sequence[SpringTest], disturb: Disturb) -> None:
    # RocketMQ keeps its locks in memory, and grants them anew after a restart.
    locking = [replace(test, name=f"{test.name}-locks") for test in tests if test.server.admin]
    for test in locking:
        test.create(None)
    flows = [Flow(test) for test in tests]

    def together(calls: list[Callable[[], None]]) -> None:
        with ThreadPoolExecutor(len(calls)) as threads:
            list(threads.map(lambda call: call(), calls))

    together([flow.step for flow in flows])
    handovers = [Handover(test) for test in locking]
    disturb(lambda: together([handover.join for handover in handovers] + [flow.step for flow in flows]))
    together([handover.verify for handover in handovers] + [flow.verify for flow in flows])
