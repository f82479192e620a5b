from geminga.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class WatchRequest(_message.Message):
    __slots__ = ("topic", "create_if_missing", "action", "subscription", "zone")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    CREATE_IF_MISSING_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    create_if_missing: bool
    action: str
    subscription: str
    zone: str
    def __init__(self, topic: _Optional[str] = ..., create_if_missing: bool = ..., action: _Optional[str] = ..., subscription: _Optional[str] = ..., zone: _Optional[str] = ...) -> None: ...

class WatchReply(_message.Message):
    __slots__ = ("topic_id", "layout", "owners", "cluster")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_FIELD_NUMBER: _ClassVar[int]
    OWNERS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    layout: _common_pb2.Layout
    owners: _containers.RepeatedCompositeFieldContainer[_common_pb2.OwnerHint]
    cluster: str
    def __init__(self, topic_id: _Optional[int] = ..., layout: _Optional[_Union[_common_pb2.Layout, _Mapping]] = ..., owners: _Optional[_Iterable[_Union[_common_pb2.OwnerHint, _Mapping]]] = ..., cluster: _Optional[str] = ...) -> None: ...

class WatchTopicsRequest(_message.Message):
    __slots__ = ("namespace", "prefix")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    prefix: str
    def __init__(self, namespace: _Optional[str] = ..., prefix: _Optional[str] = ...) -> None: ...

class WatchTopicsReply(_message.Message):
    __slots__ = ("come", "gone", "synced")
    COME_FIELD_NUMBER: _ClassVar[int]
    GONE_FIELD_NUMBER: _ClassVar[int]
    SYNCED_FIELD_NUMBER: _ClassVar[int]
    come: _containers.RepeatedCompositeFieldContainer[TopicRef]
    gone: _containers.RepeatedCompositeFieldContainer[TopicRef]
    synced: bool
    def __init__(self, come: _Optional[_Iterable[_Union[TopicRef, _Mapping]]] = ..., gone: _Optional[_Iterable[_Union[TopicRef, _Mapping]]] = ..., synced: bool = ...) -> None: ...

class TopicRef(_message.Message):
    __slots__ = ("name", "id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    id: int
    def __init__(self, name: _Optional[str] = ..., id: _Optional[int] = ...) -> None: ...
