"""The differential test with several consumers: RabbitMQ and Geminga must give each of them the same messages after each step."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

from rabbitmq import RabbitMQ
from sequences import SEEDS
from standalone import Standalone, standalone, standalone_until_restart
from subject import Table
from workers import Answer, WorkQueue

QUEUES: dict[str, Table] = {
    "classic": {"x-queue-type": "classic"},
    "priority": {"x-queue-type": "classic", "x-max-priority": 3},
    "quorum": {"x-queue-type": "quorum"},
    "unlimited": {"x-queue-type": "quorum", "x-delivery-limit": -1},
}
KINDS = list(QUEUES)
QUEUES |= {f"single-{kind}": arguments | {"x-single-active-consumer": True} for kind, arguments in QUEUES.items()}
RANDOM_KINDS = ("classic", "priority", "single-classic", "single-priority")
MOVES = 30
# Keeps the part of an answer that is compared.
View = Callable[[Answer], object]


def flags(answer: Answer) -> object:
    return {name: [(delivery.number, delivery.redelivered) for delivery in deliveries] for name, deliveries in answer.items()}


def numbers(answer: Answer) -> object:
    return {name: [delivery.number for delivery in deliveries] for name, deliveries in answer.items()}


class Pair:
    """A queue on both servers. The steps are printed, so a failure's log has them."""

    def __init__(self, stack: ExitStack, reference: RabbitMQ, server: Standalone, name: str, kind: str) -> None:
        self.expected, self.tested = (WorkQueue(stack, it.amqp, name, QUEUES[kind]) for it in (reference, server))
        self._name = name

    def _run(self, step: str, *arguments: object) -> tuple[Answer, Answer]:
        answer = self.expected.run(step, *arguments)
        print(f"{self._name}: {step}{arguments} -> {answer}")
        return answer, self.tested.run(step, *arguments)

    def same(self, step: str, *arguments: object, view: View = dict) -> None:
        rabbitmq, geminga = map(view, self._run(step, *arguments))
        assert geminga == rabbitmq, f"{self._name}: {step}{arguments}"

    def same_shares(self, step: str, *arguments: object) -> None:
        """Geminga divides each batch by itself, so its shares are off by the remainders."""
        rabbitmq, geminga = ({name: len(got) for name, got in answer.items()} for answer in self._run(step, *arguments))
        assert geminga == pytest.approx(rabbitmq, rel=0.3)

    def differs(self, step: str, *arguments: object, rabbitmq: object, geminga: object) -> None:
        """A known difference, which docs/internals/amqp.md lists."""
        assert list(map(numbers, self._run(step, *arguments))) == [rabbitmq, geminga]


@pytest.fixture
def pair(reference: RabbitMQ, server: Standalone, name: str, kind: str, caplog: pytest.LogCaptureFixture) -> Iterator[Pair]:
    caplog.set_level("CRITICAL", "pika")  # it logs stack traces for each dead connection
    with ExitStack() as stack:
        yield Pair(stack, reference, server, name, kind)


@pytest.mark.parametrize("kind", KINDS)
def test_bursts_and_requeues_are_divided_evenly(pair: Pair) -> None:
    for worker in "abcd":
        pair.same("join", worker, 250)
    pair.same_shares("publish", 240)
    pair.same_shares("die", "a")
    pair.same_shares("requeue", "b", 59, True)
    pair.same_shares("fail", "c")


@pytest.mark.parametrize("kind", KINDS)
def test_a_requeued_message_goes_to_the_back_only_without_a_delivery_limit(pair: Pair) -> None:
    pair.same("join", "a", 1)
    pair.same("publish", 3)
    for _ in range(4):
        pair.same("requeue", "a", 0)
    pair.same("publish", 1)
    pair.same("die", "a")
    pair.same("join", "b", 9)


@pytest.mark.parametrize("kind", KINDS)
def test_a_lower_consumer_priority_gets_only_the_surplus(pair: Pair) -> None:
    for worker, priority in ("low", -1), ("high", 5), ("middle", 0):
        pair.same("join", worker, 3, priority)
    pair.same("publish", 2)
    pair.same("publish", 5)
    pair.same("die", "high")
    pair.same("ack", "middle", 0)


@pytest.mark.parametrize("kind", [f"single-{kind}" for kind in KINDS])
def test_a_single_active_consumer_hands_over_in_order(pair: Pair) -> None:
    for worker, prefetch in ("a", 3), ("b", 5), ("c", 5):
        pair.same("join", worker, prefetch)
    pair.same("publish", 8)
    pair.same("die", "a")
    pair.same("ack", "b", 1)
    pair.same("fail", "b")


