//! The ledgers that need a replacement bookie. A full scan finds them, and each ledger change keeps the set up to date. For all
//! other ledgers, only the incarnations that they name are kept. Pure.

use std::collections::{BTreeMap, BTreeSet};

use geminga_ledger::metadata::{LedgerMetadata, LedgerState};
use geminga_proto::ids::{Incarnation, LedgerId};

use super::drain::Left;

/// The search criteria, besides vacant slots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// Every ledger that names one of these is a candidate.
    pub(crate) condemned: BTreeSet<Incarnation>,
    /// The condemned incarnation whose ledgers are counted (DC1).
    pub(crate) draining: Option<Incarnation>,
}

/// Why a ledger is a candidate.
#[derive(Debug)]
struct Candidate {
    condemned: Vec<Incarnation>,
    has_vacancy: bool,
    left: Left,
}

impl Candidate {
    fn stands(&self) -> bool {
        self.has_vacancy || !self.condemned.is_empty()
    }
}

/// The ledgers that need a replacement bookie; see the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    wanted: Wanted,
    kept: BTreeMap<LedgerId, Candidate>,
    kept_max: usize,
    /// Totals of the candidates that exceeded the capacity. Another scan finds them.
    beyond: Option<Left>,
    /// Every incarnation that a ledger named at the scan or since, ignoring Deleted ledgers.
    named: BTreeSet<Incarnation>,
}

impl Candidates {
    pub(crate) fn new(wanted: Wanted, kept_max: usize) -> Self {
        Self { wanted, kept_max, ..Self::default() }
    }

    /// Records a ledger that a scan found.
    pub(crate) fn on_found(&mut self, metadata: &LedgerMetadata) {
        let Some(candidate) = self.judge(metadata) else { return };
        if self.kept.len() < self.kept_max {
            self.kept.insert(metadata.id, candidate);
        } else {
            self.beyond.get_or_insert_default().add(candidate.left);
        }
    }

    /// Records a ledger's new state.
    pub(crate) fn on_changed(&mut self, metadata: &LedgerMetadata) {
        if self.kept.remove(&metadata.id).is_some() || self.beyond.is_none() {
            self.on_found(metadata);
        } else {
            self.judge(metadata); // it may be in the totals already
        }
    }

    pub(crate) fn on_gone(&mut self, ledger: LedgerId) {
        self.kept.remove(&ledger);
    }

    fn judge(&mut self, metadata: &LedgerMetadata) -> Option<Candidate> {
        if matches!(metadata.state, LedgerState::Deleted { .. }) {
            return None;
        }
        let mut condemned = Vec::new();
        for holder in metadata.fragments.iter().flat_map(|f| f.slots.iter().copied().flatten()) {
            self.named.insert(holder);
            if self.wanted.condemned.contains(&holder) && !condemned.contains(&holder) {
                condemned.push(holder);
            }
        }
        let mut left = Left::default();
        if let Some(draining) = self.wanted.draining {
            left.take(metadata, draining);
        }
        // Open ledgers qualify too: the writer may be gone, or have no bookie that accepts its adds. Once listed, the ledger is
        // rolled (A3).
        let has_vacancy = metadata.has_vacancy();
        Some(Candidate { condemned, has_vacancy, left }).filter(Candidate::stands)
    }

    /// Switches to these criteria. Returns false if they are wider than before, which requires a full scan.
    pub(crate) fn narrow_to(&mut self, wanted: &Wanted) -> bool {
        let is_counted = wanted.draining.is_none() || wanted.draining == self.wanted.draining;
        if !is_counted || !wanted.condemned.is_subset(&self.wanted.condemned) {
            return false;
        }
        if *wanted != self.wanted {
            self.wanted = wanted.clone();
            self.kept.retain(|_, candidate| {
                candidate.condemned.retain(|holder| wanted.condemned.contains(holder));
                candidate.stands()
            });
        }
        true
    }

    pub(crate) fn ledgers(&self) -> Vec<LedgerId> {
        self.kept.keys().copied().collect()
    }

    pub(crate) fn has(&self, ledger: LedgerId) -> bool {
        self.kept.contains_key(&ledger)
    }

    pub(crate) fn named(&self) -> &BTreeSet<Incarnation> {
        &self.named
    }

    /// Whether a ledger still names this condemned incarnation, as far as is known.
    pub(crate) fn need(&self, incarnation: Incarnation) -> bool {
        self.named.contains(&incarnation)
            && (self.beyond.is_some()
                || self.kept.values().any(|kept| kept.condemned.contains(&incarnation)))
    }

    /// Totals of the ledgers that still name the draining incarnation.
    pub(crate) fn left(&self) -> Left {
        let mut left = self.beyond.unwrap_or_default();
        self.kept.values().for_each(|kept| left.add(kept.left));
        left
    }

    /// Whether candidates were left out, and enough capacity is free to justify another scan.
    pub(crate) fn wants_more(&self) -> bool {
        self.beyond.is_some() && self.kept.len() <= self.kept_max * 9 / 10
    }
}
