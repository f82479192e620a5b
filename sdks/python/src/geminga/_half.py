"""Transactional messages. A half message is stored, and enters its topic only when it is committed."""

import asyncio

from ._checker import Checker
from ._half_calls import HalfCalls
from ._names import unsigned
from ._outbox import Receipt
from ._queues import long_millis
from ._records import Data, Headers
from ._request import on_the_wire
from ._runtime import runtime
from ._session import Part, Session


class HalfProducer(Part):
    """Publishes a message if and only if a local transaction commits.

    Its checker runs until it is closed or garbage. Prepared messages can be committed and rolled back after `close`.
    """

    def __init__(self, session: Session, calls: HalfCalls, checker: Checker, client: object) -> None:
        super().__init__(session, checker, client)
        self._calls, self._checker, self.topic = calls, checker, calls.topic

    async def _open(self) -> HalfProducer:
        if self._opening is None and (loop := asyncio.get_running_loop()) is not runtime.loop:
            self._checker.loop = loop
        return await super()._open()

    async def prepare(
        self,
        value: Data | None,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        event_time_ms: int | None = None,
        deliver_at_ms: int | None = None,
        subject: str | None = None,
        priority: int = 0,
        ttl: float | None = None,
    ) -> str:
        """Stores a half message, and returns its id. Store the id in the local transaction, and check by it.

        A retry may leave a second half message with another id, which the check must roll back.
        """
        self._session.check()
        self._checker.expect_open()
        message = on_the_wire(value, key, headers, subject, priority)
        if event_time_ms is not None:
            message.event_time_ms = unsigned("event_time_ms", event_time_ms)
        if deliver_at_ms is not None:
            message.deliver_at_ms = unsigned("deliver_at_ms", deliver_at_ms)
        if ttl is not None:
            message.ttl_ms = long_millis("ttl", ttl)
        return await runtime.run(self._calls.prepare(message))

    async def commit(self, id: str) -> Receipt:
        """Publishes the message, exactly once however often it is called. It retries for the client's `open_timeout`.

        Raises `HalfRolledBack` or `HalfUnknown`. After `Indeterminate`, a checker finishes the work.
        """
        self._session.check()
        return await runtime.run(self._calls.commit(id))

    async def rollback(self, id: str) -> None:
        """Discards the message. Call it only if the local transaction certainly has not committed.

        It retries as `commit` does, and raises `HalfCommitted`, `HalfUnknown` or `Indeterminate`.
        """
        self._session.check()
        await runtime.run(self._calls.rollback(id))
