"""Keeps a `Hold` call open, without which the server aborts a held transaction. On the SDK's thread."""

from collections.abc import Callable

from ._connections import Connections
from ._errors import Closed, GemingaError, Unavailable
from ._runtime import runtime
from ._stream import Stream
from .reasons import InvalidRequest, PermissionDenied, TxnNotOpen, TxnUnknown
from .v1.transactions_pb2 import HoldTransactionReply, HoldTransactionRequest

_FIRST_AFTER = 0.5  # a shorter transaction needs no call
_SILENCE_MAX = 3.0
_PAUSE = 0.1
_FINAL = (TxnNotOpen, TxnUnknown, PermissionDenied, InvalidRequest, Closed)


class Keeper:
    """It raises nothing: the commit reports the outcome."""

    def __init__(self, connections: Connections, txn: str) -> None:
        self._connections, self._request = connections, HoldTransactionRequest(txn=txn)
        self._stream: Stream[HoldTransactionReply] | None = None
        self._timer = runtime.loop.call_later(_FIRST_AFTER, self._open)

    def stop(self) -> None:
        self._timer.cancel()
        if self._stream is not None:
            self._stream.cancel()

    def _after(self, time: float, action: Callable[[], None]) -> None:
        self._timer.cancel()
        self._timer = runtime.loop.call_later(time, action)

    def _open(self) -> None:
        if self._stream is not None:
            self._stream.cancel(Unavailable("the server is silent"))
        method, reply = "/geminga.v1.Transactions/Hold", HoldTransactionReply
        self._stream = Stream(
            self._connections, None, method, self._request, reply, self._on_reply, self._on_end, is_watch=True
        )
        self._after(_SILENCE_MAX, self._open)

    def _on_reply(self, reply: HoldTransactionReply) -> None:
        self._after(_SILENCE_MAX, self._open)

    def _on_end(self, error: GemingaError | None) -> None:
        self._stream = None
        if isinstance(error, _FINAL):
            self.stop()
        else:
            self._after(_PAUSE, self._open)
