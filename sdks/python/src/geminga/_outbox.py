"""A producer's messages between the application and its segments: routing, the memory budget, flush and close."""

import copy
import secrets
import threading
from collections import deque
from dataclasses import dataclass
from time import monotonic
from typing import Literal, NamedTuple

from . import _trace
from ._batcher import Batch, Entry
from ._connections import Connections
from ._errors import Closed, Forked, GemingaError, NotSent
from ._exit import Unconfirmed
from ._layout import Layout, Table
from ._names import unsigned
from ._pending import Outcome, Pending, locking, refuse_reentry
from ._publish_line import Publishing, PublishLine, StreamNumbers
from ._queues import NO_TTL, QUEUES_LEVEL, SUBJECT_HEADER, checked_priority, long_millis
from ._records import MESSAGE_BYTES_MAX, Data, Headers, as_bytes, encode, header_list, key_hash
from ._runtime import runtime
from ._unobserved import Unobserved
from ._unpack import unpack
from ._work import Work
from .reasons import InvalidRequest, LayoutChanged, MessageTooLarge, SegmentNotFound

_OVERHEAD_BYTES = 256  # what a message costs beyond its own bytes
_LEVELS: dict[int, Literal["one_copy", "quorum"]] = {1: "one_copy", 2: "quorum"}
_NO_OFFSET = (1 << 64) - 1
_DELIVER_AT_MS_MAX = 253_402_300_799_999


class Receipt(NamedTuple):
    """A message is stored."""

    segment: int
    offset: int | None
    """None where the first receipt was lost with a connection."""
    duplicate: bool
    """It was sent again after a break, and had been stored before. It is there once."""
    level: Literal["one_copy", "quorum"] | None


class Sent(Pending[Receipt]):
    __slots__ = ("_batch", "_place", "_is_observed")

    def __init__(self, batch: Batch, place: int) -> None:
        self._batch, self._place, self._is_observed = batch, place, False

    def done(self) -> bool:
        return self._batch.finished

    def _outcome(self) -> Outcome:
        if not self._is_observed:
            self._is_observed = True
            self._batch.observed.append(self._place)
        return self._batch

    def _value(self) -> Receipt:
        batch, place = self._batch, self._place
        if batch.removed or batch.moved:
            if isinstance(found := batch.find(place), BaseException):
                raise copy.copy(found)
            batch, place = found
        receipt = batch.receipt
        if receipt is None:
            return Receipt(batch.segment, None, True, None)
        base, duplicate = receipt.base_offset, receipt.duplicate
        # A copy from an earlier stream still has the removed messages.
        offset = None if base == _NO_OFFSET or (duplicate and batch.removed) else base + place
        return Receipt(batch.segment, offset, duplicate, _LEVELS.get(receipt.level))


@dataclass(frozen=True)
class _Wishes:
    """Rarely used message fields."""

    deliver_at_ms: int
    segment: int | None
    expected_offset: int | None
    traceparent: str
    has_more_headers: bool
    work: Work | None
    schedule: tuple[int, int] | None
    """Its priority and TTL, if it has either."""


class Blocked(Outcome):
    """A message that waits for buffer space. It is queued in order, unless its sender withdraws it first."""

    def __init__(self, record: bytes, key: bytes | None, wishes: _Wishes | None, deadline: float) -> None:
        super().__init__()
        self.record, self.key, self.wishes, self.deadline = record, key, wishes, deadline
        self.sent: Sent | None = None

    def finish(self, error: BaseException | None = None) -> None:
        if isinstance(error, GemingaError) and self.wishes is not None and self.wishes.work is not None:
            error = self.wishes.work.fail(error)
        super().finish(error)

    def taken(self) -> Sent:
        self.check()
        assert self.sent is not None
        return self.sent


