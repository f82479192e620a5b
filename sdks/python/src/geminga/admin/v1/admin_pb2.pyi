from geminga.v1 import common_pb2 as _common_pb2
from geminga.v1 import subscriber_pb2 as _subscriber_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Tenant(_message.Message):
    __slots__ = ("name", "created_at_ms", "namespaces", "totals")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    NAMESPACES_FIELD_NUMBER: _ClassVar[int]
    TOTALS_FIELD_NUMBER: _ClassVar[int]
    name: str
    created_at_ms: int
    namespaces: int
    totals: _containers.RepeatedCompositeFieldContainer[TenantTotal]
    def __init__(self, name: _Optional[str] = ..., created_at_ms: _Optional[int] = ..., namespaces: _Optional[int] = ..., totals: _Optional[_Iterable[_Union[TenantTotal, _Mapping]]] = ...) -> None: ...

class TenantTotal(_message.Message):
    __slots__ = ("policy", "limit", "used")
    POLICY_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    USED_FIELD_NUMBER: _ClassVar[int]
    policy: str
    limit: int
    used: int
    def __init__(self, policy: _Optional[str] = ..., limit: _Optional[int] = ..., used: _Optional[int] = ...) -> None: ...

class CreateTenantRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class ListTenantsRequest(_message.Message):
    __slots__ = ("page_size", "page_token")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListTenantsResponse(_message.Message):
    __slots__ = ("tenants", "next_page_token")
    TENANTS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    tenants: _containers.RepeatedCompositeFieldContainer[Tenant]
    next_page_token: str
    def __init__(self, tenants: _Optional[_Iterable[_Union[Tenant, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DescribeTenantRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteTenantRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteTenantResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Namespace(_message.Message):
    __slots__ = ("name", "created_at_ms", "auto_create_topics", "topics")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    AUTO_CREATE_TOPICS_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    name: str
    created_at_ms: int
    auto_create_topics: bool
    topics: int
    def __init__(self, name: _Optional[str] = ..., created_at_ms: _Optional[int] = ..., auto_create_topics: bool = ..., topics: _Optional[int] = ...) -> None: ...

class CreateNamespaceRequest(_message.Message):
    __slots__ = ("name", "auto_create_topics")
    NAME_FIELD_NUMBER: _ClassVar[int]
    AUTO_CREATE_TOPICS_FIELD_NUMBER: _ClassVar[int]
    name: str
    auto_create_topics: bool
    def __init__(self, name: _Optional[str] = ..., auto_create_topics: bool = ...) -> None: ...

class ListNamespacesRequest(_message.Message):
    __slots__ = ("tenant", "page_size", "page_token")
    TENANT_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    tenant: str
    page_size: int
    page_token: str
    def __init__(self, tenant: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListNamespacesResponse(_message.Message):
    __slots__ = ("namespaces", "next_page_token")
    NAMESPACES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    namespaces: _containers.RepeatedCompositeFieldContainer[Namespace]
    next_page_token: str
    def __init__(self, namespaces: _Optional[_Iterable[_Union[Namespace, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DescribeNamespaceRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteNamespaceRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteNamespaceResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Topic(_message.Message):
    __slots__ = ("name", "id", "layout", "created_at_ms", "segments", "strict_publish", "scheduled_messages", "standby_mirror", "standby_namespace", "custom_key_placement")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    STRICT_PUBLISH_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    STANDBY_MIRROR_FIELD_NUMBER: _ClassVar[int]
    STANDBY_NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    CUSTOM_KEY_PLACEMENT_FIELD_NUMBER: _ClassVar[int]
    name: str
    id: int
    layout: _common_pb2.Layout
    created_at_ms: int
    segments: _containers.RepeatedCompositeFieldContainer[SegmentState]
    strict_publish: bool
    scheduled_messages: int
    standby_mirror: str
    standby_namespace: bool
    custom_key_placement: bool
    def __init__(self, name: _Optional[str] = ..., id: _Optional[int] = ..., layout: _Optional[_Union[_common_pb2.Layout, _Mapping]] = ..., created_at_ms: _Optional[int] = ..., segments: _Optional[_Iterable[_Union[SegmentState, _Mapping]]] = ..., strict_publish: bool = ..., scheduled_messages: _Optional[int] = ..., standby_mirror: _Optional[str] = ..., standby_namespace: bool = ..., custom_key_placement: bool = ...) -> None: ...

class SegmentState(_message.Message):
    __slots__ = ("segment", "loaded", "epoch", "next_offset", "first_offset", "stored_bytes", "ledgers", "compacted_to", "compacted_messages", "compacted_bytes", "stable_offset", "summarized", "skipped_offsets", "retained_skipped_offsets", "staged_bytes")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    LOADED_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    LEDGERS_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_TO_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    STABLE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    SUMMARIZED_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    RETAINED_SKIPPED_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    STAGED_BYTES_FIELD_NUMBER: _ClassVar[int]
    segment: int
    loaded: bool
    epoch: int
    next_offset: int
    first_offset: int
    stored_bytes: int
    ledgers: int
    compacted_to: int
    compacted_messages: int
    compacted_bytes: int
    stable_offset: int
    summarized: bool
    skipped_offsets: int
    retained_skipped_offsets: int
    staged_bytes: int
    def __init__(self, segment: _Optional[int] = ..., loaded: bool = ..., epoch: _Optional[int] = ..., next_offset: _Optional[int] = ..., first_offset: _Optional[int] = ..., stored_bytes: _Optional[int] = ..., ledgers: _Optional[int] = ..., compacted_to: _Optional[int] = ..., compacted_messages: _Optional[int] = ..., compacted_bytes: _Optional[int] = ..., stable_offset: _Optional[int] = ..., summarized: bool = ..., skipped_offsets: _Optional[int] = ..., retained_skipped_offsets: _Optional[int] = ..., staged_bytes: _Optional[int] = ...) -> None: ...

class CreateTopicRequest(_message.Message):
    __slots__ = ("name", "segments", "partitioner")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONER_FIELD_NUMBER: _ClassVar[int]
    name: str
    segments: int
    partitioner: _common_pb2.Partitioner
    def __init__(self, name: _Optional[str] = ..., segments: _Optional[int] = ..., partitioner: _Optional[_Union[_common_pb2.Partitioner, str]] = ...) -> None: ...

class UpdateTopicRequest(_message.Message):
    __slots__ = ("name", "segments", "partitioner", "unordered", "strict_publish")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONER_FIELD_NUMBER: _ClassVar[int]
    UNORDERED_FIELD_NUMBER: _ClassVar[int]
    STRICT_PUBLISH_FIELD_NUMBER: _ClassVar[int]
    name: str
    segments: int
    partitioner: _common_pb2.Partitioner
    unordered: bool
    strict_publish: bool
    def __init__(self, name: _Optional[str] = ..., segments: _Optional[int] = ..., partitioner: _Optional[_Union[_common_pb2.Partitioner, str]] = ..., unordered: bool = ..., strict_publish: bool = ...) -> None: ...

class ConfigureKafkaTopicRequest(_message.Message):
    __slots__ = ("name", "set", "unset", "validate_only")
    class SetEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    SET_FIELD_NUMBER: _ClassVar[int]
    UNSET_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    name: str
    set: _containers.ScalarMap[str, str]
    unset: _containers.RepeatedScalarFieldContainer[str]
    validate_only: bool
    def __init__(self, name: _Optional[str] = ..., set: _Optional[_Mapping[str, str]] = ..., unset: _Optional[_Iterable[str]] = ..., validate_only: bool = ...) -> None: ...

class ConfigureKafkaTopicResponse(_message.Message):
    __slots__ = ("configs", "changed")
    class ConfigsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CONFIGS_FIELD_NUMBER: _ClassVar[int]
    CHANGED_FIELD_NUMBER: _ClassVar[int]
    configs: _containers.ScalarMap[str, str]
    changed: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, configs: _Optional[_Mapping[str, str]] = ..., changed: _Optional[_Iterable[str]] = ...) -> None: ...

class SplitSegmentRequest(_message.Message):
    __slots__ = ("name", "segment", "at", "dry_run", "unordered")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    UNORDERED_FIELD_NUMBER: _ClassVar[int]
    name: str
    segment: int
    at: int
    dry_run: bool
    unordered: bool
    def __init__(self, name: _Optional[str] = ..., segment: _Optional[int] = ..., at: _Optional[int] = ..., dry_run: bool = ..., unordered: bool = ...) -> None: ...

class SplitSegmentResponse(_message.Message):
    __slots__ = ("topic", "child", "unordered")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    CHILD_FIELD_NUMBER: _ClassVar[int]
    UNORDERED_FIELD_NUMBER: _ClassVar[int]
    topic: Topic
    child: int
    unordered: _containers.RepeatedCompositeFieldContainer[UnorderedClient]
    def __init__(self, topic: _Optional[_Union[Topic, _Mapping]] = ..., child: _Optional[int] = ..., unordered: _Optional[_Iterable[_Union[UnorderedClient, _Mapping]]] = ...) -> None: ...

class UnorderedClient(_message.Message):
    __slots__ = ("client", "cause")
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    client: str
    cause: str
    def __init__(self, client: _Optional[str] = ..., cause: _Optional[str] = ...) -> None: ...

class ListTopicsRequest(_message.Message):
    __slots__ = ("namespace", "page_size", "page_token")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    page_size: int
    page_token: str
    def __init__(self, namespace: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListTopicsResponse(_message.Message):
    __slots__ = ("topics", "next_page_token")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[Topic]
    next_page_token: str
    def __init__(self, topics: _Optional[_Iterable[_Union[Topic, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DescribeTopicRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteTopicRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class DeleteTopicResponse(_message.Message):
    __slots__ = ("dead_letter_topics",)
    DEAD_LETTER_TOPICS_FIELD_NUMBER: _ClassVar[int]
    dead_letter_topics: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, dead_letter_topics: _Optional[_Iterable[str]] = ...) -> None: ...

class Subscription(_message.Message):
    __slots__ = ("topic", "name", "id", "created_at_ms", "start", "cursors", "settings", "kafka_group", "queue", "covered_segments")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    CURSORS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    KAFKA_GROUP_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    COVERED_SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    name: str
    id: int
    created_at_ms: int
    start: _subscriber_pb2.SubscriptionStart
    cursors: _containers.RepeatedCompositeFieldContainer[CursorState]
    settings: _common_pb2.SubscriptionSettings
    kafka_group: KafkaGroup
    queue: _common_pb2.QueueSettings
    covered_segments: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic: _Optional[str] = ..., name: _Optional[str] = ..., id: _Optional[int] = ..., created_at_ms: _Optional[int] = ..., start: _Optional[_Union[_subscriber_pb2.SubscriptionStart, str]] = ..., cursors: _Optional[_Iterable[_Union[CursorState, _Mapping]]] = ..., settings: _Optional[_Union[_common_pb2.SubscriptionSettings, _Mapping]] = ..., kafka_group: _Optional[_Union[KafkaGroup, _Mapping]] = ..., queue: _Optional[_Union[_common_pb2.QueueSettings, _Mapping]] = ..., covered_segments: _Optional[_Iterable[int]] = ...) -> None: ...

class KafkaGroup(_message.Message):
    __slots__ = ("state", "protocol", "assignor", "generation", "member_count", "members")
    STATE_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    ASSIGNOR_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    MEMBER_COUNT_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    state: str
    protocol: str
    assignor: str
    generation: int
    member_count: int
    members: _containers.RepeatedCompositeFieldContainer[KafkaMember]
    def __init__(self, state: _Optional[str] = ..., protocol: _Optional[str] = ..., assignor: _Optional[str] = ..., generation: _Optional[int] = ..., member_count: _Optional[int] = ..., members: _Optional[_Iterable[_Union[KafkaMember, _Mapping]]] = ...) -> None: ...

class KafkaMember(_message.Message):
    __slots__ = ("id", "instance_id", "client_id", "host", "segments")
    ID_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    id: str
    instance_id: str
    client_id: str
    host: str
    segments: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, id: _Optional[str] = ..., instance_id: _Optional[str] = ..., client_id: _Optional[str] = ..., host: _Optional[str] = ..., segments: _Optional[_Iterable[int]] = ...) -> None: ...

class CursorState(_message.Message):
    __slots__ = ("segment", "mark_delete_next", "backlog_messages", "holes", "consumer", "consumers", "dead_letters")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    MARK_DELETE_NEXT_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    HOLES_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    segment: int
    mark_delete_next: int
    backlog_messages: int
    holes: int
    consumer: str
    consumers: int
    dead_letters: int
    def __init__(self, segment: _Optional[int] = ..., mark_delete_next: _Optional[int] = ..., backlog_messages: _Optional[int] = ..., holes: _Optional[int] = ..., consumer: _Optional[str] = ..., consumers: _Optional[int] = ..., dead_letters: _Optional[int] = ...) -> None: ...

class CreateSubscriptionRequest(_message.Message):
    __slots__ = ("topic", "name", "start", "settings", "queue")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    name: str
    start: _subscriber_pb2.SubscriptionStart
    settings: _common_pb2.SubscriptionSettings
    queue: _common_pb2.QueueSettings
    def __init__(self, topic: _Optional[str] = ..., name: _Optional[str] = ..., start: _Optional[_Union[_subscriber_pb2.SubscriptionStart, str]] = ..., settings: _Optional[_Union[_common_pb2.SubscriptionSettings, _Mapping]] = ..., queue: _Optional[_Union[_common_pb2.QueueSettings, _Mapping]] = ...) -> None: ...

class UpdateSubscriptionRequest(_message.Message):
    __slots__ = ("topic", "name", "settings", "queue", "fields")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    name: str
    settings: _common_pb2.SubscriptionSettings
    queue: _common_pb2.QueueSettings
    fields: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, topic: _Optional[str] = ..., name: _Optional[str] = ..., settings: _Optional[_Union[_common_pb2.SubscriptionSettings, _Mapping]] = ..., queue: _Optional[_Union[_common_pb2.QueueSettings, _Mapping]] = ..., fields: _Optional[_Iterable[str]] = ...) -> None: ...

class ListDelayedRequest(_message.Message):
    __slots__ = ("topic", "subscription", "segment", "page_size", "page_token")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    segment: int
    page_size: int
    page_token: str
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., segment: _Optional[int] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListDelayedResponse(_message.Message):
    __slots__ = ("messages", "next_page_token")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[DelayedMessage]
    next_page_token: str
    def __init__(self, messages: _Optional[_Iterable[_Union[DelayedMessage, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DelayedMessage(_message.Message):
    __slots__ = ("offset", "due_ms", "attempt")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    DUE_MS_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    offset: int
    due_ms: int
    attempt: int
    def __init__(self, offset: _Optional[int] = ..., due_ms: _Optional[int] = ..., attempt: _Optional[int] = ...) -> None: ...

class CancelDelayedRequest(_message.Message):
    __slots__ = ("topic", "subscription", "segment", "ranges")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    segment: int
    ranges: _containers.RepeatedCompositeFieldContainer[_subscriber_pb2.OffsetRange]
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., segment: _Optional[int] = ..., ranges: _Optional[_Iterable[_Union[_subscriber_pb2.OffsetRange, _Mapping]]] = ...) -> None: ...

class CancelDelayedResponse(_message.Message):
    __slots__ = ("cancelled",)
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    cancelled: int
    def __init__(self, cancelled: _Optional[int] = ...) -> None: ...

class PurgeSubscriptionRequest(_message.Message):
    __slots__ = ("topic", "name")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    topic: str
    name: str
    def __init__(self, topic: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class PurgeSubscriptionResponse(_message.Message):
    __slots__ = ("purged",)
    PURGED_FIELD_NUMBER: _ClassVar[int]
    purged: int
    def __init__(self, purged: _Optional[int] = ...) -> None: ...

class SkipBarrierRequest(_message.Message):
    __slots__ = ("topic", "name", "segment")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    topic: str
    name: str
    segment: int
    def __init__(self, topic: _Optional[str] = ..., name: _Optional[str] = ..., segment: _Optional[int] = ...) -> None: ...

class SkipBarrierResponse(_message.Message):
    __slots__ = ("segments",)
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    segments: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, segments: _Optional[_Iterable[int]] = ...) -> None: ...

class CountDueMessagesRequest(_message.Message):
    __slots__ = ("topic", "subscription")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ...) -> None: ...

class CountDueMessagesResponse(_message.Message):
    __slots__ = ("due_messages",)
    DUE_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    due_messages: int
    def __init__(self, due_messages: _Optional[int] = ...) -> None: ...

class ListSubscriptionsRequest(_message.Message):
    __slots__ = ("topic", "page_size", "page_token")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    page_size: int
    page_token: str
    def __init__(self, topic: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListSubscriptionsResponse(_message.Message):
    __slots__ = ("subscriptions", "next_page_token")
    SUBSCRIPTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    subscriptions: _containers.RepeatedCompositeFieldContainer[Subscription]
    next_page_token: str
    def __init__(self, subscriptions: _Optional[_Iterable[_Union[Subscription, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DescribeSubscriptionRequest(_message.Message):
    __slots__ = ("topic", "name")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    topic: str
    name: str
    def __init__(self, topic: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class DeleteSubscriptionRequest(_message.Message):
    __slots__ = ("topic", "name")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    topic: str
    name: str
    def __init__(self, topic: _Optional[str] = ..., name: _Optional[str] = ...) -> None: ...

class DeleteSubscriptionResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DescribeClusterRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Cluster(_message.Message):
    __slots__ = ("id", "generation", "confirmed", "feature_level", "bundles", "bundles_claimed", "brokers", "bookies", "bookies_writable", "ledgers_under_replicated", "incarnations_lost", "revision", "metadata_bytes", "metadata_quota_bytes", "advice", "backup_at_ms", "balance", "segments_unavailable", "unavailable_cause", "ledgers_misplaced")
    ID_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    BUNDLES_FIELD_NUMBER: _ClassVar[int]
    BUNDLES_CLAIMED_FIELD_NUMBER: _ClassVar[int]
    BROKERS_FIELD_NUMBER: _ClassVar[int]
    BOOKIES_FIELD_NUMBER: _ClassVar[int]
    BOOKIES_WRITABLE_FIELD_NUMBER: _ClassVar[int]
    LEDGERS_UNDER_REPLICATED_FIELD_NUMBER: _ClassVar[int]
    INCARNATIONS_LOST_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    METADATA_BYTES_FIELD_NUMBER: _ClassVar[int]
    METADATA_QUOTA_BYTES_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    BACKUP_AT_MS_FIELD_NUMBER: _ClassVar[int]
    BALANCE_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_UNAVAILABLE_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_CAUSE_FIELD_NUMBER: _ClassVar[int]
    LEDGERS_MISPLACED_FIELD_NUMBER: _ClassVar[int]
    id: str
    generation: int
    confirmed: int
    feature_level: int
    bundles: int
    bundles_claimed: int
    brokers: int
    bookies: int
    bookies_writable: int
    ledgers_under_replicated: int
    incarnations_lost: int
    revision: int
    metadata_bytes: int
    metadata_quota_bytes: int
    advice: _containers.RepeatedScalarFieldContainer[str]
    backup_at_ms: int
    balance: Balance
    segments_unavailable: int
    unavailable_cause: str
    ledgers_misplaced: int
    def __init__(self, id: _Optional[str] = ..., generation: _Optional[int] = ..., confirmed: _Optional[int] = ..., feature_level: _Optional[int] = ..., bundles: _Optional[int] = ..., bundles_claimed: _Optional[int] = ..., brokers: _Optional[int] = ..., bookies: _Optional[int] = ..., bookies_writable: _Optional[int] = ..., ledgers_under_replicated: _Optional[int] = ..., incarnations_lost: _Optional[int] = ..., revision: _Optional[int] = ..., metadata_bytes: _Optional[int] = ..., metadata_quota_bytes: _Optional[int] = ..., advice: _Optional[_Iterable[str]] = ..., backup_at_ms: _Optional[int] = ..., balance: _Optional[_Union[Balance, _Mapping]] = ..., segments_unavailable: _Optional[int] = ..., unavailable_cause: _Optional[str] = ..., ledgers_misplaced: _Optional[int] = ...) -> None: ...

class Balance(_message.Message):
    __slots__ = ("state", "leader", "is_automatic", "busiest_to_mean", "brokers", "moves", "is_applied", "hot_segments", "pins")
    class Load(_message.Message):
        __slots__ = ("broker", "cores")
        BROKER_FIELD_NUMBER: _ClassVar[int]
        CORES_FIELD_NUMBER: _ClassVar[int]
        broker: str
        cores: float
        def __init__(self, broker: _Optional[str] = ..., cores: _Optional[float] = ...) -> None: ...
    class Move(_message.Message):
        __slots__ = ("bundle", "topic", "source", "target", "cores", "reason")
        BUNDLE_FIELD_NUMBER: _ClassVar[int]
        TOPIC_FIELD_NUMBER: _ClassVar[int]
        SOURCE_FIELD_NUMBER: _ClassVar[int]
        TARGET_FIELD_NUMBER: _ClassVar[int]
        CORES_FIELD_NUMBER: _ClassVar[int]
        REASON_FIELD_NUMBER: _ClassVar[int]
        bundle: int
        topic: str
        source: str
        target: str
        cores: float
        reason: str
        def __init__(self, bundle: _Optional[int] = ..., topic: _Optional[str] = ..., source: _Optional[str] = ..., target: _Optional[str] = ..., cores: _Optional[float] = ..., reason: _Optional[str] = ...) -> None: ...
    class HotSegment(_message.Message):
        __slots__ = ("topic", "segment", "broker", "cores")
        TOPIC_FIELD_NUMBER: _ClassVar[int]
        SEGMENT_FIELD_NUMBER: _ClassVar[int]
        BROKER_FIELD_NUMBER: _ClassVar[int]
        CORES_FIELD_NUMBER: _ClassVar[int]
        topic: str
        segment: int
        broker: str
        cores: float
        def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., broker: _Optional[str] = ..., cores: _Optional[float] = ...) -> None: ...
    STATE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    IS_AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    BUSIEST_TO_MEAN_FIELD_NUMBER: _ClassVar[int]
    BROKERS_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    IS_APPLIED_FIELD_NUMBER: _ClassVar[int]
    HOT_SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    PINS_FIELD_NUMBER: _ClassVar[int]
    state: str
    leader: str
    is_automatic: bool
    busiest_to_mean: float
    brokers: _containers.RepeatedCompositeFieldContainer[Balance.Load]
    moves: _containers.RepeatedCompositeFieldContainer[Balance.Move]
    is_applied: bool
    hot_segments: _containers.RepeatedCompositeFieldContainer[Balance.HotSegment]
    pins: int
    def __init__(self, state: _Optional[str] = ..., leader: _Optional[str] = ..., is_automatic: bool = ..., busiest_to_mean: _Optional[float] = ..., brokers: _Optional[_Iterable[_Union[Balance.Load, _Mapping]]] = ..., moves: _Optional[_Iterable[_Union[Balance.Move, _Mapping]]] = ..., is_applied: bool = ..., hot_segments: _Optional[_Iterable[_Union[Balance.HotSegment, _Mapping]]] = ..., pins: _Optional[int] = ...) -> None: ...

class Broker(_message.Message):
    __slots__ = ("id", "address", "bundles", "draining", "started_at_ms", "version")
    ID_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    BUNDLES_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    STARTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    id: str
    address: str
    bundles: int
    draining: bool
    started_at_ms: int
    version: str
    def __init__(self, id: _Optional[str] = ..., address: _Optional[str] = ..., bundles: _Optional[int] = ..., draining: bool = ..., started_at_ms: _Optional[int] = ..., version: _Optional[str] = ...) -> None: ...

class ListBrokersRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListBrokersResponse(_message.Message):
    __slots__ = ("brokers",)
    BROKERS_FIELD_NUMBER: _ClassVar[int]
    brokers: _containers.RepeatedCompositeFieldContainer[Broker]
    def __init__(self, brokers: _Optional[_Iterable[_Union[Broker, _Mapping]]] = ...) -> None: ...

class DrainBrokerRequest(_message.Message):
    __slots__ = ("id", "cancel", "balance")
    ID_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    BALANCE_FIELD_NUMBER: _ClassVar[int]
    id: str
    cancel: bool
    balance: bool
    def __init__(self, id: _Optional[str] = ..., cancel: bool = ..., balance: bool = ...) -> None: ...

class DrainBrokerResponse(_message.Message):
    __slots__ = ("bundles_left", "balance")
    BUNDLES_LEFT_FIELD_NUMBER: _ClassVar[int]
    BALANCE_FIELD_NUMBER: _ClassVar[int]
    bundles_left: int
    balance: Balance
    def __init__(self, bundles_left: _Optional[int] = ..., balance: _Optional[_Union[Balance, _Mapping]] = ...) -> None: ...

class Bookie(_message.Message):
    __slots__ = ("id", "incarnation", "address", "zone", "registered", "writable", "draining", "limbo", "lost", "disk_free_bytes", "disk_total_bytes", "version", "drain", "disk_slow", "disk_stalled", "node")
    class Drain(_message.Message):
        __slots__ = ("since_ms", "bytes_total", "bytes_left", "ledgers_left", "blocked", "proven")
        SINCE_MS_FIELD_NUMBER: _ClassVar[int]
        BYTES_TOTAL_FIELD_NUMBER: _ClassVar[int]
        BYTES_LEFT_FIELD_NUMBER: _ClassVar[int]
        LEDGERS_LEFT_FIELD_NUMBER: _ClassVar[int]
        BLOCKED_FIELD_NUMBER: _ClassVar[int]
        PROVEN_FIELD_NUMBER: _ClassVar[int]
        since_ms: int
        bytes_total: int
        bytes_left: int
        ledgers_left: int
        blocked: str
        proven: bool
        def __init__(self, since_ms: _Optional[int] = ..., bytes_total: _Optional[int] = ..., bytes_left: _Optional[int] = ..., ledgers_left: _Optional[int] = ..., blocked: _Optional[str] = ..., proven: bool = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    REGISTERED_FIELD_NUMBER: _ClassVar[int]
    WRITABLE_FIELD_NUMBER: _ClassVar[int]
    DRAINING_FIELD_NUMBER: _ClassVar[int]
    LIMBO_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    DISK_FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    DRAIN_FIELD_NUMBER: _ClassVar[int]
    DISK_SLOW_FIELD_NUMBER: _ClassVar[int]
    DISK_STALLED_FIELD_NUMBER: _ClassVar[int]
    NODE_FIELD_NUMBER: _ClassVar[int]
    id: str
    incarnation: int
    address: str
    zone: str
    registered: bool
    writable: bool
    draining: bool
    limbo: bool
    lost: bool
    disk_free_bytes: int
    disk_total_bytes: int
    version: str
    drain: Bookie.Drain
    disk_slow: bool
    disk_stalled: bool
    node: str
    def __init__(self, id: _Optional[str] = ..., incarnation: _Optional[int] = ..., address: _Optional[str] = ..., zone: _Optional[str] = ..., registered: bool = ..., writable: bool = ..., draining: bool = ..., limbo: bool = ..., lost: bool = ..., disk_free_bytes: _Optional[int] = ..., disk_total_bytes: _Optional[int] = ..., version: _Optional[str] = ..., drain: _Optional[_Union[Bookie.Drain, _Mapping]] = ..., disk_slow: bool = ..., disk_stalled: bool = ..., node: _Optional[str] = ...) -> None: ...

class ListBookiesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListBookiesResponse(_message.Message):
    __slots__ = ("bookies",)
    BOOKIES_FIELD_NUMBER: _ClassVar[int]
    bookies: _containers.RepeatedCompositeFieldContainer[Bookie]
    def __init__(self, bookies: _Optional[_Iterable[_Union[Bookie, _Mapping]]] = ...) -> None: ...

class DrainBookieRequest(_message.Message):
    __slots__ = ("id", "cancel")
    ID_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    id: str
    cancel: bool
    def __init__(self, id: _Optional[str] = ..., cancel: bool = ...) -> None: ...

class DrainBookieResponse(_message.Message):
    __slots__ = ("bookie",)
    BOOKIE_FIELD_NUMBER: _ClassVar[int]
    bookie: Bookie
    def __init__(self, bookie: _Optional[_Union[Bookie, _Mapping]] = ...) -> None: ...

class LocateTopicRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class LocateTopicResponse(_message.Message):
    __slots__ = ("segments",)
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    segments: _containers.RepeatedCompositeFieldContainer[SegmentPlace]
    def __init__(self, segments: _Optional[_Iterable[_Union[SegmentPlace, _Mapping]]] = ...) -> None: ...

class SegmentPlace(_message.Message):
    __slots__ = ("segment", "bundle", "broker", "address", "placed")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    BUNDLE_FIELD_NUMBER: _ClassVar[int]
    BROKER_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PLACED_FIELD_NUMBER: _ClassVar[int]
    segment: int
    bundle: int
    broker: str
    address: str
    placed: str
    def __init__(self, segment: _Optional[int] = ..., bundle: _Optional[int] = ..., broker: _Optional[str] = ..., address: _Optional[str] = ..., placed: _Optional[str] = ...) -> None: ...

class Ledger(_message.Message):
    __slots__ = ("id", "state", "ensemble_size", "write_quorum", "ack_quorum", "last_entry", "length_bytes", "topic_id", "segment", "epoch", "under_replicated", "fragments")
    class Fragment(_message.Message):
        __slots__ = ("first_entry", "slots")
        FIRST_ENTRY_FIELD_NUMBER: _ClassVar[int]
        SLOTS_FIELD_NUMBER: _ClassVar[int]
        first_entry: int
        slots: _containers.RepeatedCompositeFieldContainer[Ledger.Slot]
        def __init__(self, first_entry: _Optional[int] = ..., slots: _Optional[_Iterable[_Union[Ledger.Slot, _Mapping]]] = ...) -> None: ...
    class Slot(_message.Message):
        __slots__ = ("incarnation", "bookie")
        INCARNATION_FIELD_NUMBER: _ClassVar[int]
        BOOKIE_FIELD_NUMBER: _ClassVar[int]
        incarnation: int
        bookie: str
        def __init__(self, incarnation: _Optional[int] = ..., bookie: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ENSEMBLE_SIZE_FIELD_NUMBER: _ClassVar[int]
    WRITE_QUORUM_FIELD_NUMBER: _ClassVar[int]
    ACK_QUORUM_FIELD_NUMBER: _ClassVar[int]
    LAST_ENTRY_FIELD_NUMBER: _ClassVar[int]
    LENGTH_BYTES_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    UNDER_REPLICATED_FIELD_NUMBER: _ClassVar[int]
    FRAGMENTS_FIELD_NUMBER: _ClassVar[int]
    id: int
    state: str
    ensemble_size: int
    write_quorum: int
    ack_quorum: int
    last_entry: int
    length_bytes: int
    topic_id: int
    segment: int
    epoch: int
    under_replicated: bool
    fragments: _containers.RepeatedCompositeFieldContainer[Ledger.Fragment]
    def __init__(self, id: _Optional[int] = ..., state: _Optional[str] = ..., ensemble_size: _Optional[int] = ..., write_quorum: _Optional[int] = ..., ack_quorum: _Optional[int] = ..., last_entry: _Optional[int] = ..., length_bytes: _Optional[int] = ..., topic_id: _Optional[int] = ..., segment: _Optional[int] = ..., epoch: _Optional[int] = ..., under_replicated: bool = ..., fragments: _Optional[_Iterable[_Union[Ledger.Fragment, _Mapping]]] = ...) -> None: ...

class ListLedgersRequest(_message.Message):
    __slots__ = ("page_size", "page_token", "topic", "under_replicated")
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    UNDER_REPLICATED_FIELD_NUMBER: _ClassVar[int]
    page_size: int
    page_token: str
    topic: str
    under_replicated: bool
    def __init__(self, page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., topic: _Optional[str] = ..., under_replicated: bool = ...) -> None: ...

class ListLedgersResponse(_message.Message):
    __slots__ = ("ledgers", "next_page_token")
    LEDGERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    ledgers: _containers.RepeatedCompositeFieldContainer[Ledger]
    next_page_token: str
    def __init__(self, ledgers: _Optional[_Iterable[_Union[Ledger, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DescribeLedgerRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class GetPoliciesRequest(_message.Message):
    __slots__ = ("scope",)
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    scope: str
    def __init__(self, scope: _Optional[str] = ...) -> None: ...

class SetPoliciesRequest(_message.Message):
    __slots__ = ("scope", "policies", "unset")
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    POLICIES_FIELD_NUMBER: _ClassVar[int]
    UNSET_FIELD_NUMBER: _ClassVar[int]
    scope: str
    policies: _common_pb2.Policies
    unset: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, scope: _Optional[str] = ..., policies: _Optional[_Union[_common_pb2.Policies, _Mapping]] = ..., unset: _Optional[_Iterable[str]] = ...) -> None: ...

class PoliciesResponse(_message.Message):
    __slots__ = ("own", "effective", "sources")
    class SourcesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    OWN_FIELD_NUMBER: _ClassVar[int]
    EFFECTIVE_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    own: _common_pb2.Policies
    effective: _common_pb2.Policies
    sources: _containers.ScalarMap[str, str]
    def __init__(self, own: _Optional[_Union[_common_pb2.Policies, _Mapping]] = ..., effective: _Optional[_Union[_common_pb2.Policies, _Mapping]] = ..., sources: _Optional[_Mapping[str, str]] = ...) -> None: ...

class CheckPoliciesRequest(_message.Message):
    __slots__ = ("scope", "policies", "unset", "page_token")
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    POLICIES_FIELD_NUMBER: _ClassVar[int]
    UNSET_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    scope: str
    policies: _common_pb2.Policies
    unset: _containers.RepeatedScalarFieldContainer[str]
    page_token: str
    def __init__(self, scope: _Optional[str] = ..., policies: _Optional[_Union[_common_pb2.Policies, _Mapping]] = ..., unset: _Optional[_Iterable[str]] = ..., page_token: _Optional[str] = ...) -> None: ...

class CheckPoliciesResponse(_message.Message):
    __slots__ = ("topics", "next_page_token")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[TopicRetention]
    next_page_token: str
    def __init__(self, topics: _Optional[_Iterable[_Union[TopicRetention, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class TopicRetention(_message.Message):
    __slots__ = ("topic", "stored_messages", "stored_bytes", "kept_by", "deleted_messages", "deleted_bytes", "unacknowledged_messages", "keeps_latest_values", "notes", "problem")
    class Note(_message.Message):
        __slots__ = ("text", "command")
        TEXT_FIELD_NUMBER: _ClassVar[int]
        COMMAND_FIELD_NUMBER: _ClassVar[int]
        text: str
        command: str
        def __init__(self, text: _Optional[str] = ..., command: _Optional[str] = ...) -> None: ...
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    STORED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    KEPT_BY_FIELD_NUMBER: _ClassVar[int]
    DELETED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    DELETED_BYTES_FIELD_NUMBER: _ClassVar[int]
    UNACKNOWLEDGED_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    KEEPS_LATEST_VALUES_FIELD_NUMBER: _ClassVar[int]
    NOTES_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    topic: str
    stored_messages: int
    stored_bytes: int
    kept_by: _containers.RepeatedScalarFieldContainer[str]
    deleted_messages: int
    deleted_bytes: int
    unacknowledged_messages: int
    keeps_latest_values: bool
    notes: _containers.RepeatedCompositeFieldContainer[TopicRetention.Note]
    problem: str
    def __init__(self, topic: _Optional[str] = ..., stored_messages: _Optional[int] = ..., stored_bytes: _Optional[int] = ..., kept_by: _Optional[_Iterable[str]] = ..., deleted_messages: _Optional[int] = ..., deleted_bytes: _Optional[int] = ..., unacknowledged_messages: _Optional[int] = ..., keeps_latest_values: bool = ..., notes: _Optional[_Iterable[_Union[TopicRetention.Note, _Mapping]]] = ..., problem: _Optional[str] = ...) -> None: ...

class TierStatusRequest(_message.Message):
    __slots__ = ("topic",)
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    topic: str
    def __init__(self, topic: _Optional[str] = ...) -> None: ...

class TierStatusResponse(_message.Message):
    __slots__ = ("segments",)
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    segments: _containers.RepeatedCompositeFieldContainer[SegmentTier]
    def __init__(self, segments: _Optional[_Iterable[_Union[SegmentTier, _Mapping]]] = ...) -> None: ...

class SegmentTier(_message.Message):
    __slots__ = ("segment", "ledgers", "ledgers_uploading", "ledgers_uploaded", "ledgers_object_only", "bytes_bookies", "bytes_objects", "first_offset", "next_offset", "last_error", "in_force", "bytes_staged")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    LEDGERS_FIELD_NUMBER: _ClassVar[int]
    LEDGERS_UPLOADING_FIELD_NUMBER: _ClassVar[int]
    LEDGERS_UPLOADED_FIELD_NUMBER: _ClassVar[int]
    LEDGERS_OBJECT_ONLY_FIELD_NUMBER: _ClassVar[int]
    BYTES_BOOKIES_FIELD_NUMBER: _ClassVar[int]
    BYTES_OBJECTS_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    IN_FORCE_FIELD_NUMBER: _ClassVar[int]
    BYTES_STAGED_FIELD_NUMBER: _ClassVar[int]
    segment: int
    ledgers: int
    ledgers_uploading: int
    ledgers_uploaded: int
    ledgers_object_only: int
    bytes_bookies: int
    bytes_objects: int
    first_offset: int
    next_offset: int
    last_error: str
    in_force: _common_pb2.Policies
    bytes_staged: int
    def __init__(self, segment: _Optional[int] = ..., ledgers: _Optional[int] = ..., ledgers_uploading: _Optional[int] = ..., ledgers_uploaded: _Optional[int] = ..., ledgers_object_only: _Optional[int] = ..., bytes_bookies: _Optional[int] = ..., bytes_objects: _Optional[int] = ..., first_offset: _Optional[int] = ..., next_offset: _Optional[int] = ..., last_error: _Optional[str] = ..., in_force: _Optional[_Union[_common_pb2.Policies, _Mapping]] = ..., bytes_staged: _Optional[int] = ...) -> None: ...

class OffloadTopicRequest(_message.Message):
    __slots__ = ("topic", "roll")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    ROLL_FIELD_NUMBER: _ClassVar[int]
    topic: str
    roll: bool
    def __init__(self, topic: _Optional[str] = ..., roll: bool = ...) -> None: ...

class VerifyTierRequest(_message.Message):
    __slots__ = ("topic",)
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    topic: str
    def __init__(self, topic: _Optional[str] = ...) -> None: ...

class TierProgress(_message.Message):
    __slots__ = ("segment", "ledger", "bytes_done", "bytes_total", "problem")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    LEDGER_FIELD_NUMBER: _ClassVar[int]
    BYTES_DONE_FIELD_NUMBER: _ClassVar[int]
    BYTES_TOTAL_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    segment: int
    ledger: int
    bytes_done: int
    bytes_total: int
    problem: str
    def __init__(self, segment: _Optional[int] = ..., ledger: _Optional[int] = ..., bytes_done: _Optional[int] = ..., bytes_total: _Optional[int] = ..., problem: _Optional[str] = ...) -> None: ...

class CompactTopicRequest(_message.Message):
    __slots__ = ("topic",)
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    topic: str
    def __init__(self, topic: _Optional[str] = ...) -> None: ...
