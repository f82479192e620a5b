from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ClientOrder(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CLIENT_ORDER_UNSPECIFIED: _ClassVar[ClientOrder]
    CLIENT_ORDER_RATE: _ClassVar[ClientOrder]
CLIENT_ORDER_UNSPECIFIED: ClientOrder
CLIENT_ORDER_RATE: ClientOrder

class ListClientsRequest(_message.Message):
    __slots__ = ("contains", "topic", "subscription", "consumer", "id", "order", "page_size", "page_token")
    CONTAINS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    contains: str
    topic: str
    subscription: str
    consumer: str
    id: str
    order: ClientOrder
    page_size: int
    page_token: str
    def __init__(self, contains: _Optional[str] = ..., topic: _Optional[str] = ..., subscription: _Optional[str] = ..., consumer: _Optional[str] = ..., id: _Optional[str] = ..., order: _Optional[_Union[ClientOrder, str]] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListClientsResponse(_message.Message):
    __slots__ = ("clients", "total", "next_page_token", "silent_brokers")
    CLIENTS_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    SILENT_BROKERS_FIELD_NUMBER: _ClassVar[int]
    clients: _containers.RepeatedCompositeFieldContainer[ConnectedClient]
    total: int
    next_page_token: str
    silent_brokers: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, clients: _Optional[_Iterable[_Union[ConnectedClient, _Mapping]]] = ..., total: _Optional[int] = ..., next_page_token: _Optional[str] = ..., silent_brokers: _Optional[_Iterable[str]] = ...) -> None: ...

class ConnectedClient(_message.Message):
    __slots__ = ("id", "broker", "protocol", "address", "principal", "library", "name", "since_ms", "tenant", "activities", "activity_count", "published_messages_per_s", "published_bytes_per_s", "delivered_messages_per_s", "delivered_bytes_per_s")
    ID_FIELD_NUMBER: _ClassVar[int]
    BROKER_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    LIBRARY_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    ACTIVITIES_FIELD_NUMBER: _ClassVar[int]
    ACTIVITY_COUNT_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    PUBLISHED_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    id: str
    broker: str
    protocol: str
    address: str
    principal: str
    library: str
    name: str
    since_ms: int
    tenant: str
    activities: _containers.RepeatedCompositeFieldContainer[ClientActivity]
    activity_count: int
    published_messages_per_s: float
    published_bytes_per_s: float
    delivered_messages_per_s: float
    delivered_bytes_per_s: float
    def __init__(self, id: _Optional[str] = ..., broker: _Optional[str] = ..., protocol: _Optional[str] = ..., address: _Optional[str] = ..., principal: _Optional[str] = ..., library: _Optional[str] = ..., name: _Optional[str] = ..., since_ms: _Optional[int] = ..., tenant: _Optional[str] = ..., activities: _Optional[_Iterable[_Union[ClientActivity, _Mapping]]] = ..., activity_count: _Optional[int] = ..., published_messages_per_s: _Optional[float] = ..., published_bytes_per_s: _Optional[float] = ..., delivered_messages_per_s: _Optional[float] = ..., delivered_bytes_per_s: _Optional[float] = ...) -> None: ...

class ClientActivity(_message.Message):
    __slots__ = ("is_producer", "topic", "subscription", "consumer", "messages", "bytes", "messages_per_s", "bytes_per_s")
    IS_PRODUCER_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    SUBSCRIPTION_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_PER_S_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    is_producer: bool
    topic: str
    subscription: str
    consumer: str
    messages: int
    bytes: int
    messages_per_s: float
    bytes_per_s: float
    def __init__(self, is_producer: bool = ..., topic: _Optional[str] = ..., subscription: _Optional[str] = ..., consumer: _Optional[str] = ..., messages: _Optional[int] = ..., bytes: _Optional[int] = ..., messages_per_s: _Optional[float] = ..., bytes_per_s: _Optional[float] = ...) -> None: ...

class DisconnectClientRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class DisconnectClientResponse(_message.Message):
    __slots__ = ("disconnected",)
    DISCONNECTED_FIELD_NUMBER: _ClassVar[int]
    disconnected: bool
    def __init__(self, disconnected: bool = ...) -> None: ...
