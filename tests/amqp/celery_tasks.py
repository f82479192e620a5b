"""A Celery application with default settings. As a program it sends tasks until the file `stop` exists.

WORK names a directory. The numbers of the tasks that were sent, and that have run, are lines of its files `sent` and `done`.
"""

import os
import time
from pathlib import Path

from celery import Celery
from kombu.exceptions import OperationalError

WORK = Path(os.environ["WORK"])
app = Celery("tasks", broker=os.environ["BROKERS"], backend=os.environ.get("RESULTS"))


def note(file: str, number: int) -> None:
    with (WORK / file).open("a") as lines:
        lines.write(f"{number}\n")


def _work(number: int) -> int:
    note("done", number)
    return 2 * number


work = app.task(name="work")(_work)


def send() -> None:
    number = 0
    while not (WORK / "stop").exists():
        try:
            # Workers hold a task with a countdown unacknowledged.
            work.apply_async([number], countdown=2 if number % 10 == 0 else None)
        except OperationalError as error:
            print(f"task {number} was refused: {error!r}", flush=True)
        else:
            note("sent", number)
            number += 1
        time.sleep(0.04)


def call() -> None:
    """Needs a result backend."""
    assert [result.get(timeout=60) for result in [work.delay(number) for number in range(10)]] == list(range(0, 20, 2))
    assert app.control.ping(timeout=60, limit=1)


if __name__ == "__main__":
    (call if "RESULTS" in os.environ else send)()
