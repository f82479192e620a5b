"""Takes a batch that was not stored apart, so that its messages can be routed or sent again. No I/O."""

from collections.abc import Collection

from ._batcher import Batch, Entry
from ._queues import NO_TTL
from ._records import Compression, compress, split
from ._wire import varint


def unpack(batch: Batch) -> list[tuple[Entry, tuple[int, int] | None]]:
    """Each message, with its priority and TTL if it has either."""
    if batch.frame is None:
        return [(entry, batch.schedules.get(place)) for place, entry in enumerate(batch.entries)]
    index, messages = batch.frame.batch.index, []
    for place, body in enumerate(split(batch.frame.batch)):
        has_key = bool(index.has_key) and index.has_key[place]
        deliver_at_ms = index.deliver_at_ms[place] if index.deliver_at_ms else 0
        entry = b"\x0a" + varint(len(body)) + body, index.key_hash[place], has_key, deliver_at_ms
        schedule = index.priority[place] if index.priority else 0, index.ttl_ms[place] if index.ttl_ms else NO_TTL
        messages.append((entry, None if schedule == (0, NO_TTL) else schedule))
    return messages


def remove_records(batch: Batch, places: Collection[int], compression: Compression | None) -> None:
    """The batch keeps its sequences."""
    assert batch.frame is not None
    old = batch.frame.batch
    plain = b"".join(b"\x0a" + varint(len(body)) + body for at, body in enumerate(split(old)) if at not in places)
    old.ClearField("payload")
    batch.frame = type(batch.frame)(batch=old)  # a message frees a replaced value only with itself
    frame = batch.frame.batch
    frame.codec, payload = compress(plain, compression)
    frame.payload, frame.uncompressed_size, frame.count = payload, len(plain), frame.count - len(places)
    batch.size = len(payload)
    for _, column in frame.index.ListFields():
        column[:] = [value for at, value in enumerate(column) if at not in places]
