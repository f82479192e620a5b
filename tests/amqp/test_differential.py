"""RabbitMQ and Geminga get the same steps, and must give the same answers.

SEED=7 runs one sequence, and SEEDS=500 the first 500.
"""

from typing import Any

import pytest

from connections import connect
from rabbitmq import RabbitMQ
from sequences import SEEDS, Sequence
from standalone import Standalone
from subject import Subject

MOVES = 150


@pytest.mark.parametrize("seed", SEEDS)
def test_a_random_sequence_gets_rabbitmqs_answers(reference: RabbitMQ, server: Standalone, seed: int) -> None:
    with connect(reference.amqp) as to_reference, connect(server.amqp) as to_geminga:
        expected, tested = Subject(to_reference), Subject(to_geminga)
        steps: list[str] = []

        def compare(step: str, *arguments: object) -> Any:
            answer = expected.run(step, arguments)
            if step == "dead_letters":
                arguments = (*arguments, len(answer))
            steps.append(f"{len(steps):4} {step}{arguments} -> {answer}")
            try:
                found = tested.run(step, arguments)
            except Exception as error:
                found = repr(error)
            if found != answer:
                again = f"again: SEED={seed} scripts/amqp/suites python:random"
                pytest.fail("\n".join([*steps, f"Geminga's answer to the last step: {found}", again]), pytrace=False)
            return answer

        Sequence(seed, compare).run(MOVES)
