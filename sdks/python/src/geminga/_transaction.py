"""Transactions: sends and acks that take effect together, or not at all."""

import asyncio
import contextlib
import copy
import os
import sys
import threading
from collections.abc import Coroutine
from time import monotonic
from types import TracebackType
from typing import Any
from weakref import ref

from google.protobuf.message import Message as Proto

from ._errors import Closed, Forked, GemingaError, Indeterminate
from ._holds import Hold
from ._keeper import Keeper
from ._message import Held, release, release_failed
from ._outbox import Blocked, Outbox, Receipt, Sent
from ._pending import Outcome, Pending, locking
from ._producer import Producer
from ._records import Data, Headers
from ._runtime import Job, runtime
from ._session import Part, Session, close_timeout
from ._settles import Ask
from ._status import UnknownCall
from ._work import Work
from ._work_line import WorkSegment
from .reasons import (
    Busy,
    InvalidRequest,
    PermissionDenied,
    TxnAborted,
    TxnCommitted,
    TxnFenced,
    TxnUnknown,
    UnexpectedFrame,
)
from .v1 import transactions_pb2 as wire
from .v1.subscriber_pb2 import SettleRequest, SettleResponse

_ATTEMPT_MAX = 10.0  # then a call is repeated, since its broker may be waiting for a frozen coordinator
_REPORT_TIMEOUT = 1.0
_COMMIT_RETRY_MAX = 600.0  # coordinators forget an outcome after 15 minutes


def expect(given: object, kind: type, what: str) -> None:
    if not isinstance(given, kind):
        raise TypeError(f"expected {what}, not {type(given).__name__}")