class Outbox:
    def __init__(self, connections: Connections, settings: Publishing, memory_bytes: int) -> None:
        self.connections, self.settings, self._memory_bytes = connections, settings, memory_bytes
        self._inject = _trace.injector()
        self._refusal: GemingaError | None = Closed("the producer is not open: use `async with`, or await it")
        self._closed = False
        self.unobserved = Unobserved()
        self._begin(None)
        runtime.heirs.add(self)
        runtime.senders.add(self)

    def _begin(self, table: Table | None) -> None:
        self._lock = threading.Lock()
        self._layout = Layout(self.connections, self.settings.topic, "publish", table=table)
        self._numbers = StreamNumbers(named=bool(self.settings.name))
        self._lines: dict[int, PublishLine] = {}
        self._lagging: list[tuple[int, range]] = []
        """The segments and former ranges of the lines that have not yet followed this layout, parents first."""
        self._lagging_for: Table | None = None
        self._unanswered: dict[Batch, None] = {}
        self._blocked: deque[Blocked] = deque()
        self._used = 0
        self._turn = secrets.randbits(32)  # many producers should not begin with one segment
        self._turn_bytes, self._turn_ends = 0, 0.0

    def on_fork(self) -> None:
        """The parent process sends the queued messages. Without a name, the child continues as a new producer."""
        for waiting in (*self._unanswered, *self._blocked):
            waiting.finish(Forked("the message is sent by the parent process"))
        self._begin(self._layout.table)
        if self.settings.name and self._refusal is None:
            self._refusal = Forked("a named producer stays with the parent process, which a second one would fence")

    async def open(self, timeout: float) -> None:
        await self._layout.read(self.settings.create_topic, monotonic() + timeout)
        if not self._closed:
            self._refusal = None
            if self.settings.sends is not None:
                self.settings.sends.buffers.add(self)

    def occupancy(self) -> tuple[str, int, int]:
        return self.settings.topic, self._used, self._memory_bytes

    def _count_failed(self, error: BaseException | None) -> None:
        """For a message that fails by itself, and not with a batch."""
        if self.settings.sends is not None and error is not None and not isinstance(error, Forked):
            self.settings.sends.on_ended(None, error, 1)

    @locking
    def put(
        self,
        value: Data | None,
        key: Data | None,
        headers: Headers | None,
        event_time_ms: int | None,
        deliver_at_ms: int | None,
        segment: int | None,
        expected_offset: int | None,
        work: Work | None = None,
        subject: str | None = None,
        priority: int = 0,
        ttl: float | None = None,
    ) -> Sent | Blocked:
        """From any thread."""
        try:
            if type(value) is not bytes and value is not None:
                value = as_bytes("the value", value)
            if type(key) is not bytes and key is not None:
                key = as_bytes("the key", key)
            listed = header_list(headers) if headers else []
            if subject is not None:
                listed = [header for header in listed if header[0] != SUBJECT_HEADER]
                listed += header_list({SUBJECT_HEADER: subject})
            if self._inject is not None:
                self._inject(listed)
            record, more = encode(key, value, listed, event_time_ms)
            if len(record) > MESSAGE_BYTES_MAX:
                raise MessageTooLarge(
                    f"a message has {len(record)} bytes in all, at most {MESSAGE_BYTES_MAX} are allowed"
                )
            wishes = None
            if (
                listed
                or deliver_at_ms
                or priority
                or ttl is not None
                or segment is not None
                or expected_offset is not None
                or work is not None
            ):
                schedule = None
                if priority or ttl is not None:
                    priority = checked_priority("priority", priority)
                    schedule = priority, NO_TTL if ttl is None else long_millis("ttl", ttl)
                expected = None if expected_offset is None else unsigned("expected_offset", expected_offset)
                at = unsigned("deliver_at_ms", deliver_at_ms or 0)
                if at > _DELIVER_AT_MS_MAX:  # the server would refuse its whole batch
                    raise InvalidRequest(
                        f"deliver_at_ms is {at}, after the year 9999: expected milliseconds since 1970"
                    )
                wishes = _Wishes(at, segment, expected, _trace.recorded(listed), more, work, schedule)
            if self._lock.locked():
                refuse_reentry()
            with self._lock:
                if self._refusal is not None:
                    raise copy.copy(self._refusal)
                now = monotonic()
                deadline = now + self.settings.batching.timeout
                if not self._blocked and self._has_capacity(record):
                    return self._take(record, key, wishes, now, deadline)
                self._blocked.append(blocked := Blocked(record, key, wishes, deadline))
                return blocked
        except GemingaError as error:
            self._count_failed(error)
            raise

    @locking
    def withdraw(self, blocked: Blocked) -> None:
        """Its sender waits no longer."""
        with self._lock:
            if not blocked.finished:
                self._blocked.remove(blocked)
                because = next((f": {line.trouble}" for line in self._lines.values() if line.trouble), "")
                timeout = self.settings.batching.timeout
                blocked.finish(NotSent(f"no space in the producer's memory for {timeout:g} s{because}"))
                self._admit()
        self._count_failed(blocked.error)

    def _has_capacity(self, record: bytes) -> bool:
        # A message that is larger than the budget goes alone.
        return self._used + len(record) + _OVERHEAD_BYTES <= self._memory_bytes or not self._used

    def _take(self, record: bytes, key: bytes | None, wishes: _Wishes | None, now: float, deadline: float) -> Sent:
        table = self._layout.table
        if wishes is not None and wishes.segment is not None:
            segment = wishes.segment
            if segment not in table.first_hashes:
                raise SegmentNotFound(f"{self.settings.topic} has no segment {segment!r}")
            hashed = table.first_hashes[segment] if key is None else key_hash(key)
        elif key is not None:
            hashed = key_hash(key)
            segment = self._holder(table, hashed, table.segment_of(key, hashed))
        else:
            segment = table.segments[0] if len(table.segments) == 1 else self._sticky(table, len(record), now)
            hashed = table.first_hashes[segment]
        line = self._lines.get(segment) or self._new_line(segment, table)
        if line.fenced is not None:
            raise copy.copy(line.fenced)
        entry = record, hashed, key is not None, 0 if wishes is None else wishes.deliver_at_ms
        if wishes is None and (batch := line.batcher.join(entry, deadline)):
            cost = len(record) + _OVERHEAD_BYTES
            batch.cost += cost
            self._used += cost
        else:
            batch = self._add(line, entry, wishes, now, deadline)
        return Sent(batch, len(batch.entries) - 1)

    def _add(self, line: PublishLine, entry: Entry, wishes: _Wishes | None, now: float, deadline: float) -> Batch:
        """Returns the batch that the message is now the last of."""
        if wishes is None:
            batch = line.batcher.add(entry, False, now, deadline)
        else:
            # A message that may be refused on its own is sent alone, so that others do not fail with it.
            alone = wishes.expected_offset is not None or (wishes.has_more_headers and line.feature_level < 2)
            needs_queues = wishes.schedule is not None and line.feature_level < QUEUES_LEVEL
            is_pinned = wishes.segment is not None
            batch = line.batcher.add(entry, alone, now, deadline, wishes.work, wishes.schedule, needs_queues, is_pinned)
            batch.expected_offset = wishes.expected_offset
            batch.traceparent = batch.traceparent or wishes.traceparent
            batch.has_more_headers |= wishes.has_more_headers
        cost = len(entry[0]) + _OVERHEAD_BYTES
        batch.cost += cost
        self._used += cost
        if len(batch.entries) == 1 or batch.full:
            self._unanswered[batch] = None
            line.wake()
        return batch

    def _holder(self, table: Table, hashed: int, segment: int) -> int:
        """A line that lags keeps the keys of its former range, so that none overtakes the messages that wait in it."""
        if table is not self._lagging_for:
            ranges = ((number, line.routed_by.ranges.get(number)) for number, line in sorted(self._lines.items()))
            self._lagging = [(number, old) for number, old in ranges if old and old != table.ranges.get(number)]
            self._lagging_for = table
        for holder, hashes in self._lagging:
            if hashed in hashes:
                return holder
        return segment

    def _reroute(self, line: PublishLine, batches: list[Batch]) -> None:
        """Queues the messages of batches that are not stored again, in order, by the line's new layout (SP3)."""
        self._lagging_for = None
        for old in batches:
            self._requeue(old, line)
        for target in self._lines.values():
            if target.batcher.batches:  # a commit may be waiting for them
                target.batcher.flush()
                target.wake()
        for old in batches:  # only now: an answer admits newer messages
            if not old.parts_left:
                self._answer(old, None)

    def _requeue(self, old: Batch, line: PublishLine) -> None:
        """The old batch gets its answer with the last of the batches that its messages join."""
        table, now, pinned = line.routed_by, monotonic(), old.segment if old.is_pinned else None
        for entry, schedule in unpack(old):
            _, hashed, has_key, at = entry
            target = line
            if has_key and not old.is_pinned and table.ranges:
                segment = self._holder(table, hashed, table.segment_of_hash(hashed))
                target = self._lines.get(segment) or self._new_line(segment, table)
            if target.fenced is not None:
                part = Batch(target.segment, now, now)
                part.finish(target.fenced)
            elif target is not line and old.expected_offset is not None:
                part = Batch(target.segment, now, now)
                part.finish(LayoutChanged("a split moved the key to a segment where expected_offset does not apply"))
            else:
                wishes = _Wishes(
                    at, pinned, old.expected_offset, old.traceparent, old.has_more_headers, old.work, schedule
                )
                part = self._add(target, entry, wishes, now, old.deadline)
                part.observed.append(len(part.entries) - 1)
                if old not in part.origins:
                    part.origins.append(old)
                    old.parts_left += 1
            self._count_failed(part.error)
            old.moved.append((part, len(part.entries) - 1))
        self._used -= old.cost
        old.entries, old.frame, old.cost, old.hi = [], None, 0, 0

    def _sticky(self, table: Table, size: int, now: float) -> int:
        """Messages without a key stay with a segment for a batch, or taking turns would end in batches of one."""
        if not table.segments:
            raise SegmentNotFound("no segment of the topic accepts this message")
        self._turn_bytes += size
        if now >= self._turn_ends or self._turn_bytes > self.settings.batching.bytes_max:
            self._turn += 1
            self._turn_bytes, self._turn_ends = size, now + max(self.settings.batching.linger, 0.01)
        return table.segments[self._turn % len(table.segments)]

    def _new_line(self, segment: int, table: Table) -> PublishLine:
        _ = runtime.loop  # in a child that cannot use gRPC this raises, before anything is taken
        line = self._lines[segment] = PublishLine(
            self.connections,
            self._layout,
            segment,
            self._lock,
            self.settings,
            self._numbers,
            self._answer,
            table,
            self._reroute,
        )
        return line

    def _answer(self, batch: Batch, error: GemingaError | None) -> None:
        self._used -= batch.cost
        self._unanswered.pop(batch, None)
        # Sealing gives a batch its sequences, and routing it again takes them away.
        batch.total = batch.hi - batch.lo + 1 if batch.hi else len(batch.entries or batch.moved) + len(batch.removed)
        batch.entries, batch.frame = [], None
        if self.settings.sends is not None:
            for _, refusal in batch.removed:
                self._count_failed(refusal)
            if not batch.moved and batch.total > len(batch.removed):  # moved messages count with their new batches
                self.settings.sends.on_ended(batch.since, error, batch.total - len(batch.removed))
        batch.finish(error if error is None or batch.work is None else batch.work.fail(error))
        if batch.work is None and (error or batch.removed or batch.moved):  # a transaction reports its own failure
            self.unobserved.add(batch)
        while batch.origins:
            old = batch.origins.pop()
            old.parts_left -= 1
            if not old.parts_left:
                self._answer(old, None)
        self._admit()

    def _admit(self) -> None:
        while self._blocked and self._has_capacity(self._blocked[0].record):
            blocked = self._blocked.popleft()
            try:
                blocked.sent = self._take(blocked.record, blocked.key, blocked.wishes, monotonic(), blocked.deadline)
            except GemingaError as error:
                blocked.finish(error)
            blocked.finish()

    @locking
    def flush(self) -> list[Batch]:
        """Lets nothing linger, and returns what has no answer yet."""
        refuse_reentry()
        with self._lock:
            for line in self._lines.values():
                if line.batcher.batches:
                    line.batcher.flush()
                    line.wake()
            return list(self._unanswered)

    @locking
    def report_unobserved(self) -> None:
        with self._lock:  # the answer that has woken the caller may not be recorded yet
            pass
        self.unobserved.report()

    def on_exit(self) -> list[Unconfirmed]:
        self.flush()
        with self._lock:
            what = f"messages for {self.settings.topic}"
            return [Unconfirmed(batch, batch.count, what) for batch in self._unanswered]

    def on_block_left(self, error: BaseException | None) -> None:
        self.unobserved.is_muted = error is not None

    def refuse_more(self) -> None:
        with self._lock:
            self._closed, self._refusal = True, Closed("the producer is closed")
            while self._blocked:
                self._blocked.popleft().finish(self._refusal)

    async def close(self) -> None:
        """Each message has a deadline, so this has one too."""
        self.refuse_more()
        for batch in self.flush():  # until then a split may pass messages to any line
            await batch.wait()
        with self._lock:
            for line in self._lines.values():
                line.closing = True
                line.wake()
        for line in self._lines.values():
            await line.ended.wait()
        self._layout.stop()

    def abort(self) -> None:
        self.refuse_more()
        self._layout.stop()
        if self.settings.sends is not None:
            self.settings.sends.buffers.discard(self)
        with self._lock:
            for line in self._lines.values():
                line.stop()
                line.give_up(Closed("the producer was closed before the answer came"))
