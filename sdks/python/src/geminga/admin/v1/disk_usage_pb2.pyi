from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class KeeperKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    KEEPER_KIND_UNSPECIFIED: _ClassVar[KeeperKind]
    KEEPER_KIND_SUBSCRIPTION: _ClassVar[KeeperKind]
    KEEPER_KIND_DEAD_LETTERS: _ClassVar[KeeperKind]
    KEEPER_KIND_TRANSACTION: _ClassVar[KeeperKind]
    KEEPER_KIND_RESTORE: _ClassVar[KeeperKind]
    KEEPER_KIND_NO_RETENTION: _ClassVar[KeeperKind]
    KEEPER_KIND_RETENTION: _ClassVar[KeeperKind]
    KEEPER_KIND_COMPACTION: _ClassVar[KeeperKind]
    KEEPER_KIND_COMPACTED_VIEW: _ClassVar[KeeperKind]
    KEEPER_KIND_HALF_MESSAGES: _ClassVar[KeeperKind]
    KEEPER_KIND_OFFLOADED_COPY: _ClassVar[KeeperKind]
    KEEPER_KIND_PENDING_DELETION: _ClassVar[KeeperKind]
KEEPER_KIND_UNSPECIFIED: KeeperKind
KEEPER_KIND_SUBSCRIPTION: KeeperKind
KEEPER_KIND_DEAD_LETTERS: KeeperKind
KEEPER_KIND_TRANSACTION: KeeperKind
KEEPER_KIND_RESTORE: KeeperKind
KEEPER_KIND_NO_RETENTION: KeeperKind
KEEPER_KIND_RETENTION: KeeperKind
KEEPER_KIND_COMPACTION: KeeperKind
KEEPER_KIND_COMPACTED_VIEW: KeeperKind
KEEPER_KIND_HALF_MESSAGES: KeeperKind
KEEPER_KIND_OFFLOADED_COPY: KeeperKind
KEEPER_KIND_PENDING_DELETION: KeeperKind

class ListDiskUsageRequest(_message.Message):
    __slots__ = ("scope", "contains", "skip", "page_size", "by_object_bytes")
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    SKIP_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    BY_OBJECT_BYTES_FIELD_NUMBER: _ClassVar[int]
    scope: str
    contains: str
    skip: int
    page_size: int
    by_object_bytes: bool
    def __init__(self, scope: _Optional[str] = ..., contains: _Optional[str] = ..., skip: _Optional[int] = ..., page_size: _Optional[int] = ..., by_object_bytes: bool = ...) -> None: ...

class ListDiskUsageResponse(_message.Message):
    __slots__ = ("topics", "total", "tenants", "sum", "silent_brokers", "counted_at_ms")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    TENANTS_FIELD_NUMBER: _ClassVar[int]
    SUM_FIELD_NUMBER: _ClassVar[int]
    SILENT_BROKERS_FIELD_NUMBER: _ClassVar[int]
    COUNTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[DiskUsage]
    total: int
    tenants: _containers.RepeatedCompositeFieldContainer[DiskUsage]
    sum: DiskUsage
    silent_brokers: _containers.RepeatedScalarFieldContainer[str]
    counted_at_ms: int
    def __init__(self, topics: _Optional[_Iterable[_Union[DiskUsage, _Mapping]]] = ..., total: _Optional[int] = ..., tenants: _Optional[_Iterable[_Union[DiskUsage, _Mapping]]] = ..., sum: _Optional[_Union[DiskUsage, _Mapping]] = ..., silent_brokers: _Optional[_Iterable[str]] = ..., counted_at_ms: _Optional[int] = ...) -> None: ...

class DiskUsage(_message.Message):
    __slots__ = ("name", "bookie_bytes", "object_bytes", "keepers", "staged_bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    BOOKIE_BYTES_FIELD_NUMBER: _ClassVar[int]
    OBJECT_BYTES_FIELD_NUMBER: _ClassVar[int]
    KEEPERS_FIELD_NUMBER: _ClassVar[int]
    STAGED_BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    bookie_bytes: int
    object_bytes: int
    keepers: _containers.RepeatedCompositeFieldContainer[Keeper]
    staged_bytes: int
    def __init__(self, name: _Optional[str] = ..., bookie_bytes: _Optional[int] = ..., object_bytes: _Optional[int] = ..., keepers: _Optional[_Iterable[_Union[Keeper, _Mapping]]] = ..., staged_bytes: _Optional[int] = ...) -> None: ...

class Keeper(_message.Message):
    __slots__ = ("kind", "subscription", "bytes", "advice", "command")
    KIND_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    ADVICE_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    kind: KeeperKind
    subscription: str
    bytes: int
    advice: str
    command: str
    def __init__(self, kind: _Optional[_Union[KeeperKind, str]] = ..., subscription: _Optional[str] = ..., bytes: _Optional[int] = ..., advice: _Optional[str] = ..., command: _Optional[str] = ...) -> None: ...
