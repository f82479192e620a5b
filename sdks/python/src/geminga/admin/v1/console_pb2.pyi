from geminga.admin.v1 import clients_pb2 as _clients_pb2
from geminga.admin.v1 import disk_usage_pb2 as _disk_usage_pb2
from geminga.admin.v1 import doctor_pb2 as _doctor_pb2
from geminga.admin.v1 import history_pb2 as _history_pb2
from geminga.v1 import common_pb2 as _common_pb2
from geminga.v1 import schemas_pb2 as _schemas_pb2
from geminga.v1 import subscriber_pb2 as _subscriber_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TopicOrder(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    TOPIC_ORDER_UNSPECIFIED: _ClassVar[TopicOrder]
    TOPIC_ORDER_RATE: _ClassVar[TopicOrder]
    TOPIC_ORDER_BACKLOG: _ClassVar[TopicOrder]
    TOPIC_ORDER_SIZE: _ClassVar[TopicOrder]

class LagOrder(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LAG_ORDER_UNSPECIFIED: _ClassVar[LagOrder]
    LAG_ORDER_MESSAGES: _ClassVar[LagOrder]
    LAG_ORDER_BYTES: _ClassVar[LagOrder]
    LAG_ORDER_AGE: _ClassVar[LagOrder]
    LAG_ORDER_DEAD_LETTERS: _ClassVar[LagOrder]

class UnblockAction(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    UNBLOCK_ACTION_UNSPECIFIED: _ClassVar[UnblockAction]
    UNBLOCK_ACTION_RETRY_NOW: _ClassVar[UnblockAction]
    UNBLOCK_ACTION_DEAD_LETTER: _ClassVar[UnblockAction]
    UNBLOCK_ACTION_SKIP: _ClassVar[UnblockAction]
TOPIC_ORDER_UNSPECIFIED: TopicOrder
TOPIC_ORDER_RATE: TopicOrder
TOPIC_ORDER_BACKLOG: TopicOrder
TOPIC_ORDER_SIZE: TopicOrder
LAG_ORDER_UNSPECIFIED: LagOrder
LAG_ORDER_MESSAGES: LagOrder
LAG_ORDER_BYTES: LagOrder
LAG_ORDER_AGE: LagOrder
LAG_ORDER_DEAD_LETTERS: LagOrder
UNBLOCK_ACTION_UNSPECIFIED: UnblockAction
UNBLOCK_ACTION_RETRY_NOW: UnblockAction
UNBLOCK_ACTION_DEAD_LETTER: UnblockAction
UNBLOCK_ACTION_SKIP: UnblockAction

class ListActionsRequest(_message.Message):
    __slots__ = ("scope",)
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    scope: str
    def __init__(self, scope: _Optional[str] = ...) -> None: ...

class ListActionsResponse(_message.Message):
    __slots__ = ("actions", "read_only")
    ACTIONS_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    actions: _containers.RepeatedScalarFieldContainer[str]
    read_only: bool
    def __init__(self, actions: _Optional[_Iterable[str]] = ..., read_only: bool = ...) -> None: ...

class ListTopicActivityRequest(_message.Message):
    __slots__ = ("contains", "order", "skip", "page_size")
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    SKIP_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    contains: str
    order: TopicOrder
    skip: int
    page_size: int
    def __init__(self, contains: _Optional[str] = ..., order: _Optional[_Union[TopicOrder, str]] = ..., skip: _Optional[int] = ..., page_size: _Optional[int] = ...) -> None: ...

class ListTopicActivityResponse(_message.Message):
    __slots__ = ("topics", "total", "sum", "silent_brokers")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    SUM_FIELD_NUMBER: _ClassVar[int]
    SILENT_BROKERS_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[TopicActivity]
    total: int
    sum: TopicActivity
    silent_brokers: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, topics: _Optional[_Iterable[_Union[TopicActivity, _Mapping]]] = ..., total: _Optional[int] = ..., sum: _Optional[_Union[TopicActivity, _Mapping]] = ..., silent_brokers: _Optional[_Iterable[str]] = ...) -> None: ...

class TopicActivity(_message.Message):
    __slots__ = ("name", "segments", "segments_loaded", "segments_reported", "subscriptions", "published_messages_per_s", "published_bytes_per_s", "settled_messages_per_s", "backlog_messages", "stored_messages", "stored_bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_LOADED_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_REPORTED_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTIONS_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    SETTLED_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    STORED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    segments: int
    segments_loaded: int
    segments_reported: int
    subscriptions: int
    published_messages_per_s: float
    published_bytes_per_s: float
    settled_messages_per_s: float
    backlog_messages: int
    stored_messages: int
    stored_bytes: int
    def __init__(self, name: _Optional[str] = ..., segments: _Optional[int] = ..., segments_loaded: _Optional[int] = ..., segments_reported: _Optional[int] = ..., subscriptions: _Optional[int] = ..., published_messages_per_s: _Optional[float] = ..., published_bytes_per_s: _Optional[float] = ..., settled_messages_per_s: _Optional[float] = ..., backlog_messages: _Optional[int] = ..., stored_messages: _Optional[int] = ..., stored_bytes: _Optional[int] = ...) -> None: ...

class ListLagRequest(_message.Message):
    __slots__ = ("contains", "topic", "subscription", "order", "skip", "page_size", "course_ms", "only_stuck")
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    SKIP_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    COURSE_MS_FIELD_NUMBER: _ClassVar[int]
    ONLY_STUCK_FIELD_NUMBER: _ClassVar[int]
    contains: str
    topic: str
    subscription: str
    order: LagOrder
    skip: int
    page_size: int
    course_ms: int
    only_stuck: bool
    def __init__(self, contains: _Optional[str] = ..., topic: _Optional[str] = ..., subscription: _Optional[str] = ..., order: _Optional[_Union[LagOrder, str]] = ..., skip: _Optional[int] = ..., page_size: _Optional[int] = ..., course_ms: _Optional[int] = ..., only_stuck: bool = ...) -> None: ...

class ListLagResponse(_message.Message):
    __slots__ = ("subscriptions", "total", "silent_brokers", "course_from_ms", "course_step_ms")
    SUBSCRIPTIONS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    SILENT_BROKERS_FIELD_NUMBER: _ClassVar[int]
    COURSE_FROM_MS_FIELD_NUMBER: _ClassVar[int]
    COURSE_STEP_MS_FIELD_NUMBER: _ClassVar[int]
    subscriptions: _containers.RepeatedCompositeFieldContainer[SubscriptionLag]
    total: int
    silent_brokers: _containers.RepeatedScalarFieldContainer[str]
    course_from_ms: int
    course_step_ms: int
    def __init__(self, subscriptions: _Optional[_Iterable[_Union[SubscriptionLag, _Mapping]]] = ..., total: _Optional[int] = ..., silent_brokers: _Optional[_Iterable[str]] = ..., course_from_ms: _Optional[int] = ..., course_step_ms: _Optional[int] = ...) -> None: ...

class SubscriptionLag(_message.Message):
    __slots__ = ("topic", "name", "type", "segments", "segments_loaded", "segments_reported", "lag", "settled_messages_per_s", "consumers", "dead_letters", "dead_letter_topic", "course", "kafka_group", "stuck", "stuck_segments")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_LOADED_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_REPORTED_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    SETTLED_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_TOPIC_FIELD_NUMBER: _ClassVar[int]
    COURSE_FIELD_NUMBER: _ClassVar[int]
    KAFKA_GROUP_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    STUCK_SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    name: str
    type: _common_pb2.SubscriptionType
    segments: int
    segments_loaded: int
    segments_reported: int
    lag: Lag
    settled_messages_per_s: float
    consumers: int
    dead_letters: int
    dead_letter_topic: str
    course: _containers.RepeatedCompositeFieldContainer[CoursePoint]
    kafka_group: bool
    stuck: _subscriber_pb2.StuckMessage
    stuck_segments: int
    def __init__(self, topic: _Optional[str] = ..., name: _Optional[str] = ..., type: _Optional[_Union[_common_pb2.SubscriptionType, str]] = ..., segments: _Optional[int] = ..., segments_loaded: _Optional[int] = ..., segments_reported: _Optional[int] = ..., lag: _Optional[_Union[Lag, _Mapping]] = ..., settled_messages_per_s: _Optional[float] = ..., consumers: _Optional[int] = ..., dead_letters: _Optional[int] = ..., dead_letter_topic: _Optional[str] = ..., course: _Optional[_Iterable[_Union[CoursePoint, _Mapping]]] = ..., kafka_group: bool = ..., stuck: _Optional[_Union[_subscriber_pb2.StuckMessage, _Mapping]] = ..., stuck_segments: _Optional[int] = ...) -> None: ...

class Lag(_message.Message):
    __slots__ = ("messages", "bytes", "age_ms", "delayed_messages")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    DELAYED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: int
    bytes: int
    age_ms: int
    delayed_messages: int
    def __init__(self, messages: _Optional[int] = ..., bytes: _Optional[int] = ..., age_ms: _Optional[int] = ..., delayed_messages: _Optional[int] = ...) -> None: ...

class CoursePoint(_message.Message):
    __slots__ = ("lag",)
    LAG_FIELD_NUMBER: _ClassVar[int]
    lag: Lag
    def __init__(self, lag: _Optional[_Union[Lag, _Mapping]] = ...) -> None: ...

class ListMemoryUsageRequest(_message.Message):
    __slots__ = ("contains", "skip", "page_size")
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    SKIP_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    contains: str
    skip: int
    page_size: int
    def __init__(self, contains: _Optional[str] = ..., skip: _Optional[int] = ..., page_size: _Optional[int] = ...) -> None: ...

class ListMemoryUsageResponse(_message.Message):
    __slots__ = ("tenants", "total", "brokers", "silent_brokers")
    TENANTS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    BROKERS_FIELD_NUMBER: _ClassVar[int]
    SILENT_BROKERS_FIELD_NUMBER: _ClassVar[int]
    tenants: _containers.RepeatedCompositeFieldContainer[TenantMemory]
    total: int
    brokers: _containers.RepeatedCompositeFieldContainer[BrokerMemory]
    silent_brokers: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, tenants: _Optional[_Iterable[_Union[TenantMemory, _Mapping]]] = ..., total: _Optional[int] = ..., brokers: _Optional[_Iterable[_Union[BrokerMemory, _Mapping]]] = ..., silent_brokers: _Optional[_Iterable[str]] = ...) -> None: ...

class TenantMemory(_message.Message):
    __slots__ = ("tenant", "broker", "bytes", "parts")
    TENANT_FIELD_NUMBER: _ClassVar[int]
    BROKER_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    tenant: str
    broker: str
    bytes: int
    parts: _containers.RepeatedCompositeFieldContainer[MemoryPart]
    def __init__(self, tenant: _Optional[str] = ..., broker: _Optional[str] = ..., bytes: _Optional[int] = ..., parts: _Optional[_Iterable[_Union[MemoryPart, _Mapping]]] = ...) -> None: ...

class MemoryPart(_message.Message):
    __slots__ = ("kind", "bytes")
    KIND_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    kind: str
    bytes: int
    def __init__(self, kind: _Optional[str] = ..., bytes: _Optional[int] = ...) -> None: ...

class BrokerMemory(_message.Message):
    __slots__ = ("id", "limit_bytes", "resident_bytes", "charged_bytes")
    ID_FIELD_NUMBER: _ClassVar[int]
    LIMIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    RESIDENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    CHARGED_BYTES_FIELD_NUMBER: _ClassVar[int]
    id: str
    limit_bytes: int
    resident_bytes: int
    charged_bytes: int
    def __init__(self, id: _Optional[str] = ..., limit_bytes: _Optional[int] = ..., resident_bytes: _Optional[int] = ..., charged_bytes: _Optional[int] = ...) -> None: ...

class SearchMessagesRequest(_message.Message):
    __slots__ = ("topic", "segment", "key", "header", "header_value", "text", "json_path", "json_value", "messages_max", "budget_bytes", "shown_bytes_max")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    FROM_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    HEADER_VALUE_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    JSON_PATH_FIELD_NUMBER: _ClassVar[int]
    JSON_VALUE_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_MAX_FIELD_NUMBER: _ClassVar[int]
    BUDGET_BYTES_FIELD_NUMBER: _ClassVar[int]
    SHOWN_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    key: str
    header: str
    header_value: str
    text: str
    json_path: str
    json_value: str
    messages_max: int
    budget_bytes: int
    shown_bytes_max: int
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., key: _Optional[str] = ..., header: _Optional[str] = ..., header_value: _Optional[str] = ..., text: _Optional[str] = ..., json_path: _Optional[str] = ..., json_value: _Optional[str] = ..., messages_max: _Optional[int] = ..., budget_bytes: _Optional[int] = ..., shown_bytes_max: _Optional[int] = ..., **kwargs) -> None: ...

class SearchMessagesResponse(_message.Message):
    __slots__ = ("messages", "go_on_offset", "first_offset", "next_offset", "searched_messages", "searched_bytes")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    GO_ON_OFFSET_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_BYTES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[FoundMessage]
    go_on_offset: int
    first_offset: int
    next_offset: int
    searched_messages: int
    searched_bytes: int
    def __init__(self, messages: _Optional[_Iterable[_Union[FoundMessage, _Mapping]]] = ..., go_on_offset: _Optional[int] = ..., first_offset: _Optional[int] = ..., next_offset: _Optional[int] = ..., searched_messages: _Optional[int] = ..., searched_bytes: _Optional[int] = ...) -> None: ...

class FoundMessage(_message.Message):
    __slots__ = ("offset", "publish_time_ms", "producer_name", "event_time_ms", "key", "value", "headers", "value_bytes", "cut", "undecodable", "decoded_key", "decoded_value", "json_bytes", "priority", "ttl_ms", "deliver_at_ms")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_NAME_FIELD_NUMBER: _ClassVar[int]
    EVENT_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CUT_FIELD_NUMBER: _ClassVar[int]
    UNDECODABLE_FIELD_NUMBER: _ClassVar[int]
    DECODED_KEY_FIELD_NUMBER: _ClassVar[int]
    DECODED_VALUE_FIELD_NUMBER: _ClassVar[int]
    JSON_BYTES_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    DELIVER_AT_MS_FIELD_NUMBER: _ClassVar[int]
    offset: int
    publish_time_ms: int
    producer_name: str
    event_time_ms: int
    key: bytes
    value: bytes
    headers: _containers.RepeatedCompositeFieldContainer[_common_pb2.Header]
    value_bytes: int
    cut: bool
    undecodable: str
    decoded_key: _schemas_pb2.Decoded
    decoded_value: _schemas_pb2.Decoded
    json_bytes: int
    priority: int
    ttl_ms: int
    deliver_at_ms: int
    def __init__(self, offset: _Optional[int] = ..., publish_time_ms: _Optional[int] = ..., producer_name: _Optional[str] = ..., event_time_ms: _Optional[int] = ..., key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., headers: _Optional[_Iterable[_Union[_common_pb2.Header, _Mapping]]] = ..., value_bytes: _Optional[int] = ..., cut: bool = ..., undecodable: _Optional[str] = ..., decoded_key: _Optional[_Union[_schemas_pb2.Decoded, _Mapping]] = ..., decoded_value: _Optional[_Union[_schemas_pb2.Decoded, _Mapping]] = ..., json_bytes: _Optional[int] = ..., priority: _Optional[int] = ..., ttl_ms: _Optional[int] = ..., deliver_at_ms: _Optional[int] = ...) -> None: ...

class FindMessagesResponse(_message.Message):
    __slots__ = ("messages", "next_page_token", "topics", "searched_topics", "searched_messages", "searched_bytes", "gaps")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_TOPICS_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_BYTES_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[MatchedMessage]
    next_page_token: str
    topics: int
    searched_topics: int
    searched_messages: int
    searched_bytes: int
    gaps: _containers.RepeatedCompositeFieldContainer[_history_pb2.SearchGap]
    def __init__(self, messages: _Optional[_Iterable[_Union[MatchedMessage, _Mapping]]] = ..., next_page_token: _Optional[str] = ..., topics: _Optional[int] = ..., searched_topics: _Optional[int] = ..., searched_messages: _Optional[int] = ..., searched_bytes: _Optional[int] = ..., gaps: _Optional[_Iterable[_Union[_history_pb2.SearchGap, _Mapping]]] = ...) -> None: ...

class MatchedMessage(_message.Message):
    __slots__ = ("topic", "segment", "message")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    message: FoundMessage
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., message: _Optional[_Union[FoundMessage, _Mapping]] = ...) -> None: ...

