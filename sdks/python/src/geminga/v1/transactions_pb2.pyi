from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TransactionState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    TRANSACTION_STATE_UNSPECIFIED: _ClassVar[TransactionState]
    TRANSACTION_STATE_OPEN: _ClassVar[TransactionState]
    TRANSACTION_STATE_COMMITTING: _ClassVar[TransactionState]
    TRANSACTION_STATE_ABORTING: _ClassVar[TransactionState]
    TRANSACTION_STATE_COMMITTED: _ClassVar[TransactionState]
    TRANSACTION_STATE_ABORTED: _ClassVar[TransactionState]

class AbortReason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ABORT_REASON_UNSPECIFIED: _ClassVar[AbortReason]
    ABORT_REASON_REQUESTED: _ClassVar[AbortReason]
    ABORT_REASON_TIMEOUT: _ClassVar[AbortReason]
    ABORT_REASON_FENCED: _ClassVar[AbortReason]
    ABORT_REASON_ADMINISTRATOR: _ClassVar[AbortReason]
    ABORT_REASON_RECOVERY: _ClassVar[AbortReason]
TRANSACTION_STATE_UNSPECIFIED: TransactionState
TRANSACTION_STATE_OPEN: TransactionState
TRANSACTION_STATE_COMMITTING: TransactionState
TRANSACTION_STATE_ABORTING: TransactionState
TRANSACTION_STATE_COMMITTED: TransactionState
TRANSACTION_STATE_ABORTED: TransactionState
ABORT_REASON_UNSPECIFIED: AbortReason
ABORT_REASON_REQUESTED: AbortReason
ABORT_REASON_TIMEOUT: AbortReason
ABORT_REASON_FENCED: AbortReason
ABORT_REASON_ADMINISTRATOR: AbortReason
ABORT_REASON_RECOVERY: AbortReason

class BeginTransactionRequest(_message.Message):
    __slots__ = ("namespace", "timeout_ms", "transactional_id", "held_epoch", "held")
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    HELD_EPOCH_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    namespace: str
    timeout_ms: int
    transactional_id: str
    held_epoch: int
    held: bool
    def __init__(self, namespace: _Optional[str] = ..., timeout_ms: _Optional[int] = ..., transactional_id: _Optional[str] = ..., held_epoch: _Optional[int] = ..., held: bool = ...) -> None: ...

class BeginTransactionResponse(_message.Message):
    __slots__ = ("txn", "timeout_ms", "epoch", "held")
    TXN_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    txn: str
    timeout_ms: int
    epoch: int
    held: bool
    def __init__(self, txn: _Optional[str] = ..., timeout_ms: _Optional[int] = ..., epoch: _Optional[int] = ..., held: bool = ...) -> None: ...

class HoldTransactionRequest(_message.Message):
    __slots__ = ("txn",)
    TXN_FIELD_NUMBER: _ClassVar[int]
    txn: str
    def __init__(self, txn: _Optional[str] = ...) -> None: ...

class HoldTransactionReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class EndTransactionRequest(_message.Message):
    __slots__ = ("txn", "commit")
    TXN_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    txn: str
    commit: bool
    def __init__(self, txn: _Optional[str] = ..., commit: bool = ...) -> None: ...

class EndTransactionResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListTransactionsRequest(_message.Message):
    __slots__ = ("scope", "page_size", "page_token")
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    PAGE_SIZE_FIELD_NUMBER: _ClassVar[int]
    PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    scope: str
    page_size: int
    page_token: str
    def __init__(self, scope: _Optional[str] = ..., page_size: _Optional[int] = ..., page_token: _Optional[str] = ...) -> None: ...

class ListTransactionsResponse(_message.Message):
    __slots__ = ("transactions", "next_page_token")
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    NEXT_PAGE_TOKEN_FIELD_NUMBER: _ClassVar[int]
    transactions: _containers.RepeatedCompositeFieldContainer[Transaction]
    next_page_token: str
    def __init__(self, transactions: _Optional[_Iterable[_Union[Transaction, _Mapping]]] = ..., next_page_token: _Optional[str] = ...) -> None: ...

class DescribeTransactionRequest(_message.Message):
    __slots__ = ("txn", "namespace", "transactional_id")
    TXN_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    txn: str
    namespace: str
    transactional_id: str
    def __init__(self, txn: _Optional[str] = ..., namespace: _Optional[str] = ..., transactional_id: _Optional[str] = ...) -> None: ...

class RecoverTransactionsRequest(_message.Message):
    __slots__ = ("coordinator",)
    COORDINATOR_FIELD_NUMBER: _ClassVar[int]
    coordinator: int
    def __init__(self, coordinator: _Optional[int] = ...) -> None: ...

class RecoverTransactionsResponse(_message.Message):
    __slots__ = ("entries_lost", "aborted")
    ENTRIES_LOST_FIELD_NUMBER: _ClassVar[int]
    ABORTED_FIELD_NUMBER: _ClassVar[int]
    entries_lost: int
    aborted: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, entries_lost: _Optional[int] = ..., aborted: _Optional[_Iterable[str]] = ...) -> None: ...

class Transaction(_message.Message):
    __slots__ = ("txn", "namespace", "transactional_id", "principal", "state", "abort_reason", "begun_at_ms", "deadline_ms", "participants", "producer_id", "epoch")
    class Participant(_message.Message):
        __slots__ = ("topic", "segment", "confirmed")
        TOPIC_FIELD_NUMBER: _ClassVar[int]
        SEGMENT_FIELD_NUMBER: _ClassVar[int]
        CONFIRMED_FIELD_NUMBER: _ClassVar[int]
        topic: str
        segment: int
        confirmed: bool
        def __init__(self, topic: _Optional[str] = ..., segment: _Optional[int] = ..., confirmed: bool = ...) -> None: ...
    TXN_FIELD_NUMBER: _ClassVar[int]
    NAMESPACE_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    PRINCIPAL_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ABORT_REASON_FIELD_NUMBER: _ClassVar[int]
    BEGUN_AT_MS_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_MS_FIELD_NUMBER: _ClassVar[int]
    PARTICIPANTS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    txn: str
    namespace: str
    transactional_id: str
    principal: str
    state: TransactionState
    abort_reason: AbortReason
    begun_at_ms: int
    deadline_ms: int
    participants: _containers.RepeatedCompositeFieldContainer[Transaction.Participant]
    producer_id: int
    epoch: int
    def __init__(self, txn: _Optional[str] = ..., namespace: _Optional[str] = ..., transactional_id: _Optional[str] = ..., principal: _Optional[str] = ..., state: _Optional[_Union[TransactionState, str]] = ..., abort_reason: _Optional[_Union[AbortReason, str]] = ..., begun_at_ms: _Optional[int] = ..., deadline_ms: _Optional[int] = ..., participants: _Optional[_Iterable[_Union[Transaction.Participant, _Mapping]]] = ..., producer_id: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...
