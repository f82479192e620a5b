"""Names, addresses and numbers from the application, checked where they come in."""

import ipaddress
import re
from datetime import timedelta
from typing import NamedTuple

from ._errors import Unavailable
from .reasons import InvalidName, InvalidRequest

_NAME = re.compile(r"[A-Za-z0-9._~-]{1,200}")
_AUTHORITY = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(?::([0-9]{1,5}))?")
LONGEST = 30 * 24 * 3600.0


def name(kind: str, text: str) -> str:
    if not _NAME.fullmatch(text) or text in (".", ".."):
        raise InvalidName(f"{text[:80]!r} is not a valid {kind} name: use 1 to 200 characters of A-Z a-z 0-9 . _ ~ -")
    return text


def _path(text: str, home: str, kinds: tuple[str, ...]) -> str:
    parts = (text if "/" in text else f"{home}/{text}").split("/")
    if len(parts) != len(kinds):
        raise InvalidName(f"{text[:80]!r} is not of the form {'/'.join(kinds)}")
    return "/".join(map(name, kinds, parts, strict=True))


def topic_name(text: str) -> str:
    return _path(text, "public/default", ("tenant", "namespace", "topic"))


def namespace_name(text: str) -> str:
    return _path(text, "public", ("tenant", "namespace"))


def no_timedelta(what: str, time: object) -> None:
    if isinstance(time, timedelta):
        raise TypeError(f"{what} is a timedelta: expected seconds, as its total_seconds() gives them")


def seconds(what: str, time: float) -> float:
    """A time, no longer than timers can hold."""
    no_timedelta(what, time)
    if not time >= 0:  # also NaN
        raise InvalidRequest(f"{what} is {time!r}: expected seconds, 0 or more")
    return min(time, LONGEST)


def millis(what: str, time: float) -> int:
    # On the wire 0 means "the default", which a short time must not turn into.
    return max(round(seconds(what, time) * 1000), int(time > 0))


def unsigned(what: str, number: int, bits: int = 64) -> int:
    if not isinstance(number, int) or not 0 <= number < 1 << bits:
        raise InvalidRequest(f"{what} is {number!r}: expected a whole number from 0 to 2^{bits} - 1")
    return number


def positive(what: str, number: int) -> int:
    if not isinstance(number, int) or number < 1:
        raise InvalidRequest(f"{what} is {number!r}: expected a whole number, 1 or more")
    return number


class Address(NamedTuple):
    host: str
    port: int
    tls: bool

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


def address(text: str) -> Address:
    """`host`, `host:port`, or a URL with http or https."""
    scheme, _, rest = text.rpartition("://")
    port = {"": 8650, "http": 80, "https": 443}.get(scheme)
    authority = rest.split("/")[0]
    try:
        authority = f"[{ipaddress.IPv6Address(authority)}]"
    except ValueError:
        authority = authority.strip()
    found = _AUTHORITY.fullmatch(authority)
    if port is None or found is None or not 0 < int(found[2] or port) < 65536:
        raise Unavailable(f"{text!r} is not a server address: expected http://host:port")
    return Address(found[1], int(found[2] or port), scheme == "https")
