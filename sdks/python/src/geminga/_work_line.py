"""The `Work` streams of a consumer: one for all segments, on which only a free handler gets a job."""

from __future__ import annotations

import itertools
import logging
import secrets
import threading
from collections import deque
from collections.abc import Sequence
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, cast

from ._connections import Connections
from ._consume_line import EXISTING_CONSUMER_WAIT, NEEDS_AN_OPERATOR, Consuming, Receiver
from ._demand import Demand, Waiter
from ._errors import Damaged, GemingaError, Retry, Unavailable
from ._holds import RANGES_MAX, Hold, on_the_wire
from ._jobs import Job, Jobs, Lane
from ._layout import Layout
from ._line import Line
from ._message import STILL_HANGS, Message, Origin, reject_damaged
from ._pending import Outcome, locking
from ._records import Repeats, offsets_of, split
from ._runtime import runtime
from ._settler import SETTLE_LINGER, SWEEP, SegmentSettler
from ._settles import Ask, Request, accepts
from ._status import UnknownCall
from ._suspects import CHECK_TURN, Suspect, isolation
from ._warnings import is_per_segment
from .reasons import ConsumerExists, InvalidRequest, UnexpectedFrame
from .v1 import common_pb2 as common
from .v1 import workers_pb2 as wire
from .v1.subscriber_pb2 import Delivery, Leave

if TYPE_CHECKING:
    from ._watchdog import Watchdog


_NO_SEGMENT = -1  # it has no owner, so any broker gets the stream
_HEARTBEAT = 1.0
_HELD_MAX, _HELD_BYTES_MAX = 1_000, 120_000
_SETTLES_BYTES_MAX = 16 * 1024  # in a frame, before its last settle


def is_too_old(error: GemingaError) -> bool:
    """Whether the broker, or its cluster, does not have `Work` yet."""
    return isinstance(error, UnknownCall) or (isinstance(error, InvalidRequest) and "feature_level" in error.details)


class WorkSegment(SegmentSettler):
    def __init__(self, line: WorkLine, number: int) -> None:
        super().__init__(line.opening.topic, line.opening.subscription, line.tokens)
        self.connections, self.lock, self._line, self.number = line.connections, line.lock, line, number
        self.settles.server_holds_back, self.timing = True, line.timing

    def wake(self) -> None:
        self._line.unsent[self] = None
        self._line.on_change(self.wants_flush)

    def on_release(self, hold: Hold, request: Request) -> None:
        if not request.finished:
            self._line.jobs.fail(cast(Job, hold), request)

    def on_transaction_end(self, hold: Hold, is_committed: bool) -> None:
        """On the SDK's thread, without the lock."""
        job = cast(Job, hold)
        job.is_committed = is_committed
        if not is_committed:
            with self.lock:
                self._line.jobs.fail(job)


class Run:
    """The stored batch of some jobs. It is unpacked when the first of them starts."""

    __slots__ = ("segment", "delivery", "origin", "records", "_damage")

    def __init__(self, segment: WorkSegment, delivery: Delivery) -> None:
        self.segment, self.delivery = segment, delivery
        self.origin = Origin(segment.topic, segment.number, delivery, segment)
        self.records: Sequence[bytes] | None = None
        self._damage: Damaged | None = None

    def unpack(self) -> Sequence[bytes]:
        """Raises Damaged, and decodes a damaged batch only once."""
        if self._damage is None:
            try:
                self.records = split(self.delivery)
                return self.records
            except Damaged as damage:
                self._damage = damage.with_traceback(None)
        raise Damaged(*self._damage.args)


