"""W3C trace context, by OpenTelemetry where the application has it."""

import functools
import re
from collections.abc import Callable, Sequence

_TRACEPARENT = re.compile(rb"00-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f][13579bdf]")


@functools.cache
def injector() -> Callable[[list[tuple[str, bytes]]], None] | None:
    """Returns a function that adds the current span to headers without one; None without opentelemetry-api."""
    try:
        from opentelemetry.trace import INVALID_SPAN, get_current_span
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
    except ImportError:
        return None
    propagator = TraceContextTextMapPropagator()

    def inject(headers: list[tuple[str, bytes]]) -> None:
        if get_current_span() is INVALID_SPAN or any(name == "traceparent" for name, _ in headers):
            return
        carrier: dict[str, str] = {}
        propagator.inject(carrier)
        headers += [(name, value.encode()) for name, value in carrier.items()]

    return inject


def recorded(headers: Sequence[tuple[str, bytes]]) -> str:
    """The message's traceparent if its trace is recorded, else empty."""
    value = next((value for name, value in headers if name == "traceparent"), b"")
    return value.decode() if _TRACEPARENT.fullmatch(value) else ""
