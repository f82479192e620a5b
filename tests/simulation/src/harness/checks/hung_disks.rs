//! Checks that a bookie whose disk hangs is not believed: it is not writable (D16), and its copies do not count (A1).

use std::collections::BTreeMap;

use super::{Verdict, ledger::LedgerChecks, must};
use crate::harness::history::{Event, LedgerState};

/// A disk is stalled within two pauses between probes and 10 s. The rest is for the registration.
pub(crate) const WRITABLE_MS_MAX: u64 = 20_000;
/// That time, the 40 s for which an auditor waits at most in these runs, and a minute for its scans.
const COUNTED_MS_MAX: u64 = 120_000;

/// The disks that hang, by incarnation.
#[derive(Default)]
pub(crate) struct HungDiskChecks {
    hung: BTreeMap<u32, HungDisk>,
}

struct HungDisk {
    since_ms: u64,
    /// The first report of full redundancy that counted its copies, since it was last declared lost.
    counted_since_ms: Option<u64>,
}

impl HungDiskChecks {
    /// Whether the incarnation's disk hangs.
    pub(crate) fn hangs(&self, at: u32) -> bool {
        self.hung.contains_key(&at)
    }

    pub(super) fn observe(
        &mut self,
        now_ms: u64,
        event: &Event,
        ledgers: &LedgerChecks,
    ) -> Verdict {
        match event {
            Event::DiskHangs { at, hangs: true } => {
                self.hung.insert(*at, HungDisk { since_ms: now_ms, counted_since_ms: None });
            }
            Event::DiskHangs { at, hangs: false } => drop(self.hung.remove(at)),
            Event::LostKey { at, there: true } => {
                self.hung.entry(*at).and_modify(|disk| disk.counted_since_ms = None);
            }
            Event::Writable { at } => {
                let hung_ms = self.hung.get(at).map_or(0, |disk| now_ms - disk.since_ms);
                must!(
                    "D16",
                    hung_ms <= WRITABLE_MS_MAX,
                    "{at} is registered as writable, and its disk has hung for {hung_ms} ms"
                );
            }
            Event::ReportedWhole => return self.reported_whole(now_ms, ledgers),
            _ => {}
        }
        Ok(())
    }

    fn reported_whole(&mut self, now_ms: u64, ledgers: &LedgerChecks) -> Verdict {
        for (at, disk) in &mut self.hung {
            let naming = ledgers.all().find(|(_, known)| {
                known.value.as_ref().is_some_and(|value| {
                    value.state != LedgerState::Deleted
                        && value.fragments.iter().any(|(_, slots)| slots.contains(at))
                })
            });
            let Some((ledger, _)) = naming else {
                disk.counted_since_ms = None;
                continue;
            };
            let counted_ms = now_ms - *disk.counted_since_ms.get_or_insert(now_ms);
            must!(
                "redundancy",
                counted_ms <= COUNTED_MS_MAX,
                "nothing is listed or lost after {counted_ms} ms, and ledger {ledger} names {at}, whose disk hangs"
            );
        }
        Ok(())
    }
}
