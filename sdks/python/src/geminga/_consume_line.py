"""The consume streams of one segment: credit for what was handed out, deliveries, settles, leases, and claims."""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, Protocol

from ._connections import Connections
from ._errors import Damaged, GemingaError, Retry, Unavailable
from ._holds import Hold
from ._layout import Layout
from ._line import FEATURE_LEVEL, Line
from ._message import Origin
from ._names import LONGEST, millis
from ._order import Order
from ._pending import Outcome
from ._queues import ignored, needs_upgrade
from ._records import Repeats, offsets_of
from ._runtime import runtime
from ._settler import SETTLE_LINGER, SWEEP, SegmentSettler
from ._settles import Ask, Request
from ._suspects import Suspect, isolation
from ._warnings import is_per_segment
from ._window import Window
from .reasons import (
    ConsumerExists,
    CreditExceeded,
    InvalidHandle,
    InvalidRequest,
    MessageTooLarge,
    NewerVersion,
    ReadDamaged,
    UnexpectedFrame,
)
from .v1 import subscriber_pb2 as wire
from .v1.common_pb2 import (
    SUBSCRIPTION_TYPE_FAILOVER,
    SUBSCRIPTION_TYPE_KEY_SHARED,
    SUBSCRIPTION_TYPE_SHARED,
    Route,
    SubscriptionSettings,
)
from .v1.publisher_pb2 import Ping

if TYPE_CHECKING:
    from ._instruments import Operation

EXISTING_CONSUMER_WAIT = 2.0  # for one that is about to go
NEEDS_AN_OPERATOR = (ReadDamaged, NewerVersion)  # retried like any break, and logged
_ASK_POSITION_EVERY = 0.1
_UNAWAITED_LEVEL = 11  # the feature level from which servers know unawaited accepts
_CLAIMS_BYTES_MAX = 256 * 1024
_LEASE_MS = 300_000


@dataclass(frozen=True)
class Consuming:
    """State shared by all segments of a consumer or reader."""

    open: wire.OpenConsume
    window: Window
    heartbeat: float
    processing_time_max: float = 0
    is_worker: bool = False
    """It has chosen neither a window nor segments."""
    has_chosen_time: bool = False
    """The application has set `processing_time_max`."""
    receives: Operation | None = None
    settles: Operation | None = None
    processes: Operation | None = None
    """The metrics, if there is a provider."""

    def shared_job_ms_max(self, stored: SubscriptionSettings) -> int:
        """No less than with prefetch, where the last extension of a lease outlasts the processing time."""
        return millis("processing_time_max", self.processing_time_max) + (stored.lease_ms or _LEASE_MS)

    def job_ms_max(self, stored: SubscriptionSettings, has_handlers: bool) -> int:
        """0: no limit."""
        if not is_per_segment(stored):
            return self.shared_job_ms_max(stored)
        return millis("processing_time_max", self.processing_time_max) if has_handlers and self.has_chosen_time else 0


class Arrival:
    """A delivery on its way to the application. It is unpacked only then, so that the window bounds memory."""

    def __init__(self, line: ConsumeLine, delivery: wire.Delivery, offsets: list[int], size: int) -> None:
        self.line, self.delivery, self.offsets, self.size = line, delivery, offsets, size
        self.base = delivery.base_offset
        self.origin = Origin(line.topic, line.segment, delivery, line)
        self.holds: list[Hold] | None = None
        self.records: Sequence[bytes] | None = None
        self.at = 0


class Receiver(Protocol):
    """The application's side. Called under the lock."""

    def arrive(self, news: Arrival | GemingaError) -> None: ...

    def tell(self) -> None:
        """There may be a message to take."""

    def on_settings(self, stored: SubscriptionSettings, warning: str) -> None:
        """The subscription's settings, and the server's remark on them, which may be empty or repeated."""

    def on_delivery(self, segment: int, delivery: wire.Delivery) -> None:
        """Messages of a subscription have arrived."""

    def forget(self, line: ConsumeLine) -> None:
        """Drops what this line has delivered and the application has not seen."""

    def resume(self, line: ConsumeLine) -> None:
        """Messages that this stream has delivered no longer wait for a release, or its position has changed."""


