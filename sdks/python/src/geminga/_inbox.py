"""The messages of a consumer or reader, which are handed out one by one in the caller's thread.

They come from one `Work` stream, or are prefetched by a `Consume` stream for each segment. A consumer without a chosen
window or segments opens `Work`, and asks for no job until its first call shows which of the two suits it.
"""

import copy
import logging
import threading
from collections import deque
from collections.abc import Container, Sequence
from dataclasses import replace
from math import inf
from time import monotonic
from typing import Literal

from ._connections import Connections
from ._consume_line import Arrival, ConsumeLine, Consuming
from ._demand import Waiter
from ._errors import Closed, Damaged, Forked, GemingaError, Undecodable
from ._exit import Unconfirmed
from ._holds import Hold
from ._layout import Layout
from ._message import Held, Message, reject_damaged, release_failed
from ._metrics import Tally
from ._names import LONGEST
from ._pending import Outcome, locking
from ._records import split
from ._runtime import runtime
from ._settler import SegmentSettler
from ._settles import ACCEPT, SETTLE_TIMEOUT, Ask
from ._suspects import isolation
from ._warnings import Warnings
from ._work_line import WorkLine, is_too_old
from .reasons import InvalidRequest, SegmentNotFound, SubscriptionNotFound
from .v1.common_pb2 import SUBSCRIPTION_TYPE_SHARED, SubscriptionSettings
from .v1.subscriber_pb2 import SUBSCRIPTION_START_EARLIEST, Delivery

_CLOSE_TIMEOUT = 30.0
_GIVE_BACK = Ask("give_back")


class Ended(Closed):
    """No more messages will arrive, and all errors were reported."""


def _may_blame_a_message(error: Exception) -> bool:
    """Not for the errors that `receive` and settles raise."""
    return isinstance(error, Undecodable) or not isinstance(error, GemingaError | TimeoutError)


def _place(message: Held) -> tuple[SegmentSettler, Hold]:
    return message._origin.settler, message._hold  # type: ignore[return-value]


