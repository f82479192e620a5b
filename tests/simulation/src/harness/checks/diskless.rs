//! DL1 to DL3: the references on bookies resolve, and the stored lower bound is below no pin. Receipts must stay true (I12).

use std::collections::{BTreeMap, BTreeSet};

use super::{Verdict, must};

/// The first byte of an entry that ends in a reference.
const REFERENCE_VERSION: u8 = 2;
const REFERENCE_BYTES: usize = 48;

/// A segment and an offset.
pub(crate) type Position = (u32, u64);

/// The stores of a cluster at one moment.
#[derive(Default)]
pub(crate) struct Snapshot {
    /// The size of each staging object, by its name below `staging/`.
    pub(crate) objects: BTreeMap<String, u64>,
    /// The ledger and the object of each reference on a bookie.
    pub(crate) references: BTreeSet<(u64, StagedIn)>,
    pub(crate) deleted_ledgers: BTreeSet<u64>,
    /// The generation of each ledger's pin.
    pub(crate) pins: BTreeMap<u64, u64>,
    pub(crate) lower_bound: u64,
}

/// The object that a reference names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StagedIn {
    name: String,
    bytes: u64,
}

impl StagedIn {
    /// None for an entry without a reference.
    pub(crate) fn of(entry: &[u8]) -> Option<Self> {
        let reference = entry.last_chunk::<REFERENCE_BYTES>()?;
        let word = |at: usize| u64::from_le_bytes(reference.as_chunks::<8>().0[at]);
        let name = format!("{:016x}/{:016x}-{:016x}", word(0), word(1), word(2));
        (entry[0] == REFERENCE_VERSION).then(|| Self { name, bytes: word(3) & 0xffff_ffff })
    }
}

#[derive(Default)]
pub(crate) struct DisklessChecks {
    /// A restore from an old backup brings these back. Their messages must then come from their uploads.
    deleted_ledgers: BTreeSet<u64>,
    receipts: BTreeMap<Position, u64>,
    pub(crate) has_seen_references: bool,
}

impl DisklessChecks {
    /// Judges every reference, acknowledged or not, since a recovery may keep any of them.
    pub(crate) fn observe(&mut self, now: &Snapshot) -> Verdict {
        self.deleted_ledgers.extend(&now.deleted_ledgers);
        self.has_seen_references |= !now.references.is_empty();
        let exists = |ledger: &u64| !self.deleted_ledgers.contains(ledger);
        for (ledger, pin) in now.pins.iter().filter(|(ledger, _)| exists(ledger)) {
            let bound = now.lower_bound;
            must!(
                "DL3",
                bound <= *pin,
                "the lower bound {bound} is above the pin {pin} of ledger {ledger}"
            );
        }
        for (ledger, object) in now.references.iter().filter(|(ledger, _)| exists(ledger)) {
            let is_stored = now.objects.get(&object.name) == Some(&object.bytes);
            must!("resolves", is_stored, "ledger {ledger} refers to the missing {object:?}");
        }
        Ok(())
    }

    pub(crate) fn acknowledged(&mut self, at: Position, message: u64) -> Verdict {
        let other = self.receipts.insert(at, message);
        must!("I12", other.is_none(), "messages {other:?} and {message} have receipts for {at:?}");
        Ok(())
    }

    pub(crate) fn check_topic(&self, topic: &BTreeMap<Position, u64>) -> Verdict {
        for (at, message) in &self.receipts {
            let found = topic.get(at);
            must!(
                "I12",
                found == Some(message),
                "{at:?} has {found:?} instead of message {message}"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_object_or_an_overtaken_pin_is_a_violation_until_the_ledger_is_deleted() {
        let entry = [&[REFERENCE_VERSION][..], &[1; REFERENCE_BYTES]].concat();
        let references = [(7, StagedIn::of(&entry).expect("a reference"))].into();
        let missing = Snapshot { references, ..Snapshot::default() };
        let overtaken = Snapshot { pins: [(7, 3)].into(), lower_bound: 4, ..Snapshot::default() };
        for (mut snapshot, invariant) in [(missing, "resolves"), (overtaken, "DL3")] {
            let mut checks = DisklessChecks::default();
            assert_eq!(
                checks.observe(&snapshot).map_err(|broken| broken.invariant),
                Err(invariant)
            );
            snapshot.deleted_ledgers.insert(7);
            assert_eq!(checks.observe(&snapshot), Ok(()));
        }
    }

    #[test]
    fn a_message_with_a_receipt_must_be_at_its_offset() {
        let mut checks = DisklessChecks::default();
        assert_eq!(checks.acknowledged((0, 5), 1), Ok(()));
        assert_eq!(checks.check_topic(&[((0, 5), 1)].into()), Ok(()));
        assert!(checks.check_topic(&[((0, 6), 1)].into()).is_err());
        assert!(checks.acknowledged((0, 5), 2).is_err());
    }
}
