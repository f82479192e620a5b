"""Subjects, priorities and TTLs: their limits, and the errors for a broker that would ignore them."""

from ._names import seconds
from .reasons import InvalidRequest
from .v1.common_pb2 import QueueSettings

QUEUES_LEVEL = 14
SUBJECT_HEADER = "geminga-subject"
NO_TTL = -1
_PRIORITY_MAX = 31
_HUNDRED_YEARS = 36_525 * 24 * 3600.0


def checked_priority(what: str, priority: int) -> int:
    if not isinstance(priority, int) or not 0 <= priority <= _PRIORITY_MAX:
        raise InvalidRequest(f"{what} is {priority!r}: expected a whole number from 0 to {_PRIORITY_MAX}")
    return priority


def long_millis(what: str, time: float) -> int:
    """Unlike the times of local timers, it may be longer than a month."""
    seconds(what, time)
    return max(round(min(time, _HUNDRED_YEARS) * 1000), int(time > 0))


def needs_upgrade(feature: str) -> InvalidRequest:
    return InvalidRequest(
        f"{feature} needs feature level {QUEUES_LEVEL}: upgrade every broker and bookie, "
        "and check with `geminga cluster status`"
    )


def ignored(asked: QueueSettings, is_repeated: bool) -> InvalidRequest | None:
    """The error for a broker that has ignored queue settings: one that knows them repeats them in its answer."""
    if is_repeated or all(field.name in ("expired", "overflow") for field, _ in asked.ListFields()):
        return None
    return needs_upgrade("the broker ignored the queue settings, so the subscription exists without them. Setting them")
