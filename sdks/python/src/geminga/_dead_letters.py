"""Dead letters as the application gets them, and the conditions that choose some."""

from collections.abc import Sequence
from dataclasses import dataclass

from ._names import unsigned
from .admin.v1 import console_pb2 as wire
from .reasons import InvalidRequest


@dataclass(frozen=True, kw_only=True)
class DeadLetterFilter:
    """A dead letter matches if it meets every condition that is given."""

    ids: Sequence[str] | None = None
    """Its `id` is one of these, or lies in one such as `0:10-19`. From 1 to 1,000 of them."""
    key: str | None = None
    header: str = ""
    """It has a header of this name, with `header_value` if that is given."""
    header_value: str | None = None
    reason: str = ""
    """Its reason contains this text."""
    since_ms: int | None = None
    until_ms: int | None = None
    """It became a dead letter at or after `since_ms`, and before `until_ms`."""


@dataclass(frozen=True, kw_only=True)
class DeadLetter:
    """A message that a subscription has given up, and that was neither replayed nor discarded."""

    id: str
    """`SEGMENT:OFFSET` in the dead-letter topic."""
    origin: str
    """`SEGMENT:OFFSET` in its own topic."""
    reason: str
    attempts: int
    time_ms: int
    """The time at which it became a dead letter."""
    key: bytes | None
    value: bytes | None
    all_headers: list[tuple[str, bytes]]
    is_cut: bool
    """Its key, its value or a header had more than 4,096 bytes. Read the dead-letter topic for the rest."""
    is_foreign: bool
    """It belongs to another subscription with the same dead-letter topic, so a replay or discard leaves it alone."""


def filter_on_the_wire(filter: DeadLetterFilter | None) -> wire.DeadLetterFilter | None:
    if filter is None:
        return None
    if isinstance(filter.ids, str):
        raise TypeError(f"ids is a str: expected a list, such as [{filter.ids!r}]")
    if filter.ids is not None and not filter.ids:  # the server would take that for no condition
        raise InvalidRequest("ids is empty: give at least one, or leave it out for any id")
    return wire.DeadLetterFilter(
        ids=filter.ids,
        key=filter.key,
        header=filter.header,
        header_value=filter.header_value,
        reason=filter.reason,
        since_ms=None if filter.since_ms is None else unsigned("since_ms", filter.since_ms),
        until_ms=None if filter.until_ms is None else unsigned("until_ms", filter.until_ms),
    )


def selection_on_the_wire(filter: DeadLetterFilter | None) -> wire.DeadLetterFilter | None:
    """The filter of a replay or a discard. One that came out empty must not mean all dead letters."""
    conditions = filter_on_the_wire(filter)
    if conditions is not None and not conditions.ByteSize():
        raise InvalidRequest("the filter has no condition: set one, or leave the filter out for all dead letters")
    return conditions


def dead_letter(letter: wire.DeadLetter) -> DeadLetter:
    message = letter.message
    return DeadLetter(
        id=f"{letter.segment}:{message.offset}",
        origin=letter.origin,
        reason=letter.reason,
        attempts=letter.attempts,
        time_ms=message.publish_time_ms,
        key=message.key if message.HasField("key") else None,
        value=message.value if message.HasField("value") else None,
        all_headers=[(header.name, header.value) for header in message.headers],
        is_cut=message.cut,
        is_foreign=letter.foreign,
    )
