"""Gathers the messages of one segment into batches. No I/O: the caller passes the time."""

from collections import deque
from dataclasses import dataclass
from math import inf

from ._errors import GemingaError
from ._pending import Outcome
from ._work import Work
from .v1.publisher_pb2 import PublishFrame, Receipt

Entry = tuple[bytes, int, bool, int]
"""An encoded record, its hash, whether it has a key, and when it is to be delivered."""

_SCHEDULED_MESSAGES_MAX = 32_768  # in a batch with priorities or TTLs, so that its index fits an entry's header


@dataclass(frozen=True)
class Batching:
    bytes_max: int
    messages_max: int
    linger: float
    timeout: float


class Batch(Outcome):
    """Messages that are sent, and answered, together."""

    def __init__(self, segment: int, since: float, deadline: float, work: Work | None = None) -> None:
        super().__init__()
        self.work = work
        """All its messages belong to this transaction, or to none."""
        self.segment, self.since, self.deadline = segment, since, deadline
        self.entries: list[Entry] = []
        self.size = 0
        self.cost = 0
        """The bytes that it uses of the producer's buffer."""
        self.full = False
        self.traceparent = ""
        self.expected_offset: int | None = None
        self.has_more_headers = False
        self.schedules: dict[int, tuple[int, int]] = {}
        """The priority and TTL of the messages that have either, by their places."""
        self.needs_queues = False
        """All its messages have a priority or a TTL, and the server was not known to take them."""
        self.is_plain = False
        """It has no transaction, chosen segment, priority or TTL."""
        self.frame: PublishFrame | None = None
        self.lo = self.hi = 0
        self.uncertain = False
        """It was on its way when a stream broke, or when its time was over: it may be stored."""
        self.receipt: Receipt | None = None
        self.is_pinned = False
        """The application chose the segment of all its messages, so a split does not move them."""
        self.removed: list[tuple[int, GemingaError]] = []
        """The messages that were refused by themselves, in turn, each with the place that it had by then."""
        self.moved: list[tuple[Batch, int]] = []
        """After it was routed again: the newer batch of each message, and its place there."""
        self.parts_left = 0
        """How many of those batches have no answer."""
        self.origins: list[Batch] = []
        """The older batches that some of its messages came from."""
        self.observed: list[int] = []
        """The places of the messages whose receipts were awaited, or that belong to an older batch."""
        self.total = 0
        """Once it has its answer: the messages that it has ever had."""

    def find(self, place: int) -> tuple[Batch, int] | BaseException:
        """Once it has its answer: the batch that has stored a message, with its place there, or the message's error."""
        batch = self
        while batch.error is None:
            for at, error in batch.removed:
                if at == place:
                    return error
                place -= at < place
            if not batch.moved:
                return batch, place
            batch, place = batch.moved[place]
        return batch.error

    @property
    def count(self) -> int:
        """Its messages, as long as it has no answer."""
        return self.hi - self.lo + 1 - len(self.removed) if self.hi else len(self.entries)


class Batcher:
    """A batch goes when it is full or has lingered, or at once when nothing is in flight."""

    def __init__(self, segment: int, settings: Batching) -> None:
        self._segment, self._settings = segment, settings
        # All of a batch fail with its first message, so one that waits in vain takes no others for long.
        self._age_max = max(settings.linger, settings.timeout / 10)
        self.batches: deque[Batch] = deque()

    def join(self, entry: Entry, deadline: float) -> Batch | None:
        """A short way to `add` a plain message that neither begins a batch nor fills one. None if it is not added."""
        if self.batches:
            batch, settings = self.batches[-1], self._settings
            size = batch.size + len(entry[0])
            if (
                batch.is_plain
                and not batch.full
                and size < settings.bytes_max
                and len(batch.entries) + 1 < settings.messages_max
                and deadline - batch.deadline <= self._age_max
            ):
                batch.entries.append(entry)
                batch.size = size
                return batch
        return None

    def add(
        self,
        entry: Entry,
        alone: bool,
        now: float,
        deadline: float,
        work: Work | None = None,
        schedule: tuple[int, int] | None = None,
        needs_queues: bool = False,
        is_pinned: bool = False,
    ) -> Batch:
        """The batch that the message is now the last of."""
        settings, size = self._settings, len(entry[0])
        batch = self.batches[-1] if self.batches else None
        if (
            batch is None
            or batch.full
            or alone
            or batch.work is not work
            or batch.needs_queues is not needs_queues
            or batch.is_pinned is not is_pinned
            or ((schedule or batch.schedules) and len(batch.entries) >= _SCHEDULED_MESSAGES_MAX)
            or batch.size + size > settings.bytes_max
            or deadline - batch.deadline > self._age_max
        ):
            self.flush()
            batch = Batch(self._segment, now, deadline, work)
            batch.needs_queues, batch.is_pinned = needs_queues, is_pinned
            batch.is_plain = work is None and not needs_queues and not is_pinned
            batch.entries.append(entry)
            self.batches.append(batch)
        else:
            batch.entries.append(entry)
        if schedule is not None:
            batch.schedules[len(batch.entries) - 1] = schedule
            batch.is_plain = False
        batch.size += size
        batch.full = alone or len(batch.entries) >= settings.messages_max or batch.size >= settings.bytes_max
        return batch

    def flush(self) -> None:
        if self.batches:
            self.batches[-1].full = True

    @property
    def ripe_at(self) -> float:
        if not self.batches:
            return inf
        return self.batches[0].since + (0 if self.batches[0].full else self._settings.linger)

    def cut(self, now: float, idle: bool) -> Batch | None:
        return self.batches.popleft() if self.batches and (idle or now >= self.ripe_at) else None

    @property
    def deadline(self) -> float:
        return self.batches[0].deadline if self.batches else inf

    def expire(self, now: float) -> list[Batch]:
        expired = []
        while self.batches and self.deadline <= now:
            expired.append(self.batches.popleft())
        return expired