class TransactionCore:
    """The state of one transaction, for the asyncio and the blocking API. Its coroutines run on the SDK's thread."""

    def __init__(self, session: Session, request: wire.BeginTransactionRequest) -> None:
        self._session, self._request, self._pid = session, request, os.getpid()
        self.work = Work()
        self._lock = threading.Lock()
        self._awaited: dict[Outcome, None] = {}  # batches, messages that wait for buffer space, and acks
        self._outboxes: set[Outbox] = set()
        self._ending: Job[None] | None = None
        self._retry_until = 0.0
        self._is_commit_requested = self._is_closed = self._is_overdue = False
        self._turn = contextlib.ExitStack()  # closing it ends the hold, and lets the id's next transaction begin
        self._accepted = 0
        self._jobs: list[tuple[WorkSegment, Hold]] = []  # the jobs that follow them depend on the outcome
        self._origins: set[tuple[str, str, int]] = set()  # topic, subscription and segment of the accepted messages
        self.reason = ""
        """The application's reason for an abort."""

    async def _call[R: Proto](self, method: str, request: Proto, reply: type[R], timeout: float) -> R:
        method = f"/geminga.v1.Transactions/{method}"
        return await self._session.connections.call(method, request, reply, timeout, attempt_max=_ATTEMPT_MAX)

    async def open(self, timeout: float) -> None:
        try:
            await self._take_turn(timeout)
            await self._begin(timeout)
        except BaseException:
            self._turn.close()
            raise
        if self._is_closed:  # its caller has given up meanwhile
            await self.close()

    async def _take_turn(self, timeout: float) -> None:
        if name := self._request.transactional_id:
            turn = self._session.turns.setdefault((self._pid, self._request.namespace, name), asyncio.Lock())
            try:
                await asyncio.wait_for(turn.acquire(), timeout)
            except TimeoutError:
                raise Busy(
                    f"this client has another open transaction with the transactional id {name!r}: "
                    "end it first, or use another id or none"
                ) from None
            self._turn.callback(turn.release)

    async def _begin(self, timeout: float) -> None:
        request, epochs = self._request, self._session.held_epochs
        key = request.namespace, request.transactional_id
        if key in epochs:
            request.held_epoch = epochs[key]
        try:
            begun = await self._call("Begin", request, wire.BeginTransactionResponse, timeout)
        except UnknownCall:
            raise InvalidRequest(
                "the server does not support transactions: upgrade it to version 0.3.0 or later"
            ) from None
        except PermissionDenied as error:
            if request.namespace == "public/default":
                hint = "a transaction uses the namespace public/default unless you set its `namespace`"
                error.args = (f"{hint}: {error.args[0]}",)
            raise
        if not begun.txn:  # its sends would belong to no transaction
            raise UnexpectedFrame("the server answered without a transaction id")
        if request.transactional_id:
            epochs[key] = begun.epoch
        if begun.held:
            self._turn.callback(Keeper(self._session.connections, begun.txn).stop)
        self.work.id, self._retry_until = begun.txn, monotonic() + begun.timeout_ms / 1000

    @property
    def has_ended(self) -> bool:
        """Whether a commit or an abort has begun, apart from a pool's abort, which the end of the block must report."""
        return self._ending is not None and not self._is_overdue

    def _check_begun(self) -> None:
        if os.getpid() != self._pid:
            raise Forked("a transaction stays with the parent process")
        if not self.work.id:
            raise Closed("the transaction has not begun: use `async with`, or await it")

    def _check_open(self, connections: object, what: str) -> None:
        if self._ending is not None:
            raise copy.copy(self.work.failure or Closed("the transaction has ended"))
        # Another client may be connected to another cluster, where the id means a different transaction or nothing.
        if connections is not self._session.connections:
            error = InvalidRequest(f"the {what} belongs to another client: use the transaction's client")
            raise copy.copy(self.work.fail(error))

    @locking
    def put(
        self,
        outbox: Outbox,
        value: Data | None,
        key: Data | None,
        headers: Headers | None,
        event_time_ms: int | None,
        deliver_at_ms: int | None,
        segment: int | None,
        subject: str | None,
        priority: int,
        ttl: float | None,
    ) -> Sent | Blocked:
        """From any thread."""
        self._check_begun()
        with self._lock:
            self._check_open(outbox.connections, "producer")
            self.work.failed.check()
            try:
                if outbox.settings.name:
                    raise InvalidRequest("a producer with a name cannot send in a transaction: use one without a name")
                sent = outbox.put(
                    value, key, headers, event_time_ms, deliver_at_ms, segment, None, self.work, subject, priority, ttl
                )
            except GemingaError as error:
                raise copy.copy(self.work.fail(error)) from None
            except BaseException as error:
                self.work.fail(InvalidRequest(f"a send of transaction {self.work.id} failed: {error!r}"))
                raise
            self._awaited[sent if isinstance(sent, Blocked) else sent._outcome()] = None
            self._outboxes.add(outbox)
            return sent

    @locking
    def accept(self, message: Held) -> None:
        """From any thread."""
        expect(message, Held, "a message from a consumer or a pull")
        self._check_begun()
        with self._lock:
            assert message._origin.settler is not None
            self._check_open(message._origin.settler.connections, "message")
            self._accepted += 1
            if message._hold is not None and message._hold.transaction is None:
                message._hold.transaction = ref(self)
            if isinstance(message._origin.settler, WorkSegment) and message._hold is not None:
                self._jobs.append((message._origin.settler, message._hold))
            self._origins.add((message.topic, message._origin.settler.subscription, message.segment))
            self._awaited[message._settle(Ask("accept", txn=self.work.id))._outcome()] = None

    @locking
    def flush(self) -> Coroutine[Any, Any, None]:
        self._check_begun()
        with self._lock:
            return self._flush(list(self._awaited), list(self._outboxes))

    async def _flush(self, awaited: list[Outcome], outboxes: list[Outbox]) -> None:
        async def wait_for_each() -> None:
            for outcome in awaited:
                await outcome.wait()
                if isinstance(outcome, Blocked) and outcome.sent is not None:
                    outcome = outcome.sent._outcome()
                    stop_lingering()
                    await outcome.wait()
                if (error := outcome.error) is not None:
                    self.work.fail(error if isinstance(error, GemingaError) else Indeterminate(repr(error)))
                    return

        def stop_lingering() -> None:
            for outbox in outboxes:
                outbox.flush()

        stop_lingering()
        waits: list[asyncio.Task[Any]] = [runtime.spawn(wait_for_each()), runtime.spawn(self.work.failed.wait())]
        try:
            await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in waits:
                task.cancel()
        self.work.failed.check()

    @locking
    def end(self) -> Job[None]:
        """Commits, unless the transaction has failed. It goes on whether or not anybody waits."""
        self._check_begun()
        with self._lock:
            if self._ending is None:
                self._ending = runtime.submit(self._end(list(self._awaited), list(self._outboxes)))
                self._awaited, self._outboxes = {}, set()
            return self._ending

    async def _end(self, awaited: list[Outcome], outboxes: list[Outbox]) -> None:
        request, timeout = wire.EndTransactionRequest(txn=self.work.id), self._session.open_timeout
        is_committed = False
        try:
            with contextlib.suppress(GemingaError):
                await self._flush(awaited, outboxes)
            if self.work.failure is not None:
                if not self.reason and not isinstance(self.work.failure, TxnAborted):
                    self.blame(self.work.failure)
                await asyncio.gather(*(self._report_abort(*origin) for origin in self._origins))
                # A coordinator forgets only transactions that have ended.
                with contextlib.suppress(TxnUnknown):
                    await self._call("End", request, wire.EndTransactionResponse, timeout)
                return
            self._is_commit_requested = request.commit = True
            timeout += min(max(self._retry_until - monotonic(), 0), _COMMIT_RETRY_MAX)
            try:
                await self._call("End", request, wire.EndTransactionResponse, timeout)
            except TxnAborted, TxnFenced:
                raise
            except GemingaError as error:
                raise Indeterminate(f"the commit of transaction {self.work.id}: {error}") from None
            is_committed = True
        finally:
            for segment, job in self._jobs:
                segment.on_transaction_end(job, is_committed)
            self._turn.close()
            self._session.forget(self)

    def on_overdue(self, reason: str) -> None:
        """The handler of an accepted message is overdue. On the SDK's thread."""
        if not self._is_commit_requested:
            self.reason = self.reason or reason
            self.work.fail(TxnAborted(f"transaction {self.work.id} is aborted: {reason}"))
            self._is_overdue |= self._ending is None
            self.end()

    def blame(self, error: BaseException) -> None:
        self.reason = self.reason or release_failed(error).reason

    def give_reason(self, reason: str) -> None:
        """In an `except` or `finally` block, the exception is the default."""
        self.reason = reason
        if (error := sys.exc_info()[1]) is not None:
            self.blame(error)

    async def _report_abort(self, topic: str, subscription: str, segment: int) -> None:
        """Tells a subscription the reason, and whether the transaction accepted only one message. Best effort."""
        ask = Ask("release" if self._accepted == 1 else "give_back", None, release(None, self.reason).reason)
        settle = ask._replace(txn=self.work.id).frame(0, b"", [[0, 0]])
        request = SettleRequest(topic=topic, segment=segment, subscription=subscription, settle=settle)
        method = "/geminga.v1.Subscriber/Settle"
        with contextlib.suppress(GemingaError):
            await self._session.connections.call(method, request, SettleResponse, _REPORT_TIMEOUT)

    def check_committed(self, ending: Job[None]) -> None:
        """Raises the outcome of a finished `end`, unless it has committed."""
        # If the abort was not confirmed, the timeout ends the transaction: its commit was never requested.
        (ending if self._is_commit_requested else self.work.failed).check()

    def check_aborted(self, ending: Job[None]) -> None:
        """Raises the outcome of a finished `end`, unless it has aborted."""
        with contextlib.suppress(TxnAborted, TxnFenced):
            ending.check()
            if self._is_commit_requested:
                raise TxnCommitted(f"transaction {self.work.id} is committed")

    def on_block_left(self, error: BaseException | None) -> None:
        """Its own block decides about it."""

    def refuse_more(self) -> None:
        if not self._is_commit_requested:
            self.work.fail(TxnAborted(f"transaction {self.work.id} was aborted by its caller"))

    async def close(self) -> None:
        """The client closes, or the transaction was dropped. A commit that has begun is finished."""
        self._is_closed = True
        if self.work.id and os.getpid() == self._pid:
            if self._ending is None:
                self.refuse_more()
            await self.end().wait()

    def abort(self) -> None:
        """Its calls end with the connections."""


