"""The calls about a topic's half messages, on the SDK's thread. Any broker answers them."""

from google.protobuf.message import Message as Proto

from ._errors import GemingaError, Indeterminate, Retry
from ._names import millis, topic_name
from ._outbox import Receipt
from ._session import Session
from ._status import UnknownCall
from .reasons import InvalidRequest
from .v1 import half_pb2 as wire
from .v1.messages_pb2 import Message

_ATTEMPT_MAX = 10.0  # then a call is repeated, since its broker may be waiting for a frozen one


class HalfCalls:
    def __init__(self, session: Session, topic: str, check_after: float) -> None:
        self._session, self.topic = session, topic_name(topic)
        self._check_after_ms = millis("check_after", check_after)

    async def prepare(self, message: Message) -> str:
        request = wire.PrepareHalfRequest(topic=self.topic, message=message, check_after_ms=self._check_after_ms)
        return (await self._call("Prepare", request, wire.PrepareHalfResponse)).id

    async def commit(self, id: str) -> Receipt:
        answer = await self._decide("Commit", wire.CommitHalfRequest(topic=self.topic, id=id), wire.CommitHalfResponse)
        return Receipt(answer.segment, answer.offset, answer.duplicate, None)

    async def rollback(self, id: str) -> None:
        await self._decide("Rollback", wire.RollbackHalfRequest(topic=self.topic, id=id), wire.RollbackHalfResponse)

    async def due(self, request: wire.CheckHalfRequest) -> list[wire.HalfMessage]:
        """Waits for messages that are due for a check."""
        return list((await self._call("Check", request, wire.CheckHalfResponse, request.wait_ms / 1000)).messages)

    async def _decide[R: Proto](
        self, method: str, request: wire.CommitHalfRequest | wire.RollbackHalfRequest, reply: type[R]
    ) -> R:
        try:
            return await self._call(method, request, reply)
        except GemingaError as error:
            if error.retry is Retry.NEVER:
                raise
            raise Indeterminate(
                f"the decision on half message {request.id} was not confirmed; "
                f"repeat it, or leave it to a checker: {error}"
            ) from None

    async def _call[R: Proto](self, method: str, request: Proto, reply: type[R], wait: float = 0) -> R:
        method, timeout = f"/geminga.v1.HalfMessages/{method}", self._session.open_timeout + wait
        try:
            return await self._session.connections.call(
                method, request, reply, timeout, attempt_max=_ATTEMPT_MAX + wait
            )
        except UnknownCall:
            raise InvalidRequest("the server does not support half messages: upgrade it to feature level 16") from None
