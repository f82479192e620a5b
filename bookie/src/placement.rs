//! Assigns each ledger to one of a bookie's disks (D14). Pure.

use geminga_proto::ids::LedgerId;

/// The disk that stores a ledger, counted from 0. This is part of the stored format: with another function, a bookie would deny
/// entries that it holds.
///
/// The id is mixed as in SplitMix64, because data and cursor ledgers take their ids in turn.
pub(crate) fn disk_number(ledger: LedgerId, disks: usize) -> usize {
    let mixed = (ledger.0 ^ (ledger.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((mixed ^ (mixed >> 31)) % disks as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_of_a_ledger_never_changes() {
        let disks = [1, 2, 3, 4, 1 << 56, u64::MAX].map(|id| disk_number(LedgerId(id), 13));
        assert_eq!(disks, [10, 1, 2, 7, 8, 6]);
    }

    #[test]
    fn ids_at_any_regular_distance_are_spread_evenly() {
        for distance in [1, 2, 3, 4, 1_000, 1_024] {
            let mut ledgers = [0; 4];
            (0..4_000).for_each(|n| ledgers[disk_number(LedgerId(n * distance), 4)] += 1);
            assert!(ledgers.iter().all(|count| *count > 900), "{distance}: {ledgers:?}");
        }
    }
}
