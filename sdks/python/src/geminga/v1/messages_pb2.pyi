from geminga.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Message(_message.Message):
    __slots__ = ("key", "value", "headers", "event_time_ms", "deliver_at_ms", "other_headers", "priority", "ttl_ms")
    class HeadersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    EVENT_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    DELIVER_AT_MS_FIELD_NUMBER: _ClassVar[int]
    OTHER_HEADERS_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    headers: _containers.ScalarMap[str, str]
    event_time_ms: int
    deliver_at_ms: int
    other_headers: _containers.RepeatedCompositeFieldContainer[_common_pb2.Header]
    priority: int
    ttl_ms: int
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., headers: _Optional[_Mapping[str, str]] = ..., event_time_ms: _Optional[int] = ..., deliver_at_ms: _Optional[int] = ..., other_headers: _Optional[_Iterable[_Union[_common_pb2.Header, _Mapping]]] = ..., priority: _Optional[int] = ..., ttl_ms: _Optional[int] = ...) -> None: ...

class SendRequest(_message.Message):
    __slots__ = ("topic", "messages", "producer_name", "first_sequence", "segment", "txn", "layout_epoch", "compressed")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_NAME_FIELD_NUMBER: _ClassVar[int]
    FIRST_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    COMPRESSED_FIELD_NUMBER: _ClassVar[int]
    topic: str
    messages: _containers.RepeatedCompositeFieldContainer[Message]
    producer_name: str
    first_sequence: int
    segment: int
    txn: str
    layout_epoch: int
    compressed: CompressedMessages
    def __init__(self, topic: _Optional[str] = ..., messages: _Optional[_Iterable[_Union[Message, _Mapping]]] = ..., producer_name: _Optional[str] = ..., first_sequence: _Optional[int] = ..., segment: _Optional[int] = ..., txn: _Optional[str] = ..., layout_epoch: _Optional[int] = ..., compressed: _Optional[_Union[CompressedMessages, _Mapping]] = ...) -> None: ...

class CompressedMessages(_message.Message):
    __slots__ = ("codec", "uncompressed_size", "count", "payload")
    CODEC_FIELD_NUMBER: _ClassVar[int]
    UNCOMPRESSED_SIZE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    codec: _common_pb2.Codec
    uncompressed_size: int
    count: int
    payload: bytes
    def __init__(self, codec: _Optional[_Union[_common_pb2.Codec, str]] = ..., uncompressed_size: _Optional[int] = ..., count: _Optional[int] = ..., payload: _Optional[bytes] = ...) -> None: ...