class Transaction(Part):
    """Sends and acks that take effect together, or not at all. `async with` commits, or aborts if the block raises.

    It uses producers and consumers of the same client, which stay usable whatever its outcome. After a send or an ack
    has failed, it can only abort, and its methods raise as `commit` does.
    """

    def __init__(self, session: Session, core: TransactionCore, client: object) -> None:
        super().__init__(session, core, client)
        self._transaction = core

    @property
    def id(self) -> str:
        """The id that `geminga txn describe` takes."""
        return self._transaction.work.id

    async def send(
        self,
        producer: Producer,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        event_time_ms: int | None = None,
        deliver_at_ms: int | None = None,
        subject: str | None = None,
        priority: int = 0,
        ttl: float | None = None,
        segment: int | None = None,
    ) -> Pending[Receipt]:
        """Queues a message, as `Producer.enqueue` does. The commit waits for its receipt.

        The producer must not have a name.
        """
        expect(producer, Producer, "a producer from client.producer(topic)")
        sent = self._transaction.put(
            producer._outbox, value, key, headers, event_time_ms, deliver_at_ms, segment, subject, priority, ttl
        )
        return await producer._wait_for_space(sent) if isinstance(sent, Blocked) else sent

    def accept(self, message: Held) -> None:
        """Acknowledges a message in the transaction. Call it before the work that may fail.

        A commit settles the message. After any other end it is redelivered, which uses an attempt. Leaving the
        message's own block or its handler no longer settles it.
        """
        self._transaction.accept(message)

    async def flush(self) -> None:
        """Waits until every send and ack so far is stored, without ending the transaction."""
        await runtime.run(self._transaction.flush())

    async def commit(self) -> None:
        """Waits for every send and ack, and commits. If one of them failed, it aborts instead. It goes on if cancelled.

        `TxnAborted`: nothing took effect; repeat the work. `TxnFenced`: another client holds the transactional id;
        stop. `Indeterminate`: the outcome is unknown. Any other error: aborted, and the same work would fail again.
        """
        await (ending := self._transaction.end()).wait()
        self._transaction.check_committed(ending)

    async def abort(self, reason: str = "") -> None:
        """Aborts, without waiting for sends or acks. If that is not confirmed, the timeout ends the transaction.

        If a message becomes a dead letter by this abort, that carries the first 256 bytes of `reason`, or else of the
        exception that is being handled.
        """
        self._transaction.give_reason(reason)
        self._transaction.refuse_more()
        await (ending := self._transaction.end()).wait()
        self._transaction.check_aborted(ending)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            self._transaction.blame(error)
            await self.close(close_timeout(kind))
        elif not self._transaction.has_ended:
            await self.commit()
