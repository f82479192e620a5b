"""The same API without asyncio. Calls block the calling thread; the streams stay on the SDK's one thread."""

from ._client import Admin, Client, Schemas
from ._half import HalfProducer
from ._parts import Consumer, Producer, Reader, Received
from ._transaction import Transaction
from ._typed import Typed, TypedProducer

__all__ = [
    "Client", "Admin", "Schemas", "Producer", "HalfProducer", "Consumer", "Reader", "Received", "Transaction",
    "Typed", "TypedProducer",
]  # fmt: skip
