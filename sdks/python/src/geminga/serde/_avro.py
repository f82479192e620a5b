"""Avro, by fastavro."""

import json
from collections.abc import Iterable, Mapping
from datetime import date, time
from decimal import Decimal
from enum import Enum
from io import BytesIO
from types import NoneType
from typing import Any
from uuid import UUID

from fastavro import parse_schema, schemaless_reader, schemaless_writer
from pydantic_core import to_jsonable_python

from .._schemas import Schema
from ._avro_schema import derive
from ._interface import Decoder, Definition, Serde, Written
from ._model import Model

_NATIVE = (str, int, float, bytes, NoneType, date, time, UUID)


def _parse(schema: Any, references: Iterable[Any] = ()) -> Any:
    """As the only field of a record, which adds no byte. Anything but a record would be parsed again for each value."""
    named: dict[str, Any] = {}
    # The registry accepts a default of the wrong type, and a writer's defaults are never used.
    for reference in references:
        parse_schema(reference, named, _ignore_default_error=True)
    record = {"type": "record", "name": "_GemingaValue", "fields": [{"name": "value", "type": schema}]}
    return parse_schema(record, named, _ignore_default_error=True)


def _check_name(writer: Any, reader: Any) -> None:
    """The library would quote both schemas."""
    if isinstance(writer, dict) and isinstance(reader, dict) and "name" in writer and "name" in reader:
        names = writer["name"], reader["name"], *reader.get("aliases", ())
        written, *wanted = (name.rpartition(".")[2] for name in names)
        if written not in wanted:
            raise ValueError(f"its type is {written}, not {wanted[0]}")


class Avro[T](Serde[T]):
    needs_references = True

    def __init__(self, kind: type[T], schema: str | Mapping[str, Any] | None, namespace: str) -> None:
        self._model = Model(kind)
        self._native: tuple[type, ...] = _NATIVE if schema is None else (*_NATIVE, Decimal)
        if schema is None:
            self._schema = derive(self._model.adapter, namespace)
        elif namespace:
            raise TypeError("a schema has its own namespace: give only one of the two")
        else:
            self._schema = json.loads(schema) if isinstance(schema, str) else dict(schema)
        parse_schema(self._schema)  # with its defaults
        self._parsed = _parse(self._schema)

    def definition(self) -> Definition:
        return Definition(Schema("avro", json.dumps(self._schema)))

    def encode(self, value: T) -> bytes:
        out, record = BytesIO(), {"value": self._plain(self._model.to_data(value))}
        schemaless_writer(out, self._parsed, record, strict_allow_default=True)  # so that no field is dropped
        return out.getvalue()

    def _plain(self, data: Any) -> Any:
        """Pydantic's output in the types that fastavro takes."""
        if isinstance(data, Enum):
            return data.value
        if isinstance(data, self._native):
            return data
        if isinstance(data, dict):
            return {
                key if type(key) is str else str(to_jsonable_python(key)): self._plain(one) for key, one in data.items()
            }
        if isinstance(data, list | tuple | set | frozenset):
            return [self._plain(one) for one in data]
        return to_jsonable_python(data)

    def decoder(self, written: Written | None) -> Decoder[T]:
        if written is None:
            raise ValueError("it names no schema, which Avro needs")
        if written.type_name != "AVRO":
            raise ValueError(f"it is {written.type_name}, not AVRO")
        schema = json.loads(written.text)
        _check_name(schema, self._schema)
        writer = _parse(schema, map(json.loads, written.references))
        reader = None if writer == self._parsed else self._parsed

        def decode(data: bytes) -> T:
            try:
                record: Any = schemaless_reader(BytesIO(data), writer, reader)
            except EOFError:
                raise ValueError("it is shorter than its schema says") from None
            return self._model.from_data(record["value"])

        return decode