class WorkLine(Line[wire.WorkReply]):
    method = "/geminga.v1.Workers/Work"
    reply = wire.WorkReply
    heartbeat_step = _HEARTBEAT / 4

    def __init__(
        self,
        connections: Connections,
        layout: Layout,
        lock: threading.Lock,
        settings: Consuming,
        receiver: Receiver,
        open_by: float,
    ) -> None:
        super().__init__(connections, layout, _NO_SEGMENT, _HEARTBEAT, lock)
        self._settings, self._receiver, self._open_by = settings, receiver, open_by
        self.operation, self.timing = settings.receives, settings.settles
        asked = settings.open
        self.opening = wire.OpenWork(
            topic=asked.topic,
            subscription=asked.subscription,
            consumer_name=asked.consumer_name,
            instance=secrets.randbits(64) | 1,
            processing_ms_max=settings.shared_job_ms_max(asked.settings),
            decodes_batches=True,
            short_deliveries=True,
            **{name: getattr(asked, name) for name in ("create_at", "settings", "queue") if asked.HasField(name)},
        )
        self.ready = Outcome()
        self.trouble: GemingaError = Unavailable("the stream was not opened in time")
        self.jobs, self.demand, self.tokens = Jobs(), Demand(), itertools.count(1)
        self.segments: dict[int, WorkSegment] = {}
        self._repeats = Repeats()
        self.unsent: dict[WorkSegment, None] = {}
        """The segments that have settles or a flush to send."""
        self.closing = self.stopping = self.ends_batch = False
        self.watchdog: Watchdog | None = None
        self._overdue = self._overdue_max = 0  # handlers: now, and the most since the last report
        self._use: tuple[bool, bool] | None = None  # the arguments of `prepare`
        self._stored = common.SubscriptionSettings()
        self._by_key = self._by_segment = self._reopens = self._lingers = self._is_urgent = False
        self._flying: dict[int, WorkSegment] = {}  # by token
        self._flows: deque[wire.Flow] = deque()
        self._said: tuple[int, bool, bool, int] | None = None
        self._active: dict[int, bool] = {}
        self._alone: tuple[WorkSegment, Job, Message] | None = None  # started for the server, and waiting for its turn
        self._warned = ""
        self._started_at = self._sweep_at = self._flowed_at = self._hold_until = self._damage_at = monotonic()

    @property
    def is_plain_log(self) -> bool:
        """Whether no other consumer could take a prefetched message, and none can become a dead letter."""
        return self._by_segment and not self._stored.retry.attempts_max

    def is_active(self, segment: int) -> bool:
        is_failover = self._stored.type == common.SUBSCRIPTION_TYPE_FAILOVER
        return not self.ended.finished and self._active.get(segment, not is_failover)

    def prepare(self, is_serial: bool, has_handlers: bool) -> None:
        """The use of the consumer is known now. If that changes the open frame, a new stream follows."""
        opening, self._use = self.opening, (is_serial, has_handlers)
        self.jobs.is_serial |= is_serial and (self._by_key or self._by_segment)
        limit = self._settings.job_ms_max(self._stored, has_handlers)
        if (opening.serial, opening.processing_ms_max) != (is_serial, limit):
            opening.serial, opening.processing_ms_max, self._reopens = is_serial, limit, True
            self.wake()

    def on_overdue(self, handlers: int) -> None:
        """The number of overdue handlers has changed."""
        self._overdue, self._overdue_max = handlers, max(self._overdue_max, handlers)
        self.on_change(is_urgent=True)

    def on_change(self, is_urgent: bool = False) -> None:
        """There is something to report. Unless somebody waits for its effect, other changes may join it."""
        if is_urgent or not self._lingers:
            self._is_urgent |= is_urgent
            self.wake()

    def take[M: Message](self, kind: type[M], waiter: Waiter | None) -> M | Outcome | None:
        """Starts a job. An event if there is one that must wait: ask again after that."""
        jobs, now = self.jobs, monotonic()
        message: Message | Outcome | None = None
        while message is None:
            if self._alone is not None:
                message = self._take_alone(*self._alone)
            elif (job := jobs.next(now)) is None:
                if waiter is not None:
                    self.on_change(is_urgent=bool(jobs.returned) or self._starves(now))
                return None
            else:
                message = self._start(job, kind, now)
        if not isinstance(message, Outcome):
            self.demand.missed_at = inf
            if waiter is not None:
                waiter.places -= 1
        if not self._lingers:
            self.wake()
        return message  # type: ignore[return-value]  # a consumer asks for one kind only

    def _start[M: Message](self, job: Job, kind: type[M], now: float) -> M | Outcome | None:
        run = job.run
        if job.suspect is None:
            job.in_work = True
            if isolation.turn and (later := isolation.wait_for(run.segment, job)):
                self.jobs.put_back(job)
                return later
        try:
            records = run.unpack() if run.records is None else run.records
            message = kind(run.origin, job.offset, records[job.offset - run.origin.base], job)
        except Damaged as damage:
            self._reject(job, damage, now)
            return None
        except BaseException:  # Ctrl-C
            self.jobs.put_back(job)
            raise
        lane: Lane | None = run.segment.number if self._by_segment else None
        if self._by_key and (key := message.key) is not None:
            lane = key
        if (
            (self._overdue and self._meets_hung(job, lane, now))
            or (lane is None and self.opening.serial and not self.jobs.claim(job, (run.segment.number, job.offset)))
            or not self.jobs.start(job, lane, now)
        ):
            job.in_work = False
            return None
        del job.run
        if job.suspect is None:
            return message
        self._alone = run.segment, job, message
        return None

    def _meets_hung(self, job: Job, lane: Lane | None, now: float) -> bool:
        """True if the job has failed, because a hung handler has its message. `Jobs` keeps lanes apart."""
        assert self.watchdog is not None
        message = job.run.segment.number, job.offset
        calls = [call for call in self.watchdog.overdue if call.lane == (message if lane is None else lane)]
        is_hung = any(call.is_hung for call in calls)
        if lane is not None:
            if is_hung:  # the broker has no other worker for it
                self.watchdog.give_up()
            return False
        if is_hung:
            self._settle_unseen(job, STILL_HANGS, now)
        return is_hung

    def _take_alone(self, segment: WorkSegment, job: Job, message: Message) -> Message | Outcome | None:
        if monotonic() >= job.expires_at and segment.holds(job):
            segment.request(job, Ask("give_back"), inf)
        if job.request is not None or not segment.holds(job):
            self._alone = None
            self.jobs.finish(job)
            return None
        if (later := isolation.wait_for(segment, job)) is None:
            self._alone = None
        return later or message

    def _reject(self, job: Job, damage: Damaged, now: float) -> None:
        segment = job.run.segment
        if now >= self._damage_at:
            self._damage_at, words = now + SWEEP, "offset %d of segment %d of %s cannot be decoded and is rejected: %s"
            runtime.log(logging.WARNING, words, job.offset, segment.number, segment.topic, damage)
        self._settle_unseen(job, reject_damaged(damage), now)

    def _settle_unseen(self, job: Job, ask: Ask, now: float) -> None:
        self.jobs.start(job, None, now)
        job.run.segment.request(job, ask, inf)
        self.jobs.finish(job)

    @locking
    def finish(self, job: Job, pool: Waiter) -> None:
        """A handler has returned. From any thread, without the lock."""
        with self.lock:
            pool.places += 1
            if self.jobs.is_serial and not (job.is_committed or (job.request is not None and accepts(job.request.ask))):
                self.jobs.fail(job)
            if self.jobs.finish(job):
                self._receiver.tell()

    def wants_stream(self) -> bool:
        return True

    def open_frame(self, route: common.Route) -> wire.WorkFrame:
        self._reopens = False
        self.opening.stream_number += 1
        self.opening.overdue_handlers = self._overdue_max
        frame, space = wire.WorkFrame(open=self.opening), _HELD_BYTES_MAX
        for number, segment in self.segments.items():
            claims = segment.unsettled.claims(space, with_unseen=False)[: _HELD_MAX - len(frame.open.held)]
            for claim in claims:
                space -= frame.open.held.add(segment=number, handle=claim.handle, ranges=claim.ranges).ByteSize()
            segment.unsettled.regrant(claims, segment.unsettled.mark, 0)
        return frame

    def _open(self, now: float) -> None:
        """Settles follow at once: without them, a job whose accept has taken effect would seem lost."""
        super()._open(now)
        self._gather((0, self.demand.is_batch, self.stopping, self._overdue_max), may_settle=True)
        while self._flows:
            self._send_flow(now)

    def _send_flow(self, now: float) -> None:
        self._flows[0].clock_ms = int(now * 1000) + 1
        self.send(wire.WorkFrame(flow=self._flows.popleft()), now)

    def on_opened(self, reply: wire.WorkReply, now: float) -> None:
        self._stored = stored = reply.opened.settings
        self._by_key = stored.type == common.SUBSCRIPTION_TYPE_KEY_SHARED
        self._by_segment = is_per_segment(stored)
        for name in ("create_at", "settings", "queue"):  # a subscription that is deleted later stays so
            self.opening.ClearField(name)
        self._receiver.on_settings(stored, reply.opened.warning)
        if self._use is not None:  # the type or the lease may have changed between two streams
            self.prepare(*self._use)
        self._hold_until, self.owes_leave = now, False
        self.ready.finish()

    def on_frame(self, kind: str, reply: wire.WorkReply, now: float) -> None:
        if kind == "jobs":
            self._on_jobs(reply.jobs, now)
        elif kind == "outcomes":
            self._on_outcomes(reply.outcomes, now)
        elif kind == "assigned":
            self._active[reply.assigned.segment] = reply.assigned.active
        elif kind == "revoked" and (segment := self.segments.get(reply.revoked.segment)):
            for job in cast("list[Job]", segment.settles.on_revoked(reply.revoked)):
                self.jobs.drop(job)
                self.jobs.fail(job)
            segment.warn(now)
        elif kind == "ping":
            self.backoff.reset()

    def _on_jobs(self, sent: wire.Jobs, now: float) -> None:
        if self.watchdog is not None:  # after a pause of the process, a redelivery may come before its timer
            self.watchdog.sweep(now)
        try:
            for run in sent.runs:
                self._on_run(run, now + sent.wait_ms / 1000)
        except GemingaError as error:
            self.give_up(error.with_traceback(None))
            return
        self.backoff.reset()
        self.ends_batch, self._warned = sent.ends_batch, ""
        self._receiver.tell()

    def _on_run(self, sent: wire.JobRun, return_at: float) -> None:
        delivery, base = sent.delivery, self.jobs.base
        self._repeats.restore(delivery)
        offsets, handle, first = offsets_of(delivery), delivery.handle, base + sent.first_number
        if first <= self.jobs.last or {len(sent.after), len(sent.expires_at_ms)} - {0, len(offsets)}:
            raise UnexpectedFrame("the server has sent jobs whose numbers do not fit")
        if (segment := self.segments.get(sent.segment)) is None:
            segment = self.segments[sent.segment] = WorkSegment(self, sent.segment)
        self._receiver.on_delivery(sent.segment, delivery)
        run, holds = Run(segment, delivery), segment.unsettled
        jobs = [Job(offset, handle, number, holds, return_at) for number, offset in enumerate(offsets, first)]
        for job in jobs:
            job.run = run
        for job, after in zip(jobs, sent.after, strict=False):
            job.after = after and base + after
        for job, clock_ms in zip(jobs, sent.expires_at_ms, strict=False):
            job.expires_at = (clock_ms - 1) / 1000 if clock_ms else inf
        for job in jobs if delivery.isolation_ms else ():
            job.suspect = Suspect(delivery.isolation_ms / 1000, self._settings.processing_time_max)
        if replaced := holds.put(offsets, jobs):
            segment.settles.on_replaced(replaced)
        self.jobs.add(jobs)

    def _on_outcomes(self, outcomes: wire.SettleOutcomes, now: float) -> None:
        for settled in outcomes.settled:
            if segment := self._flying.pop(settled.token, None):
                self.backoff.reset()
                segment.settles.on_settled(settled.token, settled.mark_delete_next, now)
        for refused in outcomes.refused:
            if segment := self._flying.pop(refused.token, None):
                requests = segment.settles.flying.get(refused.token, [])
                if segment.on_settle_refused(refused, now) and now >= self._hold_until:
                    self._hold_until = now + self.backoff.pause()
                for request in requests:
                    if request.finished:
                        self.jobs.fail(cast(Job, request.hold))
                self.unsent[segment] = None
                segment.warn(now)

    def on_left(self) -> None:
        self.jobs.on_broken()
        self._flows.clear()
        self._flying.clear()
        self._said, self.ends_batch = None, False
        for segment in self.segments.values():
            segment.settles.on_broken()
            self.unsent[segment] = None

    def fail(self, error: GemingaError, now: float) -> None:
        if is_too_old(error) and self.ready.finished:  # another broker has accepted the same open
            error = Unavailable(f"this broker serves no workers: {error}")
        super().fail(error, now)

    def on_failed(self, error: GemingaError, was_open: bool, retry_at: float) -> None:
        self.trouble, self.owes_leave = error, False
        taken = isinstance(error, ConsumerExists) and retry_at > self._started_at + EXISTING_CONSUMER_WAIT
        if error.retry is Retry.NEVER or (not self.ready.finished and (taken or retry_at >= self._open_by)):
            self.give_up(error)
        elif isinstance(error, NEEDS_AN_OPERATOR) and self._warned != str(error):
            self._warned = str(error)
            runtime.log(logging.WARNING, "%s cannot be read; retrying: %s", self.opening.topic, error)

    def give_up(self, error: GemingaError) -> None:
        if not self.ended.finished:
            self.stop()
            if self.ready.finished:
                self._receiver.arrive(error)
            self.ready.finish(error)
        for segment in self.segments.values():
            segment.over = segment.over or error
            segment.settles.fail(error)
            segment.warn(monotonic(), last=True)

    def say_ping(self, now: float) -> None:
        self._said = None

    def work(self, now: float) -> float:
        is_leaving = self.leave_by != inf
        self.jobs.return_late(inf if self.stopping or is_leaving else now)
        if now >= self._sweep_at:
            self._sweep_at = now + SWEEP
            for segment in self.segments.values():
                segment.settles.expire(now)
                segment.warn(now)
        # The server waits for these accepts, or we do.
        if self.closing or is_leaving or self.ends_batch or self._reopens or isolation.turn:
            for segment in {*self._flying.values(), *self.unsent}:
                segment.settles.hurry()
                segment.wants_flush, self.unsent[segment] = True, None
        if self.stream is not None and not self._flying and not self.closing and (is_leaving or self._reopens):
            self.owes_leave = True
            self.stream.cancel(Unavailable("the broker is draining") if is_leaving else None)
            self.move_on(now)
        due = self._report(now) if self.has_capacity and runtime.unpaused.is_set() else inf
        self._lingers = due <= now + SETTLE_LINGER
        if self.stream is not None:
            self.stream.set_busy(any(segment.settles.awaited_frames for segment in set(self._flying.values())))
        if (
            self.closing
            and not self.owes_leave
            and not any(one.settles.has_unanswered for one in self.segments.values())
        ):
            self.end(wire.WorkFrame(leave=Leave()), now)
        return min(due, self._sweep_at, self.jobs.return_at)

    def _free(self, now: float) -> int:
        if self.stopping or self._reopens or self.leave_by != inf or self._alone or isolation.is_taken():
            return 0
        free = self.demand.free(now)
        return free and free + self.jobs.blocked

    def _starves(self, now: float) -> bool:
        """Whether a handler is idle until the server has got a report."""
        free = self.demand.free(now)
        return free > len(self.jobs.waiting) and (bool(self.jobs.started) or self._said is None or free > self._said[0])

    def _report(self, now: float) -> float:
        """Returns when to be called again."""
        state = self._free(now), self.demand.is_batch, self.stopping, self._overdue_max
        # A stream that is about to be replaced gets no more settles, since their answers would be lost.
        may_settle = now >= self._hold_until and (self.closing or (self.leave_by == inf and not self._reopens))
        has_settles = any(
            (may_settle and one.settles.may_send) or (one.wants_flush and one.settles.unflushed) for one in self.unsent
        )
        if not self._flows and (has_settles or state != self._said or self.jobs.started or self.jobs.returned):
            if not self._is_urgent and now < self._flowed_at + SETTLE_LINGER:
                return self._flowed_at + SETTLE_LINGER
            self._gather(state, may_settle)
            self._said, self._flowed_at = state, now
        self._is_urgent = False
        while self._flows and self.has_capacity:
            self._send_flow(now)
        if now < self._flowed_at + SETTLE_LINGER:
            return self._flowed_at + SETTLE_LINGER
        return min(now + CHECK_TURN if isolation.turn else inf, self._hold_until if now < self._hold_until else inf)

    def _gather(self, state: tuple[int, bool, bool, int], may_settle: bool) -> None:
        """Queues all that there is to report. Only the last frame gives credit."""
        started, returned = self.jobs.report()
        parts = (slice(at, at + RANGES_MAX) for at in range(0, max(len(started), len(returned), 1), RANGES_MAX))
        flows = [wire.Flow(started=on_the_wire(started[part]), returned=on_the_wire(returned[part])) for part in parts]
        size, flushes = 0, False
        for segment in self.unsent:
            settles = segment.settles
            for settle in settles.frames() if may_settle and settles.may_send else ():
                if size > _SETTLES_BYTES_MAX:
                    flows.append(wire.Flow())
                    size = 0
                size += flows[-1].settles.add(segment=segment.number, settle=settle).ByteSize()
                self._flying[settle.token] = segment
            if segment.wants_flush and settles.unflushed:
                settles.unflushed.clear()
                flushes = True
            segment.wants_flush = False
        self.unsent = {segment: None for segment in self.unsent if segment.settles.waiting}
        if not self.unsent:  # else an overdue handler's release may be still to come
            self._overdue_max = self._overdue
        for flow in flows:
            flow.batch, flow.stopping, flow.overdue_handlers = state[1:]
        flows[-1].free, flows[-1].flush = state[0], flushes
        self._flows += flows
