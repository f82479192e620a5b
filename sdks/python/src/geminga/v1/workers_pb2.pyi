from geminga.v1 import common_pb2 as _common_pb2
from geminga.v1 import messages_pb2 as _messages_pb2
from geminga.v1 import publisher_pb2 as _publisher_pb2
from geminga.v1 import subscriber_pb2 as _subscriber_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class WorkFrame(_message.Message):
    __slots__ = ("open", "flow", "leave")
    OPEN_FIELD_NUMBER: _ClassVar[int]
    FLOW_FIELD_NUMBER: _ClassVar[int]
    LEAVE_FIELD_NUMBER: _ClassVar[int]
    open: OpenWork
    flow: Flow
    leave: _subscriber_pb2.Leave
    def __init__(self, open: _Optional[_Union[OpenWork, _Mapping]] = ..., flow: _Optional[_Union[Flow, _Mapping]] = ..., leave: _Optional[_Union[_subscriber_pb2.Leave, _Mapping]] = ...) -> None: ...

class OpenWork(_message.Message):
    __slots__ = ("topic", "subscription", "consumer_name", "create_at", "settings", "queue", "temporary", "create_topic", "instance", "stream_number", "held", "serial", "processing_ms_max", "decodes_batches", "overdue_handlers", "short_deliveries")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_NAME_FIELD_NUMBER: _ClassVar[int]
    CREATE_AT_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    TEMPORARY_FIELD_NUMBER: _ClassVar[int]
    CREATE_TOPIC_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_FIELD_NUMBER: _ClassVar[int]
    STREAM_NUMBER_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    PROCESSING_MS_MAX_FIELD_NUMBER: _ClassVar[int]
    DECODES_BATCHES_FIELD_NUMBER: _ClassVar[int]
    OVERDUE_HANDLERS_FIELD_NUMBER: _ClassVar[int]
    SHORT_DELIVERIES_FIELD_NUMBER: _ClassVar[int]
    topic: str
    subscription: str
    consumer_name: str
    create_at: _subscriber_pb2.SubscriptionStart
    settings: _common_pb2.SubscriptionSettings
    queue: _common_pb2.QueueSettings
    temporary: bool
    create_topic: bool
    instance: int
    stream_number: int
    held: _containers.RepeatedCompositeFieldContainer[HeldJobs]
    serial: bool
    processing_ms_max: int
    decodes_batches: bool
    overdue_handlers: int
    short_deliveries: bool
    def __init__(self, topic: _Optional[str] = ..., subscription: _Optional[str] = ..., consumer_name: _Optional[str] = ..., create_at: _Optional[_Union[_subscriber_pb2.SubscriptionStart, str]] = ..., settings: _Optional[_Union[_common_pb2.SubscriptionSettings, _Mapping]] = ..., queue: _Optional[_Union[_common_pb2.QueueSettings, _Mapping]] = ..., temporary: bool = ..., create_topic: bool = ..., instance: _Optional[int] = ..., stream_number: _Optional[int] = ..., held: _Optional[_Iterable[_Union[HeldJobs, _Mapping]]] = ..., serial: bool = ..., processing_ms_max: _Optional[int] = ..., decodes_batches: bool = ..., overdue_handlers: _Optional[int] = ..., short_deliveries: bool = ...) -> None: ...

class HeldJobs(_message.Message):
    __slots__ = ("segment", "handle", "ranges")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    HANDLE_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    segment: int
    handle: bytes
    ranges: _containers.RepeatedCompositeFieldContainer[_subscriber_pb2.OffsetRange]
    def __init__(self, segment: _Optional[int] = ..., handle: _Optional[bytes] = ..., ranges: _Optional[_Iterable[_Union[_subscriber_pb2.OffsetRange, _Mapping]]] = ...) -> None: ...

class Flow(_message.Message):
    __slots__ = ("free", "started", "returned", "clock_ms", "settles", "flush", "batch", "stopping", "overdue_handlers")
    FREE_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    RETURNED_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    SETTLES_FIELD_NUMBER: _ClassVar[int]
    FLUSH_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    STOPPING_FIELD_NUMBER: _ClassVar[int]
    OVERDUE_HANDLERS_FIELD_NUMBER: _ClassVar[int]
    free: int
    started: _containers.RepeatedCompositeFieldContainer[_subscriber_pb2.OffsetRange]
    returned: _containers.RepeatedCompositeFieldContainer[_subscriber_pb2.OffsetRange]
    clock_ms: int
    settles: _containers.RepeatedCompositeFieldContainer[SegmentSettle]
    flush: bool
    batch: bool
    stopping: bool
    overdue_handlers: int
    def __init__(self, free: _Optional[int] = ..., started: _Optional[_Iterable[_Union[_subscriber_pb2.OffsetRange, _Mapping]]] = ..., returned: _Optional[_Iterable[_Union[_subscriber_pb2.OffsetRange, _Mapping]]] = ..., clock_ms: _Optional[int] = ..., settles: _Optional[_Iterable[_Union[SegmentSettle, _Mapping]]] = ..., flush: bool = ..., batch: bool = ..., stopping: bool = ..., overdue_handlers: _Optional[int] = ...) -> None: ...

