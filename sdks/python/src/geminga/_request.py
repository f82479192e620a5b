"""Request/reply. A request is one call, for which the broker opens an inbox. A reply is a message to its address."""

import asyncio
import re
from dataclasses import KW_ONLY, dataclass
from time import monotonic

from google.protobuf.message import DecodeError

from ._backoff import Backoff
from ._connections import Answer, Connections, is_unsent
from ._errors import Damaged, Indeterminate, NotSent, Retry
from ._queues import SUBJECT_HEADER, checked_priority, needs_upgrade
from ._records import Data, Headers, as_bytes, header_list, is_text
from ._status import UnknownCall, retry_after
from ._trace import injector
from .reasons import InboxGone, InvalidRequest, NoReply
from .v1 import messages_pb2 as wire

_MESSAGES = "/geminga.v1.Messages"
_ADDRESS = re.compile(r"(?:([^/]+/[^/]+)/)?[^/]*(inbox~[0-9a-f]{32}~[0-9a-f]{32})")
_TIMEOUT_MAX = 3600.0
_ANSWER_MARGIN = 2.0  # the broker ends a request at its timeout; if it is silent for this much longer, the client does
_REPLY_TIMEOUT = 30.0


@dataclass(frozen=True)
class Contents:
    """The parts of a message that came in the answer to a single call."""

    value: bytes
    """Empty if it is null."""
    is_null: bool
    key: bytes | None
    headers: dict[str, str]
    """The first value of each header name, if it is text."""
    all_headers: list[tuple[str, bytes]]
    _: KW_ONLY
    deliver_at_ms: int | None = None
    priority: int = 0
    ttl: float | None = None
    """In seconds."""


@dataclass(frozen=True)
class Reply(Contents):
    """The reply to a request."""


def on_the_wire(
    value: Data | None, key: Data | None, headers: Headers | None, subject: str | None = None, priority: int = 0
) -> wire.Message:
    message = wire.Message(
        value=None if value is None else as_bytes("the value", value),
        key=None if key is None else as_bytes("the key", key),
        priority=checked_priority("priority", priority) or None,
    )
    listed = header_list(headers or ())
    names: set[str] = set()
    if (inject := injector()) is not None:
        inject(listed)
    for name, data in listed:
        if name not in names and is_text(data):
            message.headers[name] = data.decode()
        else:
            message.other_headers.add(name=name, value=data)
        names.add(name)
    if subject is not None:
        message.headers[SUBJECT_HEADER] = subject
    return message


def _received(answer: bytes) -> Reply:
    try:
        message = wire.RequestReply.FromString(answer).message
    except DecodeError as error:
        raise Damaged(f"the server's answer cannot be decoded: {error}") from None
    return Reply(**vars(from_the_wire(message)))


def from_the_wire(message: wire.Message) -> Contents:
    headers = dict(sorted(message.headers.items()))
    all_headers = header_list(headers) + [(one.name, one.value) for one in message.other_headers]
    key = message.key if message.HasField("key") else None
    return Contents(
        message.value,
        not message.HasField("value"),
        key,
        headers,
        all_headers,
        deliver_at_ms=message.deliver_at_ms or None,
        priority=message.priority,
        ttl=message.ttl_ms / 1000 if message.HasField("ttl_ms") else None,
    )


async def send_request(
    connections: Connections, topic: str, message: wire.Message, timeout: float, needs_subscription: bool
) -> Reply:
    """On the SDK's thread. It is repeated only while it was certainly not published."""
    if not 0 < timeout <= _TIMEOUT_MAX:
        raise InvalidRequest(f"the timeout is {timeout!r}: expected more than 0 seconds, and at most an hour")
    deadline, backoff = monotonic() + timeout, Backoff()
    while True:
        held_back = await connections.confirm_schemas(topic, deadline) or connections.schemas.refuse(topic, message)
        left = min(max(deadline - monotonic(), 0.001), timeout)
        call = wire.RequestCall(topic=topic, message=message, timeout_ms=max(round(left * 1000), 1))
        call.needs_subscription = needs_subscription
        answer = held_back or await connections._attempt(
            f"{_MESSAGES}/Request", call.SerializeToString(), left + _ANSWER_MARGIN
        )
        if isinstance(answer, Answer):
            return _received(answer.data)
        error = connections.verdict(answer)
        if isinstance(error, UnknownCall):
            raise needs_upgrade("a request")
        if isinstance(error, NoReply) or error.retry is Retry.NEVER:
            raise error
        if not is_unsent(error):
            raise Indeterminate(f"the request may have been published: {error}")
        pause = backoff.pause(retry_after(error))
        if monotonic() + pause >= deadline:
            raise error if error.retry_safe else NotSent(f"the request was not published in time: {error}")
        await asyncio.sleep(pause)


async def send_reply(connections: Connections, topic: str, request: dict[str, str], message: wire.Message) -> bool:
    """On the SDK's thread. `request` has the headers of a request from this topic."""
    # Only to an inbox: otherwise a requester could use the replier's grants to publish to any topic.
    address = _ADDRESS.fullmatch(request.get("reply-to", ""))
    if address is None:
        raise InvalidRequest("the header reply-to has no address of an inbox: publish the reply to the queue it names")
    if "correlation-id" in request:
        message.headers["correlation-id"] = request["correlation-id"]
    namespace = address[1] or topic.rpartition("/")[0]
    call = wire.SendRequest(topic=f"{namespace}/{address[2]}", messages=[message])
    try:
        await connections.call(f"{_MESSAGES}/Send", call, wire.SendResponse, _REPLY_TIMEOUT)
    except InboxGone:
        return False
    return True
