"""The modules without I/O, against models of the server. Each seed is one history."""

import random
from collections import deque
from math import inf

import pytest

from geminga import Indeterminate, NotHeld, reasons
from geminga._batcher import Batch, Batcher, Batching
from geminga._chain import Chain
from geminga._heartbeat import Heartbeat
from geminga._holds import Hold, Holds
from geminga._settles import ACCEPT, ACCEPT_UP_TO, Ask, Request, Settles
from geminga._way import Way
from geminga._window import Window
from geminga._work_line import WorkLine
from geminga.v1.subscriber_pb2 import Claim, OffsetRange, Settle

seeded = pytest.mark.parametrize("seed", range(60))


@seeded
def test_batches_keep_their_bounds_and_hand_out_each_message_once_in_order(seed: int) -> None:
    dice, now = random.Random(seed), 0.0
    batcher, cut = Batcher(0, Batching(bytes_max=100, messages_max=5, linger=1, timeout=60)), []
    alone = {number for number in range(300) if dice.random() < 0.05}
    for number in range(300):
        now += dice.random() / 2
        batcher.add((bytes(dice.choice([1, 10, 40, 150])), number, False, 0), number in alone, now, now + 60)
        if dice.random() < 0.4 and (batch := batcher.cut(now, idle=False)):
            assert batch.full or now >= batch.since + 1
            cut.append(batch)
    cut += batcher.expire(inf)
    assert [entry[1] for batch in cut for entry in batch.entries] == list(range(300))
    for batch in (batch for batch in cut if len(batch.entries) > 1):
        assert len(batch.entries) <= 5 and sum(len(entry[0]) for entry in batch.entries) <= 100
        assert not alone & {entry[1] for entry in batch.entries}


@seeded
def test_the_short_way_of_plain_messages_makes_the_same_batches(seed: int) -> None:
    dice, now = random.Random(seed), 0.0
    settings = Batching(bytes_max=100, messages_max=5, linger=1, timeout=10)
    short, long, joined = Batcher(0, settings), Batcher(0, settings), 0
    for number in range(300):
        now += dice.random() / 2
        entry = bytes(dice.choice([1, 10, 10, 40, 50])), number, False, 0
        alone, has_schedule, needs_queues, is_pinned = rare = [dice.random() < 0.05 for _ in range(4)]
        schedule = (1, 1) if has_schedule else None
        long.add(entry, alone, now, now + 10, None, schedule, needs_queues, is_pinned)
        if not any(rare) and short.join(entry, now + 10):
            joined += 1
        else:
            short.add(entry, alone, now, now + 10, None, schedule, needs_queues, is_pinned)
    assert joined and [vars(batch) for batch in short.batches] == [vars(batch) for batch in long.batches]


def test_a_message_that_has_waited_for_space_takes_no_fresh_one_along_when_its_time_is_over() -> None:
    batcher = Batcher(0, Batching(bytes_max=100, messages_max=5, linger=0, timeout=60))
    batcher.add((b"waited", 0, False, 0), False, 59, 60)
    batcher.add((b"fresh", 0, False, 0), False, 59, 119)
    assert [entry[0] for batch in batcher.expire(60) for entry in batch.entries] == [b"waited"]


