from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MirrorState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MIRROR_STATE_UNSPECIFIED: _ClassVar[MirrorState]
    MIRROR_STATE_COPYING: _ClassVar[MirrorState]
    MIRROR_STATE_FAILING: _ClassVar[MirrorState]
    MIRROR_STATE_DIVERGED: _ClassVar[MirrorState]
    MIRROR_STATE_PROMOTED: _ClassVar[MirrorState]
    MIRROR_STATE_WRITABLE: _ClassVar[MirrorState]
    MIRROR_STATE_SWITCHING: _ClassVar[MirrorState]
    MIRROR_STATE_FORCED: _ClassVar[MirrorState]
    MIRROR_STATE_NEEDS_FAIL_BACK: _ClassVar[MirrorState]
    MIRROR_STATE_FAILING_BACK: _ClassVar[MirrorState]
MIRROR_STATE_UNSPECIFIED: MirrorState
MIRROR_STATE_COPYING: MirrorState
MIRROR_STATE_FAILING: MirrorState
MIRROR_STATE_DIVERGED: MirrorState
MIRROR_STATE_PROMOTED: MirrorState
MIRROR_STATE_WRITABLE: MirrorState
MIRROR_STATE_SWITCHING: MirrorState
MIRROR_STATE_FORCED: MirrorState
MIRROR_STATE_NEEDS_FAIL_BACK: MirrorState
MIRROR_STATE_FAILING_BACK: MirrorState

class MirrorSpec(_message.Message):
    __slots__ = ("kafka", "geminga", "bytes_per_second")
    KAFKA_FIELD_NUMBER: _ClassVar[int]
    GEMINGA_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    kafka: KafkaSource
    geminga: GemingaSource
    bytes_per_second: int
    def __init__(self, kafka: _Optional[_Union[KafkaSource, _Mapping]] = ..., geminga: _Optional[_Union[GemingaSource, _Mapping]] = ..., bytes_per_second: _Optional[int] = ...) -> None: ...

class GemingaSource(_message.Message):
    __slots__ = ("urls", "namespaces", "ca_pem", "hold_ms", "round_ms")
    URLS_FIELD_NUMBER: _ClassVar[int]
    NAMESPACES_FIELD_NUMBER: _ClassVar[int]
    CA_PEM_FIELD_NUMBER: _ClassVar[int]
    HOLD_MS_FIELD_NUMBER: _ClassVar[int]
    ROUND_MS_FIELD_NUMBER: _ClassVar[int]
    urls: _containers.RepeatedScalarFieldContainer[str]
    namespaces: _containers.RepeatedScalarFieldContainer[str]
    ca_pem: str
    hold_ms: int
    round_ms: int
    def __init__(self, urls: _Optional[_Iterable[str]] = ..., namespaces: _Optional[_Iterable[str]] = ..., ca_pem: _Optional[str] = ..., hold_ms: _Optional[int] = ..., round_ms: _Optional[int] = ...) -> None: ...

class KafkaSource(_message.Message):
    __slots__ = ("bootstrap_servers", "namespace", "topics", "exclude_topics", "tls", "ca_pem", "sasl_mechanism", "schema_registry_url", "skip_acls")
    BOOTSTRAP_SERVERS_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    EXCLUDE_TOPICS_FIELD_NUMBER: _ClassVar[int]
    TLS_FIELD_NUMBER: _ClassVar[int]
    CA_PEM_FIELD_NUMBER: _ClassVar[int]
    SASL_MECHANISM_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_REGISTRY_URL_FIELD_NUMBER: _ClassVar[int]
    SKIP_ACLS_FIELD_NUMBER: _ClassVar[int]
    bootstrap_servers: _containers.RepeatedScalarFieldContainer[str]
    namespace: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    exclude_topics: _containers.RepeatedScalarFieldContainer[str]
    tls: bool
    ca_pem: str
    sasl_mechanism: str
    schema_registry_url: str
    skip_acls: bool
    def __init__(self, bootstrap_servers: _Optional[_Iterable[str]] = ..., namespace: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., exclude_topics: _Optional[_Iterable[str]] = ..., tls: bool = ..., ca_pem: _Optional[str] = ..., sasl_mechanism: _Optional[str] = ..., schema_registry_url: _Optional[str] = ..., skip_acls: bool = ...) -> None: ...