class DescribeMessageResponse(_message.Message):
    __slots__ = ("message", "origin", "subscriptions", "next_page_token")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    message: FoundMessage
    origin: _history_pb2.MessagePosition
    subscriptions: _containers.RepeatedCompositeFieldContainer[_history_pb2.MessageStatus]
    next_page_token: str
    def __init__(self, message: _Optional[_Union[FoundMessage, _Mapping]] = ..., origin: _Optional[_Union[_history_pb2.MessagePosition, _Mapping]] = ..., subscriptions: _Optional[_Iterable[_Union[_history_pb2.MessageStatus, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class UnblockMessageRequest(_message.Message):
    __slots__ = ("topic", "subscription", "segment", "offset", "action", "reason")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    segment: int
    offset: int
    action: UnblockAction
    reason: str
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., segment: _Optional[int] = ..., offset: _Optional[int] = ..., action: _Optional[_Union[UnblockAction, str]] = ..., reason: _Optional[str] = ...) -> None: ...

class UnblockMessageResponse(_message.Message):
    __slots__ = ("applied",)
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    applied: bool
    def __init__(self, applied: bool = ...) -> None: ...

class PreviewSeekRequest(_message.Message):
    __slots__ = ("topic", "segment", "subscription", "to")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    subscription: str
    to: _subscriber_pb2.ReadFrom
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., subscription: _Optional[str] = ..., to: _Optional[_Union[_subscriber_pb2.ReadFrom, _Mapping]] = ...) -> None: ...

class PreviewSeekResponse(_message.Message):
    __slots__ = ("segments",)
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    segments: _containers.RepeatedCompositeFieldContainer[SeekEffect]
    def __init__(self, segments: _Optional[_Iterable[_Union[SeekEffect, _Mapping]]] = ...) -> None: ...

class SeekEffect(_message.Message):
    __slots__ = ("segment", "from_offset", "to_offset", "skipped_messages", "repeated_messages", "backlog_messages_after")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    FROM_OFFSET_FIELD_NUMBER: _ClassVar[int]
    TO_OFFSET_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    REPEATED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_MESSAGES_AFTER_FIELD_NUMBER: _ClassVar[int]
    segment: int
    from_offset: int
    to_offset: int
    skipped_messages: int
    repeated_messages: int
    backlog_messages_after: int
    def __init__(self, segment: _Optional[int] = ..., from_offset: _Optional[int] = ..., to_offset: _Optional[int] = ..., skipped_messages: _Optional[int] = ..., repeated_messages: _Optional[int] = ..., backlog_messages_after: _Optional[int] = ...) -> None: ...

class DeadLetterFilter(_message.Message):
    __slots__ = ("ids", "key", "header", "header_value", "reason", "since_ms", "until_ms")
    IDS_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    HEADER_VALUE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[str]
    key: str
    header: str
    header_value: str
    reason: str
    since_ms: int
    until_ms: int
    def __init__(self, ids: _Optional[_Iterable[str]] = ..., key: _Optional[str] = ..., header: _Optional[str] = ..., header_value: _Optional[str] = ..., reason: _Optional[str] = ..., since_ms: _Optional[int] = ..., until_ms: _Optional[int] = ...) -> None: ...

class ListDeadLettersRequest(_message.Message):
    __slots__ = ("topic", "subscription", "filter", "segment", "page_size", "page_token")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    filter: DeadLetterFilter
    segment: int
    page_size: int
    page_token: str
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., filter: _Optional[_Union[DeadLetterFilter, _Mapping]] = ..., segment: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListDeadLettersResponse(_message.Message):
    __slots__ = ("letters", "next_page_token")
    LETTERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    letters: _containers.RepeatedCompositeFieldContainer[DeadLetter]
    next_page_token: str
    def __init__(self, letters: _Optional[_Iterable[_Union[DeadLetter, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DeadLetter(_message.Message):
    __slots__ = ("segment", "message", "topic", "subscription", "origin", "attempts", "reason", "foreign")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    FOREIGN_FIELD_NUMBER: _ClassVar[int]
    segment: int
    message: FoundMessage
    topic: str
    subscription: str
    origin: str
    attempts: int
    reason: str
    foreign: bool
    def __init__(self, segment: _Optional[int] = ..., message: _Optional[_Union[FoundMessage, _Mapping]] = ..., topic: _Optional[str] = ..., subscription: _Optional[str] = ..., origin: _Optional[str] = ..., attempts: _Optional[int] = ..., reason: _Optional[str] = ..., foreign: bool = ...) -> None: ...

class ReplayDeadLettersRequest(_message.Message):
    __slots__ = ("topic", "subscription", "filter", "all_subscriptions", "page_token")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    ALL_SUBSCRIPTIONS_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    filter: DeadLetterFilter
    all_subscriptions: bool
    page_token: str
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., filter: _Optional[_Union[DeadLetterFilter, _Mapping]] = ..., all_subscriptions: bool = ..., page_token: _Optional[str] = ...) -> None: ...

class ReplayDeadLettersResponse(_message.Message):
    __slots__ = ("replayed", "left", "passed_over", "next_page_token")
    REPLAYED_FIELD_NUMBER: _ClassVar[int]
    LEFT_FIELD_NUMBER: _ClassVar[int]
    PASSED_OVER_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    replayed: int
    left: int
    passed_over: int
    next_page_token: str
    def __init__(self, replayed: _Optional[int] = ..., left: _Optional[int] = ..., passed_over: _Optional[int] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DiscardDeadLettersRequest(_message.Message):
    __slots__ = ("topic", "subscription", "filter", "all", "page_token")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    filter: DeadLetterFilter
    all: bool
    page_token: str
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., filter: _Optional[_Union[DeadLetterFilter, _Mapping]] = ..., all: bool = ..., page_token: _Optional[str] = ...) -> None: ...

class DiscardDeadLettersResponse(_message.Message):
    __slots__ = ("discarded", "left", "next_page_token")
    DISCARDED_FIELD_NUMBER: _ClassVar[int]
    LEFT_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    discarded: int
    left: int
    next_page_token: str
    def __init__(self, discarded: _Optional[int] = ..., left: _Optional[int] = ..., next_page_token: _Optional[str] = ...) -> None: ...