@seeded
def test_a_chain_stores_each_batch_once_in_order_and_tells_the_truth_about_the_rest(seed: int) -> None:
    dice, chain = random.Random(seed), Chain()
    log: list[int] = [0]  # the `hi` of what the server has
    sent: deque[tuple[int, int]] = deque()
    answers: deque[tuple[int, int | None, bool]] = deque()
    reported: dict[Batch, bool] = {}
    made: list[Batch] = []
    for now in range(4000):
        act, faults = dice.random(), now < 1500
        if act < 0.1 and faults:
            made.append(Batch(0, now, now + 10 + 3 * seed))
            chain.push(made[-1], dice.randint(1, 4))
        elif act < 0.4 and (sending := chain.send()):
            sent.append((sending[0], sending[1].hi))
        elif act < 0.7 and sent:
            prev, hi = sent.popleft()
            refuses = faults and dice.random() < 0.15
            if prev != log[-1] or refuses:
                answers.append((hi, log[-1], refuses and dice.random() < 0.3))
            else:
                log.append(hi)
                answers.append((hi, None, False))
        elif act < 0.98 and answers:
            hi, pushed, for_good = answers.popleft()
            if batch := chain.on_stored(hi) if pushed is None else chain.on_refused(hi, pushed, for_good):
                assert batch not in reported
                reported[batch] = pushed is None
        elif act >= 0.98 and faults:
            sent.clear()
            answers.clear()
            chain.on_broken()
            reported.update(dict.fromkeys(chain.on_opened(log[-1]), True))
        if faults:
            reported.update(dict.fromkeys(chain.expire(now), False))
    assert log == sorted(set(log)) and set(reported) == set(made) and not chain
    for batch, is_stored in reported.items():
        assert (batch.hi in log) == is_stored or (batch.uncertain and not is_stored)


def offsets(ranges: list[OffsetRange]) -> list[int]:
    return [offset for run in ranges for offset in range(run.first, run.last + 1)]


@seeded
def test_every_accept_is_answered_and_truly_over_breaks_refusals_and_lost_leases(seed: int) -> None:
    dice, holds = random.Random(seed), Holds()
    settles, handle = Settles(holds), b"0"
    mine = holds.add(list(range(200)), handle, 0, 0)[0]
    for hold in mine:
        hold.keep_until = 0
    dice.shuffle(mine)
    leased, accepted = set(range(200)), set[int]()
    taken_away: set[int] = set()
    frames: deque[Settle] = deque()
    requests: dict[int, Request] = {}
    for turn in range(3000):
        act, faults = dice.random(), turn < 600
        if act < 0.5 and mine:
            hold = mine.pop()
            requests[hold.offset] = settles.request(hold, ACCEPT, inf)
        elif act < 0.6:
            frames += settles.frames()
        elif act < 0.63 and faults:
            taken_away.add(offset := dice.randrange(200))
            leased.discard(offset)
        elif act < 0.98 and frames:
            frame = frames.popleft()
            named = set(offsets(list(frame.accept.ranges)))
            if faults and dice.random() < 0.1:
                settles.on_refused(frame.token, reasons.Busy(), 0)
            elif named - accepted <= (leased if frame.accept.handle == handle else set()):
                accepted |= named
                if not faults or dice.random() < 0.9:
                    settles.on_settled(frame.token, 0, 0)
                    continue
                act = 1  # the answer is lost with the stream
            else:
                settles.on_refused(frame.token, reasons.InvalidHandle(), 0)
        if act >= 0.98 and faults:
            frames.clear()
            settles.on_broken()
            claimed = {offset for claim in holds.claims(1 << 20, False) for offset in offsets(list(claim.ranges))}
            leased, handle = (leased & claimed) - accepted, b"%d" % turn
            granted = Claim(handle=handle, ranges=[OffsetRange(first=offset, last=offset) for offset in leased])
            assert holds.regrant([granted], 0, 0)
            settles.on_regranted()
    assert len(requests) == 200 and not holds.held and set(range(200)) - taken_away <= accepted
    for offset, request in requests.items():
        assert request.finished and (request.error is None) == (offset in accepted)
        assert request.error is None or isinstance(request.error, NotHeld | Indeterminate)


def test_an_accept_of_everything_does_not_overtake_a_release() -> None:
    holds = Holds()
    settles, held = Settles(holds), holds.add([0, 1, 2], b"h", 0, 0)[0]
    for hold in held:
        hold.keep_until = 0
    settles.request(held[1], Ask("release"), inf)
    settles.request(held[2], ACCEPT_UP_TO, inf)
    release, accept = settles.frames()
    assert (offsets(list(release.release.ranges)), offsets(list(accept.accept.ranges))) == ([1], [0, 2])


