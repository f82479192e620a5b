"""The differences from Apache Kafka that the differential test accepts. Each name is that of a row in docs/clients/kafka.md."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from sequences import Step
from subjects import EARLIEST, NEWEST_TIMESTAMP, Subject


@dataclass(frozen=True)
class Mismatch:
    step: Step
    # Whether the same step was taken before.
    is_repeat: bool
    fact: str
    kafka: Any
    geminga: Any
    # For a closer look at what Apache Kafka holds.
    reference: Subject

    @property
    def answers(self) -> tuple[Any, Any]:
        return self.kafka, self.geminga

    def __str__(self) -> str:
        return f"{str(self.step)[:200]}: {self.fact}\n    Kafka:   {str(self.kafka)[:2000]}\n    Geminga: {str(self.geminga)[:2000]}"


def _is_another_default(mismatch: Mismatch) -> bool:
    """The third, `message.timestamp.after.max.ms`, would change what is stored: Apache Kafka is started with Geminga's value."""
    ours = {"max.message.bytes": 5 << 20, "segment.bytes": 128 << 20}
    return mismatch.fact in ours and mismatch.kafka[1] == "default" and mismatch.geminga == (str(ours[mismatch.fact]), "default")


def _is_append_time_of_a_repeat(mismatch: Mismatch) -> bool:
    return mismatch.fact == "append time" and mismatch.is_repeat and mismatch.geminga in (None, "now")


def _is_seek_misled_by_deleted_records(mismatch: Mismatch) -> bool:
    """Geminga's answer must be the right one for the records that Apache Kafka itself still delivers."""
    if mismatch.fact != "found":
        return False
    partition, wanted = mismatch.step.arguments
    start, _ = mismatch.reference.list_offset(partition, EARLIEST)["found"]
    if start == 0 or mismatch.kafka[0] >= start:
        return False
    kept = mismatch.reference.fetch(partition, start, 1 << 20)
    records = [(offset, timestamp) for offset, (timestamp, _) in zip(kept["offsets"], kept["timestamps"], strict=True)]
    times = [0 if timestamp == "now" else timestamp for _, timestamp in records]
    is_newest = mismatch.step.operation == "list_offset" and wanted == NEWEST_TIMESTAMP
    right = [record for record, time in zip(records, times, strict=True) if time >= (max(times) if is_newest else wanted)]
    # The times of this run are all "now", so any of them may be the newest.
    return mismatch.geminga in ((right if is_newest and times and max(times) == 0 else right[:1]) or [(-1, None)])


def _is_group_without_offsets(mismatch: Mismatch) -> bool:
    """The next step compares the offsets."""
    return mismatch.step.operation in ("delete_offset", "delete_group") and mismatch.answers == ("NONE", "GROUP_ID_NOT_FOUND")


def _is_other_fault_of_two(mismatch: Mismatch) -> bool:
    match mismatch.step.operation, mismatch.answers:
        case "produce", ("INVALID_TIMESTAMP", "INVALID_RECORD"):
            return any(record.key is None for record in mismatch.step.arguments[1])
        case "alter", ("INVALID_REQUEST", "INVALID_CONFIG"):
            return any(operation != "delete" for _, operation, _ in mismatch.step.arguments[0])
    return False


ACCEPTED: dict[str, Callable[[Mismatch], bool]] = {
    "defaults of a topic": _is_another_default,
    "the answer to a repeated batch": _is_append_time_of_a_repeat,
    "seek by time after DeleteRecords": _is_seek_misled_by_deleted_records,
    "a group without members and offsets": _is_group_without_offsets,
    "a request with two faults": _is_other_fault_of_two,
}
