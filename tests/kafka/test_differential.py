"""Apache Kafka and Geminga get the same steps, and must give the same answers.

SEED=7 runs one sequence, and SEEDS=500 the first 500.
"""

import os
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field

import pytest

from apache import Apache
from differences import ACCEPTED, Mismatch
from machine import HERE
from sequences import Sequence, Step
from standalone import Standalone
from subjects import Answer, OnApache, OnGeminga, Subject, now_ms
from wire import Connection

SEEDS = [int(os.environ["SEED"])] if "SEED" in os.environ else range(int(os.environ.get("SEEDS", "16")))
MOVES = 60
# After another step has had different answers, the servers may hold different things.
READS = {"fetch", "seek", "list_offset", "committed", "describe"}


class Diverged(Exception):
    pass


@dataclass
class Comparison:
    reference: Subject
    tested: Subject
    steps: list[Step] = field(default_factory=list)
    unexplained: dict[str, str] = field(default_factory=dict)

    def run(self, step: Step) -> Answer:
        self.steps.append(step)
        expected: Answer = getattr(self.reference, step.operation)(*step.arguments)
        found: Answer = getattr(self.tested, step.operation)(*step.arguments)
        for fact in expected | found if expected.get("error") == found.get("error") else ["error"]:
            mismatch = Mismatch(step, self.steps.count(step) > 1, fact, expected.get(fact), found.get(fact), self.reference)
            if mismatch.kafka != mismatch.geminga and not any(explains(mismatch) for explains in ACCEPTED.values()):
                self.unexplained.setdefault(f"{step.operation}, {fact}", f"step {len(self.steps)}: {mismatch}")
                if fact == "error" and step.operation not in READS:
                    raise Diverged
        return expected


@pytest.fixture
def comparison(apache: Apache, server: Standalone, topic: str) -> Iterator[Comparison]:
    with closing(Connection(apache.kafka)) as to_apache, closing(Connection(server.kafka)) as to_geminga:
        began = now_ms()
        both = Comparison(OnApache(apache, to_apache, topic, began), OnGeminga(server, to_geminga, topic, began))
        yield both
        both.reference.remove()
        both.tested.remove()


@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_sequence_gets_kafkas_answers(comparison: Comparison, seed: int) -> None:
    problems = []
    try:
        Sequence(seed, comparison.run).run(MOVES)
    except Diverged:
        pass
    except Exception as error:
        problems.append(f"step {len(comparison.steps)}: {error!r}")
    if problems := [*comparison.unexplained.values(), *problems]:
        steps = [f"{number:4} {step}" for number, step in enumerate(comparison.steps, 1)]
        pytest.fail("\n".join([*steps, *problems, f"again: SEED={seed} scripts/kafka/suites differential"]), pytrace=False)


@pytest.mark.parametrize("difference", ACCEPTED)
def test_an_accepted_difference_is_in_the_manual(difference: str) -> None:
    section = (HERE / "../../docs/clients/kafka.md").read_text().partition("\n## Differences from Kafka\n")[2].partition("\n## ")[0]
    assert difference in [row.split("|")[1].strip() for row in section.splitlines() if row.startswith("|")]
