"""The versions whose ids an application may put into messages. On the SDK's thread.

A forced promotion can lose them, so a client registers them again, with their ids, before it publishes in another term
(SB8). Only a paired cluster names a term. If the cluster lacks one and refuses it, the messages that name it fail.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from time import monotonic

from google.protobuf.message import Message as Proto

from ._errors import Closed, GemingaError, Refused, Retry, Unavailable
from ._framing import KEY_HEADER, VALUE_HEADER, split_name
from .reasons import SchemaNotFound, Unauthenticated
from .v1.common_pb2 import Record
from .v1.messages_pb2 import Message
from .v1.schemas_pb2 import GetSchemaRequest, RegisterSchemaRequest, SchemaVersion

HEALTH_CHECK = "/grpc.health.v1.Health/Check"
TERM_HEADER = "geminga-term"
Term = str | bytes | None


class HeldBack(Unavailable):
    """Nothing was published, because a schema is not confirmed."""


@dataclass
class _Held:
    request: RegisterSchemaRequest
    guid: str
    term: Term
    """The last one that has answered for it; None if the cluster is to be asked again."""


def _refusal_in(term: Term, id: int, answer: Term | GemingaError) -> Refused | HeldBack | None:
    """The registry's final refusal, None if it agrees, or HeldBack if the call is to be repeated."""
    if isinstance(answer, Refused) and answer.retry is Retry.NEVER and not isinstance(answer, Unauthenticated):
        return answer
    if isinstance(answer, GemingaError):
        return HeldBack(f"schema {id} is not confirmed: {answer}")
    return None if answer == term else HeldBack("the cluster is changing sides")


class HeldSchemas:
    def __init__(self) -> None:
        self._versions: dict[tuple[int, str, str], _Held] = {}
        """By id, namespace and subject."""
        self.lost: dict[tuple[str, int | str], tuple[_Held, str]] = {}
        """By namespace, the ids and GUIDs that the cluster lacks and refuses: their version, and the refusal."""

    def note(self, namespace: str, version: SchemaVersion, term: Term) -> None:
        subject, id, guid = version.subject, version.registered.id, version.registered.guid
        self.lost.pop((namespace, id), None)
        self.lost.pop((namespace, guid), None)
        if term and not version.deleted:
            schema = version.registered.schema
            request = RegisterSchemaRequest(namespace=namespace, subject=subject, schema=schema, id=id)
            self._versions[id, namespace, subject] = _Held(request, guid, term)

    def refuse(self, topic: str, message: Message | Record) -> SchemaNotFound | None:
        """The error of a message that names a lost schema. The next call or stream then asks the cluster again."""
        if not self.lost:
            return None
        more = message.more_headers if isinstance(message, Record) else message.other_headers
        headers = {name: text.encode() for name, text in message.headers.items()} | {h.name: h.value for h in more}
        for is_there, data, header in (
            (message.HasField("key"), message.key, KEY_HEADER),
            (message.HasField("value"), message.value, VALUE_HEADER),
        ):
            named = split_name(headers.get(header, data), header in headers)
            if is_there and named and (found := self.lost.get((topic.rpartition("/")[0], named[0]))):
                for other, _ in self.lost.values():  # all of them, since it may refer to the others
                    other.term = None
                held, why = found
                return SchemaNotFound(
                    f"the message names schema {held.request.id} of the subject {held.request.subject}, which this "
                    f"cluster lacks and refuses ({why}): remove that cause or import the schema, then get a new writer"
                )
        return None

    async def confirm(
        self,
        ask: Callable[[str, bytes, float], Awaitable[Term | GemingaError]],
        topic: str,
        deadline: float,
        named: Term = None,
    ) -> HeldBack | None:
        """Precedes publishing. It asks for the term unless a stream has `named` it. The caller retries."""
        # By id, a schema follows those that it refers to.
        keys = sorted(key for key in self._versions if topic.startswith(f"{key[1]}/"))
        if not keys:
            return None
        term = named or await ask(HEALTH_CHECK, b"", deadline - monotonic())
        if isinstance(term, Closed):
            raise term
        if isinstance(term, GemingaError):
            return HeldBack(str(term))

        async def call(id: int, method: str, request: Proto) -> Refused | HeldBack | None:
            answer = await ask(f"/geminga.v1.Schemas/{method}", request.SerializeToString(), deadline - monotonic())
            return _refusal_in(term, id, answer)

        for id, namespace, subject in keys:
            held = self._versions[id, namespace, subject]
            if term in (None, held.term):
                continue
            if isinstance(refused := await call(id, "Register", held.request), HeldBack):
                return refused
            for get in GetSchemaRequest(id=id), GetSchemaRequest(guid=held.guid):
                get.namespace = namespace
                # The cluster may have a schema that this client may not register.
                if isinstance(missing := refused and await call(id, "Get", get), HeldBack):
                    return missing
                if missing:
                    self.lost[namespace, get.id or get.guid] = held, str(refused)
                else:
                    self.lost.pop((namespace, get.id or get.guid), None)
            held.term = term
        return None
