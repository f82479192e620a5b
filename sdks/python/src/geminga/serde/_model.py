"""A type as pydantic sees it, for JSON and for Avro."""

from typing import Any

from pydantic import TypeAdapter, ValidationError


def _briefly(error: ValidationError) -> ValueError:
    """On one line, since it may become the reason of a dead letter."""
    problems = ((".".join(map(str, one["loc"])), one["msg"]) for one in error.errors(include_url=False))
    return ValueError("; ".join(f"{place}: {words}" if place else words for place, words in problems))


def _given[T](value: T) -> T:
    if value is None:  # pydantic lets it pass for any type
        raise ValueError("it is None, which needs serde.optional")
    return value


class Model[T]:
    def __init__(self, kind: type[T]) -> None:
        self.adapter = TypeAdapter(kind)

    def to_json(self, value: T) -> bytes:
        return self.adapter.dump_json(_given(value), by_alias=True, warnings="error")

    def to_data(self, value: T) -> Any:
        return self.adapter.dump_python(_given(value), by_alias=True, warnings="error")

    def from_json(self, data: bytes) -> T:
        try:
            return self.adapter.validate_json(data)
        except ValidationError as error:
            raise _briefly(error) from None

    def from_data(self, data: object) -> T:
        try:
            return self.adapter.validate_python(data, strict=False)  # it has no enums, sets or models yet
        except ValidationError as error:
            raise _briefly(error) from None
