"""Settlements that the application requested and the server has not confirmed. No I/O.

    request -> waiting -> in a frame -> settled
                  ^           |-> refused for now, or the stream broke: waiting again
                  `-----------`-> one of several is not held: again in halves; alone: NotHeld

After a break an accept of what was not granted is presented once more under its old handle, since the server answers
one that it took before with success. A request's deadline ends the wait for it, not the settle.

An ack in a transaction is repeated like an accept, but only the server's answer confirms it: a message that is settled
was settled by somebody else.

Accepts are sent as unawaited, so that the server may hold their record for a second, until a caller waits for one.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import count, groupby
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Literal, NamedTuple

from ._errors import GemingaError, Indeterminate, NotHeld, Retry
from ._holds import RANGES_MAX, Hold, Holds, on_the_wire, runs
from ._pending import Outcome, Pending
from .reasons import InvalidHandle
from .v1 import subscriber_pb2 as wire
from .v1.workers_pb2 import HeldJobs

if TYPE_CHECKING:
    from ._instruments import Operation

SETTLE_TIMEOUT = 60.0
# gRPC hands over one reply for each turn of two threads. On a busy machine, with an answer for each message,
# the answers would fall behind the deliveries.
_IN_FLIGHT_MAX = 4
_PROMPT_ROUNDS = 2  # after a wait: the present request's, and the next one's, whose caller probably waits too
_NOT_HELD = "the message is not held by this consumer any more: it was settled, revoked, or accepted in a transaction"


class Ask(NamedTuple):
    verb: Literal["accept", "accept_up_to", "release", "give_back", "reject", "extend"]
    ms: int | None = None
    reason: str = ""
    isolated: bool | None = None
    """Makes an extend the report that the application is about to get a suspect."""
    txn: str = ""
    """Makes an accept pending until this transaction ends, and a release the report of its abort."""
    backs_off: bool = False
    """The release is a handler's failure: without a backoff of the subscription, the server's default applies."""

    def frame(self, token: int, handle: bytes, ranges: list[list[int]]) -> wire.Settle:
        if self.verb == "accept_up_to":
            return wire.Settle(token=token, accept_up_to=wire.AcceptUpTo(offset=ranges[-1][1], handle=handle))
        named = on_the_wire(ranges)
        if self.verb == "accept":
            return wire.Settle(token=token, accept=wire.Accept(ranges=named, handle=handle), txn=self.txn)
        if self.verb == "reject":
            return wire.Settle(token=token, reject=wire.Reject(ranges=named, handle=handle, reason=self.reason))
        if self.isolated is not None:
            return wire.Settle(token=token, started=wire.Started(ranges=named, handle=handle, isolated=self.isolated))
        if self.verb == "extend":
            return wire.Settle(token=token, extend=wire.Extend(ranges=named, handle=handle, lease_ms=self.ms))
        release = wire.Release(ranges=named, handle=handle, delay_ms=self.ms, counts=self.verb == "release")
        release.reason, release.backs_off = self.reason, self.backs_off
        return wire.Settle(token=token, release=release, txn=self.txn)


ACCEPT, ACCEPT_UP_TO = Ask("accept"), Ask("accept_up_to")

_GONE = Hold(0, b"", 0, inf)  # in answered requests: a cycle for each message would keep the collector busy


class Request(Outcome, Pending[None]):
    __slots__ = ("hold", "ask", "deadline", "uncertain", "is_revoked", "together_max", "_on_awaited", "timing")

    def __init__(self, hold: Hold, ask: Ask, deadline: float, on_awaited: Callable[[], None] = lambda: None) -> None:
        self.finished = False  # as `Outcome.__init__`, without a call for each message
        self.error = self._wakers = None
        self._on_awaited = on_awaited
        self.hold = hold
        self.ask = ask
        self.deadline = deadline
        self.uncertain = False  # it was on its way when a stream broke
        self.is_revoked = False  # while it was on its way, so it may have settled the redelivery
        self.together_max = inf
        self.timing: Operation | None = None
        """Records its duration if the application waits for it, or if it fails at once."""

    def time(self) -> None:
        timing, self.timing, since = self.timing, None, self.deadline - SETTLE_TIMEOUT
        if timing is not None:
            self.then(lambda: timing.on_ended(since, self.error))

    def _register(self, wake: Callable[[], object]) -> list[Callable[[], object]]:
        if self.timing is not None:
            self.time()
        self._on_awaited()
        return super()._register(wake)

    def done(self) -> bool:
        return self.finished

    def result(self, timeout: float | None = None) -> None:
        if not self.finished or self.error is not None:
            super().result(timeout)

    def _outcome(self) -> Outcome:
        return self

    def _value(self) -> None:
        return None


class Settles:
    def __init__(
        self, holds: Holds, on_awaited: Callable[[], None] = lambda: None, tokens: Iterator[int] | None = None
    ) -> None:
        self._holds, self._on_awaited = holds, on_awaited
        self.server_holds_back = False
        """The server knows unawaited accepts."""
        self.unflushed: set[int] = set()
        """The flying frames whose record the server may be holding back."""
        self._prompt_rounds = 0
        self.waiting: list[Request] = []
        self.flying: dict[int, list[Request]] = {}
        self._renewals: dict[int, list[list[int]]] = {}
        self._covered: dict[int, list[Hold]] = {}  # what was held when an accept of everything was sent
        self._overtakable: set[Request] = set()  # releases and rejects without an answer
        self._tokens = tokens or count(1)
        self.failure: GemingaError | None = None
        """The last one, for the log: nobody may be waiting for its answer."""

    def request(self, hold: Hold, ask: Ask, deadline: float) -> Request:
        earlier = hold.request
        if ask is ACCEPT and earlier is None and not hold.lost and self._holds.held.get(hold.offset) is hold:
            request = Request(hold, ask, deadline, self._on_awaited)  # the usual case, with the fewest checks
            self.waiting.append(request)
            hold.request = request
            return request
        if earlier is not None and earlier.ask == ask:
            earlier.deadline = min(earlier.deadline, deadline)
            return earlier
        request = Request(hold, ask, deadline, self._on_awaited)
        is_held = self._holds.held.get(hold.offset) is hold
        if hold.lost or (earlier is not None and not (accepts(ask) and accepts(earlier.ask))):
            self._answer(request, NotHeld(_NOT_HELD))
        elif ask is ACCEPT_UP_TO and (not is_held or earlier is not None or self._overtakes(hold)):
            return self._accept_each(request)
        elif not is_held:
            self._answer(request, None if ask is ACCEPT else NotHeld(_NOT_HELD))
        else:
            self.waiting.append(request)
            if ask.verb != "extend":
                hold.request = request
                if not accepts(ask):
                    self._overtakable.add(request)
        return request

    def _overtakes(self, hold: Hold) -> bool:
        return any(request.hold.offset <= hold.offset for request in self._overtakable)

    def _accept_each(self, up_to: Request) -> Request:
        """Covers messages handed out and not settled otherwise. Frames are answered in order: the last confirms all."""
        below = self._holds.within(self._holds.mark, up_to.hold.offset)
        open_ones = [hold for hold in below if hold.request is None and hold.keep_until != inf]
        requests = [self.request(hold, ACCEPT, up_to.deadline) for hold in open_ones]
        return requests[-1] if requests else up_to.hold.request or self.request(up_to.hold, ACCEPT, up_to.deadline)

    def _answer(self, request: Request, error: GemingaError | None) -> None:
        if request.finished:
            return
        self._overtakable.discard(request)
        if error is not None:
            if not request.ask.txn:  # a transaction reports its own failure
                self.failure = error
            if request.hold.request is request:
                request.hold.request = None
        request.finish(error)

    def _not_held(self, request: Request) -> None:
        unknown = Indeterminate("the stream broke while the settle was on its way, and the message is held no more")
        # The failure of an ack in a transaction aborts the transaction, so its outcome is certain.
        self._answer(request, unknown if request.uncertain and not request.ask.txn else NotHeld(_NOT_HELD))

    def hurry(self) -> None:
        """The requests that wait now are sent as awaited."""
        self._prompt_rounds = _PROMPT_ROUNDS

    @property
    def awaited_frames(self) -> int:
        return len(self.flying) - len(self.unflushed)

    @property
    def may_send(self) -> bool:
        return bool(self.waiting) and self.awaited_frames < _IN_FLIGHT_MAX

    def frames(self) -> list[wire.Settle]:
        """All that waits, in as few frames as may be."""
        groups: dict[tuple[Ask, bytes, float], list[Request]] = {}
        for (ask, handle, most), alike in groupby(self.waiting, attrgetter("ask", "hold.handle", "together_max")):
            if unanswered := [request for request in alike if not request.finished]:
                # Of accepts up to an offset the highest covers the others.
                groups.setdefault((ask, b"" if ask is ACCEPT_UP_TO else handle, most), []).extend(unanswered)
        self.waiting = []
        frames = []
        for (ask, handle, most), requests in groups.items():
            ranges = runs([request.hold.offset for request in requests])
            if ask is ACCEPT_UP_TO:
                handle = max(requests, key=lambda request: request.hold.offset).hold.handle
            elif len(ranges) > RANGES_MAX or len(requests) > most:
                step = int(min(most, RANGES_MAX))
                for part in (requests[at : at + step] for at in range(0, len(requests), step)):
                    frames.append(self._frame(ask, handle, runs(request.hold.offset for request in part), part))
                continue
            frames.append(self._frame(ask, handle, ranges, requests))
        self._prompt_rounds = max(self._prompt_rounds - 1, 0)
        return frames

    def _frame(self, ask: Ask, handle: bytes, ranges: list[list[int]], requests: list[Request]) -> wire.Settle:
        token = next(self._tokens)
        self.flying[token] = requests
        if ask is ACCEPT_UP_TO:
            self._covered[token] = self._holds.within(self._holds.mark, ranges[-1][1])
        frame = ask.frame(token, handle, ranges)
        if self.server_holds_back and not self._prompt_rounds and accepts(ask):
            frame.unawaited = True
            self.unflushed.add(token)
        else:
            self.unflushed.clear()  # the server writes them before this one
        return frame

    def renewals(self, now: float) -> list[wire.Settle]:
        if now < self._holds.renew_at:
            return []
        asked = {one.hold.offset for sent in self.flying.values() for one in sent}
        frames = []
        for lease, handle, ranges in self._holds.renewals(now, asked):
            token = next(self._tokens)
            self._renewals[token] = ranges
            # Not "the subscription's", which may have become shorter than the time to the next renewal.
            frames.append(Ask("extend", round(lease * 1000)).frame(token, handle, ranges))
        return frames

    def on_settled(self, token: int, mark: int, now: float) -> None:
        requests = self.flying.pop(token, None)
        self.unflushed.discard(token)
        if requests is None:
            if self._renewals.pop(token, None) is not None:
                self._holds.on_mark(mark)
            return
        ask = requests[0].ask
        if ask.verb == "extend":
            for request in requests:
                self._holds.on_extended(request.hold, (ask.ms or 0) / 1000, now)
        elif ask is ACCEPT_UP_TO:
            self._holds.settle(self._covered.pop(token))
        else:
            if self._overtakable:
                self._overtakable.difference_update(requests)
            self._holds.settle([request.hold for request in requests], and_again=ask.verb in ("accept", "reject"))
        for request in requests:
            request.hold = _GONE
            # Its transaction must not commit: an earlier message is redelivered after an abort, and comes first.
            request.finish(NotHeld(_NOT_HELD) if request.is_revoked else None)
        self._holds.on_mark(mark)

    def on_refused(self, token: int, error: GemingaError, now: float) -> list[Hold]:
        """Returns the messages that are still held although the application has left them to a transaction."""
        unsettled = []
        self._holds.renew_soon(self._renewals.pop(token, []), now)
        self._covered.pop(token, None)
        requests = self.flying.pop(token, [])
        self.unflushed.discard(token)
        self.hurry()  # a caller may be waiting for those that are sent again
        not_held = isinstance(error, InvalidHandle)
        if error.retry is not Retry.NEVER:
            self.waiting[:0] = requests
        elif not_held and len(requests) > 1 and requests[0].ask is not ACCEPT_UP_TO:
            for request in requests:
                request.together_max = (len(requests) + 1) // 2
            self.waiting[:0] = requests
        elif not_held:
            self._holds.lose([request.hold for request in requests])
            for request in requests:
                self._not_held(request)
        else:
            for request in requests:
                self._answer(request, error)
                if request.ask.txn and self._holds.held.get(request.hold.offset) is request.hold:
                    unsettled.append(request.hold)
        self.drop_lost(keep_accepts=True)
        return unsettled

    def on_revoked(self, revoked: wire.Revoked | HeldJobs) -> list[Hold]:
        holds = self._holds.revoke(revoked.ranges, revoked.handle)
        for hold in holds:
            if hold.request is not None and hold.request.ask.txn:
                hold.request.is_revoked = True
        self.drop_lost()
        return holds

    def on_replaced(self, holds: Iterable[Hold]) -> None:
        """Delivered again: a release on its way has had its effect; an accept of unknown outcome had none."""
        unsent = set(self.waiting)
        for request in (hold.request for hold in holds):
            if request is not None and _is_repeated(request.ask):
                request.uncertain = False
            elif request is not None and request not in unsent and request.ask.verb != "reject":
                self._answer(request, None)
        self.drop_lost()

    def drop_lost(self, keep_accepts: bool = False) -> None:
        """Answers what waits in vain. What is on its way is answered by the server."""
        for request in self.waiting:
            if request.hold.lost and not (keep_accepts and _is_repeated(request.ask)):
                self._not_held(request)

    def on_broken(self) -> None:
        sent = [request for requests in self.flying.values() for request in requests]
        for request in sent:
            request.uncertain = True
        self.waiting[:0] = sent
        if sent:
            self.hurry()
        self.flying.clear()
        self.unflushed.clear()
        self._renewals.clear()
        self._covered.clear()

    def on_regranted(self) -> None:
        """The holds know by now what the new stream grants."""
        for request in self.waiting:
            hold = request.hold
            if self._holds.held.get(hold.offset) is hold:
                request.uncertain = False  # it is still held, so what was asked before had no effect
            elif not _is_repeated(request.ask):
                self._not_held(request)
            elif hold.offset < self._holds.mark and not hold.lost and not request.ask.txn:
                self._answer(request, None)
        for hold in list(self._holds.held.values()):
            if hold.keep_until == inf:  # claimed only so that a server of the first release counts no attempt
                self.request(hold, Ask("give_back"), inf)

    def unanswered(self) -> list[Request]:
        every = self.waiting + [request for requests in self.flying.values() for request in requests]
        return [request for request in every if not request.finished]

    @property
    def has_unanswered(self) -> bool:
        return any(not request.finished for requests in (self.waiting, *self.flying.values()) for request in requests)

    def expire(self, now: float) -> None:
        for requests in (self.waiting, *self.flying.values()):
            for at, request in enumerate(requests):
                if request.deadline <= now and not request.finished:
                    if request.ask.verb != "extend":
                        requests[at] = self._successor(request)
                    self._answer(request, Indeterminate("the settle was not confirmed in time"))
        self.waiting = [request for request in self.waiting if not request.finished]

    def _successor(self, late: Request) -> Request:
        """Nobody else would settle the message, and it would be claimed after each break for as long as we live."""
        request = Request(late.hold, late.ask, inf, self._on_awaited)
        request.uncertain, request.together_max = late.uncertain, late.together_max
        if late.hold.request is late:
            late.hold.request = request
        if late in self._overtakable:
            self._overtakable.add(request)
        return request

    def fail(self, error: GemingaError) -> None:
        """Nothing can be settled any more."""
        self.on_broken()
        for request in self.waiting:
            unknown = Indeterminate(f"the settle was on its way: {error}")
            self._answer(request, unknown if request.uncertain else error)
        self.waiting = []


def accepts(ask: Ask) -> bool:
    return ask is ACCEPT or ask is ACCEPT_UP_TO


def _is_repeated(ask: Ask) -> bool:
    """Whether it is sent once more after a break, even if its message is not granted."""
    return accepts(ask) or bool(ask.txn)
