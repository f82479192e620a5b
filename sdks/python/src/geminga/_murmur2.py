"""The key partitioner of Kafka's Java client."""

from struct import iter_unpack

_MIX, _WORD = 0x5BD1E995, 0xFFFFFFFF


def murmur2(key: bytes) -> int:
    """MurmurHash2 with Kafka's seed."""
    hashed, whole = 0x9747B28C ^ len(key), len(key) & ~3
    for (word,) in iter_unpack("<I", key[:whole]):
        mixed = word * _MIX & _WORD
        hashed = (hashed * _MIX ^ (mixed ^ mixed >> 24) * _MIX) & _WORD
    if whole < len(key):
        hashed = (hashed ^ int.from_bytes(key[whole:], "little")) * _MIX & _WORD
    hashed = (hashed ^ hashed >> 13) * _MIX & _WORD
    return hashed ^ hashed >> 15


def kafka_segment(key: bytes, segments: int) -> int:
    return (murmur2(key) & 0x7FFFFFFF) % segments
