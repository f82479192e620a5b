"""The blocking producer of transactional messages."""

import inspect

from .. import _half
from .._outbox import Receipt
from .._records import Data, Headers
from .._runtime import runtime
from ._parts import _Opened


class HalfProducer(_Opened):
    """As `geminga.HalfProducer`. Each check runs in a thread of its own, which `close` does not wait for."""

    def __init__(self, producer: _half.HalfProducer) -> None:
        if inspect.iscoroutinefunction(producer._checker.check):
            raise TypeError("geminga.sync cannot run an `async def` check: use geminga.Client")
        super().__init__(producer)
        self._producer, self.topic = producer, producer.topic

    def prepare(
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
        """Stores a half message, and returns its id, as `geminga.HalfProducer.prepare`."""
        preparing = self._producer.prepare(
            value,
            key=key,
            headers=headers,
            event_time_ms=event_time_ms,
            deliver_at_ms=deliver_at_ms,
            subject=subject,
            priority=priority,
            ttl=ttl,
        )
        return runtime.block(preparing)

    def commit(self, id: str) -> Receipt:
        """Publishes the message exactly once, as `geminga.HalfProducer.commit`."""
        return runtime.block(self._producer.commit(id))

    def rollback(self, id: str) -> None:
        """Discards the message, as `geminga.HalfProducer.rollback`."""
        runtime.block(self._producer.rollback(id))