class MirrorCredentials(_message.Message):
    __slots__ = ("username", "password", "certificate_pem", "key_pem", "schema_registry_username", "schema_registry_password", "token")
    USERNAME_FIELD_NUMBER: _ClassVar[int]
    PASSWORD_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_PEM_FIELD_NUMBER: _ClassVar[int]
    KEY_PEM_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_REGISTRY_USERNAME_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_REGISTRY_PASSWORD_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    username: str
    password: str
    certificate_pem: str
    key_pem: str
    schema_registry_username: str
    schema_registry_password: str
    token: str
    def __init__(self, username: _Optional[str] = ..., password: _Optional[str] = ..., certificate_pem: _Optional[str] = ..., key_pem: _Optional[str] = ..., schema_registry_username: _Optional[str] = ..., schema_registry_password: _Optional[str] = ..., token: _Optional[str] = ...) -> None: ...

class Mirror(_message.Message):
    __slots__ = ("name", "spec", "state", "error", "created_at_ms", "source_cluster_id", "lag_ms", "lag_offsets", "standby_topics", "promoted_topics", "problems", "topics", "groups", "waiting_for")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    SOURCE_CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    LAG_MS_FIELD_NUMBER: _ClassVar[int]
    LAG_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    STANDBY_TOPICS_FIELD_NUMBER: _ClassVar[int]
    PROMOTED_TOPICS_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FOR_FIELD_NUMBER: _ClassVar[int]
    name: str
    spec: MirrorSpec
    state: MirrorState
    error: str
    created_at_ms: int
    source_cluster_id: str
    lag_ms: int
    lag_offsets: int
    standby_topics: int
    promoted_topics: int
    problems: _containers.RepeatedCompositeFieldContainer[MirrorProblem]
    topics: _containers.RepeatedCompositeFieldContainer[MirrorTopic]
    groups: _containers.RepeatedCompositeFieldContainer[MirrorGroup]
    waiting_for: str
    def __init__(self, name: _Optional[str] = ..., spec: _Optional[_Union[MirrorSpec, _Mapping]] = ..., state: _Optional[_Union[MirrorState, str]] = ..., error: _Optional[str] = ..., created_at_ms: _Optional[int] = ..., source_cluster_id: _Optional[str] = ..., lag_ms: _Optional[int] = ..., lag_offsets: _Optional[int] = ..., standby_topics: _Optional[int] = ..., promoted_topics: _Optional[int] = ..., problems: _Optional[_Iterable[_Union[MirrorProblem, _Mapping]]] = ..., topics: _Optional[_Iterable[_Union[MirrorTopic, _Mapping]]] = ..., groups: _Optional[_Iterable[_Union[MirrorGroup, _Mapping]]] = ..., waiting_for: _Optional[str] = ...) -> None: ...

