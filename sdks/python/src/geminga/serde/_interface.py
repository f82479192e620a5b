"""The interface between typed values and a library that encodes them."""

import abc
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from google.protobuf.descriptor_pb2 import FileDescriptorProto

from .._schemas import Schema

type Decoder[T] = Callable[[bytes], T]
"""Decodes the values of one writer's schema. It gets them without their prefix, and raises for a bad one."""


@dataclass(frozen=True)
class Definition:
    """A schema to register."""

    schema: Schema
    imports: Sequence[tuple[str, Schema]] = ()
    """Subjects and their schemas, which are registered first and in this order. A reference to one gets its version."""
    message_indexes: Sequence[int] = (0,)
    """For Protobuf the message type, as for `SchemaWriter`."""


@dataclass(frozen=True, kw_only=True)
class Written:
    """The schema with which a value was written."""

    type_name: str
    """`AVRO`, `PROTOBUF` or `JSON`; for Pulsar's own types `PULSAR_JSON`, `PULSAR_STRING` and so on."""
    text: str
    references: Sequence[str] = ()
    """The texts of the schemas that it refers to, each after its own references, if `Serde.needs_references`."""
    file: FileDescriptorProto | None = None
    """For `PROTOBUF` and `PULSAR_PROTOBUF_NATIVE` the parsed text."""
    message_indexes: Sequence[int] = ()
    """For Protobuf the message type."""


class Serde[T](abc.ABC):
    """Joins a type, its schema and its library. Subclass it for another library. Any thread may call its methods."""

    needs_references: bool = False
    """Whether `decoder` needs `Written.references`."""

    @abc.abstractmethod
    def definition(self) -> Definition:
        """The schema to register before the first value is sent."""

    @abc.abstractmethod
    def encode(self, value: T) -> bytes | None:
        """The bytes of a value, without a prefix. None sends a null value. Raises if the value does not fit."""

    @abc.abstractmethod
    def decoder(self, written: Written | None) -> Decoder[T]:
        """A decoder for the values of this schema, or for those that name none. Raises if none of them can be read."""

    def tombstone(self) -> T:
        """The value that a null value stands for. By default it raises, and such a message cannot be decoded."""
        raise ValueError("it is null (a tombstone)")