@pytest.mark.parametrize("kind", ["single-classic", "single-quorum"])
def test_a_higher_priority_displaces_the_active_consumer_only_on_a_quorum_queue(pair: Pair) -> None:
    pair.same("join", "low", 2)
    pair.same("publish", 8)
    pair.same("join", "high", 3, 5)
    pair.same("ack", "low", 0)
    pair.same("ack", "low", 0)
    pair.same("die", "high")


@pytest.mark.parametrize("kind", ["single-classic", "single-quorum"])
def test_the_next_active_consumer_has_the_highest_priority(pair: Pair) -> None:
    for worker, priority in ("a", 9), ("b", 0), ("c", 5):
        pair.same("join", worker, 1, priority)
    pair.same("publish", 2)
    pair.same("die", "a")


def random_step(random: Random, queue: WorkQueue, kind: str, priority: int) -> tuple[str, tuple[object, ...]]:
    """A new consumer gets `priority`. A single active consumer never cancels, which is a known difference."""
    steps: dict[tuple[str, tuple[object, ...]], int] = {("publish", (random.randint(1, 4), random.randrange(4))): 8}
    if len(queue.workers) < 4:
        steps["join", (f"w{priority}", random.randint(1, 4), priority)] = 8
    for name, worker in queue.workers.items():
        ends = ["die", "fail"] if "single" in kind or worker.is_cancelled else ["die", "fail", "close", "cancel"]
        steps[random.choice(ends), (name,)] = 2
        if worker.held:
            index = random.randrange(len(worker.held))
            steps["ack", (name, index, random.random() < 0.5)] = 4
            steps["requeue", (name, index)] = 3
    return random.choices(list(steps), list(steps.values()))[0]


@pytest.mark.parametrize(("seed", "kind"), [(seed, RANDOM_KINDS[seed % len(RANDOM_KINDS)]) for seed in SEEDS])
def test_random_workers_get_rabbitmqs_deliveries(pair: Pair, seed: int, kind: str) -> None:
    """Consumers have distinct priorities, so each message has one right receiver."""
    random = Random(seed)
    for priority in random.sample(range(MOVES), MOVES):
        step, arguments = random_step(random, pair.expected, kind, priority)
        pair.same(step, *arguments)
    for worker in reversed(list(pair.expected.workers)) if "single" in kind else ():
        pair.same("die", worker)
    pair.same("join", "last", 250)


def test_orderly_restarts_keep_the_order_and_mark_delivered_messages(reference: RabbitMQ, tmp_path: Path, name: str) -> None:
    """Without `x-delivery-count`, which is a known difference."""
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        with standalone_until_restart(tmp_path) as server:
            pairs = {kind: Pair(stack, reference, server, f"{name}-{kind}", kind) for kind in [*KINDS, "single-classic"]}
            for kind, pair in pairs.items():
                pair.same("publish", 5)
                pair.same("publish", 5, 2 if kind == "priority" else None)
                pair.same("join", "dead", 3)
                pair.same("ack", "dead", 1)
                pair.same("die", "dead")
                pair.same("join", "holder", 4)
            restarted = pool.submit(reference.restart)
        with standalone_until_restart(tmp_path) as server:  # this owner delivers nothing
            for pair in pairs.values():
                pair.tested.connect(server.amqp)
        with standalone(tmp_path) as server:
            restarted.result()
            for pair in pairs.values():
                pair.expected.connect(reference.amqp)
                pair.tested.connect(server.amqp)
                pair.same("publish", 1)  # ends once the holder's messages are ready again
                pair.same("join", "next", 250, view=flags)


@pytest.mark.parametrize("kind", ["single-quorum"])
def test_differs_in_the_next_active_consumer(pair: Pair) -> None:
    pair.same("join", "a", 1)
    pair.same("publish", 1)
    pair.same("join", "b", 1)
    pair.same("join", "c", 2)
    pair.differs("die", "a", rabbitmq={"c": [0]}, geminga={"b": [0]})


@pytest.mark.parametrize("kind", ["quorum"])
def test_differs_in_the_order_of_returned_messages(pair: Pair) -> None:
    pair.same("join", "a", 2)
    pair.same("publish", 2)
    pair.same("requeue", "a", 0)
    pair.same("die", "a")
    pair.differs("join", "b", 2, rabbitmq={"b": [1, 0]}, geminga={"b": [0, 1]})


@pytest.mark.parametrize("kind", ["quorum"])
def test_differs_in_strict_message_priorities(pair: Pair) -> None:
    pair.same("publish", 1, 0)
    pair.same("publish", 3, 9)
    pair.differs("join", "a", 4, rabbitmq={"a": [1, 2, 0, 3]}, geminga={"a": [1, 2, 3, 0]})
