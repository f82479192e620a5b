"""Hand-written protobuf encoding, for cases where field order or speed matters, or there is no schema."""

from collections.abc import Iterator

_SMALL = [bytes([number]) for number in range(128)]


def varint(number: int) -> bytes:
    if number < 0x80:
        return _SMALL[number]
    if number < 0x4000:
        return (number & 0x7F | 0x80 | number >> 7 << 8).to_bytes(2, "little")
    return bytes([number & 0x7F | 0x80]) + varint(number >> 7)


def _read_varint(data: bytes, at: int) -> tuple[int, int]:
    number = 0
    for place, byte in enumerate(data[at : at + 10]):
        number |= (byte & 0x7F) << 7 * place
        if byte < 0x80:
            return number, at + place + 1
    raise ValueError("a number is truncated")


def fields(data: bytes) -> Iterator[tuple[int, int | bytes]]:
    """Numbers and values of a message's fields, as they were written. Raises ValueError."""
    at = 0
    while at < len(data):
        tag, at = _read_varint(data, at)
        kind = tag & 7
        if kind == 0:
            number, at = _read_varint(data, at)
            yield tag >> 3, number
        elif kind == 2:
            length, at = _read_varint(data, at)
            at += length
            yield tag >> 3, data[at - length : at]
        elif kind in (1, 5):
            at += 8 if kind == 1 else 4
        elif kind not in (3, 4):
            raise ValueError("unknown wire type")
    if at > len(data):
        raise ValueError("truncated field")


def pair(data: bytes) -> tuple[str, bytes]:
    """A message of a text and bytes: a header, an entry of a map, an Any."""
    found = {number: value for number, value in fields(data) if isinstance(value, bytes)}
    return found.get(1, b"").decode(errors="replace"), found.get(2, b"")
