//! The auditor's knowledge of the ledgers: the result of its last full scan, plus the changes since then.

use std::collections::BTreeMap;

use geminga_ledger::{LedgerMetadata, Versioned, ensemble::LimboBound};
use geminga_metadata::{
    Change, StoreError,
    keys::{self, ParsedKey},
};
use geminga_proto::ids::{Incarnation, LedgerId};
use tokio::time::{Instant, sleep};

use super::{
    AutoRecoveryParts,
    candidates::{Candidates, Wanted},
    forget::{Dues, Scans},
    listing,
    misplaced::{Misplaced, Nodes},
    scan::{self, LEDGERS_AT_ONCE, Scan},
    view::View,
};

/// The most ledgers of bookies in limbo that one scan lists. The next scan continues after them.
const IN_LIMBO_MAX: usize = 100_000;

/// The auditor's knowledge of the ledgers; see the module documentation.
#[derive(Debug)]
pub(crate) struct Picture {
    pub(crate) scan: Scan,
    pub(crate) scanned: Instant,
    pub(crate) candidates: Candidates,
    pub(crate) misplaced: Misplaced,
    pub(crate) dues: Dues,
    /// The last ledger in limbo that the scan has listed, if there are more.
    pub(crate) limbo_until: Option<LedgerId>,
    /// The time when listings and deleted records were last processed.
    tended: Option<Instant>,
}

impl Picture {
    /// Reads all ledgers, and lists those that these bookies in limbo may lack (D8), beginning after `limbo_after`.
    pub(crate) async fn scan(
        parts: &AutoRecoveryParts,
        view: &View,
        wanted: Wanted,
        nodes: Nodes,
        limbo: &BTreeMap<Incarnation, LimboBound>,
        limbo_after: Option<LedgerId>,
        earlier: Option<Scans>,
    ) -> Result<Self, StoreError> {
        let AutoRecoveryParts { store, clock, config, metrics, .. } = parts;
        let scans = Scans::with(earlier, view.revision, config.forget_after);
        let mut dues = Dues::new(scans, view.away(), config.forget_after, config.remembered_max);
        let mut candidates = Candidates::new(wanted, config.remembered_max);
        let mut misplaced = Misplaced::new(nodes, config.remembered_max);
        let mut in_limbo = Vec::new();
        let each = |ledger: &Versioned<LedgerMetadata>| {
            candidates.on_found(&ledger.value);
            misplaced.on_found(&ledger.value);
            dues.note(ledger);
            if in_limbo.len() < IN_LIMBO_MAX
                && Some(ledger.value.id) > limbo_after
                && limbo.iter().any(|(holder, bound)| scan::is_in_limbo(ledger, *holder, bound))
            {
                in_limbo.push(ledger.value.id);
            }
        };
        let scan = scan::all(store, each).await?;
        metrics.scans.inc();
        let reason = "a holder is in limbo";
        let pause = config.listing_pause_among(view.ids.len());
        let listed = listing::list(store, clock, &in_limbo, reason, pause).await?;
        metrics.listed_by_audit.inc_by(listed);
        let limbo_until = in_limbo.get(IN_LIMBO_MAX - 1).copied();
        Ok(Self {
            scan,
            scanned: Instant::now(),
            candidates,
            misplaced,
            dues,
            limbo_until,
            tended: None,
        })
    }

    pub(crate) fn note(&mut self, change: &Change) {
        match change {
            Change::Put(put) => {
                // Scans report unreadable ledgers.
                let Ok(ledger) = LedgerMetadata::from_key_value(put) else { return };
                self.candidates.on_changed(&ledger.value);
                self.misplaced.on_changed(&ledger.value);
                self.dues.note(&ledger);
            }
            Change::Deleted { key, .. } => {
                if let Some(ParsedKey::Ledger(ledger)) = keys::parse(key) {
                    self.candidates.on_gone(ledger);
                    self.misplaced.on_gone(ledger);
                }
            }
        }
    }

    /// Whether the scan found no ledger naming this incarnation, and no later change has named it.
    pub(crate) fn proves_unnamed(&self, incarnation: Incarnation) -> bool {
        self.scan.unreadable == 0 && !self.candidates.named().contains(&incarnation)
    }

    /// Lists candidates and removes old records, if it is time for that.
    pub(crate) async fn tend(
        &mut self,
        parts: &AutoRecoveryParts,
        view: &View,
    ) -> Result<(), StoreError> {
        self.dues.away = view.away();
        if self.tended.is_some_and(|at| at.elapsed() < parts.config.scan_interval) {
            return Ok(());
        }
        self.list(parts, view).await?;
        let now_ms = parts.clock.now().0;
        while view.confirmed // G3
            && let Some(removed) = self.dues.remove_some(&parts.store, view.cluster, now_ms).await?
        {
            parts.metrics.forgotten.inc_by(removed);
            sleep(parts.config.listing_pause).await;
        }
        self.tended = Some(Instant::now());
        Ok(())
    }

    /// Lists each unlisted candidate, repeatedly if necessary, because a replicator that has not yet learned of a loss considers
    /// the ledger complete. Each candidate is read first, so that no listing depends on the watch (MD2).
    async fn list(&mut self, parts: &AutoRecoveryParts, view: &View) -> Result<(), StoreError> {
        let AutoRecoveryParts { store, clock, config, metrics, .. } = parts;
        let reason = "a holder is lost, revoked or leaves, or a slot is vacant";
        let pause = config.listing_pause_among(view.ids.len());
        for some in self.candidates.ledgers().chunks(LEDGERS_AT_ONCE) {
            let mut short = listing::unlisted(store, some).await?;
            let found = scan::some(store, &short).await?;
            for (ledger, found) in short.iter().zip(found) {
                match found {
                    Some(found) => self.candidates.on_changed(&found.value),
                    None => self.candidates.on_gone(*ledger),
                }
            }
            short.retain(|ledger| self.candidates.has(*ledger));
            let listed = listing::list(store, clock, &short, reason, pause).await?;
            metrics.listed_by_audit.inc_by(listed);
        }
        Ok(())
    }
}
