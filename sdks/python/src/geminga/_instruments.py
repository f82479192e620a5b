"""OpenTelemetry's instruments. Imported only if the application uses that package's metrics."""

import functools
import weakref
from collections import Counter
from collections.abc import Iterable
from time import monotonic
from typing import Protocol

from opentelemetry import metrics

from ._metrics import Name, error_type
from ._runtime import runtime

_BUCKETS = (0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10)


class Buffer(Protocol):
    def occupancy(self) -> tuple[str, int, int]:
        """Its topic, the bytes in use and their limit. It takes no lock."""


def _attributes(topic: str) -> dict[str, str]:
    return {"messaging.system": "geminga", "messaging.destination.name": topic}


class Instruments:
    """Those of one provider."""

    def __init__(self, provider: metrics.MeterProvider) -> None:
        meter = provider.get_meter("geminga")
        self.sent = meter.create_counter("messaging.client.sent.messages", "{message}")
        self.consumed = meter.create_counter("messaging.client.consumed.messages", "{message}")
        self.retries = meter.create_counter("geminga.client.retries", "{retry}")
        self.duration, self.processing = (
            meter.create_histogram(name, "s", explicit_bucket_boundaries_advisory=_BUCKETS)
            for name in ("messaging.client.operation.duration", "messaging.process.duration")
        )
        self.buffers: weakref.WeakSet[Buffer] = weakref.WeakSet()
        meter.create_observable_up_down_counter("geminga.client.buffer.usage", [lambda _: self._observe(False)], "By")
        meter.create_observable_up_down_counter("geminga.client.buffer.limit", [lambda _: self._observe(True)], "By")

    def _observe(self, is_limit: bool) -> Iterable[metrics.Observation]:
        """The sum of each topic's producers."""
        sums: Counter[str] = Counter()
        for buffer in list(self.buffers):
            topic, used, limit = buffer.occupancy()
            sums[topic] += limit if is_limit else used
        return [metrics.Observation(size, _attributes(topic)) for topic, size in sums.items()]


class Operation:
    """The instruments and attributes of one kind of operation on a topic. A `failure` is the value of `error.type`."""

    def __init__(self, instruments: Instruments, name: Name, topic: str, subscription: str) -> None:
        self.buffers, self._retries = instruments.buffers, instruments.retries
        self._messages = instruments.sent if name == "send" else instruments.consumed
        self._duration = instruments.processing if name == "process" else instruments.duration
        self._attributes = _attributes(topic) | {"messaging.operation.name": name, "messaging.operation.type": name}
        if subscription:
            self._attributes["messaging.destination.subscription.name"] = subscription

    def _with(self, failure: str | None) -> dict[str, str]:
        return self._attributes if failure is None else self._attributes | {"error.type": failure}

    def count(self, messages: int, failure: str | None = None) -> None:
        """Not under a lock."""
        if messages:
            self._messages.add(messages, self._with(failure))

    def time(self, seconds: float, failure: str | None = None) -> None:
        """Not under a lock."""
        self._duration.record(seconds, self._with(failure))

    def on_ended(self, since: float | None, error: BaseException | None, messages: int = 0) -> None:
        """From anywhere. Without `since` it only counts."""
        failure = None if error is None else error_type(error)
        seconds = None if since is None else monotonic() - since

        def record() -> None:
            self.count(messages, failure)
            if seconds is not None:
                self.time(seconds, failure)

        runtime.soon(record)

    def on_retry(self, cause: BaseException) -> None:
        """From anywhere."""
        runtime.soon(functools.partial(self._retries.add, 1, self._with(error_type(cause))))


_instruments = functools.cache(Instruments)


def prepared(name: Name, topic: str, subscription: str) -> Operation | None:
    provider = metrics.get_meter_provider()
    # The API's own providers record nothing, and its proxy has no public name.
    if type(provider).__module__.startswith("opentelemetry.metrics."):
        return None
    return Operation(_instruments(provider), name, topic, subscription)
