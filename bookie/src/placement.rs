//! Assigns each ledger to one of a bookie's disks (D14). Pure.

use geminga_proto::ids::LedgerId;

/// The disk that stores a ledger, counted from 0. This is part of the stored format: with another function, a bookie would deny
/// entries that it holds.
///
/// Fibonacci hashing spreads even a few consecutive ids evenly. A remainder would not do, because data and cursor ledgers may take
/// their ids in turn.
pub(crate) fn disk_number(ledger: LedgerId, disks: usize) -> usize {
    let hash = ledger.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    ((u128::from(hash) * disks as u128) >> 64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_of_a_ledger_never_changes() {
        let disks = [1, 2, 3, 4, 1 << 56, u64::MAX].map(|id| disk_number(LedgerId(id), 13));
        assert_eq!(disks, [8, 3, 11, 6, 1, 4]);
    }

    #[test]
    fn ids_at_regular_distances_are_spread_evenly() {
        for distance in [1, 2, 3, 4, 1_000, 1_024] {
            let mut ledgers = [0; 4];
            (0..4_000).for_each(|n| ledgers[disk_number(LedgerId(n * distance), 4)] += 1);
            assert!(ledgers.iter().all(|count| *count > 900), "{distance}: {ledgers:?}");
        }
    }
}
