"""JSON, with the JSON Schema that pydantic makes of a type."""

import json

from pydantic.json_schema import GenerateJsonSchema

from .._schemas import Schema
from ._interface import Decoder, Definition, Serde, Written
from ._model import Model


class Json[T](Serde[T]):
    def __init__(self, kind: type[T]) -> None:
        self._model = Model(kind)

    def definition(self) -> Definition:
        schema = self._model.adapter.json_schema(mode="serialization")
        return Definition(Schema("json", json.dumps({"$schema": GenerateJsonSchema.schema_dialect} | schema)))

    def encode(self, value: T) -> bytes:
        return self._model.to_json(value)

    def decoder(self, written: Written | None) -> Decoder[T]:
        # Pulsar's JSON and string types are JSON too.
        if written is not None and (written.type_name == "AVRO" or written.file is not None):
            raise ValueError(f"it is {written.type_name}, not JSON")
        return self._model.from_json
