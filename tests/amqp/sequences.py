"""Random sequences of steps. The next step depends only on the seed and on the reference's answers."""

import os
from collections.abc import Callable
from random import Random
from typing import Any

from subject import Table

SEEDS = [int(os.environ["SEED"])] if "SEED" in os.environ else range(int(os.environ.get("SEEDS", "12")))
KINDS = ("direct", "fanout", "topic", "headers")
KEYS = ("", "a", "b", "a.b", "a.b.c", "b.a", "a..c", ".")
PATTERNS = (*KEYS, "*", "#", "a.*", "a.#", "#.c", "*.*", "a.*.c", "#.b.#", "#.#", "*.#")
HEADERS: dict[str, tuple[object, ...]] = {"colour": ("red", "blue"), "size": (1, 2, "1"), "x-hint": ("on",)}
MATCHES = ("all", "any", "all-with-x", "any-with-x")
# How often a step names something that does not exist, or declares something differently.
MISTAKES = 0.03


class Sequence:
    def __init__(self, seed: int, run: Callable[..., Any]) -> None:
        self._random, self._run, self._prefix = Random(seed), run, f"s{seed}"
        self._dead = f"{self._prefix}.dead"
        self._exchanges: dict[str, tuple[str, bool, Table]] = {}
        self._queues: dict[str, tuple[bool, Table]] = {}
        self._bindings: list[tuple[object, ...]] = []
        self._held: list[int] = []
        self._count = 0

    def run(self, moves: int) -> None:
        self._step("declare_exchange", self._dead, "fanout", False, {})
        self._step("declare_queue", self._dead, False, {})
        self._step("bind", "queue", self._dead, self._dead, "", {})
        for move in [self._declare_exchange, self._declare_queue] * 3 + [self._bind] * 6:
            move()
        weights = {self._publish: 32, self._get: 26, self._settle: 16, self._bind: 10, self._unbind: 3, self._purge: 1, self._reopen: 1}
        weights |= {self._declare_exchange: 4, self._declare_queue: 5, self._delete_exchange: 1, self._delete_queue: 1}
        for move in self._random.choices(list(weights), list(weights.values()), k=moves):
            move()
        self._reopen()
        for queue in self._queues:
            while self._step("get", queue, True):
                pass
        self._step("dead_letters", self._dead)
        for queue in [*self._queues, self._dead]:
            self._step("delete_queue", queue, False)

    def _step(self, *step: object) -> Any:
        """Returns the answer, and False for an error."""
        answer = self._run(*step)
        if isinstance(answer, dict) and "error" in answer:
            self._held.clear()
            return False
        return answer

    def _sometimes(self, share: float = 0.25) -> bool:
        return self._random.random() < share

    def _new_name(self) -> str:
        self._count += 1
        return f"{self._prefix}.{self._count}"

    def _one_of(self, names: dict[str, Any]) -> str:
        return self._random.choice(list(names)) if names and not self._sometimes(MISTAKES) else f"{self._prefix}.missing"

    def _any_exchange(self) -> str:
        return f"{self._prefix}.x{self._random.randrange(5)}"

    def _headers(self) -> Table:
        return {name: self._random.choice(values) for name, values in HEADERS.items() if self._sometimes(0.5)}

    def _declare_exchange(self) -> None:
        name = self._any_exchange()
        arguments = {"alternate-exchange": self._any_exchange()} if self._sometimes() else {}
        fresh = (self._random.choice(KINDS), self._sometimes(0.15), arguments)
        declared = fresh if self._sometimes(4 * MISTAKES) else self._exchanges.get(name, fresh)
        if self._step("declare_exchange", name, *declared) is not False:
            self._exchanges[name] = declared

    def _delete_exchange(self) -> None:
        name = self._one_of(self._exchanges)
        if self._step("delete_exchange", name, self._sometimes()) is not False:
            self._exchanges.pop(name, None)

    def _declare_queue(self) -> None:
        """A deleted queue's name is not used again, because RabbitMQ settles held messages by that name."""
        name = self._random.choice(list(self._queues)) if len(self._queues) >= 4 else self._new_name()
        options = {"x-max-priority": 3, "x-dead-letter-exchange": self._dead, "x-dead-letter-routing-key": "late"}
        arguments = {key: value for key, value in list(options.items())[: self._random.randrange(4)] if not self._sometimes()}
        if "x-dead-letter-exchange" not in arguments:
            arguments.pop("x-dead-letter-routing-key", None)
        is_exclusive, known = self._queues.get(name, (self._sometimes(), arguments))
        declared = (is_exclusive, arguments if self._sometimes(4 * MISTAKES) else known)
        if self._step("declare_queue", name, *declared) is not False:
            self._queues[name] = declared

    def _delete_queue(self) -> None:
        name = self._one_of(self._queues)
        if self._step("delete_queue", name, self._sometimes()) is not False:
            self._queues.pop(name, None)

    def _purge(self) -> None:
        self._step("purge", self._one_of(self._queues))

    def _bind(self) -> None:
        kind, destination = ("exchange", self._one_of(self._exchanges)) if self._sometimes() else ("queue", self._one_of(self._queues))
        source = self._one_of(self._exchanges)
        of_source = self._exchanges[source][0] if source in self._exchanges else ""
        arguments = self._headers() | {"x-match": self._random.choice(MATCHES)} if of_source == "headers" else {}
        binding = (kind, destination, source, self._random.choice(PATTERNS if of_source == "topic" else KEYS), arguments)
        if self._step("bind", *binding) is not False:
            self._bindings.append(binding)

    def _unbind(self) -> None:
        if self._bindings:
            self._step("unbind", *self._bindings.pop(self._random.randrange(len(self._bindings))))

    def _publish(self) -> None:
        exchange = "" if self._sometimes(0.3) else self._one_of(self._exchanges)
        key = self._random.choice(KEYS) if exchange else self._one_of(self._queues)
        copies = {self._random.choice(["CC", "BCC"]): [self._random.choice(KEYS)]} if self._sometimes(0.1) else {}
        priority = self._random.choice([None, 0, 1, 2, 3, 9])
        if self._step("publish", exchange, key, self._new_name(), priority, self._headers() | copies) is False:
            self._exchanges.pop(exchange, None)  # it has lost its last binding, and was auto-delete

    def _get(self) -> None:
        auto_ack = self._sometimes()
        if (got := self._step("get", self._one_of(self._queues), auto_ack)) and not auto_ack:
            self._held.append(got["tag"])

    def _settle(self) -> None:
        if not self._held:
            return
        verb, tag, requeue = self._random.choice(["ack", "nack", "reject"]), self._random.choice(self._held), self._sometimes(0.5)
        multiple = verb != "reject" and self._sometimes()
        self._step(verb, tag, *{"ack": [multiple], "nack": [multiple, requeue], "reject": [requeue]}[verb])
        self._held = [other for other in self._held if other > tag or (other < tag and not multiple)]

    def _reopen(self) -> None:
        self._step("reopen")
        self._held.clear()
