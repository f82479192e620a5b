"""A serde joins a type, its schema and its library. `Client.typed` applies one to a topic.

```python
orders = client.typed("orders", geminga.serde.json(Order))
```

A library is imported only when its function is called. Install it with `geminga[json]` or `geminga[avro]`.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from google.protobuf.message import Message as _Proto

from ._interface import Decoder, Definition, Serde, Written
from ._optional import of_type, optional

__all__ = ["json", "avro", "protobuf", "optional", "Serde", "Definition", "Written", "Decoder"]


@contextmanager
def _extra(name: str) -> Iterator[None]:
    try:
        yield
    except ModuleNotFoundError as error:
        words = f"serde.{name} needs the package {error.name}: install geminga[{name}]"
        raise ModuleNotFoundError(words, name=error.name) from None


def json[T](kind: type[T]) -> Serde[T]:
    """Values as JSON, by pydantic: `kind` is a model, a dataclass, or any other type that it validates.

    It also reads values that name no schema.
    """
    with _extra("json"):
        from ._json import Json

    return of_type(kind, Json)


def avro[T](kind: type[T], schema: str | Mapping[str, Any] | None = None, *, namespace: str = "") -> Serde[T]:
    """Values as Avro, by fastavro. The schema that a value was written with is resolved to this one.

    `kind` is a dataclass, a pydantic model or a `TypedDict`, whose record is in `namespace`. An `int` becomes a long,
    a `float` a double, a `Decimal` a string, and a `datetime` a timestamp, which is read in UTC. For any other form
    give the `schema`, such as the text of an `.avsc` file. Then `kind` may also be `dict`.
    """
    with _extra("avro"):
        from ._avro import Avro

    return of_type(kind, lambda kind: Avro(kind, schema, namespace))


def protobuf[T: _Proto](kind: type[T]) -> Serde[T]:
    """Values as Protobuf. The schema is the file of `kind`, and each of its imports gets the subject of its path.

    It also reads values that name no schema, and refuses those of another message type.
    """
    from ._protobuf import Protobuf

    return of_type(kind, Protobuf)
