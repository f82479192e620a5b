from geminga.admin.v1 import admin_pb2 as _admin_pb2
from geminga.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CheckResult(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CHECK_RESULT_UNSPECIFIED: _ClassVar[CheckResult]
    CHECK_RESULT_FAILED: _ClassVar[CheckResult]
    CHECK_RESULT_NOT_CHECKED: _ClassVar[CheckResult]
    CHECK_RESULT_PASSED: _ClassVar[CheckResult]
CHECK_RESULT_UNSPECIFIED: CheckResult
CHECK_RESULT_FAILED: CheckResult
CHECK_RESULT_NOT_CHECKED: CheckResult
CHECK_RESULT_PASSED: CheckResult

class DiagnoseRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DiagnoseResponse(_message.Message):
    __slots__ = ("checks", "facts", "problems")
    CHECKS_FIELD_NUMBER: _ClassVar[int]
    FACTS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    checks: _containers.RepeatedCompositeFieldContainer[ChecklistItem]
    facts: ClusterFacts
    problems: _containers.RepeatedCompositeFieldContainer[Problem]
    def __init__(self, checks: _Optional[_Iterable[_Union[ChecklistItem, _Mapping]]] = ..., facts: _Optional[_Union[ClusterFacts, _Mapping]] = ..., problems: _Optional[_Iterable[_Union[Problem, _Mapping]]] = ...) -> None: ...

class Problem(_message.Message):
    __slots__ = ("name", "summary", "fix")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SUMMARY_FIELD_NUMBER: _ClassVar[int]
    FIX_FIELD_NUMBER: _ClassVar[int]
    name: str
    summary: str
    fix: str
    def __init__(self, name: _Optional[str] = ..., summary: _Optional[str] = ..., fix: _Optional[str] = ...) -> None: ...

class ChecklistItem(_message.Message):
    __slots__ = ("name", "requirement", "result", "findings", "fix")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REQUIREMENT_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    FINDINGS_FIELD_NUMBER: _ClassVar[int]
    FIX_FIELD_NUMBER: _ClassVar[int]
    name: str
    requirement: str
    result: CheckResult
    findings: _containers.RepeatedScalarFieldContainer[str]
    fix: str
    def __init__(self, name: _Optional[str] = ..., requirement: _Optional[str] = ..., result: _Optional[_Union[CheckResult, str]] = ..., findings: _Optional[_Iterable[str]] = ..., fix: _Optional[str] = ...) -> None: ...

class ClusterFacts(_message.Message):
    __slots__ = ("at_ms", "cluster", "brokers", "setups", "bookies", "policies", "etcd_members")
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    BROKERS_FIELD_NUMBER: _ClassVar[int]
    SETUPS_FIELD_NUMBER: _ClassVar[int]
    BOOKIES_FIELD_NUMBER: _ClassVar[int]
    POLICIES_FIELD_NUMBER: _ClassVar[int]
    ETCD_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    at_ms: int
    cluster: _admin_pb2.Cluster
    brokers: _containers.RepeatedCompositeFieldContainer[_admin_pb2.Broker]
    setups: _containers.RepeatedCompositeFieldContainer[BrokerSetup]
    bookies: _containers.RepeatedCompositeFieldContainer[_admin_pb2.Bookie]
    policies: _common_pb2.Policies
    etcd_members: int
    def __init__(self, at_ms: _Optional[int] = ..., cluster: _Optional[_Union[_admin_pb2.Cluster, _Mapping]] = ..., brokers: _Optional[_Iterable[_Union[_admin_pb2.Broker, _Mapping]]] = ..., setups: _Optional[_Iterable[_Union[BrokerSetup, _Mapping]]] = ..., bookies: _Optional[_Iterable[_Union[_admin_pb2.Bookie, _Mapping]]] = ..., policies: _Optional[_Union[_common_pb2.Policies, _Mapping]] = ..., etcd_members: _Optional[int] = ...) -> None: ...

class BrokerSetup(_message.Message):
    __slots__ = ("id", "platform", "is_debug_build", "protocols", "auth_mode", "clients_need_tls", "nodes_need_tls", "certificate_expires_at_ms", "writes_backups", "open_files_max", "peers_watched", "clock_ms", "clock_skew_ms", "memory_limit_bytes", "resident_bytes")
    ID_FIELD_NUMBER: _ClassVar[int]
    PLATFORM_FIELD_NUMBER: _ClassVar[int]
    IS_DEBUG_BUILD_FIELD_NUMBER: _ClassVar[int]
    PROTOCOLS_FIELD_NUMBER: _ClassVar[int]
    AUTH_MODE_FIELD_NUMBER: _ClassVar[int]
    CLIENTS_NEED_TLS_FIELD_NUMBER: _ClassVar[int]
    NODES_NEED_TLS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    WRITES_BACKUPS_FIELD_NUMBER: _ClassVar[int]
    OPEN_FILES_MAX_FIELD_NUMBER: _ClassVar[int]
    PEERS_WATCHED_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_SKEW_MS_FIELD_NUMBER: _ClassVar[int]
    MEMORY_LIMIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    RESIDENT_BYTES_FIELD_NUMBER: _ClassVar[int]
    id: str
    platform: str
    is_debug_build: bool
    protocols: _containers.RepeatedScalarFieldContainer[str]
    auth_mode: str
    clients_need_tls: bool
    nodes_need_tls: bool
    certificate_expires_at_ms: int
    writes_backups: bool
    open_files_max: int
    peers_watched: int
    clock_ms: int
    clock_skew_ms: int
    memory_limit_bytes: int
    resident_bytes: int
    def __init__(self, id: _Optional[str] = ..., platform: _Optional[str] = ..., is_debug_build: bool = ..., protocols: _Optional[_Iterable[str]] = ..., auth_mode: _Optional[str] = ..., clients_need_tls: bool = ..., nodes_need_tls: bool = ..., certificate_expires_at_ms: _Optional[int] = ..., writes_backups: bool = ..., open_files_max: _Optional[int] = ..., peers_watched: _Optional[int] = ..., clock_ms: _Optional[int] = ..., clock_skew_ms: _Optional[int] = ..., memory_limit_bytes: _Optional[int] = ..., resident_bytes: _Optional[int] = ...) -> None: ...