class MirrorTopic(_message.Message):
    __slots__ = ("name", "state", "error", "partitions", "lag_offsets", "promoted_at_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    LAG_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    PROMOTED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    state: MirrorState
    error: str
    partitions: _containers.RepeatedCompositeFieldContainer[MirrorPartition]
    lag_offsets: int
    promoted_at_ms: int
    def __init__(self, name: _Optional[str] = ..., state: _Optional[_Union[MirrorState, str]] = ..., error: _Optional[str] = ..., partitions: _Optional[_Iterable[_Union[MirrorPartition, _Mapping]]] = ..., lag_offsets: _Optional[int] = ..., promoted_at_ms: _Optional[int] = ...) -> None: ...

class MirrorPartition(_message.Message):
    __slots__ = ("partition", "end", "source_end")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    SOURCE_END_FIELD_NUMBER: _ClassVar[int]
    partition: int
    end: int
    source_end: int
    def __init__(self, partition: _Optional[int] = ..., end: _Optional[int] = ..., source_end: _Optional[int] = ...) -> None: ...

class MirrorGroup(_message.Message):
    __slots__ = ("name", "released_at_ms", "active")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RELEASED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    ACTIVE_FIELD_NUMBER: _ClassVar[int]
    name: str
    released_at_ms: int
    active: bool
    def __init__(self, name: _Optional[str] = ..., released_at_ms: _Optional[int] = ..., active: bool = ...) -> None: ...

class MirrorProblem(_message.Message):
    __slots__ = ("kind", "name", "message", "blocking")
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    BLOCKING_FIELD_NUMBER: _ClassVar[int]
    kind: str
    name: str
    message: str
    blocking: bool
    def __init__(self, kind: _Optional[str] = ..., name: _Optional[str] = ..., message: _Optional[str] = ..., blocking: bool = ...) -> None: ...

class CreateMirrorRequest(_message.Message):
    __slots__ = ("name", "spec", "credentials")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    CREDENTIALS_FIELD_NUMBER: _ClassVar[int]
    name: str
    spec: MirrorSpec
    credentials: MirrorCredentials
    def __init__(self, name: _Optional[str] = ..., spec: _Optional[_Union[MirrorSpec, _Mapping]] = ..., credentials: _Optional[_Union[MirrorCredentials, _Mapping]] = ...) -> None: ...

class UpdateMirrorRequest(_message.Message):
    __slots__ = ("name", "spec", "credentials")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    CREDENTIALS_FIELD_NUMBER: _ClassVar[int]
    name: str
    spec: MirrorSpec
    credentials: MirrorCredentials
    def __init__(self, name: _Optional[str] = ..., spec: _Optional[_Union[MirrorSpec, _Mapping]] = ..., credentials: _Optional[_Union[MirrorCredentials, _Mapping]] = ...) -> None: ...

class CheckMirrorRequest(_message.Message):
    __slots__ = ("name", "spec", "credentials")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    CREDENTIALS_FIELD_NUMBER: _ClassVar[int]
    name: str
    spec: MirrorSpec
    credentials: MirrorCredentials
    def __init__(self, name: _Optional[str] = ..., spec: _Optional[_Union[MirrorSpec, _Mapping]] = ..., credentials: _Optional[_Union[MirrorCredentials, _Mapping]] = ...) -> None: ...

class CheckMirrorResponse(_message.Message):
    __slots__ = ("problems", "source_cluster_id", "topics", "partitions", "groups", "acls", "schema_versions")
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    SOURCE_CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    ACLS_FIELD_NUMBER: _ClassVar[int]
    SCHEMA_VERSIONS_FIELD_NUMBER: _ClassVar[int]
    problems: _containers.RepeatedCompositeFieldContainer[MirrorProblem]
    source_cluster_id: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    partitions: int
    groups: _containers.RepeatedScalarFieldContainer[str]
    acls: int
    schema_versions: int
    def __init__(self, problems: _Optional[_Iterable[_Union[MirrorProblem, _Mapping]]] = ..., source_cluster_id: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., partitions: _Optional[int] = ..., groups: _Optional[_Iterable[str]] = ..., acls: _Optional[int] = ..., schema_versions: _Optional[int] = ...) -> None: ...

class DescribeMirrorRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class ListMirrorsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListMirrorsResponse(_message.Message):
    __slots__ = ("mirrors",)
    MIRRORS_FIELD_NUMBER: _ClassVar[int]
    mirrors: _containers.RepeatedCompositeFieldContainer[Mirror]
    def __init__(self, mirrors: _Optional[_Iterable[_Union[Mirror, _Mapping]]] = ...) -> None: ...

class ReleaseGroupRequest(_message.Message):
    __slots__ = ("name", "group")
    NAME_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    name: str
    group: str
    def __init__(self, name: _Optional[str] = ..., group: _Optional[str] = ...) -> None: ...

class ReleaseGroupResponse(_message.Message):
    __slots__ = ("offsets", "released_at_ms")
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    RELEASED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    offsets: _containers.RepeatedCompositeFieldContainer[ReleasedOffset]
    released_at_ms: int
    def __init__(self, offsets: _Optional[_Iterable[_Union[ReleasedOffset, _Mapping]]] = ..., released_at_ms: _Optional[int] = ...) -> None: ...

class ReleasedOffset(_message.Message):
    __slots__ = ("topic", "partition", "offset")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    offset: int
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class PromoteMirrorRequest(_message.Message):
    __slots__ = ("name", "topics", "force", "validate_only", "quiet_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    QUIET_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    force: bool
    validate_only: bool
    quiet_ms: int
    def __init__(self, name: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., force: bool = ..., validate_only: bool = ..., quiet_ms: _Optional[int] = ...) -> None: ...

class PromoteMirrorResponse(_message.Message):
    __slots__ = ("topics", "obstacles", "lag_ms", "warnings")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    OBSTACLES_FIELD_NUMBER: _ClassVar[int]
    LAG_MS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[PromotedTopic]
    obstacles: _containers.RepeatedScalarFieldContainer[str]
    lag_ms: int
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, topics: _Optional[_Iterable[_Union[PromotedTopic, _Mapping]]] = ..., obstacles: _Optional[_Iterable[str]] = ..., lag_ms: _Optional[int] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class PromotedTopic(_message.Message):
    __slots__ = ("name", "partitions", "expiring_offsets")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    EXPIRING_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    name: str
    partitions: _containers.RepeatedCompositeFieldContainer[MirrorPartition]
    expiring_offsets: int
    def __init__(self, name: _Optional[str] = ..., partitions: _Optional[_Iterable[_Union[MirrorPartition, _Mapping]]] = ..., expiring_offsets: _Optional[int] = ...) -> None: ...

class SwitchMirrorRequest(_message.Message):
    __slots__ = ("name", "abort_transactions", "cancel", "only_wait")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ABORT_TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    ONLY_WAIT_FIELD_NUMBER: _ClassVar[int]
    name: str
    abort_transactions: bool
    cancel: bool
    only_wait: bool
    def __init__(self, name: _Optional[str] = ..., abort_transactions: bool = ..., cancel: bool = ..., only_wait: bool = ...) -> None: ...

class SwitchMirrorResponse(_message.Message):
    __slots__ = ("done", "waiting_for", "pause_ms", "warnings")
    DONE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FOR_FIELD_NUMBER: _ClassVar[int]
    PAUSE_MS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    done: bool
    waiting_for: str
    pause_ms: int
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, done: bool = ..., waiting_for: _Optional[str] = ..., pause_ms: _Optional[int] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class FailBackMirrorRequest(_message.Message):
    __slots__ = ("name", "validate_only", "only_wait")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALIDATE_ONLY_FIELD_NUMBER: _ClassVar[int]
    ONLY_WAIT_FIELD_NUMBER: _ClassVar[int]
    name: str
    validate_only: bool
    only_wait: bool
    def __init__(self, name: _Optional[str] = ..., validate_only: bool = ..., only_wait: bool = ...) -> None: ...

class FailBackMirrorResponse(_message.Message):
    __slots__ = ("done", "waiting_for", "tails", "deleted_topics", "recopied_topics")
    DONE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FOR_FIELD_NUMBER: _ClassVar[int]
    TAILS_FIELD_NUMBER: _ClassVar[int]
    DELETED_TOPICS_FIELD_NUMBER: _ClassVar[int]
    RECOPIED_TOPICS_FIELD_NUMBER: _ClassVar[int]
    done: bool
    waiting_for: str
    tails: _containers.RepeatedCompositeFieldContainer[TailTopic]
    deleted_topics: _containers.RepeatedScalarFieldContainer[str]
    recopied_topics: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, done: bool = ..., waiting_for: _Optional[str] = ..., tails: _Optional[_Iterable[_Union[TailTopic, _Mapping]]] = ..., deleted_topics: _Optional[_Iterable[str]] = ..., recopied_topics: _Optional[_Iterable[str]] = ...) -> None: ...

class TailTopic(_message.Message):
    __slots__ = ("topic", "saved_in", "messages", "republished")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SAVED_IN_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    REPUBLISHED_FIELD_NUMBER: _ClassVar[int]
    topic: str
    saved_in: str
    messages: int
    republished: int
    def __init__(self, topic: _Optional[str] = ..., saved_in: _Optional[str] = ..., messages: _Optional[int] = ..., republished: _Optional[int] = ...) -> None: ...

class MirrorTailRequest(_message.Message):
    __slots__ = ("name", "topics", "republish")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    REPUBLISH_FIELD_NUMBER: _ClassVar[int]
    name: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    republish: bool
    def __init__(self, name: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., republish: bool = ...) -> None: ...

class MirrorTailResponse(_message.Message):
    __slots__ = ("tails", "done")
    TAILS_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    tails: _containers.RepeatedCompositeFieldContainer[TailTopic]
    done: bool
    def __init__(self, tails: _Optional[_Iterable[_Union[TailTopic, _Mapping]]] = ..., done: bool = ...) -> None: ...

class DeleteMirrorRequest(_message.Message):
    __slots__ = ("name", "delete_standby_topics")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DELETE_STANDBY_TOPICS_FIELD_NUMBER: _ClassVar[int]
    name: str
    delete_standby_topics: bool
    def __init__(self, name: _Optional[str] = ..., delete_standby_topics: bool = ...) -> None: ...

class DeleteMirrorResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
