"""Both clients produce and consume while servers are killed, frozen and drained."""

import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from clients import ClientError, Receipt
from scenario import Test, eventually, retried
from servers import Group

# Seconds. A message whose delivery was lost with its broker returns after this time.
LEASE = 10


class Flow:
    """One producer, a FIFO group with a push consumer, a normal group with a simple consumer, and a group that fails on the tag `a`."""

    def __init__(self, test: Test) -> None:
        self.test = test
        test.create(Group(fifo=True, attempts=100, lease=LEASE))
        test.create_group("normal", Group(attempts=100))
        test.create_group(f"{test.name}-failing", Group(attempts=2, lease=LEASE))
        test.push(group=f"{test.name}-failing", filter="a", timeout=5).always("FAILURE")
        self.producer, self.push, self.simple = test.producer(timeout=5), test.push(timeout=5), test.simple(group="normal", timeout=5)
        # A send that was retried may leave a second half message, so only the commit of the first may publish it.
        self.producer.always("UNKNOWN")
        self.push.always("SUCCESS")
        self.sent: dict[str, list[str]] = {group: [] for group in "abc"}
        self.halves: list[tuple[Receipt, Receipt]] = []
        self.received: set[str] = set()
        self.pushed: list[str] = []

    def step(self) -> None:
        """Decides the half messages from before the fault, and leaves new ones for the next."""
        self._decide()
        for group, bodies in list(self.sent.items()) * 3:
            bodies.append(f"{group} {len(bodies)}")
            retried(partial(self.producer.send, bodies[-1], group=group, tag=group))
        commit, rollback = (retried(partial(self.producer.send, f"{end} {len(self.halves)}", half=True)) for end in ("commit", "rollback"))
        self.halves.append((commit, rollback))
        self._consume()

    def _decide(self) -> None:
        for commit, rollback in self.halves[-1:]:
            retried(partial(self.producer.commit, commit))
            retried(partial(self.producer.rollback, rollback))

    def _consume(self) -> set[str]:
        """Returns the bodies that both consumers have had."""
        with suppress(ClientError):
            messages = self.simple.receive(invisible=LEASE)
            self.received.update(message.body for message in messages)
            self.simple.ack(*messages)
        while not self.push.callbacks.empty():
            self.pushed.append(self.push.next().body)
        return self.received & set(self.pushed)

    def verify(self) -> None:
        self._decide()
        commits = [f"commit {number}" for number in range(len(self.halves))]
        wanted = {*commits, *(body for bodies in self.sent.values() for body in bodies)}
        eventually("both consumers have every message", lambda: self._consume() >= wanted)
        stored = Counter(message["value"] for message in self.test.stored())
        assert stored.keys() == self.received == set(self.pushed) == wanted, stored
        assert all(stored[body] == 1 for body in commits), stored
        for group, bodies in self.sent.items():
            assert [body for body in dict.fromkeys(self.pushed) if body.startswith(f"{group} ")] == bodies, self.pushed
        self._verify_dead_letters()

    def _verify_dead_letters(self) -> None:
        group = f"{self.test.name}-failing"
        self.test.backlog_empties(group)
        letters = {message["value"] for message in replace(self.test, name=f"{group}~dlq").stored()}
        assert letters == set(self.sent["a"]), letters


class Waiting:
    """Messages that wait through all faults, in one segment and behind a filter."""

    def __init__(self, test: Test) -> None:
        self.test = test
        test.create(Group(segments=1))
        self.producer, self.consumer = test.producer(), test.simple(filter="paid")
        self.producer.always("UNKNOWN")
        self.consumer.expect()  # which stores its filter
        send, due = partial(self.producer.send, tag="paid"), int(time.time()) + 20
        self.producer.recall(send("recalled", due=due).handle)
        send("delayed", due=due + 1)
        self.tomorrow = send("tomorrow", due=due + 80_000)
        send("checked", half=True)
        send("unwanted", tag="sent", priority=31)
        for priority in (1, 9, 5):
            send(str(priority), priority=priority)

    def answer_checks(self) -> None:
        self.producer.always("COMMIT")
        if self.test.library.language == "python":  # whose producer takes minutes to reopen the stream that carries checks
            retried(self.test.producer).always("COMMIT")

    def verify(self) -> None:
        urgent = [retried(partial(self.consumer.take, 1))[0] for _ in range(3)]
        assert [message.body for message in urgent] == ["9", "5", "1"], urgent
        self.consumer.ack(*urgent)
        self.consumer.expect("delayed", "checked")
        retried(partial(self.producer.recall, self.tomorrow.handle))
        self.test.backlog_empties()


def nothing_is_lost_or_reordered_and_a_commit_publishes_once(tests: Sequence[Test], disturb: Callable[[Callable[[], None]], None]) -> None:
    flows = [Flow(test) for test in tests]

    def work() -> None:
        for flow in flows:
            flow.step()

    work()
    waiting = [Waiting(replace(test, name=f"{test.name}-waiting")) for test in tests]
    disturb(work)
    for messages in waiting:
        messages.answer_checks()
    for flow in flows:
        flow.verify()
    for messages in waiting:
        messages.verify()
