//! The names of staging objects. A generation is a folder, so it can be listed and deleted by itself.
//!
//! ```text
//! URL/CLUSTER/staging/GENERATION/TIME-NONCE      each number as 16 hexadecimal digits
//! ```
//! A topic's folder is such a number too, so the janitor and a restore never take `staging` for one.

use geminga_managed_ledger::staging::{self, ObjectId};

/// The folder of all staging objects.
pub(crate) const PREFIX: &str = staging::FOLDER;

/// The folder of one generation.
pub(crate) fn folder(generation: u64) -> String {
    format!("{PREFIX}/{generation:016x}")
}

pub(crate) fn name(object: ObjectId) -> String {
    format!("{}/{:016x}-{:016x}", folder(object.generation), object.time_ms, object.nonce)
}

/// The generation of a folder directly below [`PREFIX`]; none unless [`folder`] ends with exactly this text.
pub(crate) fn generation(folder: &str) -> Option<u64> {
    u64::from_str_radix(folder, 16).ok().filter(|number| format!("{number:016x}") == folder)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn names_sort_like_their_objects_and_lie_in_the_folder_of_their_generation(ids: [[u64; 3]; 2]) {
            let [one, other] = ids.map(|[generation, time_ms, nonce]| ObjectId { generation, time_ms, nonce });
            prop_assert_eq!(name(one).cmp(&name(other)), one.cmp(&other));
            prop_assert_eq!(name(one).split('/').nth(1).and_then(generation), Some(one.generation));
        }
    }

    #[test]
    fn a_foreign_folder_is_no_generation() {
        for foreign in [PREFIX, "", "1", "+000000000000001", "000000000000000A"] {
            assert_eq!(generation(foreign), None, "{foreign}");
        }
    }
}
