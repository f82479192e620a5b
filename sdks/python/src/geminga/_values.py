"""A serde on one topic, for the asyncio and the blocking API.

The serde runs in the caller's thread. Only a schema that is not known yet needs the SDK's thread, so each method that
may have to wait is a generator of its waits.
"""

import logging
from collections.abc import Coroutine, Generator, Sequence
from contextlib import suppress
from dataclasses import replace
from time import monotonic
from typing import Any

from ._errors import Closed, Damaged, GemingaError, Undecodable
from ._framing import VALUE_HEADER, SchemaWriter
from ._gathering import Wait
from ._message import Held, Message, extend, give_back, reject_undecodable
from ._records import Headers, header_list
from ._runtime import runtime
from ._schemas import Payload, Schema, Schemas
from .reasons import InvalidRequest, SchemaNotFound, SubjectNotFound
from .serde import Decoder, Definition, Serde, Written
from .v1.schemas_pb2 import Schema as WireSchema

_CACHED_MAX = 1_000
_ASK_AGAIN = give_back(1)
_EXTEND_EVERY = 0.5  # the wait for the registry is no part of a handler's processing time
_WARN_EVERY = 10.0


def _words(error: Exception) -> str:
    return str(error) or type(error).__name__


def _undecodable(cause: Exception) -> Undecodable:
    return Undecodable(f"the value cannot be decoded: {_words(cause)}")


def _key(payload: Payload | None) -> tuple[int, tuple[int, ...]] | None:
    return None if payload is None else (payload.schema.id, payload.message_indexes)


def _pinned(schema: Schema, versions: dict[str, int]) -> Schema:
    references = [(name, subject, versions.get(subject, version)) for name, subject, version in schema.references]
    return replace(schema, references=references)


def _answer[R](work: Coroutine[Any, Any, R], held: Sequence[Held] = ()) -> Generator[Wait, None, R]:
    """Waits for the registry, and extends the time of these messages meanwhile."""
    job = runtime.submit(work)
    try:
        while not job.finished:
            yield Wait(job, monotonic() + _EXTEND_EVERY)
            for message in () if job.finished else held:
                message._settle(extend(0))
    finally:
        runtime.abandon(job)
    return job.result()


def without_schema(headers: Headers | None) -> Headers | None:
    """A header that was copied from a received message would name the old value's schema, and readers prefer it."""
    return headers and [header for header in header_list(headers) if header[0] != VALUE_HEADER]


class Values[T]:
    def __init__(self, registry: Schemas, topic: str, serde: Serde[T]) -> None:
        if not isinstance(serde, Serde):
            raise TypeError(f"expected a serde, such as geminga.serde.json(Order), not {serde!r}")
        self._registry, self.topic, self._serde = registry, topic, serde
        self._writer: SchemaWriter | None = None
        self._decoders: dict[tuple[int, tuple[int, ...]] | None, Decoder[T]] = {}
        self._warn_at = 0.0

    def register(self) -> Generator[Wait]:
        if self._writer is None:
            self._writer = yield from _answer(self._register(self._serde.definition()))

    async def _register(self, definition: Definition) -> SchemaWriter:
        versions: dict[str, int] = {}
        for subject, schema in definition.imports:
            versions[subject] = (await self._registry.register(subject, _pinned(schema, versions))).version
        subject, schema = f"{self.topic.rpartition('/')[2]}-value", _pinned(definition.schema, versions)
        return await self._registry.writer(subject, schema, message=definition.message_indexes)

    def encode(self, value: T) -> bytes | None:
        if self._writer is None:
            raise Closed("the producer is not open: use `async with`, or await it")
        try:
            encoded = self._serde.encode(value)
        except Exception as error:
            raise InvalidRequest(f"the value cannot be encoded: {_words(error)}") from error
        return None if encoded is None else self._writer.frame(encoded)

    def decode(self, message: Message, held: Sequence[Held] = ()) -> Generator[Wait, None, T]:
        """Raises Undecodable if the value is at fault, and else the registry's error."""
        payload: Payload | None = None
        written: Written | None = None
        decoder: Decoder[T] | None = None
        try:
            if not message.is_null:
                with suppress(KeyError):
                    payload = self._registry._cached_value_of(message)
                    decoder = self._decoders[_key(payload)]
                if decoder is None:
                    payload, written = yield from _answer(self._look_up(message), held)
        except (Damaged, SchemaNotFound, SubjectNotFound) as error:
            raise _undecodable(error) from None
        try:
            if message.is_null:
                return self._serde.tombstone()
            decoder = decoder or self._decoder(payload, written)
            return decoder(message.value if payload is None else payload.data)
        except Exception as error:
            raise _undecodable(error) from error

    def _decoder(self, payload: Payload | None, written: Written | None) -> Decoder[T]:
        if (decoder := self._decoders.get(_key(payload))) is None:
            if len(self._decoders) >= _CACHED_MAX:
                self._decoders.clear()
            decoder = self._decoders[_key(payload)] = self._serde.decoder(written)
        return decoder

    async def _look_up(self, message: Message) -> tuple[Payload | None, Written | None]:
        if (payload := await self._registry.value_of(message)) is None:
            return None, None
        schema, references = payload.schema, dict[int, str]()
        if self._serde.needs_references:
            await self._add_references(schema.schema, references, set())
        return payload, Written(
            type_name=schema.type_name,
            text=schema.schema.text,
            references=list(references.values()),
            file=await self._registry._descriptor(schema.id) if payload.message_indexes else None,
            message_indexes=payload.message_indexes,
        )

    async def _add_references(self, schema: WireSchema, texts: dict[int, str], seen: set[int]) -> None:
        for reference in schema.references:
            found = (await self._registry.version(reference.subject, reference.version)).registered
            if found.id not in seen:
                seen.add(found.id)
                await self._add_references(found.schema, texts, seen)
                texts[found.id] = found.schema.text

    def for_handler[H: Held](self, messages: Sequence[H]) -> Generator[Wait, None, list[tuple[T, H]]]:
        """The messages with their values. It settles those that it leaves out."""
        decoded, rejected = [], []
        for message in messages:
            try:
                decoded.append(((yield from self.decode(message, messages)), message))
            except Undecodable as error:
                rejected.append((reject_undecodable(error), message))
            except GemingaError as error:
                if monotonic() >= self._warn_at:
                    self._warn_at, words = monotonic() + _WARN_EVERY, "messages of %s wait for their schema: %s"
                    runtime.log(logging.WARNING, words, self.topic, error)
                for one in messages:  # all of them, so that none overtakes another
                    one._settle(_ASK_AGAIN)
                return []
        for ask, message in rejected:
            message._settle(ask)
        return decoded
