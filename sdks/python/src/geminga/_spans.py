"""OpenTelemetry's context into messages and out of them. Imported only if the application has that package."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING

from opentelemetry import context, trace
from opentelemetry.baggage.propagation import W3CBaggagePropagator
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

if TYPE_CHECKING:
    from ._message import Held


_PROPAGATORS = {"traceparent": TraceContextTextMapPropagator(), "baggage": W3CBaggagePropagator()}
_LINKS_MAX = 128  # OpenTelemetry's default limit
_VALUE_PREFIX_MAX = 6  # a tag and a length


def inject(headers: list[tuple[str, bytes]]) -> None:
    """Adds the current span and baggage, each unless the message has its own."""
    if current := context.get_current():
        names = {name for name, _ in headers}
        carrier: dict[str, str] = {}
        for header, propagator in _PROPAGATORS.items():
            if header not in names:
                propagator.inject(carrier, current)
        headers += [(name, value.encode()) for name, value in carrier.items()]


def _extract(message: Held, found: context.Context) -> context.Context:
    for propagator in _PROPAGATORS.values():
        found = propagator.extract(message._record.headers, found)
    return found


class Spans:
    """The spans of the handlers of one run."""

    def __init__(self) -> None:
        self._tracer = trace.get_tracer("geminga")
        self._records = not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider)

    def around[H: Held](self, job: H | list[H]) -> AbstractContextManager[None] | None:
        """None if there is nothing to record or to pass on."""
        if isinstance(job, list):
            return self._span(job)
        if self._records:
            return self._span([job])
        if len(job._encoded) <= len(job.value) + _VALUE_PREFIX_MAX:  # it has no headers, whose map is slow to get
            return None
        headers = job._record.headers
        return self._span([job]) if headers and ("traceparent" in headers or "baggage" in headers) else None

    @contextmanager
    def _span(self, messages: Sequence[Held]) -> Iterator[None]:
        """One message is the span's parent. Several are its links."""
        first, parent = messages[0], context.get_current()
        assert first._origin.settler is not None
        attributes: dict[str, str | int] = {
            "messaging.system": "geminga",
            "messaging.operation.name": "process",
            "messaging.operation.type": "process",
            "messaging.destination.name": first.topic,
            "messaging.destination.subscription.name": first._origin.settler.subscription,
        }
        links = []
        if len(messages) == 1:
            parent = _extract(first, parent)
            attributes["messaging.message.id"] = f"{first.segment}:{first.offset}"
        else:
            attributes["messaging.batch.message_count"] = len(messages)
            for message in messages[:_LINKS_MAX] if self._records else ():
                if (origin := trace.get_current_span(_extract(message, context.Context())).get_span_context()).is_valid:
                    links.append(trace.Link(origin))
        token = context.attach(parent)
        try:
            span = self._tracer.start_span(f"process {first.topic}", parent, trace.SpanKind.CONSUMER, attributes, links)
            # Without a provider there is no new span, and the message's own stays the current one.
            if span is trace.get_current_span() or not span.get_span_context().is_valid:
                yield
            else:
                with trace.use_span(span, end_on_exit=True):
                    yield
        finally:
            context.detach(token)