class Inbox:
    def __init__(
        self, connections: Connections, settings: Consuming, segments: Sequence[int] | None, create_topic: bool
    ) -> None:
        self._connections, self._settings = connections, settings
        self._segments, self._create_topic = segments, create_topic
        self._layout = self._new_layout()
        self.lock = threading.Lock()
        self.lines: list[ConsumeLine] = []
        self.worker: WorkLine | None = None
        self._is_chosen = self._is_switching = False
        self._stored, self._warnings = SubscriptionSettings(), Warnings(settings.open)
        self._ready: dict[ConsumeLine, deque[Arrival]] = {}  # none is empty; they take turns, a delivery each
        self._stalled: dict[ConsumeLine, deque[Arrival]] = {}  # set aside, so that other segments go on
        self._parents: dict[ConsumeLine, tuple[ConsumeLine, int]] = {}  # of a reader's waiting children, with the cuts
        self._errors: deque[GemingaError] = deque()
        self._unseen: deque[Held] = deque()  # of batches that were cancelled
        self._news: Outcome | None = None
        self._refusal: GemingaError | None = Closed("it is not open: use `async with`, or await it")
        self._has_pool = False
        self._tally = None if settings.receives is None else Tally(settings.receives)
        self.processes = settings.processes
        self.stopped = Outcome()
        """Nothing more is handed out."""
        runtime.heirs.add(self)
        runtime.senders.add(self)

    def _new_layout(self) -> Layout:
        opening = self._settings.open
        return Layout(self._connections, opening.topic, "consume", opening.subscription)

    @property
    def _streams(self) -> Sequence[ConsumeLine | WorkLine]:
        return self.lines if self.worker is None else [self.worker]

    @property
    def _settlers(self) -> Sequence[SegmentSettler]:
        return self.lines if self.worker is None else list(self.worker.segments.values())

    def segments(self, only_active: bool = False) -> list[int]:
        if (worker := self.worker) is not None:
            return [one for one in self._layout.table.segments if not only_active or worker.is_active(one)]
        return [line.segment for line in self.lines if not only_active or line.active]

    @property
    def processing_time_max(self) -> float:
        if (worker := self.worker) is not None:
            return worker.opening.processing_ms_max / 1000 or inf
        return self._settings.processing_time_max or inf

    @property
    def handler_time_max(self) -> float:
        """0: no limit."""
        return self._settings.job_ms_max(self._stored, has_handlers=True) / 1000

    @property
    def unlimited_warning_time(self) -> float:
        """A handler without a limit is logged after this time."""
        return self._settings.processing_time_max or LONGEST

    @property
    def is_ordered(self) -> bool:
        return self._stored.type != SUBSCRIPTION_TYPE_SHARED

    @property
    def ends_batch(self) -> bool:
        """Whether no message follows until some are settled."""
        return self.worker is not None and self.worker.ends_batch and not self.worker.jobs.waiting

    def on_fork(self) -> None:
        self.lock = threading.Lock()  # another thread may have held it
        if self._refusal is None or self._streams:
            self._refusal = error = Forked("consumers, readers and their messages stay with the parent process")
            for settler in self._settlers:
                settler.on_fork(self.lock, error)
            self.lines, self.worker, self._layout = [], None, self._new_layout()

    async def open(self, timeout: float) -> None:
        deadline = monotonic() + timeout
        await self._layout.read(self._create_topic, deadline)
        known = self._layout.table.segments
        segments = known if self._segments is None else sorted(set(self._segments))
        if not segments:
            raise InvalidRequest("there is no segment to consume")
        if missing := set(segments) - set(known):
            raise SegmentNotFound(f"{self._settings.open.topic} has no segment {min(missing)}")
        if self._settings.is_worker:
            self.worker = WorkLine(self._connections, self._layout, self.lock, self._settings, self, deadline)
            try:
                return await self._open_streams(deadline)
            except InvalidRequest as error:
                if not is_too_old(error):
                    raise
                self.worker = None
        with self.lock:
            self._check_opening()
            self._add_lines(segments, deadline)
        return await self._open_streams(deadline)

    def _check_opening(self) -> None:
        if isinstance(self._refusal, Ended):
            raise Closed("closed while opening")

    def _add_lines(self, segments: Sequence[int], deadline: float) -> None:
        for segment in segments:
            self._add(ConsumeLine(self._connections, self._layout, segment, self.lock, self._settings, self, deadline))

    async def _open_streams(self, deadline: float) -> None:
        with self.lock:
            self._check_opening()
            if self.worker is not None:
                self.worker.wake()
        for line in self._streams:
            if not await line.ready.wait(deadline - monotonic()):
                raise line.trouble
            try:
                line.ready.check()
            except SubscriptionNotFound as error:
                if not self._settings.open.HasField("create_at"):
                    error.args = (f'{error.args[0]}: start="earliest" or "latest" creates it',)
                raise
        with self.lock:
            if not isinstance(self._refusal, Ended):
                self._refusal = None
        if self._segments is None:
            self._layout.listeners.append(self._follow_growth)
            self._follow_growth()

    @locking
    def choose_source(self, use: Literal["batches", "pool", "batch_pool"]) -> None:
        with self.lock:
            self._choose_source(use)

    def _choose_source(self, use: Literal["receive", "batches", "pool", "batch_pool"]) -> None:
        has_handlers = use in ("pool", "batch_pool")
        if self.worker is None or self._refusal is not None or (self._is_chosen and not has_handlers):
            return
        self._is_chosen, self._is_switching = True, use == "receive" and self.worker.is_plain_log
        if self._is_switching:
            runtime.soon(self._switch_to_prefetch)
        else:
            self.worker.prepare(use == "pool", has_handlers)

    def _switch_to_prefetch(self) -> None:
        """The new streams replace the worker by its name, so that no other consumer takes its place meanwhile."""
        with self.lock:
            worker = self.worker
            if self._is_switching and worker is not None and not worker.ended.finished and self._refusal is None:
                self._add_lines(self._layout.table.segments, inf)
                for line in self.lines:
                    line.ready.finish()
                    line.active, line.owes_leave = worker.is_active(line.segment), True
                self.worker = None
                worker.stop()

    def on_settings(self, stored: SubscriptionSettings, warning: str) -> None:
        self._stored = stored
        self._warnings.on_opened(warning)

    def on_delivery(self, segment: int, delivery: Delivery) -> None:
        self._warnings.check_delivery(self._stored, segment, delivery)

    def check_concurrency(self, concurrency: int) -> None:
        self._warnings.check_concurrency(self._stored, concurrency, len(self.segments()))

    def _follow_growth(self) -> None:
        """Takes up the segments that the topic has gained."""
        with self.lock:
            # One that has ended stays so: it would replace the consumer that has replaced it.
            if self._refusal is not None or all(line.ended.finished for line in self.lines):
                return
            for segment in sorted(set(self._layout.table.segments) - {line.segment for line in self.lines}):
                settings = replace(self._settings, open=copy.deepcopy(self._settings.open))
                if settings.open.HasField("reader"):  # a subscription's cursor begins at the start by itself
                    settings.open.reader.at = SUBSCRIPTION_START_EARLIEST
                line = ConsumeLine(self._connections, self._layout, segment, self.lock, settings, self, inf)
                line.ready.finish()  # nobody waits for it: its errors come with the messages
                self._add(line)

    def _add(self, line: ConsumeLine) -> None:
        """A parent is added before its children: its number and its range are both lower."""
        split = self._layout.table.splits.get(line.segment)
        if split is not None and self._settings.open.HasField("reader"):
            for parent in self.lines:
                if parent.segment == split.parent:
                    self._parents[line] = parent, split.cut
        self.lines.append(line)
        line.wake()

    def _waits_for_parent(self, line: ConsumeLine) -> bool:
        """A reader hands out the child of a split only after its parent, up to the cut."""
        if line not in self._parents:
            return False
        parent, cut = self._parents[line]
        if parent in self._ready:
            first = self._ready[parent][0]
            has_passed = first.offsets[first.at] >= cut
        else:
            has_passed = parent.ended.finished or parent.position >= cut
        if has_passed and not self._waits_for_parent(parent):
            del self._parents[line]
        return line in self._parents

    def arrive(self, news: Arrival | GemingaError) -> None:
        if not isinstance(news, Arrival):
            self._errors.append(news)
        elif news.line in self._stalled:
            self._stalled[news.line].append(news)
        elif news.line in self._ready:
            self._ready[news.line].append(news)
        else:
            self._ready[news.line] = deque([news])
        self.tell()

    def tell(self) -> None:
        if self._news is not None:
            self._news.finish()
            self._news = None

    def forget(self, line: ConsumeLine) -> None:
        self._ready.pop(line, None)
        self._stalled.pop(line, None)

    def _set_aside(self, line: ConsumeLine) -> None:
        self._stalled[line] = self._ready.pop(line)
        line.wake()

    def resume(self, line: ConsumeLine) -> None:
        if line in self._stalled:
            self._ready[line] = self._stalled.pop(line)
        self.tell()

    @locking
    def add_waiter(self, waiter: Waiter) -> None:
        with self.lock:
            if self.worker is not None and not self._is_switching:
                self.worker.demand.add(waiter, monotonic())

    def remove_waiter(self, waiter: Waiter, has_missed: bool) -> None:
        if (worker := self.worker) is not None and not self._is_switching:
            worker.demand.remove(waiter, has_missed, monotonic())

    @locking
    def take[M: Message](
        self, kind: type[M], waiter: Waiter | None = None, busy: Container[object] = (), keep: float | None = None
    ) -> M | Outcome:
        """The next message of a segment that is not `busy`, or what to wait for before asking again. From any thread.

        Its lease is extended for `keep` seconds; by default for the consumer's processing time. With `keep`, the caller
        must call `ConsumeLine.begin` before the application gets the message.
        """
        with self.lock:
            if self._refusal is not None:
                raise copy.copy(self._refusal)
            if self._unseen:
                self._give_back_unseen()
            if self.worker is not None:
                if not self._is_chosen:
                    self._choose_source("receive")
                if (job := self.worker.take(kind, waiter)) is not None:
                    if self._tally is not None and not isinstance(job, Outcome):
                        self._tally.add()
                    return job
                is_receive = waiter is not None and not waiter.is_batch and not self._has_pool
                if is_receive and self.ends_batch and any(settler.in_work() for settler in self._settlers):
                    self._warnings.on_receive_stalled()
            while self._ready:
                for line in self._ready:
                    if line.segment not in busy and not (self._parents and self._waits_for_parent(line)):
                        break
                else:
                    break
                # A segment's error comes behind what it delivered, but does not wait for other segments to run dry.
                if self._errors and not any(one.ended.finished for one in self._ready):
                    break
                if (message := self._hand_out(self._ready[line][0], kind, keep)) is not None:
                    if self._tally is not None and not isinstance(message, Outcome):
                        self._tally.add()
                    return message
            if self._errors:
                raise copy.copy(self._errors.popleft())
            if all(line.ended.finished for line in self._streams):
                raise Ended("no message will arrive any more")
            if self._news is None:
                self._news = Outcome()
            return self._news

    def _hand_out[M: Message](self, arrival: Arrival, kind: type[M], keep: float | None) -> M | Outcome | None:
        at = arrival.at
        offset, hold = arrival.offsets[at], None if arrival.holds is None else arrival.holds[at]
        message = None
        if hold is None or not hold.lost:
            if arrival.line.order.returning and not arrival.line.order.admits(offset):
                self._set_aside(arrival.line)
                return None
            if hold is not None and hold.expires_at != inf and monotonic() >= hold.expires_at:
                arrival.line.return_expired(hold)
                self._advance(arrival, at + 1)
                return None
            if hold is not None and keep is None:
                hold.in_work = True
                # No other segment overtakes a suspect, which the server may believe to be started.
                if (hold.suspect or isolation.turn) and (later := isolation.wait_for(arrival.line, hold)):
                    return later
            try:
                if arrival.records is None:
                    arrival.records = split(arrival.delivery)
                place = at if arrival.origin.sparse else offset - arrival.base
                message = kind(arrival.origin, offset, arrival.records[place], hold)
            except Damaged as damage:
                self._pass_by(arrival, len(arrival.offsets) if arrival.records is None else at + 1, damage)
                return None
            if hold is not None:
                hold.keep_until = monotonic() + (self._settings.processing_time_max if keep is None else keep)
        if at + 1 < len(arrival.offsets):  # as `_advance`, without a call for each message
            arrival.line.next_offset, arrival.at = offset + 1, at + 1
        else:
            self._advance(arrival, at + 1)
        return message

    def _advance(self, arrival: Arrival, to: int) -> None:
        arrival.line.next_offset = arrival.offsets[to - 1] + 1
        if to == len(arrival.offsets):
            waiting = self._ready.pop(arrival.line)
            waiting.popleft()
            if waiting:
                self._ready[arrival.line] = waiting
            arrival.line.on_taken(arrival)
        else:
            arrival.at = to

    def _pass_by(self, arrival: Arrival, to: int, damage: Damaged) -> None:
        """A reader tells of messages that cannot be decoded. A consumer rejects them: they would come for ever."""
        at, line = arrival.at, arrival.line
        self._advance(arrival, to)
        where = f"offsets {arrival.offsets[at]} to {arrival.offsets[to - 1]} of segment {line.segment} of {line.topic}"
        if arrival.holds is None:
            raise Damaged(f"{where} cannot be decoded: {damage}") from None
        runtime.log(logging.WARNING, "%s cannot be decoded and are rejected: %s", where, damage)
        for hold in arrival.holds[at:to]:
            hold.keep_until = monotonic() + self._settings.processing_time_max
            line.request(hold, reject_damaged(damage), inf)

    @locking
    def still_valid[H: Held](self, batch: list[H]) -> list[H]:
        """Ends the gathering of a batch. A revoked or expired message goes back with the later ones of its segment."""
        with self.lock:
            now, valid = monotonic(), []
            spoiled: set[SegmentSettler] = set()
            for message in batch:
                settler, hold = _place(message)
                if hold.lost or now >= hold.expires_at or settler in spoiled:
                    spoiled.add(settler)
                    self.settle_if_held(message, _GIVE_BACK)
                else:
                    valid.append(message)
            if self.worker is not None:
                self.worker.on_change()
            return valid

    def give_back(self, batch: Sequence[Held]) -> None:
        """For messages that the application has not seen. It takes no lock: the garbage collector may call it."""
        if batch and not all(line.ended.finished for line in self._streams):
            self._unseen += batch
            runtime.soon(self._on_unseen)

    def _on_unseen(self) -> None:
        with self.lock:
            self._give_back_unseen()

    def _give_back_unseen(self) -> None:
        while self._unseen:
            self.settle_if_held(self._unseen.popleft(), _GIVE_BACK)

    def settle_if_held(self, message: Held, ask: Ask) -> None:
        """Under the lock."""
        settler, hold = _place(message)
        if hold.request is None and settler.holds(hold) and not settler.closing:
            settler.request(hold, ask, inf)

    @locking
    def settle_batch(self, batch: Sequence[Held], error: BaseException | None) -> None:
        """Settles what a handler has left, in one step, so that the server sees that the messages failed together."""
        ask, deadline = ACCEPT if error is None else release_failed(error), monotonic() + SETTLE_TIMEOUT
        with self.lock:
            for settler, hold in map(_place, batch):
                if hold.request is None:
                    settler.request(hold, ask, deadline)

    @locking
    def reserve_for_pool(self) -> None:
        with self.lock:
            if self._has_pool:
                raise InvalidRequest("run() was called on this consumer before: open another consumer")
            self._has_pool = True

    @locking
    def on_block_left(self, error: BaseException | None) -> None:
        """Closing costs no attempt, so a message whose exception ends the program would end every restart too."""
        if isinstance(error, Exception) and _may_blame_a_message(error) and not self._has_pool:
            ask = release_failed(error)
            with self.lock:
                in_work = [(line, hold) for line in self._settlers for hold in line.in_work()]
                if len(in_work) == 1:  # of several it is unknown which one failed
                    line, hold = in_work[0]
                    line.request(hold, ask, inf)

    def on_exit(self) -> list[Unconfirmed]:
        """With no message in work it leaves as `close` does; else the exit is a crash to the server."""
        with self.lock:
            awaited = [one for line in self._settlers for one in line.unconfirmed()]
            if not any(line.in_work() for line in self._settlers):
                self.stop()
                self._begin_closing()
                awaited += [Unconfirmed(line.ended, 0, "") for line in self._streams if line.is_open or line.owes_leave]
            return awaited

    def _begin_closing(self) -> None:
        for settler in self._settlers:
            settler.closing = True
        for line in self._streams:
            if not line.ended.finished:
                line.closing = True
                line.wake()

    def stop(self) -> None:
        """Hands out nothing more. It takes no lock, so a signal handler may call it."""
        if not isinstance(self._refusal, Forked | Ended):
            self._refusal = Ended("it was stopped")
            runtime.soon(self.refuse_more)
        self.stopped.finish()

    def refuse_more(self) -> None:
        with self.lock:
            if not isinstance(self._refusal, Forked):
                self._refusal = Ended("it is closed")
            self._ready.clear()
            self._stalled.clear()
            if self.worker is not None and not self.worker.stopping:
                self.worker.stopping = True
                self.worker.wake()
            self.tell()
        self.stopped.finish()

    async def close(self) -> None:
        """Waits until all that was asked is answered, then gives back what is still held."""
        self.refuse_more()
        with self.lock:
            self._begin_closing()
        deadline = monotonic() + _CLOSE_TIMEOUT
        for line in self._streams:
            await line.ended.wait(deadline - monotonic())
        self.abort()

    def abort(self) -> None:
        self.refuse_more()
        self._layout.stop()
        with self.lock:
            for line in self._streams:
                line.give_up(Closed("the consumer is closed"))
        if self._tally is not None:
            self._tally.record()
