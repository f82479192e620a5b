"""The blocking transaction."""

from types import TracebackType

from .. import _transaction
from .._message import Held
from .._outbox import Blocked, Receipt
from .._pending import Pending, refuse_deadlock
from .._records import Data, Headers
from .._runtime import runtime
from .._session import close_timeout
from .._transaction import expect
from ._parts import Producer, _Opened


class Transaction(_Opened):
    """As `geminga.Transaction`. `with` commits, or aborts if the block raises."""

    def __init__(self, transaction: _transaction.Transaction) -> None:
        super().__init__(transaction)
        self._transaction, self.id = transaction._transaction, transaction.id

    def send(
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
        """Queues a message, as `Producer.enqueue` does. The commit waits for its receipt."""
        expect(producer, Producer, "a producer from client.producer(topic)")
        sent = self._transaction.put(
            producer._outbox, value, key, headers, event_time_ms, deliver_at_ms, segment, subject, priority, ttl
        )
        return producer._wait_for_space(sent) if isinstance(sent, Blocked) else sent

    def accept(self, message: Held) -> None:
        """Acknowledges a message in the transaction, as `geminga.Transaction.accept`."""
        self._transaction.accept(message)

    def flush(self) -> None:
        """Waits until every send and ack so far is stored, without ending the transaction."""
        refuse_deadlock()  # the inner flush takes a lock before runtime.block can refuse
        runtime.block(self._transaction.flush())

    def commit(self) -> None:
        """Waits for every send and ack, and commits, as `geminga.Transaction.commit`."""
        refuse_deadlock()
        (ending := self._transaction.end()).block()
        self._transaction.check_committed(ending)

    def abort(self, reason: str = "") -> None:
        """Aborts, without waiting for sends or acks. If that is not confirmed, the timeout ends the transaction.

        If a message becomes a dead letter by this abort, that carries the first 256 bytes of `reason`, or else of the
        exception that is being handled.
        """
        refuse_deadlock()
        self._transaction.give_reason(reason)
        self._transaction.refuse_more()
        (ending := self._transaction.end()).block()
        self._transaction.check_aborted(ending)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            self._transaction.blame(error)
            self.close(close_timeout(kind))
        elif not self._transaction.has_ended:
            self.commit()
