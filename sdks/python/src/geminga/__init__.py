"""The client of Geminga, for asyncio. `geminga.sync` is the same without it.

```python
async with geminga.Client("http://127.0.0.1:8650") as client:
    async with client.producer("orders") as producer:
        await producer.send(b"hello", key=b"customer-7")
```

Durations are seconds, and points in time (`..._ms`) are milliseconds since the Unix epoch. An error is a
`GemingaError`, with a subclass for each kind, and in `geminga.reasons` for each reason. Warnings go to the logger
`geminga`.

The SDK's streams run on a thread of their own. The `check` of a half producer runs on the loop that opened it, or with
`geminga.sync` in a thread. A dropped consumer closes once its messages are settled or dropped too. For the `admin`, a
policy's scope is a full name: a bare one means a tenant. The stubs are in `geminga.v1` and `geminga.admin.v1`.
"""

from . import reasons, serde, sync
from ._admin import Admin
from ._checker import Decision, HalfMessage
from ._client import Client
from ._consumer import Consumer, Reader
from ._dead_letters import DeadLetter, DeadLetterFilter
from ._errors import (
    Closed,
    Damaged,
    Forked,
    GemingaError,
    Indeterminate,
    NotHeld,
    NotSent,
    Refused,
    Retry,
    Unavailable,
    Undecodable,
    Unsupported,
)
from ._framing import SchemaWriter
from ._half import HalfProducer
from ._message import Message, Received
from ._outbox import Receipt
from ._pending import Pending
from ._producer import Producer
from ._pull import Peeked
from ._records import key_hash
from ._request import Reply
from ._schemas import Payload, Schema, Schemas
from ._settings import Offset, Position, QueueSettings, Settings, TimeMs
from ._transaction import Transaction
from ._typed import Typed, TypedProducer
from .admin.v1.admin_pb2 import SplitSegmentResponse, Subscription, Topic
from .v1.common_pb2 import Policies

__all__ = [
    "Client", "Producer", "Consumer", "Reader", "Transaction", "Admin", "sync",
    "Message", "Received", "Reply", "Receipt", "Pending", "Peeked", "key_hash",
    "HalfProducer", "HalfMessage", "Decision",
    "Schemas", "Schema", "SchemaWriter", "Payload",
    "Typed", "TypedProducer", "serde", "Undecodable",
    "Topic", "Subscription", "SplitSegmentResponse", "DeadLetter", "DeadLetterFilter",
    "Settings", "QueueSettings", "Policies", "Position", "Offset", "TimeMs",
    "GemingaError", "Retry", "Refused", "reasons",
    "Unavailable", "NotSent", "Indeterminate", "NotHeld", "Closed", "Forked", "Damaged", "Unsupported",
]  # fmt: skip
