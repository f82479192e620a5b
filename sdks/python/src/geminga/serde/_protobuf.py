"""Protobuf, with the descriptors of generated classes."""

import base64
from collections.abc import Sequence
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto
from google.protobuf.message import Message as Proto

from .._schemas import Schema
from ._interface import Decoder, Definition, Serde, Written

_BUILT_IN = ("google/protobuf/", "google/type/", "confluent/meta.proto", "confluent/type/")


class Protobuf[T: Proto](Serde[T]):
    def __init__(self, kind: type[T]) -> None:
        if not isinstance(kind, type) or not issubclass(kind, Proto):
            raise TypeError(f"expected the class of a Protobuf message, not {kind!r}")
        self._kind, self._name = kind, kind.DESCRIPTOR.full_name

    def definition(self) -> Definition:
        imports: dict[str, Schema] = {}
        file = self._kind.DESCRIPTOR.file
        schema = _schema_of(file, imports)
        indexes = _indexes_of(FileDescriptorProto.FromString(file.serialized_pb), self._name)
        return Definition(schema, list(imports.items()), indexes)

    def encode(self, value: T) -> bytes:
        if not isinstance(value, self._kind):
            raise TypeError(f"it is {type(value).__name__}, not {self._name}")
        return value.SerializeToString()

    def decoder(self, written: Written | None) -> Decoder[T]:
        if written is not None:
            if written.file is None:
                raise ValueError(f"it is {written.type_name}, not PROTOBUF")
            if (name := _name_at(written.file, written.message_indexes)) != self._name:
                raise ValueError(f"its type is {name}, not {self._name}")
        return self._kind.FromString


def _schema_of(file: Any, imports: dict[str, Schema]) -> Schema:
    """Adds the file's imports, each once and after its own."""
    needed = [one for one in file.dependencies if not one.name.startswith(_BUILT_IN)]
    for one in needed:
        if one.name not in imports:
            imports[one.name] = _schema_of(one, imports)
    text = base64.b64encode(file.serialized_pb).decode()
    return Schema("protobuf", text, [(one.name, one.name, 0) for one in needed])


def _indexes_of(file: FileDescriptorProto, full_name: str) -> list[int]:
    indexes, messages = list[int](), file.message_type
    for name in full_name.removeprefix(f"{file.package}.").split("."):
        indexes.append([message.name for message in messages].index(name))
        messages = messages[indexes[-1]].nested_type
    return indexes


def _name_at(file: FileDescriptorProto, indexes: Sequence[int]) -> str:
    names = [file.package] if file.package else []
    messages: Sequence[DescriptorProto] = file.message_type
    for index in indexes:
        # The entry of a map is a nested message in a descriptor, but not for a serializer that counts those of a text.
        if index < len(messages) and messages[index].options.map_entry:
            messages = [message for message in messages if not message.options.map_entry]
        if index >= len(messages):
            raise ValueError(f"its schema has no message at the indexes {list(indexes)}")
        names.append(messages[index].name)
        messages = messages[index].nested_type
    return ".".join(names)
