"""A consumer's unsettled messages of one segment: delivered, or reclaimed after a reconnect. No I/O."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from math import inf
from typing import TYPE_CHECKING
from weakref import ref

from ._wire import varint
from .v1.subscriber_pb2 import Claim, OffsetRange

if TYPE_CHECKING:
    from ._settles import Request
    from ._suspects import Suspect
    from ._transaction import TransactionCore

RANGES_MAX = 1_000  # in one frame or claim
_CLAIMS_MAX = 1_000


class Hold:
    """One delivery of one message. It stays the same over breaks, while its handle changes."""

    __slots__ = (
        "offset", "handle", "lease", "renew_at", "keep_until", "expires_at", "lost", "request", "in_work", "suspect",
        "extended", "is_overdue", "transaction",
    )  # fmt: skip

    def __init__(self, offset: int, handle: bytes, lease: float, renew_at: float) -> None:
        self.offset = offset
        self.handle = handle
        self.lease = lease
        self.renew_at = renew_at
        self.keep_until = inf
        """Until when its lease is renewed; without end as long as the application has not seen it."""
        self.expires_at = inf
        self.lost = False
        """It was taken from us unsettled."""
        self.request: Request | None = None
        """The settlement that the application requested."""
        self.in_work = False
        """The application has received it. A message that a pool has parked is not in work yet."""
        self.suspect: Suspect | None = None
        self.extended: tuple[float, float] | None = None
        """When the application last asked for more time, and for how much."""
        self.is_overdue = False
        self.transaction: ref[TransactionCore] | None = None
        """The first one that has accepted it."""


def runs(offsets: Iterable[int]) -> list[list[int]]:
    """Offsets as inclusive ranges."""
    ordered = sorted(offsets)
    if ordered and ordered[-1] - ordered[0] + 1 == len(ordered) == len(set(ordered)):
        return [[ordered[0], ordered[-1]]]
    found: list[list[int]] = []
    last = -2
    for offset in ordered:
        if offset > last + 1:
            if found:
                found[-1][1] = last
            found.append([offset, offset])
        last = offset
    if found:
        found[-1][1] = last
    return found


def on_the_wire(ranges: Iterable[list[int]]) -> list[OffsetRange]:
    return [OffsetRange(first=first, last=last) for first, last in ranges]


def _by_handle(holds: Iterable[Hold]) -> Iterator[tuple[bytes, list[list[int]]]]:
    grouped: dict[bytes, list[int]] = {}
    for hold in holds:
        grouped.setdefault(hold.handle, []).append(hold.offset)
    for handle, offsets in grouped.items():
        ranges = runs(offsets)
        for at in range(0, len(ranges), RANGES_MAX):
            yield handle, ranges[at : at + RANGES_MAX]


class Holds:
    def __init__(self) -> None:
        self.held: dict[int, Hold] = {}
        self.mark = 0
        """Everything below is settled."""
        self.renew_at = inf

    def add(self, offsets: list[int], handle: bytes, lease: float, now: float) -> tuple[list[Hold], list[Hold]]:
        """Returns the new holds, and those of an earlier delivery that they replace."""
        renew_at = now + lease / 2 if lease else inf
        self.renew_at = min(self.renew_at, renew_at)
        holds = [Hold(offset, handle, lease, renew_at) for offset in offsets]
        return holds, self.put(offsets, holds)

    def put(self, offsets: list[int], holds: Iterable[Hold]) -> list[Hold]:
        """Returns the holds of an earlier delivery that these replace."""
        self.mark = min(self.mark, offsets[0])  # the subscription was moved back
        replaced = [self.held[offset] for offset in self.held.keys() & offsets]
        for hold in replaced:
            hold.lost = True
        self.held.update(zip(offsets, holds, strict=True))
        return replaced

    def within(self, first: int, last: int) -> list[Hold]:
        if last - first < len(self.held):
            return list(filter(None, map(self.held.get, range(first, last + 1))))
        return [hold for hold in self.held.values() if first <= hold.offset <= last]

    def lose(self, holds: Iterable[Hold]) -> None:
        for hold in holds:
            hold.lost = True
            if self.held.get(hold.offset) is hold:
                del self.held[hold.offset]

    def settle(self, holds: Iterable[Hold], and_again: bool = False) -> None:
        """`and_again`: also a later delivery under the same handle, which the server cannot tell from the first."""
        for hold in holds:
            present = self.held.get(hold.offset)
            if present is hold:
                del self.held[hold.offset]
            elif and_again and present is not None and present.handle == hold.handle:
                del self.held[hold.offset]
                present.lost = present.keep_until == inf  # so it is not handed out

    def on_mark(self, mark: int) -> None:
        for hold in self.within(self.mark, mark - 1):
            del self.held[hold.offset]
        self.mark = mark

    def revoke(self, ranges: Iterable[OffsetRange], handle: bytes) -> list[Hold]:
        revoked = [hold for run in ranges for hold in self.within(run.first, run.last) if hold.handle == handle]
        self.lose(revoked)
        return revoked

    def claims(self, bytes_max: int, with_unseen: bool) -> list[Claim]:
        """For the next open, the lowest first, within what it may name. What is left out is delivered again."""
        wanted = [hold for hold in self.held.values() if with_unseen or hold.keep_until != inf]
        wanted.sort(key=lambda hold: (hold.keep_until == inf, hold.offset))
        claims: list[Claim] = []
        for handle, ranges in _by_handle(wanted):
            bytes_max -= len(handle) + 8
            fitting = []
            for first, last in ranges:
                bytes_max -= len(varint(first)) + len(varint(last)) + 4
                if bytes_max >= 0:
                    fitting.append([first, last])
            if not fitting or len(claims) == _CLAIMS_MAX:
                break
            claims.append(Claim(handle=handle, ranges=on_the_wire(fitting)))
        return claims

    def regrant(self, granted: Iterable[Claim], mark: int, now: float, lease: float = inf) -> bool:
        """A new stream grants this, under new handles and for `lease`; the rest is lost. False if it was not held."""
        kept: dict[int, Hold] = {}
        for claim in granted:
            for run in claim.ranges:
                holds = self.within(run.first, run.last)
                if not holds or len(holds) != run.last - run.first + 1:
                    return False
                for hold in holds:
                    hold.lease = min(hold.lease, lease)
                    hold.handle, hold.renew_at = claim.handle, now + hold.lease / 2 if hold.lease else inf
                    kept[hold.offset] = hold
        self.on_mark(mark)
        self.lose([hold for offset, hold in self.held.items() if offset not in kept])
        self.renew_at = min((hold.renew_at for hold in self.held.values()), default=inf)
        return True

    def renewals(self, now: float, asked: Container[int]) -> list[tuple[float, bytes, list[list[int]]]]:
        """The leases to extend now, by length and handle; they count as extended. What is nearly due goes along.

        `asked` have a settle on its way. The server will hold them no more, and refuse all that are named with them;
        or it gives them more time, which a renewal would take back.
        """
        due: dict[float, list[Hold]] = {}
        for hold in self.held.values():
            if hold.renew_at > now + hold.lease / 8:
                continue
            if now >= hold.keep_until:
                hold.renew_at = inf
            elif hold.offset in asked:
                hold.renew_at = now + hold.lease / 8
            else:
                hold.renew_at = now + hold.lease / 2
                due.setdefault(hold.lease, []).append(hold)
        self.renew_at = max(min((hold.renew_at for hold in self.held.values()), default=inf), now + 0.01)
        return [(lease, *named) for lease, holds in due.items() for named in _by_handle(holds)]

    def renew_soon(self, ranges: list[list[int]], now: float) -> None:
        """Their renewal was refused; it may have been for one of them that is gone by now."""
        for first, last in ranges:
            for hold in self.within(first, last):
                hold.renew_at = now + hold.lease / 8
                self.renew_at = min(self.renew_at, hold.renew_at)

    def on_extended(self, hold: Hold, time: float, now: float) -> None:
        """The application asked for this time: no renewal cuts it short."""
        if hold.lease:
            time = time or hold.lease
            hold.keep_until = max(hold.keep_until, now + time - hold.lease / 2)
            hold.renew_at = now + max(time / 2, time - hold.lease / 2)
            self.renew_at = min(self.renew_at, hold.renew_at)
