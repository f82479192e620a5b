from geminga.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class AccessMode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ACCESS_MODE_UNSPECIFIED: _ClassVar[AccessMode]
    ACCESS_MODE_SHARED: _ClassVar[AccessMode]
    ACCESS_MODE_EXCLUSIVE: _ClassVar[AccessMode]
    ACCESS_MODE_EXCLUSIVE_WITH_FENCING: _ClassVar[AccessMode]
    ACCESS_MODE_WAIT_FOR_EXCLUSIVE: _ClassVar[AccessMode]
ACCESS_MODE_UNSPECIFIED: AccessMode
ACCESS_MODE_SHARED: AccessMode
ACCESS_MODE_EXCLUSIVE: AccessMode
ACCESS_MODE_EXCLUSIVE_WITH_FENCING: AccessMode
ACCESS_MODE_WAIT_FOR_EXCLUSIVE: AccessMode

class Batch(_message.Message):
    __slots__ = ("prev_sequence", "lo_sequence", "hi_sequence", "format", "codec", "uncompressed_size", "index", "count", "payload", "traceparent", "expected_offset", "txn", "checkpoint", "layout_epoch")
    PREV_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LO_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    HI_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    FORMAT_FIELD_NUMBER: _ClassVar[int]
    CODEC_FIELD_NUMBER: _ClassVar[int]
    UNCOMPRESSED_SIZE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_OFFSET_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    prev_sequence: int
    lo_sequence: int
    hi_sequence: int
    format: _common_pb2.PayloadFormat
    codec: _common_pb2.Codec
    uncompressed_size: int
    index: _common_pb2.RecordIndex
    count: int
    payload: bytes
    traceparent: str
    expected_offset: int
    txn: str
    checkpoint: bytes
    layout_epoch: int
    def __init__(self, prev_sequence: _Optional[int] = ..., lo_sequence: _Optional[int] = ..., hi_sequence: _Optional[int] = ..., format: _Optional[_Union[_common_pb2.PayloadFormat, str]] = ..., codec: _Optional[_Union[_common_pb2.Codec, str]] = ..., uncompressed_size: _Optional[int] = ..., index: _Optional[_Union[_common_pb2.RecordIndex, _Mapping]] = ..., count: _Optional[int] = ..., payload: _Optional[bytes] = ..., traceparent: _Optional[str] = ..., expected_offset: _Optional[int] = ..., txn: _Optional[str] = ..., checkpoint: _Optional[bytes] = ..., layout_epoch: _Optional[int] = ...) -> None: ...

class PublishRequest(_message.Message):
    __slots__ = ("topic", "segment", "producer_name", "batch", "sequences_have_gaps")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_NAME_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    SEQUENCES_HAVE_GAPS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    producer_name: str
    batch: Batch
    sequences_have_gaps: bool
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., producer_name: _Optional[str] = ..., batch: _Optional[_Union[Batch, _Mapping]] = ..., sequences_have_gaps: bool = ...) -> None: ...

class PublishResponse(_message.Message):
    __slots__ = ("segment", "receipt")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    segment: int
    receipt: Receipt
    def __init__(self, segment: _Optional[int] = ..., receipt: _Optional[_Union[Receipt, _Mapping]] = ...) -> None: ...

class Receipt(_message.Message):
    __slots__ = ("hi_sequence", "base_offset", "count", "level", "epoch", "duplicate")
    HI_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    BASE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    hi_sequence: int
    base_offset: int
    count: int
    level: _common_pb2.DurabilityLevel
    epoch: int
    duplicate: bool
    def __init__(self, hi_sequence: _Optional[int] = ..., base_offset: _Optional[int] = ..., count: _Optional[int] = ..., level: _Optional[_Union[_common_pb2.DurabilityLevel, str]] = ..., epoch: _Optional[int] = ..., duplicate: bool = ...) -> None: ...

class OpenPublish(_message.Message):
    __slots__ = ("topic", "segment", "layout_epoch", "producer_name", "resume_token", "stream_number", "route", "access", "held_epoch", "heartbeat_ms", "feature_level", "topic_must_exist", "unique_name")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_NAME_FIELD_NUMBER: _ClassVar[int]
    RESUME_TOKEN_FIELD_NUMBER: _ClassVar[int]
    STREAM_NUMBER_FIELD_NUMBER: _ClassVar[int]
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    ACCESS_FIELD_NUMBER: _ClassVar[int]
    HELD_EPOCH_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_MS_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    TOPIC_MUST_EXIST_FIELD_NUMBER: _ClassVar[int]
    UNIQUE_NAME_FIELD_NUMBER: _ClassVar[int]
    topic: str
    segment: int
    layout_epoch: int
    producer_name: str
    resume_token: bytes
    stream_number: int
    route: _common_pb2.Route
    access: AccessMode
    held_epoch: int
    heartbeat_ms: int
    feature_level: int
    topic_must_exist: bool
    unique_name: str
    def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., layout_epoch: _Optional[int] = ..., producer_name: _Optional[str] = ..., resume_token: _Optional[bytes] = ..., stream_number: _Optional[int] = ..., route: _Optional[_Union[_common_pb2.Route, str]] = ..., access: _Optional[_Union[AccessMode, str]] = ..., held_epoch: _Optional[int] = ..., heartbeat_ms: _Optional[int] = ..., feature_level: _Optional[int] = ..., topic_must_exist: bool = ..., unique_name: _Optional[str] = ...) -> None: ...

