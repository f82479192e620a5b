//! A subscription's backlog on a segment: the exact number of messages, with bytes and age estimated from the counts of ledgers.
//! Pure.

use geminga_proto::ids::Offset;

use crate::list::{Counts, List};

/// The messages from an offset to the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub messages: u64,
    /// Payload bytes. Where the backlog begins inside a ledger, they are estimated as if its messages were of equal size.
    pub bytes: u64,
    /// The publish time of the oldest of these messages. Inside a ledger it is estimated as if messages had arrived at an even
    /// rate. None without messages.
    pub oldest_publish_ms: Option<u64>,
}

impl Backlog {
    /// The backlog of only this many of these messages, assuming that all have the same size.
    pub(crate) fn part(&self, messages: u64) -> Self {
        Self { messages, bytes: share(self.bytes, messages, self.messages), ..*self }
    }
}

/// Scales `of` by `part / whole`.
pub(crate) fn share(of: u64, part: u64, whole: u64) -> u64 {
    let share = u128::from(of) * u128::from(part) / u128::from(whole.max(1));
    u64::try_from(share).unwrap_or(u64::MAX)
}

/// The backlog from `from` to the end; `open` counts what is confirmed in the open ledger.
pub(crate) fn estimate(list: &List, open: &Counts, from: Offset) -> Backlog {
    estimate_without(list, open, from, |first, end| (list.cut_offsets(first, end), 0))
}

/// Like [`estimate`]. `left_out` returns the messages and bytes to exclude from a half-open run of offsets, cuts included.
pub(crate) fn estimate_without(
    list: &List,
    open: &Counts,
    from: Offset,
    left_out: impl Fn(u64, u64) -> (u64, u64),
) -> Backlog {
    let mut backlog = Backlog::default();
    for listed in &list.data {
        let counts = if listed.is_open() { open } else { &listed.counts };
        let end = listed.base_offset.advance(counts.records);
        if counts.records == 0 || end <= from {
            continue;
        }
        let left = end.0 - from.0.max(listed.base_offset.0);
        if list.cut_offsets(end.0 - left, end.0) == left {
            continue;
        }
        let (messages, bytes) = left_out(listed.base_offset.0, end.0);
        let counted = left - left_out(end.0 - left, end.0).0;
        backlog.messages += counted;
        let bytes = list.uncut_bytes(listed, counts).saturating_sub(bytes);
        backlog.bytes += share(bytes, counted, counts.records - messages);
        let spread = counts.last_publish_ms.saturating_sub(counts.first_publish_ms);
        let began = counts.first_publish_ms + share(spread, counts.records - left, counts.records);
        backlog.oldest_publish_ms.get_or_insert(began);
    }
    backlog
}

#[cfg(test)]
mod tests {
    use geminga_proto::ids::LedgerId;

    use super::*;
    use crate::list::Log;

    fn counts(records: u64, first: u64, last: u64) -> Counts {
        Counts {
            entries: records,
            records,
            bytes: records * 100,
            first_publish_ms: first,
            last_publish_ms: last,
            ..Counts::default()
        }
    }

    #[test]
    fn a_backlog_is_what_lies_behind_the_offset_in_closed_and_open_ledgers() {
        let mut list = List::empty();
        for (id, counts) in [(1, counts(10, 1_000, 2_000)), (2, counts(10, 3_000, 4_000))] {
            list.open(Log::Data, LedgerId(id)).expect("capacity");
            list.close(LedgerId(id), counts);
        }
        list.open(Log::Data, LedgerId(3)).expect("capacity");
        let open = counts(4, 5_000, 6_000);
        let at = |offset| estimate(&list, &open, Offset(offset));
        let all = Backlog { messages: 24, bytes: 2_400, oldest_publish_ms: Some(1_000) };
        assert_eq!(at(0), all);
        assert_eq!(at(15), Backlog { messages: 9, bytes: 900, oldest_publish_ms: Some(3_500) });
        assert_eq!(at(22), Backlog { messages: 2, bytes: 200, oldest_publish_ms: Some(5_500) });
        assert_eq!(at(24), Backlog::default());
    }
}
