"""From gRPC's status to the errors of this package."""

import contextlib

import grpc
from grpc import StatusCode as Code

from . import reasons
from ._errors import GemingaError, Refused, Retry, Unavailable, printable, refusal
from ._names import Address
from ._wire import fields, pair


class UnknownCall(reasons.InvalidRequest):
    """The server does not have the method."""


# Without details the answer comes from the transport, or from something in between.
_BARE: dict[Code, type[Refused]] = {
    Code.OUT_OF_RANGE: reasons.MessageTooLarge,
    Code.NOT_FOUND: reasons.TopicNotFound,
    Code.PERMISSION_DENIED: reasons.PermissionDenied,
    Code.UNAUTHENTICATED: reasons.Unauthenticated,
    Code.INVALID_ARGUMENT: reasons.InvalidRequest,
    Code.UNIMPLEMENTED: UnknownCall,
    Code.FAILED_PRECONDITION: reasons.InvalidRequest,
    Code.RESOURCE_EXHAUSTED: reasons.Busy,
}
_RETRY = {
    **dict.fromkeys([Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED, Code.ABORTED], Retry.SAFE),
    **dict.fromkeys([Code.DEADLINE_EXCEEDED, Code.INTERNAL, Code.UNKNOWN, Code.CANCELLED], Retry.SAME_SEQUENCE),
}
# gRPC tells these in words only.
_DISTRUST = ("CERTIFICATE_VERIFY_FAILED", "not in peer certificate", "Hostname Verification", "verification check")
_NO_GRPC = ("Received http2 header with status: 404", "Failed parsing HTTP/2", "connect an http1.x server")
_NO_TLS = "WRONG_VERSION_NUMBER"


class Distrusted(Unavailable):
    """The server's certificate is invalid."""


def error_of(status: grpc.aio.AioRpcError, server: Address | None = None) -> GemingaError:
    code, words = status.code(), status.details() or ""
    for name, value in status.trailing_metadata() or ():
        if name == "grpc-status-details-bin" and isinstance(value, bytes):
            with contextlib.suppress(ValueError):
                if error := _detailed(value, code, words):
                    return error
    if code is Code.RESOURCE_EXHAUSTED and "larger than max" in words:
        return reasons.MessageTooLarge(printable(words))
    who = server or "the server"
    if any(sign in words for sign in _NO_GRPC):
        words = f"{who} does not answer as gRPC: use the address that Geminga has as --listen ({words})"
    elif _NO_TLS in words:
        words = f"{who} does not speak TLS: try http:// in place of https:// ({words})"
    elif code is Code.DEADLINE_EXCEEDED:
        words = f"{who} has not answered in time: check that it runs and can be reached ({words})"
    if code in _BARE:
        return _BARE[code](printable(words))
    if any(sign in words for sign in _DISTRUST):
        return Distrusted(printable(f"check the CAs, or for a server without TLS settings try http:// ({words})"))
    return Unavailable(printable(words) or code.name)


def in_stream(reason: str, message: str, retry_safe: bool) -> Refused:
    """A refusal that came as a frame."""
    return refusal(reason, message, Retry.SAFE if retry_safe else Retry.NEVER)


def _detailed(status: bytes, code: Code, words: str) -> Refused | None:
    # Read by hand: a second copy of google/rpc/status.proto in one process would clash with the application's.
    details = dict(pair(detail) for detail in _all(status, 3))
    info = details.get("type.googleapis.com/google.rpc.ErrorInfo", b"")
    reason, domain = pair(info)
    if domain != b"geminga.io":
        return None
    error = refusal(reason, words, _RETRY.get(code, Retry.NEVER))
    error.details = {name: value.decode(errors="replace") for name, value in map(pair, _all(info, 3))}
    for delay in _all(details.get("type.googleapis.com/google.rpc.RetryInfo", b""), 1):
        parts = {number: value for number, value in fields(delay) if isinstance(value, int)}
        error.retry_after = parts.get(1, 0) + parts.get(2, 0) / 1e9
    return error


def _all(message: bytes, field: int) -> list[bytes]:
    return [value for number, value in fields(message) if number == field and isinstance(value, bytes)]


def owner_of(error: GemingaError) -> str | None:
    return error.details.get("owner_address") or None if isinstance(error, Refused) else None


def retry_after(error: GemingaError) -> float:
    return error.retry_after if isinstance(error, Refused) else 0.0
