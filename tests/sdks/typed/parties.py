"""The interface of all that write and read orders, and the server that they share."""

from dataclasses import dataclass
from typing import Any, Literal, Protocol

type Format = Literal["json", "avro", "protobuf"]
type Order = dict[str, Any]

TIMEOUT = 60


@dataclass(frozen=True)
class Server:
    """The address of each protocol, as `host:port`."""

    native: str
    kafka: str
    pulsar: str


class Party(Protocol):
    def write(self, topic: str, format: Format, orders: list[Order]) -> None: ...

    def read(self, topic: str, format: Format, count: int) -> list[Order]: ...

    def close(self) -> None: ...
