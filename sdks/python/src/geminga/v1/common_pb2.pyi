from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PayloadFormat(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PAYLOAD_FORMAT_UNSPECIFIED: _ClassVar[PayloadFormat]
    PAYLOAD_FORMAT_NATIVE: _ClassVar[PayloadFormat]
    PAYLOAD_FORMAT_KAFKA_V2: _ClassVar[PayloadFormat]
    PAYLOAD_FORMAT_PULSAR: _ClassVar[PayloadFormat]

class Codec(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CODEC_UNSPECIFIED: _ClassVar[Codec]
    CODEC_LZ4: _ClassVar[Codec]
    CODEC_ZSTD: _ClassVar[Codec]

class DurabilityLevel(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DURABILITY_LEVEL_UNSPECIFIED: _ClassVar[DurabilityLevel]
    DURABILITY_LEVEL_ONE_COPY: _ClassVar[DurabilityLevel]
    DURABILITY_LEVEL_QUORUM: _ClassVar[DurabilityLevel]

class SchemaFraming(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SCHEMA_FRAMING_UNSPECIFIED: _ClassVar[SchemaFraming]
    SCHEMA_FRAMING_PREFIX: _ClassVar[SchemaFraming]
    SCHEMA_FRAMING_KAFKA_PREFIX: _ClassVar[SchemaFraming]
    SCHEMA_FRAMING_KAFKA_NONE: _ClassVar[SchemaFraming]

class Route(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ROUTE_UNSPECIFIED: _ClassVar[Route]
    ROUTE_DIRECT: _ClassVar[Route]
    ROUTE_RELAY: _ClassVar[Route]
    ROUTE_AUTO: _ClassVar[Route]

class Partitioner(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PARTITIONER_UNSPECIFIED: _ClassVar[Partitioner]
    PARTITIONER_KAFKA: _ClassVar[Partitioner]
    PARTITIONER_PULSAR: _ClassVar[Partitioner]

class SubscriptionType(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SUBSCRIPTION_TYPE_UNSPECIFIED: _ClassVar[SubscriptionType]
    SUBSCRIPTION_TYPE_EXCLUSIVE: _ClassVar[SubscriptionType]
    SUBSCRIPTION_TYPE_FAILOVER: _ClassVar[SubscriptionType]
    SUBSCRIPTION_TYPE_SHARED: _ClassVar[SubscriptionType]
    SUBSCRIPTION_TYPE_KEY_SHARED: _ClassVar[SubscriptionType]

class BacklogAction(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    BACKLOG_ACTION_UNSPECIFIED: _ClassVar[BacklogAction]
    BACKLOG_ACTION_REJECT: _ClassVar[BacklogAction]
    BACKLOG_ACTION_HOLD: _ClassVar[BacklogAction]
    BACKLOG_ACTION_EVICT_OLDEST: _ClassVar[BacklogAction]

class SchemaValidation(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SCHEMA_VALIDATION_UNSPECIFIED: _ClassVar[SchemaValidation]
    SCHEMA_VALIDATION_ID: _ClassVar[SchemaValidation]
    SCHEMA_VALIDATION_PAYLOAD: _ClassVar[SchemaValidation]

class ExpiredAction(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    EXPIRED_ACTION_UNSPECIFIED: _ClassVar[ExpiredAction]
    EXPIRED_ACTION_DROP: _ClassVar[ExpiredAction]
    EXPIRED_ACTION_DEAD_LETTER: _ClassVar[ExpiredAction]

class Overflow(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OVERFLOW_UNSPECIFIED: _ClassVar[Overflow]
    OVERFLOW_DROP_OLDEST: _ClassVar[Overflow]
    OVERFLOW_REJECT: _ClassVar[Overflow]
PAYLOAD_FORMAT_UNSPECIFIED: PayloadFormat
PAYLOAD_FORMAT_NATIVE: PayloadFormat
PAYLOAD_FORMAT_KAFKA_V2: PayloadFormat
PAYLOAD_FORMAT_PULSAR: PayloadFormat
CODEC_UNSPECIFIED: Codec
CODEC_LZ4: Codec
CODEC_ZSTD: Codec
DURABILITY_LEVEL_UNSPECIFIED: DurabilityLevel
DURABILITY_LEVEL_ONE_COPY: DurabilityLevel
DURABILITY_LEVEL_QUORUM: DurabilityLevel
SCHEMA_FRAMING_UNSPECIFIED: SchemaFraming
SCHEMA_FRAMING_PREFIX: SchemaFraming
SCHEMA_FRAMING_KAFKA_PREFIX: SchemaFraming
SCHEMA_FRAMING_KAFKA_NONE: SchemaFraming
ROUTE_UNSPECIFIED: Route
ROUTE_DIRECT: Route
ROUTE_RELAY: Route
ROUTE_AUTO: Route
PARTITIONER_UNSPECIFIED: Partitioner
PARTITIONER_KAFKA: Partitioner
PARTITIONER_PULSAR: Partitioner
SUBSCRIPTION_TYPE_UNSPECIFIED: SubscriptionType
SUBSCRIPTION_TYPE_EXCLUSIVE: SubscriptionType
SUBSCRIPTION_TYPE_FAILOVER: SubscriptionType
SUBSCRIPTION_TYPE_SHARED: SubscriptionType
SUBSCRIPTION_TYPE_KEY_SHARED: SubscriptionType
BACKLOG_ACTION_UNSPECIFIED: BacklogAction
BACKLOG_ACTION_REJECT: BacklogAction
BACKLOG_ACTION_HOLD: BacklogAction
BACKLOG_ACTION_EVICT_OLDEST: BacklogAction
SCHEMA_VALIDATION_UNSPECIFIED: SchemaValidation
SCHEMA_VALIDATION_ID: SchemaValidation
SCHEMA_VALIDATION_PAYLOAD: SchemaValidation
EXPIRED_ACTION_UNSPECIFIED: ExpiredAction
EXPIRED_ACTION_DROP: ExpiredAction
EXPIRED_ACTION_DEAD_LETTER: ExpiredAction
OVERFLOW_UNSPECIFIED: Overflow
OVERFLOW_DROP_OLDEST: Overflow
OVERFLOW_REJECT: Overflow

class MessageId(_message.Message):
    __slots__ = ("segment", "offset")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    segment: int
    offset: int
    def __init__(self, segment: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class Record(_message.Message):
    __slots__ = ("key", "value", "headers", "event_time_ms", "more_headers")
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
    MORE_HEADERS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    headers: _containers.ScalarMap[str, str]
    event_time_ms: int
    more_headers: _containers.RepeatedCompositeFieldContainer[Header]
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., headers: _Optional[_Mapping[str, str]] = ..., event_time_ms: _Optional[int] = ..., more_headers: _Optional[_Iterable[_Union[Header, _Mapping]]] = ...) -> None: ...

class Header(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: bytes
    def __init__(self, name: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class RecordBatch(_message.Message):
    __slots__ = ("records",)
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[Record]
    def __init__(self, records: _Optional[_Iterable[_Union[Record, _Mapping]]] = ...) -> None: ...

class RecordIndex(_message.Message):
    __slots__ = ("key_hash", "has_key", "deliver_at_ms", "value_schema_id", "priority", "ttl_ms", "value_framing")
    KEY_HASH_FIELD_NUMBER: _ClassVar[int]
    HAS_KEY_FIELD_NUMBER: _ClassVar[int]
    DELIVER_AT_MS_FIELD_NUMBER: _ClassVar[int]
    VALUE_SCHEMA_ID_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    VALUE_FRAMING_FIELD_NUMBER: _ClassVar[int]
    key_hash: _containers.RepeatedScalarFieldContainer[int]
    has_key: _containers.RepeatedScalarFieldContainer[bool]
    deliver_at_ms: _containers.RepeatedScalarFieldContainer[int]
    value_schema_id: bytes
    priority: _containers.RepeatedScalarFieldContainer[int]
    ttl_ms: _containers.RepeatedScalarFieldContainer[int]
    value_framing: SchemaFraming
    def __init__(self, key_hash: _Optional[_Iterable[int]] = ..., has_key: _Optional[_Iterable[bool]] = ..., deliver_at_ms: _Optional[_Iterable[int]] = ..., value_schema_id: _Optional[bytes] = ..., priority: _Optional[_Iterable[int]] = ..., ttl_ms: _Optional[_Iterable[int]] = ..., value_framing: _Optional[_Union[SchemaFraming, str]] = ...) -> None: ...

class OwnerHint(_message.Message):
    __slots__ = ("segment", "address", "layout_epoch")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    segment: int
    address: str
    layout_epoch: int
    def __init__(self, segment: _Optional[int] = ..., address: _Optional[str] = ..., layout_epoch: _Optional[int] = ...) -> None: ...

class KeyRange(_message.Message):
    __slots__ = ("first", "last")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    first: int
    last: int
    def __init__(self, first: _Optional[int] = ..., last: _Optional[int] = ...) -> None: ...

class SegmentInfo(_message.Message):
    __slots__ = ("segment", "keys", "split")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    SPLIT_FIELD_NUMBER: _ClassVar[int]
    segment: int
    keys: KeyRange
    split: Split
    def __init__(self, segment: _Optional[int] = ..., keys: _Optional[_Union[KeyRange, _Mapping]] = ..., split: _Optional[_Union[Split, _Mapping]] = ...) -> None: ...

class Split(_message.Message):
    __slots__ = ("parent", "cut", "layout_epoch")
    PARENT_FIELD_NUMBER: _ClassVar[int]
    CUT_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    parent: int
    cut: int
    layout_epoch: int
    def __init__(self, parent: _Optional[int] = ..., cut: _Optional[int] = ..., layout_epoch: _Optional[int] = ...) -> None: ...

class Layout(_message.Message):
    __slots__ = ("epoch", "segments", "partitioner")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONER_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    segments: _containers.RepeatedCompositeFieldContainer[SegmentInfo]
    partitioner: Partitioner
    def __init__(self, epoch: _Optional[int] = ..., segments: _Optional[_Iterable[_Union[SegmentInfo, _Mapping]]] = ..., partitioner: _Optional[_Union[Partitioner, str]] = ...) -> None: ...

class GoAway(_message.Message):
    __slots__ = ("drain_by_ms", "owner")
    DRAIN_BY_MS_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    drain_by_ms: int
    owner: OwnerHint
    def __init__(self, drain_by_ms: _Optional[int] = ..., owner: _Optional[_Union[OwnerHint, _Mapping]] = ...) -> None: ...

class RetryPolicy(_message.Message):
    __slots__ = ("attempts_max", "backoff_ms", "backoff_ms_max", "dead_letter_topic")
    ATTEMPTS_MAX_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_MS_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_MS_MAX_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_TOPIC_FIELD_NUMBER: _ClassVar[int]
    attempts_max: int
    backoff_ms: int
    backoff_ms_max: int
    dead_letter_topic: str
    def __init__(self, attempts_max: _Optional[int] = ..., backoff_ms: _Optional[int] = ..., backoff_ms_max: _Optional[int] = ..., dead_letter_topic: _Optional[str] = ...) -> None: ...

class SubscriptionSettings(_message.Message):
    __slots__ = ("type", "retry", "lease_ms")
    TYPE_FIELD_NUMBER: _ClassVar[int]
    RETRY_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    type: SubscriptionType
    retry: RetryPolicy
    lease_ms: int
    def __init__(self, type: _Optional[_Union[SubscriptionType, str]] = ..., retry: _Optional[_Union[RetryPolicy, _Mapping]] = ..., lease_ms: _Optional[int] = ...) -> None: ...

class QueueSettings(_message.Message):
    __slots__ = ("filter", "priority_max", "ttl_ms", "expired", "backlog_max_messages", "backlog_max_bytes", "overflow", "expires_ms", "keeps_active")
    FILTER_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_MAX_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_MAX_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    OVERFLOW_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    KEEPS_ACTIVE_FIELD_NUMBER: _ClassVar[int]
    filter: str
    priority_max: int
    ttl_ms: int
    expired: ExpiredAction
    backlog_max_messages: int
    backlog_max_bytes: int
    overflow: Overflow
    expires_ms: int
    keeps_active: bool
    def __init__(self, filter: _Optional[str] = ..., priority_max: _Optional[int] = ..., ttl_ms: _Optional[int] = ..., expired: _Optional[_Union[ExpiredAction, str]] = ..., backlog_max_messages: _Optional[int] = ..., backlog_max_bytes: _Optional[int] = ..., overflow: _Optional[_Union[Overflow, str]] = ..., expires_ms: _Optional[int] = ..., keeps_active: bool = ...) -> None: ...

class Policies(_message.Message):
    __slots__ = ("offload_after_ms", "offload_above_bytes", "delete_lag_ms", "retention_ms", "retention_bytes", "ttl_ms", "backlog_quota_bytes", "backlog_quota_ms", "backlog_action", "publish_messages_per_s", "publish_bytes_per_s", "deliver_messages_per_s", "deliver_bytes_per_s", "producers_max", "consumers_max", "subscriptions_max", "topics_max", "compact_after_bytes", "transaction_timeout_ms_max", "transactions_max", "schema_validation", "deduplication", "delete_acknowledged", "retention_expires_groups", "tenant_stored_bytes_max", "tenant_segments_max", "tenant_namespaces_max", "tenant_connections_max", "tenant_publish_messages_per_s", "tenant_publish_bytes_per_s", "tenant_deliver_messages_per_s", "tenant_deliver_bytes_per_s", "publish_rates_per_segment", "deliver_rates_per_segment", "validation_needs_schema", "diskless")
    OFFLOAD_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    OFFLOAD_ABOVE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DELETE_LAG_MS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_MS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_BYTES_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_QUOTA_BYTES_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_QUOTA_MS_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_ACTION_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    DELIVER_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    DELIVER_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    PRODUCERS_MAX_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_MAX_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTIONS_MAX_FIELD_NUMBER: _ClassVar[int]
    TOPICS_MAX_FIELD_NUMBER: _ClassVar[int]
    COMPACT_AFTER_BYTES_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_TIMEOUT_MS_MAX_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONS_MAX_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_VALIDATION_FIELD_NUMBER: _ClassVar[int]
    DEDUPLICATION_FIELD_NUMBER: _ClassVar[int]
    DELETE_ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    RETENTION_EXPIRES_GROUPS_FIELD_NUMBER: _ClassVar[int]
    TENANT_STORED_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    TENANT_SEGMENTS_MAX_FIELD_NUMBER: _ClassVar[int]
    TENANT_NAMESPACES_MAX_FIELD_NUMBER: _ClassVar[int]
    TENANT_CONNECTIONS_MAX_FIELD_NUMBER: _ClassVar[int]
    TENANT_PUBLISH_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    TENANT_PUBLISH_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    TENANT_DELIVER_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    TENANT_DELIVER_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_RATES_PER_SEGMENT_FIELD_NUMBER: _ClassVar[int]
    DELIVER_RATES_PER_SEGMENT_FIELD_NUMBER: _ClassVar[int]
    VALIDATION_NEEDS_SCHEMA_FIELD_NUMBER: _ClassVar[int]
    DISKLESS_FIELD_NUMBER: _ClassVar[int]
    offload_after_ms: int
    offload_above_bytes: int
    delete_lag_ms: int
    retention_ms: int
    retention_bytes: int
    ttl_ms: int
    backlog_quota_bytes: int
    backlog_quota_ms: int
    backlog_action: BacklogAction
    publish_messages_per_s: int
    publish_bytes_per_s: int
    deliver_messages_per_s: int
    deliver_bytes_per_s: int
    producers_max: int
    consumers_max: int
    subscriptions_max: int
    topics_max: int
    compact_after_bytes: int
    transaction_timeout_ms_max: int
    transactions_max: int
    schema_validation: SchemaValidation
    deduplication: int
    delete_acknowledged: int
    retention_expires_groups: int
    tenant_stored_bytes_max: int
    tenant_segments_max: int
    tenant_namespaces_max: int
    tenant_connections_max: int
    tenant_publish_messages_per_s: int
    tenant_publish_bytes_per_s: int
    tenant_deliver_messages_per_s: int
    tenant_deliver_bytes_per_s: int
    publish_rates_per_segment: int
    deliver_rates_per_segment: int
    validation_needs_schema: int
    diskless: int
    def __init__(self, offload_after_ms: _Optional[int] = ..., offload_above_bytes: _Optional[int] = ..., delete_lag_ms: _Optional[int] = ..., retention_ms: _Optional[int] = ..., retention_bytes: _Optional[int] = ..., ttl_ms: _Optional[int] = ..., backlog_quota_bytes: _Optional[int] = ..., backlog_quota_ms: _Optional[int] = ..., backlog_action: _Optional[_Union[BacklogAction, str]] = ..., publish_messages_per_s: _Optional[int] = ..., publish_bytes_per_s: _Optional[int] = ..., deliver_messages_per_s: _Optional[int] = ..., deliver_bytes_per_s: _Optional[int] = ..., producers_max: _Optional[int] = ..., consumers_max: _Optional[int] = ..., subscriptions_max: _Optional[int] = ..., topics_max: _Optional[int] = ..., compact_after_bytes: _Optional[int] = ..., transaction_timeout_ms_max: _Optional[int] = ..., transactions_max: _Optional[int] = ..., schema_validation: _Optional[_Union[SchemaValidation, str]] = ..., deduplication: _Optional[int] = ..., delete_acknowledged: _Optional[int] = ..., retention_expires_groups: _Optional[int] = ..., tenant_stored_bytes_max: _Optional[int] = ..., tenant_segments_max: _Optional[int] = ..., tenant_namespaces_max: _Optional[int] = ..., tenant_connections_max: _Optional[int] = ..., tenant_publish_messages_per_s: _Optional[int] = ..., tenant_publish_bytes_per_s: _Optional[int] = ..., tenant_deliver_messages_per_s: _Optional[int] = ..., tenant_deliver_bytes_per_s: _Optional[int] = ..., publish_rates_per_segment: _Optional[int] = ..., deliver_rates_per_segment: _Optional[int] = ..., validation_needs_schema: _Optional[int] = ..., diskless: _Optional[int] = ...) -> None: ...
