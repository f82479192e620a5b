"""The versions whose ids an application may put into messages. On the SDK's thread.

A forced promotion can lose them, so a client registers them again, with their ids, before it publishes in another term
(SB8). Only a paired cluster names a term.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from time import monotonic

from ._errors import Closed, GemingaError, Refused, Retry, Unavailable
from ._runtime import runtime
from .reasons import Unauthenticated
from .v1.schemas_pb2 import RegisterSchemaRequest, SchemaVersion

TERM_HEADER = "geminga-term"
Term = str | bytes | None


class HeldBack(Unavailable):
    """Nothing was published, because a schema is not confirmed."""


class HeldSchemas:
    def __init__(self) -> None:
        self._versions: dict[tuple[int, str, str], tuple[bytes, Term]] = {}
        """By id, namespace and subject: the registration, and the last term that had it."""

    def note(self, namespace: str, version: SchemaVersion, term: Term) -> None:
        if term and not version.deleted:
            subject, id, schema = version.subject, version.registered.id, version.registered.schema
            request = RegisterSchemaRequest(namespace=namespace, subject=subject, schema=schema, id=id)
            self._versions[id, namespace, subject] = request.SerializeToString(), term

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
        term = named or await ask("/grpc.health.v1.Health/Check", b"", deadline - monotonic())
        if isinstance(term, Closed):
            raise term
        if isinstance(term, GemingaError):
            return HeldBack(str(term))
        for key in keys:
            request, seen = self._versions[key]
            if term in (None, seen):
                continue
            answer = await ask("/geminga.v1.Schemas/Register", request, deadline - monotonic())
            if isinstance(answer, Refused) and answer.retry is Retry.NEVER and not isinstance(answer, Unauthenticated):
                # The application may no longer use it, so its messages are not held back.
                words = "this cluster refuses the schema id %d of %s, subject %s: import it if messages use it: %s"
                runtime.log(logging.WARNING, words, *key, answer)
            elif isinstance(answer, GemingaError):
                return HeldBack(f"schema {key[0]} is not confirmed: {answer}")
            elif answer != term:
                return HeldBack("the cluster is changing sides")
            self._versions[key] = request, term
        return None