def seen(holds: Holds, numbers: list[int], lease: float = 0) -> list[Hold]:
    held = holds.add(numbers, b"h", lease, 0)[0]
    for hold in held:
        hold.keep_until = 0
    return held


def test_accepts_gather_while_their_answers_lag() -> None:
    holds = Holds()
    settles, frames = Settles(holds), list[Settle]()
    for hold in seen(holds, list(range(100))):
        settles.request(hold, ACCEPT, inf)
        frames += settles.frames() if settles.may_send else []
    assert len(frames) == 4
    settles.on_settled(frames[0].token, 1, 0)
    assert settles.may_send
    assert [offsets(list(frame.accept.ranges)) for frame in settles.frames()] == [list(range(4, 100))]


def test_a_settle_whose_caller_has_waited_in_vain_goes_on_and_is_not_overruled() -> None:
    holds = Holds()
    settles, (hold,) = Settles(holds), seen(holds, [0])
    request = settles.request(hold, Ask("release"), 60)
    settles.expire(60)
    assert isinstance(request.error, Indeterminate)
    assert isinstance(settles.request(hold, ACCEPT, 120).error, NotHeld)
    again = settles.request(hold, Ask("release"), 120)
    settles.expire(120)
    assert isinstance(again.error, Indeterminate)
    assert [offsets(list(frame.release.ranges)) for frame in settles.frames()] == [[0]]


def test_an_accept_of_everything_does_not_cover_what_comes_while_it_is_on_its_way() -> None:
    holds = Holds()
    settles, held = Settles(holds), seen(holds, [0, 2])  # 1 was released
    settles.request(held[1], ACCEPT_UP_TO, inf)
    (frame,) = settles.frames()
    (again,) = seen(holds, [1])
    settles.on_settled(frame.token, 1, 0)
    assert list(holds.held) == [1] and not settles.request(again, ACCEPT, inf).finished


def test_an_accept_that_meets_the_next_delivery_of_its_handle_ends_that_one() -> None:
    holds = Holds()
    settles, held = Settles(holds), seen(holds, [0, 1], lease=8)
    held[0].keep_until = inf
    settles.request(held[1], ACCEPT, inf)
    (frame,) = settles.frames()
    holds.revoke([OffsetRange(first=1, last=1)], b"h")
    (again,) = holds.add([1], b"h", 8, 0)[0]
    settles.on_settled(frame.token, 0, 0)
    # The server would refuse the renewal of both.
    assert again.lost and [offsets(list(frame.extend.ranges)) for frame in settles.renewals(4)] == [[0]]


def test_no_renewal_cuts_short_the_time_that_is_being_asked_for() -> None:
    holds = Holds()
    settles, (hold,) = Settles(holds), seen(holds, [0], lease=8)
    hold.keep_until = 300
    settles.request(hold, Ask("extend", 3_600_000), inf)
    assert [frame.extend.lease_ms for frame in settles.frames() + settles.renewals(4)] == [3_600_000]


@pytest.mark.parametrize("broken_at", range(1, 9))
def test_the_time_that_was_asked_for_outlasts_a_break(broken_at: int) -> None:
    holds = Holds()
    (hold,) = seen(holds, [0], lease=16)
    holds.on_extended(hold, 100, 0)
    holds.regrant([Claim(handle=b"new", ranges=[OffsetRange(first=0, last=0)])], 0, broken_at)
    assert max(now + 16 for now in range(broken_at, 200) if now >= holds.renew_at and holds.renewals(now, ())) >= 100


@seeded
def test_leases_are_renewed_in_time_until_the_processing_time_is_over_and_no_longer(seed: int) -> None:
    dice, holds = random.Random(seed), Holds()
    ends: dict[int, float] = {}
    mine: list[Hold] = []
    for now in range(400):
        if dice.random() < 0.2 and now < 200:
            mine += holds.add([now], b"h", 20, now)[0]
            mine[-1].keep_until, ends[now] = now + dice.randrange(100), now + 20
        for _, _, ranges in holds.renewals(now, ()):
            for offset in (offset for first, last in ranges for offset in range(first, last + 1)):
                assert now < ends[offset]
                ends[offset] = now + 20
    assert all(hold.keep_until <= ends[hold.offset] <= hold.keep_until + 20 for hold in mine)


