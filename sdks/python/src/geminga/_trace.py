"""W3C trace context and baggage, by OpenTelemetry where the application has it."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._spans import Spans

_TRACEPARENT = re.compile(rb"00-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f][13579bdf]")


@functools.cache
def injector() -> Callable[[list[tuple[str, bytes]]], None] | None:
    """Returns a function that adds the current context to headers; None without opentelemetry-api."""
    try:
        from ._spans import inject
    except ImportError:
        return None
    return inject


def spans() -> Spans | None:
    if injector() is None:
        return None
    from ._spans import Spans

    return Spans()


def recorded(headers: Sequence[tuple[str, bytes]]) -> str:
    """The message's traceparent if its trace is recorded, else empty."""
    value = next((value for name, value in headers if name == "traceparent"), b"")
    return value.decode() if _TRACEPARENT.fullmatch(value) else ""
