//! Clients make progress during a partition (O8), late requests change nothing (O9), and healthy brokers keep their connections.

use std::{iter::once, ops::Range};

use super::{Verdict, must};

/// No client waits longer for a receipt while some brokers can work.
const PAUSE_MS_MAX: u64 = 20_000;

/// The longest time without a receipt within `owed_ms`.
pub(crate) fn longest_pause_ms(receipts_ms: &[u64], owed_ms: &Range<u64>) -> u64 {
    let within = receipts_ms.iter().copied().filter(|at| owed_ms.contains(at));
    let starts = once(owed_ms.start).chain(within.clone());
    starts.zip(within.chain(once(owed_ms.end))).map(|(start, end)| end - start).max().unwrap_or(0)
}

pub(crate) fn check_progress(receipts_ms: &[u64], owed_ms: &Range<u64>) -> Verdict {
    let pause_ms = longest_pause_ms(receipts_ms, owed_ms);
    must!("progress", pause_ms <= PAUSE_MS_MAX, "a client gets no receipt for {pause_ms} ms");
    Ok(())
}

/// A producer has sent 0, 1, 2 and so on, each after the receipt of the one before. It may have repeated some.
pub(crate) fn check_order(values: &[u64], receipts: u64) -> Verdict {
    let back = values.windows(2).find(|pair| pair[0] > pair[1]);
    must!("order", back.is_none(), "the values of an ordered producer go back: {back:?}");
    let lost = (0..receipts).find(|value| !values.contains(value));
    must!("lost", lost.is_none(), "the value {lost:?} has a receipt, and is not stored");
    Ok(())
}

/// Nobody has consumed the queue, or purged it since the first of the confirmed messages.
pub(crate) fn check_purge(waiting: u64, confirmed: u64) -> Verdict {
    must!("purge", waiting >= confirmed, "{waiting} of {confirmed} confirmed messages are left");
    Ok(())
}

/// The brokers in `left` have closed an idle connection, or have lost its exclusive queue.
pub(crate) fn check_connections(left: &[u64], may_leave: &[u64]) -> Verdict {
    let is_needed = left.len() <= 1 && left.iter().all(|broker| may_leave.contains(broker));
    must!("connections", is_needed, "brokers {left:?} drop clients; one of {may_leave:?} may");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken(verdict: Verdict) -> Option<&'static str> {
        verdict.err().map(|violation| violation.invariant)
    }

    #[test]
    fn a_stall_is_found_at_the_start_in_the_middle_and_at_the_end_of_a_partition() {
        let progress = |seconds: &[u64]| {
            let receipts_ms: Vec<u64> = seconds.iter().map(|second| second * 1_000).collect();
            broken(check_progress(&receipts_ms, &(100_000..160_000)))
        };
        assert_eq!(progress(&[1, 115, 130, 145]), None);
        for stalled in [&[99, 130, 145][..], &[110, 145], &[115, 130, 161], &[]] {
            assert_eq!(progress(stalled), Some("progress"), "{stalled:?}");
        }
    }

    #[test]
    fn a_late_value_and_a_late_purge_are_found() {
        assert_eq!(broken(check_order(&[0, 1, 1, 2, 3], 3)), None);
        assert_eq!(broken(check_order(&[0, 1, 2, 1], 3)), Some("order"));
        assert_eq!(broken(check_order(&[0, 2], 3)), Some("lost"));
        assert_eq!(broken(check_purge(11, 10)), None);
        assert_eq!(broken(check_purge(9, 10)), Some("purge"));
    }

    #[test]
    fn a_healthy_broker_that_drops_its_clients_is_found() {
        assert_eq!(broken(check_connections(&[1], &[0, 1])), None);
        assert_eq!(broken(check_connections(&[0, 1], &[0, 1])), Some("connections"));
        assert_eq!(broken(check_connections(&[1], &[])), Some("connections"));
    }
}
