from geminga.v1 import messages_pb2 as _messages_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class PrepareHalfRequest(_message.Message):
    __slots__ = ("topic", "message", "check_after_ms")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    CHECK_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    message: _messages_pb2.Message
    check_after_ms: int
    def __init__(self, topic: _Optional[str] = ..., message: _Optional[_Union[_messages_pb2.Message, _Mapping]] = ..., check_after_ms: _Optional[int] = ...) -> None: ...

class PrepareHalfResponse(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class CommitHalfRequest(_message.Message):
    __slots__ = ("topic", "id")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    topic: str
    id: str
    def __init__(self, topic: _Optional[str] = ..., id: _Optional[str] = ...) -> None: ...

class CommitHalfResponse(_message.Message):
    __slots__ = ("segment", "offset", "duplicate")
    SEGMENT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    segment: int
    offset: int
    duplicate: bool
    def __init__(self, segment: _Optional[int] = ..., offset: _Optional[int] = ..., duplicate: bool = ...) -> None: ...

class RollbackHalfRequest(_message.Message):
    __slots__ = ("topic", "id")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    topic: str
    id: str
    def __init__(self, topic: _Optional[str] = ..., id: _Optional[str] = ...) -> None: ...

class RollbackHalfResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CheckHalfRequest(_message.Message):
    __slots__ = ("topic", "messages_max", "wait_ms", "check_interval_ms", "checks_max")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    MESSAGES_MAX_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    CHECK_INTERVAL_MS_FIELD_NUMBER: _ClassVar[int]
    CHECKS_MAX_FIELD_NUMBER: _ClassVar[int]
    topic: str
    messages_max: int
    wait_ms: int
    check_interval_ms: int
    checks_max: int
    def __init__(self, topic: _Optional[str] = ..., messages_max: _Optional[int] = ..., wait_ms: _Optional[int] = ..., check_interval_ms: _Optional[int] = ..., checks_max: _Optional[int] = ...) -> None: ...

class CheckHalfResponse(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[HalfMessage]
    def __init__(self, messages: _Optional[_Iterable[_Union[HalfMessage, _Mapping]]] = ...) -> None: ...

class ListHalfRequest(_message.Message):
    __slots__ = ("topic", "page_size", "page_token", "dead_letters")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    page_size: int
    page_token: str
    dead_letters: bool
    def __init__(self, topic: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ..., dead_letters: bool = ...) -> None: ...

class ListHalfResponse(_message.Message):
    __slots__ = ("messages", "next_page_token")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[HalfMessage]
    next_page_token: str
    def __init__(self, messages: _Optional[_Iterable[_Union[HalfMessage, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class HalfMessage(_message.Message):
    __slots__ = ("id", "message", "prepared_at_ms", "principal", "checks", "dead_letter", "value_bytes")
    ID_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    PREPARED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    CHECKS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    id: str
    message: _messages_pb2.Message
    prepared_at_ms: int
    principal: str
    checks: int
    dead_letter: bool
    value_bytes: int
    def __init__(self, id: _Optional[str] = ..., message: _Optional[_Union[_messages_pb2.Message, _Mapping]] = ..., prepared_at_ms: _Optional[int] = ..., principal: _Optional[str] = ..., checks: _Optional[int] = ..., dead_letter: bool = ..., value_bytes: _Optional[int] = ...) -> None: ...
