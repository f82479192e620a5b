from geminga.v1 import subscriber_pb2 as _subscriber_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MessageState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MESSAGE_STATE_UNSPECIFIED: _ClassVar[MessageState]
    MESSAGE_STATE_WAITING: _ClassVar[MessageState]
    MESSAGE_STATE_DELAYED: _ClassVar[MessageState]
    MESSAGE_STATE_HELD: _ClassVar[MessageState]
    MESSAGE_STATE_UNCOMMITTED: _ClassVar[MessageState]
    MESSAGE_STATE_FILTERED_OUT: _ClassVar[MessageState]
    MESSAGE_STATE_ACKNOWLEDGED: _ClassVar[MessageState]
    MESSAGE_STATE_SETTLED: _ClassVar[MessageState]
    MESSAGE_STATE_DEAD_LETTERED: _ClassVar[MessageState]
    MESSAGE_STATE_REPLAYED: _ClassVar[MessageState]
    MESSAGE_STATE_RECALLED: _ClassVar[MessageState]
    MESSAGE_STATE_NOT_SUBSCRIBED: _ClassVar[MessageState]
MESSAGE_STATE_UNSPECIFIED: MessageState
MESSAGE_STATE_WAITING: MessageState
MESSAGE_STATE_DELAYED: MessageState
MESSAGE_STATE_HELD: MessageState
MESSAGE_STATE_UNCOMMITTED: MessageState
MESSAGE_STATE_FILTERED_OUT: MessageState
MESSAGE_STATE_ACKNOWLEDGED: MessageState
MESSAGE_STATE_SETTLED: MessageState
MESSAGE_STATE_DEAD_LETTERED: MessageState
MESSAGE_STATE_REPLAYED: MessageState
MESSAGE_STATE_RECALLED: MessageState
MESSAGE_STATE_NOT_SUBSCRIBED: MessageState

class FindMessagesRequest(_message.Message):
    __slots__ = ("namespace", "topic", "key", "header", "header_value", "trace_id", "text", "since_ms", "until_ms", "messages_max", "budget_bytes", "page_token")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    HEADER_VALUE_FIELD_NUMBER: _ClassVar[int]
    TRACE_ID_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_MAX_FIELD_NUMBER: _ClassVar[int]
    BUDGET_BYTES_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    topic: str
    key: str
    header: str
    header_value: str
    trace_id: str
    text: str
    since_ms: int
    until_ms: int
    messages_max: int
    budget_bytes: int
    page_token: str
    def __init__(self, namespace: _Optional[str] = ..., topic: _Optional[str] = ..., key: _Optional[str] = ..., header: _Optional[str] = ..., header_value: _Optional[str] = ..., trace_id: _Optional[str] = ..., text: _Optional[str] = ..., since_ms: _Optional[int] = ..., until_ms: _Optional[int] = ..., messages_max: _Optional[int] = ..., budget_bytes: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class SearchGap(_message.Message):
    __slots__ = ("topic", "segment", "cause")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    cause: str
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., cause: _Optional[str] = ...) -> None: ...

class DescribeMessageRequest(_message.Message):
    __slots__ = ("topic", "segment", "offset", "subscription", "budget_bytes", "page_token")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    BUDGET_BYTES_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    offset: int
    subscription: str
    budget_bytes: int
    page_token: str
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., offset: _Optional[int] = ..., subscription: _Optional[str] = ..., budget_bytes: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class MessagePosition(_message.Message):
    __slots__ = ("topic", "segment", "offset")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    offset: int
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class MessageStatus(_message.Message):
    __slots__ = ("subscription", "state", "summary", "consumer", "until_ms", "attempts", "last_error", "dead_letters", "replayed_as")
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    REPLAYED_AS_FIELD_NUMBER: _ClassVar[int]
    subscription: str
    state: MessageState
    summary: str
    consumer: _subscriber_pb2.ConsumerState
    until_ms: int
    attempts: int
    last_error: str
    dead_letters: _containers.RepeatedCompositeFieldContainer[MessagePosition]
    replayed_as: MessagePosition
    def __init__(self, subscription: _Optional[str] = ..., state: _Optional[_Union[MessageState, str]] = ..., summary: _Optional[str] = ..., consumer: _Optional[_Union[_subscriber_pb2.ConsumerState, _Mapping]] = ..., until_ms: _Optional[int] = ..., attempts: _Optional[int] = ..., last_error: _Optional[str] = ..., dead_letters: _Optional[_Iterable[_Union[MessagePosition, _Mapping]]] = ..., replayed_as: _Optional[_Union[MessagePosition, _Mapping]] = ...) -> None: ...
