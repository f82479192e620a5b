"""Types that include None, which stands for a null value."""

from collections.abc import Callable
from functools import reduce
from operator import or_
from types import NoneType, UnionType
from typing import Any, get_args

from ._interface import Decoder, Definition, Serde, Written


class _Optional[T](Serde[T | None]):
    def __init__(self, serde: Serde[T]) -> None:
        self._serde, self.needs_references = serde, serde.needs_references

    def definition(self) -> Definition:
        return self._serde.definition()

    def encode(self, value: T | None) -> bytes | None:
        return None if value is None else self._serde.encode(value)

    def decoder(self, written: Written | None) -> Decoder[T | None]:
        return self._serde.decoder(written)

    def tombstone(self) -> None:
        return None


def optional[T](serde: Serde[T]) -> Serde[T | None]:
    """Makes a serde's type optional: None is a null value (a tombstone). A type `Order | None` has the same effect."""
    return _Optional(serde)


def of_type(kind: Any, make: Callable[[Any], Serde[Any]]) -> Serde[Any]:
    if isinstance(kind, UnionType) and NoneType in get_args(kind):
        return optional(make(reduce(or_, (one for one in get_args(kind) if one is not NoneType))))
    return make(kind)