class ConsumeLine(Line[wire.ConsumeReply], SegmentSettler):
    method = "/geminga.v1.Subscriber/Consume"
    reply = wire.ConsumeReply

    def __init__(
        self,
        connections: Connections,
        layout: Layout,
        segment: int,
        lock: threading.Lock,
        settings: Consuming,
        receiver: Receiver,
        open_by: float,
    ) -> None:
        Line.__init__(self, connections, layout, segment, settings.heartbeat, lock)
        SegmentSettler.__init__(self, settings.open.topic, settings.open.subscription)
        self._settings, self._receiver, self._open_by = settings, receiver, open_by
        self.operation, self.timing = settings.receives, settings.settles
        self._reads = settings.open.HasField("reader")
        self.order, self._repeats = Order(), Repeats()
        self._frames: deque[wire.Settle] = deque()
        self.ready = Outcome()
        self.trouble: GemingaError = Unavailable("the stream was not opened in time")
        self.next_offset: int | None = None
        """The position at which a reader resumes after a reconnect."""
        self.position = 0
        """Everything below it has arrived or is omitted; 0 between two streams."""
        self._position_at = 0.0
        self.active = self._attached = self._hears_resumes = self._claimed = False
        self._claims_bytes_max = _CLAIMS_BYTES_MAX
        self._assigned = 0
        self._warned = ""  # the last error that was logged as a warning, since the last delivery
        self._started_at = self._sweep_at = self._settled_at = self._hold_until = monotonic()
        self._reset_credit()

    def _reset_credit(self) -> None:
        self._window = self._settings.window
        self._granted_at = 0.0  # when credit was last granted for half the window's messages
        self._granted_messages = self._granted_bytes = 0
        self._used_messages = self._used_bytes = self._taken_messages = self._taken_bytes = 0

    def on_release(self, hold: Hold, request: Request) -> None:
        if self.order.is_promised and (self.over is not None or self.closing):
            self._receiver.forget(self)
        elif self.order.is_promised and not request.finished:
            self.order.on_release(hold)

    def return_expired(self, hold: Hold) -> None:
        """The server removes the message, so the later ones do not wait for it."""
        hold.keep_until = hold.expires_at
        if self.over is None and not self.closing:
            if not self.settles.waiting:
                self.wake()
            self.settles.request(hold, Ask("give_back"), inf)

    def begin(self, hold: Hold) -> bool | Outcome:
        """Starts the processing time of a message that a pool has taken.

        False if it is held no more. An event if a handler may not get it yet: ask again after that.
        """
        with self.lock:
            hold.keep_until = monotonic() + self._settings.processing_time_max
            if self.unsettled.held.get(hold.offset) is not hold:
                return False
            hold.in_work = True
            return (hold.suspect is None and isolation.turn is None) or isolation.wait_for(self, hold) or True

    def on_taken(self, arrival: Arrival) -> None:
        """All of it was handed out. From any thread."""
        self._taken_messages += len(arrival.offsets)
        self._taken_bytes += arrival.size
        if self._owes_credit():
            self.wake()

    def _half_is_taken(self) -> bool:
        return self._taken_messages + self._window.messages // 2 >= self._granted_messages

    def _owes_credit(self) -> bool:
        return self._half_is_taken() or self._taken_bytes + self._window.bytes // 2 >= self._granted_bytes

    def _grant(self, now: float) -> None:
        if self._half_is_taken():
            if self._granted_messages:
                self._window = self._window.after_half(now - self._granted_at)
            self._granted_at = now
        self._granted_messages = max(self._taken_messages + self._window.messages, self._granted_messages)
        self._granted_bytes = self._taken_bytes + self._window.bytes
        self._say_credit(now)

    def wants_stream(self) -> bool:
        return True

    def open_frame(self, route: Route) -> wire.ConsumeFrame:
        self._receiver.forget(self)
        self.position = 0
        self.order.on_new_stream()
        self._reset_credit()
        frame = wire.ConsumeFrame(open=self._settings.open)
        opening = frame.open
        opening.segment, opening.layout_epoch, opening.route = self.segment, self.layout.table.epoch, route
        opening.heartbeat_ms, opening.feature_level = self.heartbeat_ms, FEATURE_LEVEL
        if not self._reads:
            opening.claims.extend(self.unsettled.claims(self._claims_bytes_max, with_unseen=not self._hears_resumes))
            opening.resumes, self._claimed = self._attached, bool(opening.claims)
        elif self.next_offset is not None:
            opening.reader.offset = self.next_offset
        return frame

    def on_opened(self, reply: wire.ConsumeReply, now: float) -> None:
        opened = reply.opened
        if self._settings.open.filter and not opened.HasField("queue"):
            self.give_up(needs_upgrade("a filter"))
            return
        # Since the first open, an update may have removed them.
        if not self._attached and (error := ignored(self._settings.open.queue, opened.HasField("queue"))):
            self.give_up(error)
            return
        self._receiver.on_settings(opened.settings, opened.warning)
        lease = opened.settings.lease_ms / 1000 or inf
        if not self.unsettled.regrant(opened.granted, opened.mark_delete_next, now, lease):
            self.give_up(UnexpectedFrame("the server granted messages that were not claimed"))
            return
        self.settles.on_regranted()
        self.settles.server_holds_back = opened.feature_level >= _UNAWAITED_LEVEL
        self._attached, self._hears_resumes = True, opened.feature_level >= 2
        self.active, self._assigned = opened.settings.type != SUBSCRIPTION_TYPE_FAILOVER, 0
        self.order.is_promised = opened.settings.type != SUBSCRIPTION_TYPE_SHARED
        self.order.by_key = opened.settings.type == SUBSCRIPTION_TYPE_KEY_SHARED
        self._window = self._settings.window.at_open(self.order.by_key or not self.order.is_promised)
        self._hold_until, self.owes_leave = now, False
        # A reader stays where it was placed: "latest" would lead further after a break, also from an empty segment.
        if self._reads and self.next_offset is None and not self._settings.open.reader.HasField("offset"):
            self.next_offset = opened.mark_delete_next
        self._on_position(opened.mark_delete_next)
        self.ready.finish()

    def _on_position(self, position: int) -> None:
        if self._reads:
            self.position = position
            self._receiver.resume(self)

    def on_frame(self, kind: str, reply: wire.ConsumeReply, now: float) -> None:
        if kind == "delivery":
            self._on_delivery(reply.delivery, now)
        elif kind == "settled":
            self.backoff.reset()
            self.settles.on_settled(reply.settled.token, reply.settled.mark_delete_next, now)
        elif kind == "settle_refused":
            if self.on_settle_refused(reply.settle_refused, now) and now >= self._hold_until:
                self._hold_until = now + self.backoff.pause()
        elif kind == "reader_at":
            self._on_position(reply.reader_at.next_offset)
        elif kind == "revoked":
            self.settles.on_revoked(reply.revoked)
        elif kind == "assigned" and reply.assigned.epoch >= self._assigned:
            self.active, self._assigned = reply.assigned.active, reply.assigned.epoch

    def _on_delivery(self, delivery: wire.Delivery, now: float) -> None:
        self._repeats.restore(delivery)
        try:
            arrival = Arrival(self, delivery, offsets_of(delivery), len(delivery.payload))
        except Damaged as error:
            self.give_up(error.with_traceback(None))
            return
        # Bytes may run over by the rest of one batch, which cannot be cut.
        spent = self._used_bytes >= self._granted_bytes
        self._used_messages += len(arrival.offsets)
        self._used_bytes += arrival.size
        if spent or self._used_messages > self._granted_messages:
            self.give_up(CreditExceeded("the server delivered more than was granted"))
            return
        self.backoff.reset()
        self._warned, self.position = "", arrival.offsets[-1] + 1
        if not self._reads:
            self._receiver.on_delivery(self.segment, delivery)
            lease = min(delivery.lease_ms / 1000, LONGEST)
            arrival.holds, replaced = self.unsettled.add(arrival.offsets, delivery.handle, lease, now)
            if replaced:
                self.settles.on_replaced(replaced)
            for hold, left_ms in zip(arrival.holds, delivery.expires_in_ms, strict=False):
                hold.expires_at = now + left_ms / 1000 if left_ms else inf
            if delivery.suspect:
                for hold in arrival.holds:
                    hold.suspect = Suspect(delivery.isolation_ms / 1000, self._settings.processing_time_max)
        if not self.closing:
            self._receiver.arrive(arrival)

    def on_left(self) -> None:
        self._frames.clear()
        self.settles.on_broken()

    def on_failed(self, error: GemingaError, was_open: bool, retry_at: float) -> None:
        self.trouble, claimed = error, self._claimed and not was_open
        self.owes_leave = False
        if isinstance(error, NEEDS_AN_OPERATOR) and self._warned != str(error):
            self._warned, words = str(error), "segment %d of %s cannot be read; retrying: %s"
            runtime.log(logging.WARNING, words, self.segment, self.topic, error)
        if claimed and isinstance(error, InvalidHandle):  # the subscription was deleted and made again
            self.unsettled.lose(list(self.unsettled.held.values()))
        elif claimed and isinstance(error, MessageTooLarge | InvalidRequest):
            self._claims_bytes_max //= 16
        else:
            taken = isinstance(error, ConsumerExists) and retry_at > self._started_at + EXISTING_CONSUMER_WAIT
            if error.retry is Retry.NEVER or (not self.ready.finished and (taken or retry_at >= self._open_by)):
                self.give_up(error)

    def give_up(self, error: GemingaError) -> None:
        self.over, self.active = self.over or error, False
        if not self.ended.finished:
            self.stop()
            self.settles.fail(error)
            if self.order.returning:  # nothing can bring them in order any more
                self._receiver.forget(self)
            if self.ready.finished:
                self._receiver.arrive(error)
            self.ready.finish(error)
        self.warn(monotonic(), last=True)

    def say_ping(self, now: float) -> None:
        self._say_credit(now)  # makes up for a lost frame
        self.send(wire.ConsumeFrame(ping=Ping()), now)

    def _say_credit(self, now: float) -> None:
        self.send(
            wire.ConsumeFrame(credit=wire.Credit(messages=self._granted_messages, bytes=self._granted_bytes)), now
        )

    def work(self, now: float) -> float:
        settles = self.settles
        if now >= self._sweep_at:
            self._sweep_at = now + SWEEP
            settles.expire(now)
        self.warn(now)
        due = self._sweep_at
        if self.stream is not None and self.has_capacity and runtime.unpaused.is_set():
            # Settles go before credit, so that what is given back comes again before what lies behind it.
            due = min(due, self._send_settles(now))
            if self._owes_credit() and self.leave_by == inf and not self.closing:
                self._grant(now)
            due = min(due, self._ask_position(now))
        if self.order.stall_can_end and not self.closing:
            self._end_stall()
        if self.stream is not None:
            self.stream.set_busy(bool(settles.awaited_frames))
        if self.closing and not self.owes_leave and not settles.has_unanswered:
            self.end(None if self._reads else wire.ConsumeFrame(leave=wire.Leave()), now)
        return due

    def _ask_position(self, now: float) -> float:
        """A reader asks until it has passed the last cut: the messages before a cut may be omitted."""
        if not self._reads or self.position >= self.layout.table.last_cuts.get(self.segment, 0):
            return inf
        if now >= self._position_at:
            self._position_at = now + _ASK_POSITION_EVERY
            self.say_ping(now)
        return self._position_at

    def _end_stall(self) -> None:
        if self.order.by_key:
            self.order.stalled = False
            self._receiver.resume(self)
        elif self.is_open and not self.settles.flying:  # their answers would be lost
            self.owes_leave = True
            self._drop_stream()
            self._way.on_interrupted()

    def _send_settles(self, now: float) -> float:
        settles, due = self.settles, inf
        if self.closing or self.leave_by != inf or self.order.stalled:
            settles.hurry()
            self.wants_flush = True
        if not self._frames:
            if settles.may_send:
                # At once if none is in flight; else others may join for a moment.
                due = max(self._hold_until, self._settled_at + SETTLE_LINGER if settles.flying else now)
                if now >= due:
                    self._frames += settles.frames()
                    self._settled_at, due = now, inf
            self._frames += settles.renewals(now)
        while self._frames and self.has_capacity:
            self.send(wire.ConsumeFrame(settle=self._frames.popleft()), now)
        if self._frames:
            return inf  # the stream says when it has capacity
        if self.wants_flush and settles.unflushed:
            settles.unflushed.clear()
            self.send(wire.ConsumeFrame(flush=wire.Flush()), now)
        self.wants_flush = False
        return min(due, self.unsettled.renew_at, now + SETTLE_LINGER if settles.may_send and due == inf else inf)
