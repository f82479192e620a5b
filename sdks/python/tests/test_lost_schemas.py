"""Calls and batches whose schema a forced promotion has lost, without a server."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from geminga import GemingaError, Indeterminate, Unavailable
from geminga._batcher import Batch
from geminga._connections import Connections
from geminga._held_schemas import HeldBack, HeldSchemas
from geminga._records import split
from geminga._unpack import remove_records
from geminga.reasons import Busy, InboxGone, SchemaNotFound
from geminga.v1.common_pb2 import PAYLOAD_FORMAT_NATIVE
from geminga.v1.messages_pb2 import Message, SendRequest, SendResponse
from geminga.v1.publisher_pb2 import PublishFrame
from geminga.v1.schemas_pb2 import SchemaVersion

LOST, BROKEN = SchemaNotFound("lost"), Unavailable("broken")


@pytest.mark.parametrize(
    ("confirms", "refusals", "attempts", "expected"),
    [
        ([None, None], [None, LOST], [BROKEN], Indeterminate),
        ([None, None], [None, LOST], [Busy("busy")], SchemaNotFound),
        ([HeldBack("no term"), None], [LOST], [], SchemaNotFound),
        ([None, None], [None, None], [BROKEN, InboxGone("answered")], InboxGone),
    ],
)
def test_a_reply_that_may_be_stored_is_not_reported_as_refused(
    confirms: list[Any], refusals: list[Any], attempts: list[Any], expected: type[GemingaError]
) -> None:
    connections = Mock(verdict=lambda error: error)
    connections.confirm_schemas = AsyncMock(side_effect=lambda *_: confirms.pop(0))
    connections.schemas.refuse = lambda *_: refusals.pop(0)
    connections._attempt = AsyncMock(side_effect=lambda *_, **__: attempts.pop(0))
    with pytest.raises(expected):
        asyncio.run(Connections.call(connections, "Send", SendRequest(messages=[Message()]), SendResponse, 60))


def test_the_error_names_the_schema_that_is_not_confirmed() -> None:
    schemas, version = HeldSchemas(), SchemaVersion()
    version.registered.id = 7
    schemas.note("a/b", version, "1")
    error = asyncio.run(schemas.confirm(AsyncMock(return_value=BROKEN), "a/b/c", 0, "2"))
    assert "schema 7 is not confirmed" in str(error)


def test_several_messages_leave_a_batch_with_their_index() -> None:
    batch = Batch(0, 0, 0)
    batch.frame = PublishFrame()
    old = batch.frame.batch
    old.payload, old.uncompressed_size, old.count = b"\n\1a\n\1b\n\1c\n\1d", 12, 4
    old.format = PAYLOAD_FORMAT_NATIVE
    old.index.key_hash[:] = range(4)
    remove_records(batch, {0, 2}, None)
    new = batch.frame.batch
    assert (list(split(new)), list(new.index.key_hash), new.count) == ([b"b", b"d"], [1, 3], 2)