@seeded
def test_claims_fit_their_bytes_and_name_the_lowest_that_were_seen(seed: int) -> None:
    dice, holds = random.Random(seed), Holds()
    held = holds.add(sorted(dice.sample(range(9000), 3000)), b"handle", 0, 0)[0]
    for hold in held[:2500]:
        hold.keep_until = 0
    bytes_max = dice.randrange(100, 30_000)
    claims = holds.claims(bytes_max, with_unseen=False)
    named = [offset for claim in claims for offset in offsets(list(claim.ranges))]
    assert named and named == [hold.offset for hold in held[:2500]][: len(named)]
    assert sum(claim.ByteSize() + 3 for claim in claims) <= bytes_max and all(len(one.ranges) <= 1000 for one in claims)


@seeded
def test_a_way_relays_only_behind_an_owner_that_was_not_reached(seed: int) -> None:
    dice, way = random.Random(seed), Way()
    must_relay, named = False, None
    for _ in range(200):
        known = dice.choice([None, "a:1", "b:1"])
        owner, relays = way.next(known)
        assert (owner, relays) == ((None, True) if must_relay else (named or known, False))
        unreached = dice.random() < 0.5
        named = None if unreached else dice.choice([None, "c:1"])
        assert not way.on_broken(named, unreached)
        must_relay = unreached and owner is not None


def test_a_server_is_doubted_when_the_layout_names_another_and_kept_if_it_answers() -> None:
    way = Way()
    way.next("a:1")
    assert way.on_layout("b:1", 5) and way.doubt_ends < inf
    way.on_heard()
    assert way.doubt_ends == inf


def test_a_process_that_was_frozen_asks_before_it_gives_a_server_up() -> None:
    pulse = Heartbeat(1, True, 0)
    assert pulse.give_up_at == inf
    pulse.on_pinged(60)
    assert pulse.give_up_at == 61


def test_the_heartbeats_of_workers_are_due_together_and_within_a_second() -> None:
    due = [Heartbeat(1, True, now, WorkLine.heartbeat_step).ping_at for now in (10.0, 10.1, 10.249, 10.25)]
    assert due == [10.75, 10.75, 10.75, 11]


def test_only_the_default_window_of_shared_work_follows_the_rate_within_its_bounds() -> None:
    def after(window: Window, halves: int, seconds: float) -> Window:
        return after(window.after_half(seconds), halves - 1, seconds) if halves else window

    fast = after(Window.of(None, 0).at_open(True), 20, 0)
    windows = [fast, after(fast, 20, 2), after(fast, 1, 5), after(fast, 20, 5)]
    assert [window.messages for window in windows] == [20_000, 20_000, 10_000, 16]
    assert after(Window.of(None, 0).at_open(False), 20, 5).messages == 20_000
    assert after(Window.of(100, 0).at_open(True), 20, 0).messages == 100


def test_accepts_are_unawaited_until_a_caller_waits_and_only_for_a_server_that_knows_that() -> None:
    holds = Holds()
    settles: Settles = Settles(holds, lambda: settles.hurry())
    held = iter(seen(holds, list(range(20))))

    def is_unawaited(ask: Ask = ACCEPT, waits: bool = False) -> bool:
        request = settles.request(next(held), ask, inf)
        if waits:
            request.block(0)
        (frame,) = settles.frames()
        return frame.unawaited

    assert not is_unawaited()
    settles.server_holds_back = True
    assert all(is_unawaited() for _ in range(8)) and settles.awaited_frames == 1
    assert not is_unawaited(Ask("release")) and not settles.unflushed
    assert [is_unawaited(waits=True), is_unawaited(), is_unawaited()] == [False, False, True]
