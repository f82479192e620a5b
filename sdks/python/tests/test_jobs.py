"""The decisions of a worker, against a model of its broker."""

import random
from collections import deque

import pytest

from geminga._demand import Demand, Waiter
from geminga._holds import Holds
from geminga._jobs import Job, Jobs
from geminga._pending import Outcome


def arrive(jobs: Jobs, offset: int, after: int = 0, return_at: float = 100) -> Job:
    job = Job(offset, b"", jobs.last + 1, Holds(), return_at)
    job.after = after
    jobs.add([job])
    return job


def start(jobs: Jobs, now: float = 0, keys: int = 1) -> Job | None:
    while (job := jobs.next(now)) is not None and not jobs.start(job, job.offset % keys, now):
        pass
    return job


@pytest.mark.parametrize("handlers", [1, 3])
@pytest.mark.parametrize("seed", range(10))
def test_each_key_starts_in_order_and_in_time_while_frames_lag_and_jobs_fail(
    seed: int, handlers: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("geminga._jobs._FAILED_MAX", 5 + 100 * (seed % 2))
    dice, jobs, keys, count = random.Random(seed), Jobs(), 3, 90
    jobs.is_serial = handlers > 1  # else it is a loop of `receive` calls
    offsets = [0]  # by job number
    chains: list[list[int]] = [[] for _ in range(keys)]  # the numbers of each key that the broker has not seen fail
    sent: deque[tuple[int, int]] = deque()
    failures: deque[int] = deque()
    running: list[Job] = []
    reported: list[int] = []
    due = list(range(keys))
    for now in range(100_000):
        event, key = dice.randrange(7), dice.randrange(keys)
        if event == 0 and len(sent) < 5 and (offset := key + keys * len(chains[key])) < count:
            sent.append((offset, chains[key][-1] if offset > due[key] else 0))
            chains[key].append(len(offsets))
            offsets.append(offset)
        elif event == 1 and sent:
            arrive(jobs, *sent.popleft(), return_at=now + 30).expires_at = now + dice.randrange(200)
        elif event == 2 and len(running) < handlers and (job := start(jobs, now, keys)):
            assert job.offset == due[job.offset % keys] and now < min(job.return_at, job.expires_at)
            running.append(job)
        elif event == 3 and running:
            job = running.pop(dice.randrange(len(running)))
            if dice.random() < 0.2:
                jobs.fail(job)
                failures.append(job.number)
            else:
                due[job.offset % keys] += keys
            jobs.finish(job)
        elif event == 4:
            jobs.return_late(now)
            started, returned = (
                [n for first, last in ranges for n in range(first, last + 1)] for ranges in jobs.report()
            )
            reported += started + returned
            failures += returned
            if min(due) >= count:
                break
        elif event > 4 and failures:
            number = failures.popleft()
            if number in (chain := chains[offsets[number] % keys]):
                del chain[chain.index(number) :]
    assert min(due) >= count and sorted(reported) == list(range(1, len(offsets)))
    assert not jobs._followers and not jobs._busy


def test_a_lane_stays_busy_until_its_handler_returns_also_over_a_break() -> None:
    jobs = Jobs()
    jobs.is_serial = True
    first, _ = arrive(jobs, 0), arrive(jobs, 1, after=1)
    assert (start(jobs), start(jobs), jobs.blocked) == (first, None, 0)
    jobs.on_broken()
    again = arrive(jobs, 1)
    assert (start(jobs), jobs.blocked) == (None, 1)
    jobs.finish(first)
    assert (start(jobs), jobs.report()) == (again, ([[1, 1]], []))


def test_a_release_returns_the_jobs_of_its_lane_that_arrive_before_its_answer() -> None:
    jobs, answer = Jobs(), Outcome()
    first, second = arrive(jobs, 0), arrive(jobs, 1, after=1)
    assert (start(jobs), start(jobs)) == (first, second)
    jobs.fail(first, answer)
    arrive(jobs, 2, after=2)
    answer.finish()
    again = arrive(jobs, 0)
    assert (start(jobs), jobs.returned) == (again, [3])


def test_a_poll_asks_for_a_job_until_the_next_one_is_overdue() -> None:
    demand = Demand()
    for now in (0, 10):
        demand.add(waiter := Waiter(50, is_batch=True), now)
        assert (demand.free(now), demand.is_batch) == (50, True)
        demand.remove(waiter, True, now)
    assert [demand.free(now) for now in (20, 30)] == [1, 0]
