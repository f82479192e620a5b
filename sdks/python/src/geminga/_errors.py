"""Errors that say what the caller may do next."""

import enum
from collections.abc import Mapping
from types import MappingProxyType
from typing import ClassVar


class Retry(enum.Enum):
    """Whether the failed request can be retried."""

    SAFE = "safe"
    """The request had no effect; retry it after a backoff."""
    NEVER = "never"
    """The request had no effect, and a retry will fail too."""
    SAME_SEQUENCE = "same_sequence"
    """The request may have taken effect; a retry can apply it twice."""


class GemingaError(Exception):
    """The base of all errors of this package."""

    retry: Retry = Retry.NEVER

    @property
    def retry_safe(self) -> bool:
        """Whether the request had no effect, and the same request may succeed later."""
        return self.retry is Retry.SAFE


class Refused(GemingaError):
    """The server or the SDK refused the request. Each known reason has a subclass; unknown reasons use this class."""

    _by_reason: ClassVar[dict[str, type[Refused]]] = {}

    reason: str = ""
    meaning: str = ""
    advice: str = ""
    retry_after: float = 0.0
    """Seconds that the server suggests waiting before a retry."""
    details: Mapping[str, str] = MappingProxyType({})
    """Details of the error, such as `missing_grant` or `owner_address`."""

    def __init_subclass__(cls) -> None:
        Refused._by_reason.setdefault(cls.reason, cls)

    def __str__(self) -> str:
        return f"{self.reason}: {super().__str__()}"


class Unavailable(GemingaError):
    """No server answered."""

    retry = Retry.SAFE


class NotSent(GemingaError):
    """The message timed out before a server accepted it: it is not stored and will not be."""

    retry = Retry.SAFE


class Indeterminate(GemingaError):
    """Sent, but not answered: the message or settle may or may not have taken effect."""

    retry = Retry.SAME_SEQUENCE


class NotHeld(GemingaError):
    """This consumer no longer holds the message. The call had no effect; it is redelivered unless already settled."""


class Closed(GemingaError):
    """The client, producer, consumer or reader was closed."""


class Forked(Closed):
    """The object belongs to the parent process and cannot be used after a fork."""


class Unsupported(GemingaError):
    """The SDK cannot run in this process, as under gevent or eventlet."""


class Damaged(GemingaError):
    """Data from the server cannot be decoded."""


class Undecodable(Damaged):
    """A message's value is not one of its type, and another attempt would fail too. Reject the message."""


def refusal(reason: str, message: str, retry_if_unknown: Retry) -> Refused:
    """The exception for an error reason from the wire."""
    known = Refused._by_reason.get(reason)
    if known is not None:
        return known(printable(message))
    error = Refused(printable(message))
    error.reason, error.retry = printable(reason), retry_if_unknown
    return error


def printable(text: str) -> str:
    """Truncates a server's message and removes control characters, since it goes to terminals and logs."""
    return "".join(c if c.isprintable() else repr(c)[1:-1] for c in text[:1000])
