"""Metrics by OpenTelemetry's conventions for messaging, for what is opened while there is a global meter provider.

A provider takes locks and may log. So whatever happens under one of the SDK's locks is recorded later, on its thread.
"""

from __future__ import annotations

import os
import re
import sys
from typing import TYPE_CHECKING, Literal

from ._errors import GemingaError, Refused
from ._runtime import runtime

if TYPE_CHECKING:
    from ._instruments import Operation

Name = Literal["send", "receive", "process", "settle"]

_TALLY_EVERY = 0.1


def operation(name: Name, topic: str, subscription: str = "") -> Operation | None:
    """None without a provider, so that callers skip all their work for metrics."""
    if "opentelemetry.metrics" not in sys.modules and "OTEL_PYTHON_METER_PROVIDER" not in os.environ:
        return None
    try:
        from ._instruments import prepared
    except ImportError:
        return None
    return prepared(name, topic, subscription)


def error_type(error: BaseException) -> str:
    """A refusal's reason, or else the error's kind, such as `not_sent`."""
    if isinstance(error, Refused):
        return error.reason
    kind = next((base for base in type(error).__mro__ if GemingaError in base.__bases__), type(error))
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", kind.__name__).lower()


class Tally:
    """Counts the messages that are handed out one by one, and records them together."""

    def __init__(self, receives: Operation) -> None:
        self._receives = receives
        self._counted = self._recorded = 0
        self._is_due = False

    def add(self) -> None:
        """Under the lock of its inbox."""
        self._counted += 1
        if not self._is_due:
            self._is_due = True
            runtime.soon(lambda: runtime.loop.call_later(_TALLY_EVERY, self.record))

    def record(self) -> None:
        """On the SDK's thread, without the lock."""
        self._is_due = False  # first, so that a message is either counted below or asks again
        before, self._recorded = self._recorded, self._counted
        self._receives.count(self._recorded - before)