class SegmentSettle(_message.Message):
    __slots__ = ("segment", "settle")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    SETTLE_FIELD_NUMBER: _ClassVar[int]
    segment: int
    settle: _subscriber_pb2.Settle
    def __init__(self, segment: _Optional[int] = ..., settle: _Optional[_Union[_subscriber_pb2.Settle, _Mapping]] = ...) -> None: ...

class WorkReply(_message.Message):
    __slots__ = ("opened", "jobs", "outcomes", "revoked", "assigned", "go_away", "ping")
    OPENED_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    REVOKED_FIELD_NUMBER: _ClassVar[int]
    ASSIGNED_FIELD_NUMBER: _ClassVar[int]
    GO_AWAY_FIELD_NUMBER: _ClassVar[int]
    PING_FIELD_NUMBER: _ClassVar[int]
    opened: WorkOpened
    jobs: Jobs
    outcomes: SettleOutcomes
    revoked: HeldJobs
    assigned: SegmentAssigned
    go_away: _common_pb2.GoAway
    ping: _publisher_pb2.Ping
    def __init__(self, opened: _Optional[_Union[WorkOpened, _Mapping]] = ..., jobs: _Optional[_Union[Jobs, _Mapping]] = ..., outcomes: _Optional[_Union[SettleOutcomes, _Mapping]] = ..., revoked: _Optional[_Union[HeldJobs, _Mapping]] = ..., assigned: _Optional[_Union[SegmentAssigned, _Mapping]] = ..., go_away: _Optional[_Union[_common_pb2.GoAway, _Mapping]] = ..., ping: _Optional[_Union[_publisher_pb2.Ping, _Mapping]] = ...) -> None: ...

class WorkOpened(_message.Message):
    __slots__ = ("settings", "queue", "warning")
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    settings: _common_pb2.SubscriptionSettings
    queue: _common_pb2.QueueSettings
    warning: str
    def __init__(self, settings: _Optional[_Union[_common_pb2.SubscriptionSettings, _Mapping]] = ..., queue: _Optional[_Union[_common_pb2.QueueSettings, _Mapping]] = ..., warning: _Optional[str] = ...) -> None: ...

class Jobs(_message.Message):
    __slots__ = ("runs", "wait_ms", "ends_batch", "flows_applied")
    RUNS_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    ENDS_BATCH_FIELD_NUMBER: _ClassVar[int]
    FLOWS_APPLIED_FIELD_NUMBER: _ClassVar[int]
    runs: _containers.RepeatedCompositeFieldContainer[JobRun]
    wait_ms: int
    ends_batch: bool
    flows_applied: int
    def __init__(self, runs: _Optional[_Iterable[_Union[JobRun, _Mapping]]] = ..., wait_ms: _Optional[int] = ..., ends_batch: bool = ..., flows_applied: _Optional[int] = ...) -> None: ...

class JobRun(_message.Message):
    __slots__ = ("first_number", "segment", "delivery", "messages", "after", "expires_at_ms")
    FIRST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    DELIVERY_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    first_number: int
    segment: int
    delivery: _subscriber_pb2.Delivery
    messages: _containers.RepeatedCompositeFieldContainer[_messages_pb2.Message]
    after: _containers.RepeatedScalarFieldContainer[int]
    expires_at_ms: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, first_number: _Optional[int] = ..., segment: _Optional[int] = ..., delivery: _Optional[_Union[_subscriber_pb2.Delivery, _Mapping]] = ..., messages: _Optional[_Iterable[_Union[_messages_pb2.Message, _Mapping]]] = ..., after: _Optional[_Iterable[int]] = ..., expires_at_ms: _Optional[_Iterable[int]] = ...) -> None: ...

class SettleOutcomes(_message.Message):
    __slots__ = ("settled", "refused")
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    settled: _containers.RepeatedCompositeFieldContainer[_subscriber_pb2.Settled]
    refused: _containers.RepeatedCompositeFieldContainer[_subscriber_pb2.SettleRefused]
    def __init__(self, settled: _Optional[_Iterable[_Union[_subscriber_pb2.Settled, _Mapping]]] = ..., refused: _Optional[_Iterable[_Union[_subscriber_pb2.SettleRefused, _Mapping]]] = ...) -> None: ...

class SegmentAssigned(_message.Message):
    __slots__ = ("segment", "active")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    ACTIVE_FIELD_NUMBER: _ClassVar[int]
    segment: int
    active: bool
    def __init__(self, segment: _Optional[int] = ..., active: bool = ...) -> None: ...
