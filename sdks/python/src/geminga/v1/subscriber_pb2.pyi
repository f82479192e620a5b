from geminga.v1 import common_pb2 as _common_pb2
from geminga.v1 import publisher_pb2 as _publisher_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Home(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HOME_UNSPECIFIED: _ClassVar[Home]
    HOME_READY_TO_ROAM: _ClassVar[Home]
    HOME_STAYED: _ClassVar[Home]

class SubscriptionStart(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SUBSCRIPTION_START_UNSPECIFIED: _ClassVar[SubscriptionStart]
    SUBSCRIPTION_START_EARLIEST: _ClassVar[SubscriptionStart]
    SUBSCRIPTION_START_LATEST: _ClassVar[SubscriptionStart]

class StuckCause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    STUCK_CAUSE_UNSPECIFIED: _ClassVar[StuckCause]
    STUCK_CAUSE_KEEPS_FAILING: _ClassVar[StuckCause]
    STUCK_CAUSE_HELD_TOO_LONG: _ClassVar[StuckCause]
    STUCK_CAUSE_WORKER_STALLED: _ClassVar[StuckCause]

class HeldBy(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    HELD_BY_UNSPECIFIED: _ClassVar[HeldBy]
    HELD_BY_NOTHING: _ClassVar[HeldBy]
    HELD_BY_NO_CONSUMER: _ClassVar[HeldBy]
    HELD_BY_NO_CREDIT: _ClassVar[HeldBy]
    HELD_BY_LEASE: _ClassVar[HeldBy]
    HELD_BY_KEY: _ClassVar[HeldBy]
    HELD_BY_DELAY: _ClassVar[HeldBy]
    HELD_BY_DEAD_LETTER: _ClassVar[HeldBy]
    HELD_BY_UNACKED_LIMIT: _ClassVar[HeldBy]
    HELD_BY_SLOW_CONNECTION: _ClassVar[HeldBy]
    HELD_BY_READ: _ClassVar[HeldBy]
    HELD_BY_GRACE: _ClassVar[HeldBy]
    HELD_BY_HOLES_LIMIT: _ClassVar[HeldBy]
    HELD_BY_RATE_LIMIT: _ClassVar[HeldBy]
    HELD_BY_ORDER: _ClassVar[HeldBy]
    HELD_BY_OPEN_TRANSACTION: _ClassVar[HeldBy]
    HELD_BY_PENDING_ACK: _ClassVar[HeldBy]
    HELD_BY_NOT_SCOUTED: _ClassVar[HeldBy]
    HELD_BY_SCOUT_LIMIT: _ClassVar[HeldBy]
    HELD_BY_WAITS_FOR_PARENT: _ClassVar[HeldBy]
HOME_UNSPECIFIED: Home
HOME_READY_TO_ROAM: Home
HOME_STAYED: Home
SUBSCRIPTION_START_UNSPECIFIED: SubscriptionStart
SUBSCRIPTION_START_EARLIEST: SubscriptionStart
SUBSCRIPTION_START_LATEST: SubscriptionStart
STUCK_CAUSE_UNSPECIFIED: StuckCause
STUCK_CAUSE_KEEPS_FAILING: StuckCause
STUCK_CAUSE_HELD_TOO_LONG: StuckCause
STUCK_CAUSE_WORKER_STALLED: StuckCause
HELD_BY_UNSPECIFIED: HeldBy
HELD_BY_NOTHING: HeldBy
HELD_BY_NO_CONSUMER: HeldBy
HELD_BY_NO_CREDIT: HeldBy
HELD_BY_LEASE: HeldBy
HELD_BY_KEY: HeldBy
HELD_BY_DELAY: HeldBy
HELD_BY_DEAD_LETTER: HeldBy
HELD_BY_UNACKED_LIMIT: HeldBy
HELD_BY_SLOW_CONNECTION: HeldBy
HELD_BY_READ: HeldBy
HELD_BY_GRACE: HeldBy
HELD_BY_HOLES_LIMIT: HeldBy
HELD_BY_RATE_LIMIT: HeldBy
HELD_BY_ORDER: HeldBy
HELD_BY_OPEN_TRANSACTION: HeldBy
HELD_BY_PENDING_ACK: HeldBy
HELD_BY_NOT_SCOUTED: HeldBy
HELD_BY_SCOUT_LIMIT: HeldBy
HELD_BY_WAITS_FOR_PARENT: HeldBy

class OpenConsume(_message.Message):
    __slots__ = ("topic", "segment", "layout_epoch", "subscription", "consumer_name", "route", "create_at", "settings", "claims", "reader", "compacted", "heartbeat_ms", "resumes", "feature_level", "home", "reports_starts", "whole_batches", "priority", "temporary", "replaces", "inbox", "filter", "alone", "queue", "stopped", "as_queue", "waits_for_active", "refunds_releases", "feed", "key_slots", "reader_name", "short_deliveries")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_NAME_FIELD_NUMBER: _ClassVar[int]
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    CREATE_AT_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    READER_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_MS_FIELD_NUMBER: _ClassVar[int]
    RESUMES_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    HOME_FIELD_NUMBER: _ClassVar[int]
    REPORTS_STARTS_FIELD_NUMBER: _ClassVar[int]
    WHOLE_BATCHES_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    TEMPORARY_FIELD_NUMBER: _ClassVar[int]
    REPLACES_FIELD_NUMBER: _ClassVar[int]
    INBOX_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    ALONE_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STOPPED_FIELD_NUMBER: _ClassVar[int]
    AS_QUEUE_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_ACTIVE_FIELD_NUMBER: _ClassVar[int]
    REFUNDS_RELEASES_FIELD_NUMBER: _ClassVar[int]
    FEED_FIELD_NUMBER: _ClassVar[int]
    KEY_SLOTS_FIELD_NUMBER: _ClassVar[int]
    READER_NAME_FIELD_NUMBER: _ClassVar[int]
    SHORT_DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    layout_epoch: int
    subscription: str
    consumer_name: str
    route: _common_pb2.Route
    create_at: SubscriptionStart
    settings: _common_pb2.SubscriptionSettings
    claims: _containers.RepeatedCompositeFieldContainer[Claim]
    reader: ReadFrom
    compacted: bool
    heartbeat_ms: int
    resumes: bool
    feature_level: int
    home: Home
    reports_starts: bool
    whole_batches: _common_pb2.PayloadFormat
    priority: int
    temporary: bool
    replaces: int
    inbox: bool
    filter: str
    alone: bool
    queue: _common_pb2.QueueSettings
    stopped: bool
    as_queue: bool
    waits_for_active: bool
    refunds_releases: bool
    feed: Feed
    key_slots: _containers.RepeatedCompositeFieldContainer[SlotRange]
    reader_name: ReaderName
    short_deliveries: bool
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., layout_epoch: _Optional[int] = ..., subscription: _Optional[str] = ..., consumer_name: _Optional[str] = ..., route: _Optional[_Union[_common_pb2.Route, str]] = ..., create_at: _Optional[_Union[SubscriptionStart, str]] = ..., settings: _Optional[_Union[_common_pb2.SubscriptionSettings, _Mapping]] = ..., claims: _Optional[_Iterable[_Union[Claim, _Mapping]]] = ..., reader: _Optional[_Union[ReadFrom, _Mapping]] = ..., compacted: bool = ..., heartbeat_ms: _Optional[int] = ..., resumes: bool = ..., feature_level: _Optional[int] = ..., home: _Optional[_Union[Home, str]] = ..., reports_starts: bool = ..., whole_batches: _Optional[_Union[_common_pb2.PayloadFormat, str]] = ..., priority: _Optional[int] = ..., temporary: bool = ..., replaces: _Optional[int] = ..., inbox: bool = ..., filter: _Optional[str] = ..., alone: bool = ..., queue: _Optional[_Union[_common_pb2.QueueSettings, _Mapping]] = ..., stopped: bool = ..., as_queue: bool = ..., waits_for_active: bool = ..., refunds_releases: bool = ..., feed: _Optional[_Union[Feed, _Mapping]] = ..., key_slots: _Optional[_Iterable[_Union[SlotRange, _Mapping]]] = ..., reader_name: _Optional[_Union[ReaderName, _Mapping]] = ..., short_deliveries: bool = ...) -> None: ...

class SlotRange(_message.Message):
    __slots__ = ("first", "last")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    first: int
    last: int
    def __init__(self, first: _Optional[int] = ..., last: _Optional[int] = ...) -> None: ...

class ReaderName(_message.Message):
    __slots__ = ("name", "instance")
    NAME_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    name: str
    instance: int
    def __init__(self, name: _Optional[str] = ..., instance: _Optional[int] = ...) -> None: ...

class Feed(_message.Message):
    __slots__ = ("instance", "stream_number", "serial", "stalled", "yields")
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    STREAM_NUMBER_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    STALLED_FIELD_NUMBER: _ClassVar[int]
    YIELDS_FIELD_NUMBER: _ClassVar[int]
    instance: int
    stream_number: int
    serial: bool
    stalled: bool
    yields: bool
    def __init__(self, instance: _Optional[int] = ..., stream_number: _Optional[int] = ..., serial: bool = ..., stalled: bool = ..., yields: bool = ...) -> None: ...

class Roam(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Claim(_message.Message):
    __slots__ = ("handle", "ranges")
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    handle: bytes
    ranges: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    def __init__(self, handle: _Optional[bytes] = ..., ranges: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ...) -> None: ...

class ReadFrom(_message.Message):
    __slots__ = ("offset", "time_ms", "at")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    offset: int
    time_ms: int
    at: SubscriptionStart
    def __init__(self, offset: _Optional[int] = ..., time_ms: _Optional[int] = ..., at: _Optional[_Union[SubscriptionStart, str]] = ...) -> None: ...

class Credit(_message.Message):
    __slots__ = ("messages", "bytes")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    messages: int
    bytes: int
    def __init__(self, messages: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class Settle(_message.Message):
    __slots__ = ("token", "accept", "accept_up_to", "release", "reject", "extend", "started", "unawaited", "txn")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_UP_TO_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    REJECT_FIELD_NUMBER: _ClassVar[int]
    EXTEND_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    UNAWAITED_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    token: int
    accept: Accept
    accept_up_to: AcceptUpTo
    release: Release
    reject: Reject
    extend: Extend
    started: Started
    unawaited: bool
    txn: str
    def __init__(self, token: _Optional[int] = ..., accept: _Optional[_Union[Accept, _Mapping]] = ..., accept_up_to: _Optional[_Union[AcceptUpTo, _Mapping]] = ..., release: _Optional[_Union[Release, _Mapping]] = ..., reject: _Optional[_Union[Reject, _Mapping]] = ..., extend: _Optional[_Union[Extend, _Mapping]] = ..., started: _Optional[_Union[Started, _Mapping]] = ..., unawaited: bool = ..., txn: _Optional[str] = ...) -> None: ...

class Accept(_message.Message):
    __slots__ = ("ranges", "handle")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    handle: bytes
    def __init__(self, ranges: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., handle: _Optional[bytes] = ...) -> None: ...

class AcceptUpTo(_message.Message):
    __slots__ = ("offset", "handle")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    offset: int
    handle: bytes
    def __init__(self, offset: _Optional[int] = ..., handle: _Optional[bytes] = ...) -> None: ...

class Release(_message.Message):
    __slots__ = ("ranges", "handle", "delay_ms", "counts", "reason", "backs_off", "to_back")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    BACKS_OFF_FIELD_NUMBER: _ClassVar[int]
    TO_BACK_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    handle: bytes
    delay_ms: int
    counts: bool
    reason: str
    backs_off: bool
    to_back: bool
    def __init__(self, ranges: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., handle: _Optional[bytes] = ..., delay_ms: _Optional[int] = ..., counts: bool = ..., reason: _Optional[str] = ..., backs_off: bool = ..., to_back: bool = ...) -> None: ...

class Reject(_message.Message):
    __slots__ = ("ranges", "handle", "reason")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    handle: bytes
    reason: str
    def __init__(self, ranges: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., handle: _Optional[bytes] = ..., reason: _Optional[str] = ...) -> None: ...

class Extend(_message.Message):
    __slots__ = ("ranges", "handle", "lease_ms")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    handle: bytes
    lease_ms: int
    def __init__(self, ranges: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., handle: _Optional[bytes] = ..., lease_ms: _Optional[int] = ...) -> None: ...

class Started(_message.Message):
    __slots__ = ("ranges", "handle", "isolated")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    ISOLATED_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    handle: bytes
    isolated: bool
    def __init__(self, ranges: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., handle: _Optional[bytes] = ..., isolated: bool = ...) -> None: ...

class OffsetRange(_message.Message):
    __slots__ = ("first", "last")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    first: int
    last: int
    def __init__(self, first: _Optional[int] = ..., last: _Optional[int] = ...) -> None: ...

class ConsumeFrame(_message.Message):
    __slots__ = ("open", "credit", "settle", "ping", "leave", "flush", "stop", "take", "lost", "batch_failed", "stalled")
    OPEN_FIELD_NUMBER: _ClassVar[int]
    CREDIT_FIELD_NUMBER: _ClassVar[int]
    SETTLE_FIELD_NUMBER: _ClassVar[int]
    PING_FIELD_NUMBER: _ClassVar[int]
    LEAVE_FIELD_NUMBER: _ClassVar[int]
    FLUSH_FIELD_NUMBER: _ClassVar[int]
    STOP_FIELD_NUMBER: _ClassVar[int]
    TAKE_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    BATCH_FAILED_FIELD_NUMBER: _ClassVar[int]
    STALLED_FIELD_NUMBER: _ClassVar[int]
    open: OpenConsume
    credit: Credit
    settle: Settle
    ping: _publisher_pb2.Ping
    leave: Leave
    flush: Flush
    stop: Stop
    take: Take
    lost: Lost
    batch_failed: BatchFailed
    stalled: Stalled
    def __init__(self, open: _Optional[_Union[OpenConsume, _Mapping]] = ..., credit: _Optional[_Union[Credit, _Mapping]] = ..., settle: _Optional[_Union[Settle, _Mapping]] = ..., ping: _Optional[_Union[_publisher_pb2.Ping, _Mapping]] = ..., leave: _Optional[_Union[Leave, _Mapping]] = ..., flush: _Optional[_Union[Flush, _Mapping]] = ..., stop: _Optional[_Union[Stop, _Mapping]] = ..., take: _Optional[_Union[Take, _Mapping]] = ..., lost: _Optional[_Union[Lost, _Mapping]] = ..., batch_failed: _Optional[_Union[BatchFailed, _Mapping]] = ..., stalled: _Optional[_Union[Stalled, _Mapping]] = ...) -> None: ...

class Stalled(_message.Message):
    __slots__ = ("stalled",)
    STALLED_FIELD_NUMBER: _ClassVar[int]
    stalled: bool
    def __init__(self, stalled: bool = ...) -> None: ...

class Flush(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Stop(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Stopped(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Take(_message.Message):
    __slots__ = ("messages", "followers", "bytes", "returned")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    FOLLOWERS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    RETURNED_FIELD_NUMBER: _ClassVar[int]
    messages: int
    followers: int
    bytes: int
    returned: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    def __init__(self, messages: _Optional[int] = ..., followers: _Optional[int] = ..., bytes: _Optional[int] = ..., returned: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ...) -> None: ...

class Taken(_message.Message):
    __slots__ = ("waiting", "ready", "lease_ms")
    WAITING_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    waiting: int
    ready: Ready
    lease_ms: int
    def __init__(self, waiting: _Optional[int] = ..., ready: _Optional[_Union[Ready, _Mapping]] = ..., lease_ms: _Optional[int] = ...) -> None: ...

class Ready(_message.Message):
    __slots__ = ("priority", "messages", "only_followers")
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    ONLY_FOLLOWERS_FIELD_NUMBER: _ClassVar[int]
    priority: int
    messages: int
    only_followers: bool
    def __init__(self, priority: _Optional[int] = ..., messages: _Optional[int] = ..., only_followers: bool = ...) -> None: ...

class BatchFailed(_message.Message):
    __slots__ = ("total",)
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    total: int
    def __init__(self, total: _Optional[int] = ...) -> None: ...

class Lost(_message.Message):
    __slots__ = ("sent", "total", "silent")
    SENT_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    SILENT_FIELD_NUMBER: _ClassVar[int]
    sent: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    total: int
    silent: bool
    def __init__(self, sent: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., total: _Optional[int] = ..., silent: bool = ...) -> None: ...

class Leave(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ConsumeOpened(_message.Message):
    __slots__ = ("mark_delete_next", "layout_epoch", "epoch", "max_outstanding_messages", "settings", "granted", "compacted_to", "feature_level", "stays_home", "instance", "inbox", "queue", "warning")
    MARK_DELETE_NEXT_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    MAX_OUTSTANDING_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_TO_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    STAYS_HOME_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    INBOX_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    mark_delete_next: int
    layout_epoch: int
    epoch: int
    max_outstanding_messages: int
    settings: _common_pb2.SubscriptionSettings
    granted: _containers.RepeatedCompositeFieldContainer[Claim]
    compacted_to: int
    feature_level: int
    stays_home: bool
    instance: int
    inbox: str
    queue: _common_pb2.QueueSettings
    warning: str
    def __init__(self, mark_delete_next: _Optional[int] = ..., layout_epoch: _Optional[int] = ..., epoch: _Optional[int] = ..., max_outstanding_messages: _Optional[int] = ..., settings: _Optional[_Union[_common_pb2.SubscriptionSettings, _Mapping]] = ..., granted: _Optional[_Iterable[_Union[Claim, _Mapping]]] = ..., compacted_to: _Optional[int] = ..., feature_level: _Optional[int] = ..., stays_home: bool = ..., instance: _Optional[int] = ..., inbox: _Optional[str] = ..., queue: _Optional[_Union[_common_pb2.QueueSettings, _Mapping]] = ..., warning: _Optional[str] = ...) -> None: ...

class Assigned(_message.Message):
    __slots__ = ("active", "epoch")
    ACTIVE_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    active: bool
    epoch: int
    def __init__(self, active: bool = ..., epoch: _Optional[int] = ...) -> None: ...

class Revoked(_message.Message):
    __slots__ = ("ranges", "handle", "all")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    handle: bytes
    all: bool
    def __init__(self, ranges: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., handle: _Optional[bytes] = ..., all: bool = ...) -> None: ...

class Delivery(_message.Message):
    __slots__ = ("base_offset", "count", "format", "codec", "uncompressed_size", "publish_time_ms", "producer_name", "lo_sequence", "hi_sequence", "deliver", "attempt", "handle", "payload", "traceparent", "lease_ms", "suspect", "isolation_ms", "priority", "ttl_ms", "deliver_at_ms", "redelivered", "lot", "follows", "expires_in_ms", "sparse", "same_handle", "same_producer")
    BASE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    FORMAT_FIELD_NUMBER: _ClassVar[int]
    CODEC_FIELD_NUMBER: _ClassVar[int]
    UNCOMPRESSED_SIZE_FIELD_NUMBER: _ClassVar[int]
    PUBLISH_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_NAME_FIELD_NUMBER: _ClassVar[int]
    LO_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    HI_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    DELIVER_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    SUSPECT_FIELD_NUMBER: _ClassVar[int]
    ISOLATION_MS_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    DELIVER_AT_MS_FIELD_NUMBER: _ClassVar[int]
    REDELIVERED_FIELD_NUMBER: _ClassVar[int]
    LOT_FIELD_NUMBER: _ClassVar[int]
    FOLLOWS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_MS_FIELD_NUMBER: _ClassVar[int]
    SPARSE_FIELD_NUMBER: _ClassVar[int]
    SAME_HANDLE_FIELD_NUMBER: _ClassVar[int]
    SAME_PRODUCER_FIELD_NUMBER: _ClassVar[int]
    base_offset: int
    count: int
    format: _common_pb2.PayloadFormat
    codec: _common_pb2.Codec
    uncompressed_size: int
    publish_time_ms: int
    producer_name: str
    lo_sequence: int
    hi_sequence: int
    deliver: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    attempt: int
    handle: bytes
    payload: bytes
    traceparent: str
    lease_ms: int
    suspect: bool
    isolation_ms: int
    priority: _containers.RepeatedScalarFieldContainer[int]
    ttl_ms: _containers.RepeatedScalarFieldContainer[int]
    deliver_at_ms: _containers.RepeatedScalarFieldContainer[int]
    redelivered: bool
    lot: int
    follows: _containers.RepeatedScalarFieldContainer[int]
    expires_in_ms: _containers.RepeatedScalarFieldContainer[int]
    sparse: bool
    same_handle: bool
    same_producer: bool
    def __init__(self, base_offset: _Optional[int] = ..., count: _Optional[int] = ..., format: _Optional[_Union[_common_pb2.PayloadFormat, str]] = ..., codec: _Optional[_Union[_common_pb2.Codec, str]] = ..., uncompressed_size: _Optional[int] = ..., publish_time_ms: _Optional[int] = ..., producer_name: _Optional[str] = ..., lo_sequence: _Optional[int] = ..., hi_sequence: _Optional[int] = ..., deliver: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., attempt: _Optional[int] = ..., handle: _Optional[bytes] = ..., payload: _Optional[bytes] = ..., traceparent: _Optional[str] = ..., lease_ms: _Optional[int] = ..., suspect: bool = ..., isolation_ms: _Optional[int] = ..., priority: _Optional[_Iterable[int]] = ..., ttl_ms: _Optional[_Iterable[int]] = ..., deliver_at_ms: _Optional[_Iterable[int]] = ..., redelivered: bool = ..., lot: _Optional[int] = ..., follows: _Optional[_Iterable[int]] = ..., expires_in_ms: _Optional[_Iterable[int]] = ..., sparse: bool = ..., same_handle: bool = ..., same_producer: bool = ...) -> None: ...

class Settled(_message.Message):
    __slots__ = ("token", "mark_delete_next")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    MARK_DELETE_NEXT_FIELD_NUMBER: _ClassVar[int]
    token: int
    mark_delete_next: int
    def __init__(self, token: _Optional[int] = ..., mark_delete_next: _Optional[int] = ...) -> None: ...

class SettleRefused(_message.Message):
    __slots__ = ("token", "reason", "message", "retry_safe")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    RETRY_SAFE_FIELD_NUMBER: _ClassVar[int]
    token: int
    reason: str
    message: str
    retry_safe: bool
    def __init__(self, token: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., retry_safe: bool = ...) -> None: ...

class ReaderAt(_message.Message):
    __slots__ = ("next_offset",)
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    next_offset: int
    def __init__(self, next_offset: _Optional[int] = ...) -> None: ...

class ConsumeReply(_message.Message):
    __slots__ = ("opened", "delivery", "settled", "settle_refused", "go_away", "pong", "assigned", "revoked", "reader_at", "roam", "stopped", "taken", "ready")
    OPENED_FIELD_NUMBER: _ClassVar[int]
    DELIVERY_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    SETTLE_REFUSED_FIELD_NUMBER: _ClassVar[int]
    GO_AWAY_FIELD_NUMBER: _ClassVar[int]
    PONG_FIELD_NUMBER: _ClassVar[int]
    ASSIGNED_FIELD_NUMBER: _ClassVar[int]
    REVOKED_FIELD_NUMBER: _ClassVar[int]
    READER_AT_FIELD_NUMBER: _ClassVar[int]
    ROAM_FIELD_NUMBER: _ClassVar[int]
    STOPPED_FIELD_NUMBER: _ClassVar[int]
    TAKEN_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    opened: ConsumeOpened
    delivery: Delivery
    settled: Settled
    settle_refused: SettleRefused
    go_away: _common_pb2.GoAway
    pong: _publisher_pb2.Ping
    assigned: Assigned
    revoked: Revoked
    reader_at: ReaderAt
    roam: Roam
    stopped: Stopped
    taken: Taken
    ready: Ready
    def __init__(self, opened: _Optional[_Union[ConsumeOpened, _Mapping]] = ..., delivery: _Optional[_Union[Delivery, _Mapping]] = ..., settled: _Optional[_Union[Settled, _Mapping]] = ..., settle_refused: _Optional[_Union[SettleRefused, _Mapping]] = ..., go_away: _Optional[_Union[_common_pb2.GoAway, _Mapping]] = ..., pong: _Optional[_Union[_publisher_pb2.Ping, _Mapping]] = ..., assigned: _Optional[_Union[Assigned, _Mapping]] = ..., revoked: _Optional[_Union[Revoked, _Mapping]] = ..., reader_at: _Optional[_Union[ReaderAt, _Mapping]] = ..., roam: _Optional[_Union[Roam, _Mapping]] = ..., stopped: _Optional[_Union[Stopped, _Mapping]] = ..., taken: _Optional[_Union[Taken, _Mapping]] = ..., ready: _Optional[_Union[Ready, _Mapping]] = ...) -> None: ...

class SettleRequest(_message.Message):
    __slots__ = ("topic", "segment", "subscription", "settle")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    SETTLE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    subscription: str
    settle: Settle
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., subscription: _Optional[str] = ..., settle: _Optional[_Union[Settle, _Mapping]] = ...) -> None: ...

class SettleResponse(_message.Message):
    __slots__ = ("settled",)
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    settled: Settled
    def __init__(self, settled: _Optional[_Union[Settled, _Mapping]] = ...) -> None: ...

class PullRequest(_message.Message):
    __slots__ = ("topic", "segment", "subscription", "consumer_name", "messages_max", "bytes_max", "wait_ms", "lease_ms", "expiry_counts")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_NAME_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_MAX_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRY_COUNTS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    subscription: str
    consumer_name: str
    messages_max: int
    bytes_max: int
    wait_ms: int
    lease_ms: int
    expiry_counts: bool
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., subscription: _Optional[str] = ..., consumer_name: _Optional[str] = ..., messages_max: _Optional[int] = ..., bytes_max: _Optional[int] = ..., wait_ms: _Optional[int] = ..., lease_ms: _Optional[int] = ..., expiry_counts: bool = ...) -> None: ...

class PullResponse(_message.Message):
    __slots__ = ("segment", "deliveries")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    segment: int
    deliveries: _containers.RepeatedCompositeFieldContainer[Delivery]
    def __init__(self, segment: _Optional[int] = ..., deliveries: _Optional[_Iterable[_Union[Delivery, _Mapping]]] = ...) -> None: ...

class SeekRequest(_message.Message):
    __slots__ = ("topic", "segment", "subscription", "to")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    TO_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    subscription: str
    to: ReadFrom
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., subscription: _Optional[str] = ..., to: _Optional[_Union[ReadFrom, _Mapping]] = ...) -> None: ...

class SeekResponse(_message.Message):
    __slots__ = ("segments",)
    class Place(_message.Message):
        __slots__ = ("segment", "mark_delete_next")
        SEGMENT_FIELD_NUMBER: _ClassVar[int]
        MARK_DELETE_NEXT_FIELD_NUMBER: _ClassVar[int]
        segment: int
        mark_delete_next: int
        def __init__(self, segment: _Optional[int] = ..., mark_delete_next: _Optional[int] = ...) -> None: ...
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    segments: _containers.RepeatedCompositeFieldContainer[SeekResponse.Place]
    def __init__(self, segments: _Optional[_Iterable[_Union[SeekResponse.Place, _Mapping]]] = ...) -> None: ...

class PeekRequest(_message.Message):
    __slots__ = ("topic", "segment", "messages_max", "stored_format", "locate")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    FROM_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_MAX_FIELD_NUMBER: _ClassVar[int]
    STORED_FORMAT_FIELD_NUMBER: _ClassVar[int]
    LOCATE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    messages_max: int
    stored_format: _common_pb2.PayloadFormat
    locate: Locate
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., messages_max: _Optional[int] = ..., stored_format: _Optional[_Union[_common_pb2.PayloadFormat, str]] = ..., locate: _Optional[_Union[Locate, _Mapping]] = ..., **kwargs) -> None: ...

class Locate(_message.Message):
    __slots__ = ("last", "compacted", "subscription")
    LAST_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    last: bool
    compacted: bool
    subscription: str
    def __init__(self, last: bool = ..., compacted: bool = ..., subscription: _Optional[str] = ...) -> None: ...

class Located(_message.Message):
    __slots__ = ("offset", "base_offset", "count", "is_batch")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    BASE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    IS_BATCH_FIELD_NUMBER: _ClassVar[int]
    offset: int
    base_offset: int
    count: int
    is_batch: bool
    def __init__(self, offset: _Optional[int] = ..., base_offset: _Optional[int] = ..., count: _Optional[int] = ..., is_batch: bool = ...) -> None: ...

class PeekResponse(_message.Message):
    __slots__ = ("deliveries", "first_offset", "next_offset", "stable_offset", "resume_offset", "located")
    DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    STABLE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    RESUME_OFFSET_FIELD_NUMBER: _ClassVar[int]
    LOCATED_FIELD_NUMBER: _ClassVar[int]
    deliveries: _containers.RepeatedCompositeFieldContainer[Delivery]
    first_offset: int
    next_offset: int
    stable_offset: int
    resume_offset: int
    located: Located
    def __init__(self, deliveries: _Optional[_Iterable[_Union[Delivery, _Mapping]]] = ..., first_offset: _Optional[int] = ..., next_offset: _Optional[int] = ..., stable_offset: _Optional[int] = ..., resume_offset: _Optional[int] = ..., located: _Optional[_Union[Located, _Mapping]] = ...) -> None: ...

class ExplainRequest(_message.Message):
    __slots__ = ("topic", "subscription", "segment")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    segment: int
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., segment: _Optional[int] = ...) -> None: ...

class ExplainResponse(_message.Message):
    __slots__ = ("segments",)
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    segments: _containers.RepeatedCompositeFieldContainer[SegmentExplained]
    def __init__(self, segments: _Optional[_Iterable[_Union[SegmentExplained, _Mapping]]] = ...) -> None: ...

class SegmentExplained(_message.Message):
    __slots__ = ("segment", "broker", "first_offset", "mark_delete_next", "next_offset", "held", "consumers", "settings", "summary", "evicted", "delays_ignored", "stable_offset", "filtered", "expired", "overflowed", "queue", "advice", "stuck")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    BROKER_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    MARK_DELETE_NEXT_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    EVICTED_FIELD_NUMBER: _ClassVar[int]
    DELAYS_IGNORED_FIELD_NUMBER: _ClassVar[int]
    STABLE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    FILTERED_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    OVERFLOWED_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    segment: int
    broker: str
    first_offset: int
    mark_delete_next: int
    next_offset: int
    held: _containers.RepeatedCompositeFieldContainer[Held]
    consumers: _containers.RepeatedCompositeFieldContainer[ConsumerState]
    settings: _common_pb2.SubscriptionSettings
    summary: str
    evicted: int
    delays_ignored: int
    stable_offset: int
    filtered: int
    expired: int
    overflowed: int
    queue: _common_pb2.QueueSettings
    advice: str
    stuck: StuckMessage
    def __init__(self, segment: _Optional[int] = ..., broker: _Optional[str] = ..., first_offset: _Optional[int] = ..., mark_delete_next: _Optional[int] = ..., next_offset: _Optional[int] = ..., held: _Optional[_Iterable[_Union[Held, _Mapping]]] = ..., consumers: _Optional[_Iterable[_Union[ConsumerState, _Mapping]]] = ..., settings: _Optional[_Union[_common_pb2.SubscriptionSettings, _Mapping]] = ..., summary: _Optional[str] = ..., evicted: _Optional[int] = ..., delays_ignored: _Optional[int] = ..., stable_offset: _Optional[int] = ..., filtered: _Optional[int] = ..., expired: _Optional[int] = ..., overflowed: _Optional[int] = ..., queue: _Optional[_Union[_common_pb2.QueueSettings, _Mapping]] = ..., advice: _Optional[str] = ..., stuck: _Optional[_Union[StuckMessage, _Mapping]] = ...) -> None: ...

class StuckMessage(_message.Message):
    __slots__ = ("segment", "offset", "cause", "key", "attempts", "last_error", "consumer", "held_ms", "stuck_ms", "messages_behind", "summary", "advice")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    HELD_MS_FIELD_NUMBER: _ClassVar[int]
    STUCK_MS_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_BEHIND_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    segment: int
    offset: int
    cause: StuckCause
    key: bytes
    attempts: int
    last_error: str
    consumer: str
    held_ms: int
    stuck_ms: int
    messages_behind: int
    summary: str
    advice: str
    def __init__(self, segment: _Optional[int] = ..., offset: _Optional[int] = ..., cause: _Optional[_Union[StuckCause, str]] = ..., key: _Optional[bytes] = ..., attempts: _Optional[int] = ..., last_error: _Optional[str] = ..., consumer: _Optional[str] = ..., held_ms: _Optional[int] = ..., stuck_ms: _Optional[int] = ..., messages_behind: _Optional[int] = ..., summary: _Optional[str] = ..., advice: _Optional[str] = ...) -> None: ...

class Held(_message.Message):
    __slots__ = ("by", "messages", "first_offset", "consumer", "until_ms", "txn", "principal", "blocker", "attempts", "last_error", "held_ms", "last_consumer")
    BY_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    UNTIL_MS_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    BLOCKER_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    LAST_ERROR_FIELD_NUMBER: _ClassVar[int]
    HELD_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_CONSUMER_FIELD_NUMBER: _ClassVar[int]
    by: HeldBy
    messages: int
    first_offset: int
    consumer: str
    until_ms: int
    txn: str
    principal: str
    blocker: Blocker
    attempts: int
    last_error: str
    held_ms: int
    last_consumer: str
    def __init__(self, by: _Optional[_Union[HeldBy, str]] = ..., messages: _Optional[int] = ..., first_offset: _Optional[int] = ..., consumer: _Optional[str] = ..., until_ms: _Optional[int] = ..., txn: _Optional[str] = ..., principal: _Optional[str] = ..., blocker: _Optional[_Union[Blocker, _Mapping]] = ..., attempts: _Optional[int] = ..., last_error: _Optional[str] = ..., held_ms: _Optional[int] = ..., last_consumer: _Optional[str] = ...) -> None: ...

class Blocker(_message.Message):
    __slots__ = ("segment", "offset")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    segment: int
    offset: int
    def __init__(self, segment: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class ConsumerState(_message.Message):
    __slots__ = ("name", "active", "connected", "credit_messages", "credit_bytes", "held_messages", "stalled_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ACTIVE_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    CREDIT_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    CREDIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    HELD_MESSAGES_FIELD_NUMBER: _ClassVar[int]
    STALLED_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    active: bool
    connected: bool
    credit_messages: int
    credit_bytes: int
    held_messages: int
    stalled_ms: int
    def __init__(self, name: _Optional[str] = ..., active: bool = ..., connected: bool = ..., credit_messages: _Optional[int] = ..., credit_bytes: _Optional[int] = ..., held_messages: _Optional[int] = ..., stalled_ms: _Optional[int] = ...) -> None: ...