class PublishFrame(_message.Message):
    __slots__ = ("open", "batch", "ping")
    OPEN_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    PING_FIELD_NUMBER: _ClassVar[int]
    open: OpenPublish
    batch: Batch
    ping: Ping
    def __init__(self, open: _Optional[_Union[OpenPublish, _Mapping]] = ..., batch: _Optional[_Union[Batch, _Mapping]] = ..., ping: _Optional[_Union[Ping, _Mapping]] = ...) -> None: ...

class Ping(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: int
    def __init__(self, token: _Optional[int] = ...) -> None: ...

class PublishOpened(_message.Message):
    __slots__ = ("producer_name", "resume_token", "producer_epoch", "last_persisted_sequence", "layout_epoch", "max_batch_bytes", "max_message_bytes", "granted_batches", "granted_bytes", "feature_level", "deduplicates", "checkpoint", "stream_number")
    PRODUCER_NAME_FIELD_NUMBER: _ClassVar[int]
    RESUME_TOKEN_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_EPOCH_FIELD_NUMBER: _ClassVar[int]
    LAST_PERSISTED_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    MAX_BATCH_BYTES_FIELD_NUMBER: _ClassVar[int]
    MAX_MESSAGE_BYTES_FIELD_NUMBER: _ClassVar[int]
    GRANTED_BATCHES_FIELD_NUMBER: _ClassVar[int]
    GRANTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    DEDUPLICATES_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    STREAM_NUMBER_FIELD_NUMBER: _ClassVar[int]
    producer_name: str
    resume_token: bytes
    producer_epoch: int
    last_persisted_sequence: int
    layout_epoch: int
    max_batch_bytes: int
    max_message_bytes: int
    granted_batches: int
    granted_bytes: int
    feature_level: int
    deduplicates: bool
    checkpoint: bytes
    stream_number: int
    def __init__(self, producer_name: _Optional[str] = ..., resume_token: _Optional[bytes] = ..., producer_epoch: _Optional[int] = ..., last_persisted_sequence: _Optional[int] = ..., layout_epoch: _Optional[int] = ..., max_batch_bytes: _Optional[int] = ..., max_message_bytes: _Optional[int] = ..., granted_batches: _Optional[int] = ..., granted_bytes: _Optional[int] = ..., feature_level: _Optional[int] = ..., deduplicates: bool = ..., checkpoint: _Optional[bytes] = ..., stream_number: _Optional[int] = ...) -> None: ...

class BatchRefused(_message.Message):
    __slots__ = ("hi_sequence", "reason", "message", "retry_safe", "pushed_sequence", "record")
    HI_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    RETRY_SAFE_FIELD_NUMBER: _ClassVar[int]
    PUSHED_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    hi_sequence: int
    reason: str
    message: str
    retry_safe: bool
    pushed_sequence: int
    record: int
    def __init__(self, hi_sequence: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., retry_safe: bool = ..., pushed_sequence: _Optional[int] = ..., record: _Optional[int] = ...) -> None: ...

class PublishCredit(_message.Message):
    __slots__ = ("granted_batches", "granted_bytes")
    GRANTED_BATCHES_FIELD_NUMBER: _ClassVar[int]
    GRANTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    granted_batches: int
    granted_bytes: int
    def __init__(self, granted_batches: _Optional[int] = ..., granted_bytes: _Optional[int] = ...) -> None: ...

class PublishReply(_message.Message):
    __slots__ = ("opened", "receipt", "refused", "credit", "go_away", "pong")
    OPENED_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    CREDIT_FIELD_NUMBER: _ClassVar[int]
    GO_AWAY_FIELD_NUMBER: _ClassVar[int]
    PONG_FIELD_NUMBER: _ClassVar[int]
    opened: PublishOpened
    receipt: Receipt
    refused: BatchRefused
    credit: PublishCredit
    go_away: _common_pb2.GoAway
    pong: Ping
    def __init__(self, opened: _Optional[_Union[PublishOpened, _Mapping]] = ..., receipt: _Optional[_Union[Receipt, _Mapping]] = ..., refused: _Optional[_Union[BatchRefused, _Mapping]] = ..., credit: _Optional[_Union[PublishCredit, _Mapping]] = ..., go_away: _Optional[_Union[_common_pb2.GoAway, _Mapping]] = ..., pong: _Optional[_Union[Ping, _Mapping]] = ...) -> None: ...