class MessageList(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[Message]
    def __init__(self, messages: _Optional[_Iterable[_Union[Message, _Mapping]]] = ...) -> None: ...

class SendResponse(_message.Message):
    __slots__ = ("receipts", "layout_epoch", "takes_compressed", "next_sequence")
    RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    TAKES_COMPRESSED_FIELD_NUMBER: _ClassVar[int]
    NEXT_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    receipts: _containers.RepeatedCompositeFieldContainer[Sent]
    layout_epoch: int
    takes_compressed: bool
    next_sequence: int
    def __init__(self, receipts: _Optional[_Iterable[_Union[Sent, _Mapping]]] = ..., layout_epoch: _Optional[int] = ..., takes_compressed: bool = ..., next_sequence: _Optional[int] = ...) -> None: ...

class Sent(_message.Message):
    __slots__ = ("reason", "message", "retry_safe", "retry_after_ms", "segment", "offset", "duplicate", "level", "details", "repeat", "resend")
    class DetailsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    RETRY_SAFE_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    REPEAT_FIELD_NUMBER: _ClassVar[int]
    RESEND_FIELD_NUMBER: _ClassVar[int]
    reason: str
    message: str
    retry_safe: bool
    retry_after_ms: int
    segment: int
    offset: int
    duplicate: bool
    level: _common_pb2.DurabilityLevel
    details: _containers.ScalarMap[str, str]
    repeat: bool
    resend: bool
    def __init__(self, reason: _Optional[str] = ..., message: _Optional[str] = ..., retry_safe: bool = ..., retry_after_ms: _Optional[int] = ..., segment: _Optional[int] = ..., offset: _Optional[int] = ..., duplicate: bool = ..., level: _Optional[_Union[_common_pb2.DurabilityLevel, str]] = ..., details: _Optional[_Mapping[str, str]] = ..., repeat: bool = ..., resend: bool = ...) -> None: ...

class RequestCall(_message.Message):
    __slots__ = ("topic", "message", "timeout_ms", "needs_subscription")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    NEEDS_SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    topic: str
    message: Message
    timeout_ms: int
    needs_subscription: bool
    def __init__(self, topic: _Optional[str] = ..., message: _Optional[_Union[Message, _Mapping]] = ..., timeout_ms: _Optional[int] = ..., needs_subscription: bool = ...) -> None: ...

class RequestReply(_message.Message):
    __slots__ = ("message",)
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    message: Message
    def __init__(self, message: _Optional[_Union[Message, _Mapping]] = ...) -> None: ...

class ReadRequest(_message.Message):
    __slots__ = ("topic", "position", "offset", "time_ms", "latest", "filter", "compacted", "segments", "messages_max", "wait_ms")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    LATEST_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_MAX_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    position: bytes
    offset: int
    time_ms: int
    latest: bool
    filter: str
    compacted: bool
    segments: _containers.RepeatedScalarFieldContainer[int]
    messages_max: int
    wait_ms: int
    def __init__(self, topic: _Optional[str] = ..., position: _Optional[bytes] = ..., offset: _Optional[int] = ..., time_ms: _Optional[int] = ..., latest: bool = ..., filter: _Optional[str] = ..., compacted: bool = ..., segments: _Optional[_Iterable[int]] = ..., messages_max: _Optional[int] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class ReadResponse(_message.Message):
    __slots__ = ("messages", "position", "at_end")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    AT_END_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[ReadMessage]
    position: bytes
    at_end: bool
    def __init__(self, messages: _Optional[_Iterable[_Union[ReadMessage, _Mapping]]] = ..., position: _Optional[bytes] = ..., at_end: bool = ...) -> None: ...

class ReadMessage(_message.Message):
    __slots__ = ("message", "segment", "offset", "publish_time_ms", "damage")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    DAMAGE_FIELD_NUMBER: _ClassVar[int]
    message: Message
    segment: int
    offset: int
    publish_time_ms: int
    damage: str
    def __init__(self, message: _Optional[_Union[Message, _Mapping]] = ..., segment: _Optional[int] = ..., offset: _Optional[int] = ..., publish_time_ms: _Optional[int] = ..., damage: _Optional[str] = ...) -> None: ...

class ReceiveRequest(_message.Message):
    __slots__ = ("topic", "subscription", "messages_max", "wait_ms", "lease_ms", "consumer_name", "expiry_counts")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_MAX_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_NAME_FIELD_NUMBER: _ClassVar[int]
    EXPIRY_COUNTS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    messages_max: int
    wait_ms: int
    lease_ms: int
    consumer_name: str
    expiry_counts: bool
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., messages_max: _Optional[int] = ..., wait_ms: _Optional[int] = ..., lease_ms: _Optional[int] = ..., consumer_name: _Optional[str] = ..., expiry_counts: bool = ...) -> None: ...

class ReceiveResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[Received]
    def __init__(self, messages: _Optional[_Iterable[_Union[Received, _Mapping]]] = ...) -> None: ...

class Received(_message.Message):
    __slots__ = ("message", "id", "attempt", "publish_time_ms", "lease_ms", "segment", "offset")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    message: Message
    id: str
    attempt: int
    publish_time_ms: int
    lease_ms: int
    segment: int
    offset: int
    def __init__(self, message: _Optional[_Union[Message, _Mapping]] = ..., id: _Optional[str] = ..., attempt: _Optional[int] = ..., publish_time_ms: _Optional[int] = ..., lease_ms: _Optional[int] = ..., segment: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class DoneRequest(_message.Message):
    __slots__ = ("topic", "subscription", "accept", "release", "reject", "extend", "txn")
    class Release(_message.Message):
        __slots__ = ("id", "delay_ms", "give_back", "reason")
        ID_FIELD_NUMBER: _ClassVar[int]
        DELAY_MS_FIELD_NUMBER: _ClassVar[int]
        GIVE_BACK_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        id: str
        delay_ms: int
        give_back: bool
        reason: str
        def __init__(self, id: _Optional[str] = ..., delay_ms: _Optional[int] = ..., give_back: bool = ..., reason: _Optional[str] = ...) -> None: ...
    class Reject(_message.Message):
        __slots__ = ("id", "reason")
        ID_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        id: str
        reason: str
        def __init__(self, id: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...
    class Extend(_message.Message):
        __slots__ = ("id", "lease_ms")
        ID_FIELD_NUMBER: _ClassVar[int]
        LEASE_MS_FIELD_NUMBER: _ClassVar[int]
        id: str
        lease_ms: int
        def __init__(self, id: _Optional[str] = ..., lease_ms: _Optional[int] = ...) -> None: ...
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    REJECT_FIELD_NUMBER: _ClassVar[int]
    EXTEND_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    accept: _containers.RepeatedScalarFieldContainer[str]
    release: _containers.RepeatedCompositeFieldContainer[DoneRequest.Release]
    reject: _containers.RepeatedCompositeFieldContainer[DoneRequest.Reject]
    extend: _containers.RepeatedCompositeFieldContainer[DoneRequest.Extend]
    txn: str
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., accept: _Optional[_Iterable[str]] = ..., release: _Optional[_Iterable[_Union[DoneRequest.Release, _Mapping]]] = ..., reject: _Optional[_Iterable[_Union[DoneRequest.Reject, _Mapping]]] = ..., extend: _Optional[_Iterable[_Union[DoneRequest.Extend, _Mapping]]] = ..., txn: _Optional[str] = ...) -> None: ...

class DoneResponse(_message.Message):
    __slots__ = ("outcomes",)
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    outcomes: _containers.RepeatedCompositeFieldContainer[Outcome]
    def __init__(self, outcomes: _Optional[_Iterable[_Union[Outcome, _Mapping]]] = ...) -> None: ...

class Outcome(_message.Message):
    __slots__ = ("id", "reason", "message", "retry_safe")
    ID_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    RETRY_SAFE_FIELD_NUMBER: _ClassVar[int]
    id: str
    reason: str
    message: str
    retry_safe: bool
    def __init__(self, id: _Optional[str] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., retry_safe: bool = ...) -> None: ...
