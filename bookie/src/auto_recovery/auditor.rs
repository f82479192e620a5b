//! The auditor: one loop that declares incarnations lost, lists under-replicated ledgers, and verifies that a bookie is drained
//! (A1, DC1). Its decisions are kept in the metadata store, so the next auditor continues where this one stopped.
//!
//! It scans all ledgers when it starts, when it has a new bookie to look for, and to verify that no ledger names a bookie. Between
//! scans it watches ledgers for changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
};

use geminga_ledger::ensemble::LimboBound;
use geminga_metadata::{
    Committed, Compare, Election, Key, Op, RangeRequest, StoreError, Txn, commit,
    keys::{self, ParsedKey},
};
use geminga_proto::{
    ids::{Incarnation, LedgerId},
    storage::v1 as wire,
};
use prost::Message;
use tokio::time::{Instant, sleep};

use super::{
    AutoRecoveryParts, absences::Absences, candidates::Wanted, drain, listing, news::News,
    picture::Picture, repair, scan::Scan, spreading::Spreading, view::View,
};

/// State of the auditor's task. It may be lost: the next auditor builds its own.
pub(crate) struct Auditor {
    parts: AutoRecoveryParts,
    election: Election,
    leads: bool,
    absences: Absences,
    /// None before the first scan of a term.
    picture: Option<Picture>,
    /// Bookies in limbo whose ledgers this auditor has listed.
    limbo_listed: BTreeMap<Incarnation, LimboBound>,
    /// Those whose ledgers it has listed up to this one.
    limbo_begun: Option<(BTreeMap<Incarnation, LimboBound>, LedgerId)>,
    /// The widest ensemble that the draining bookie was found in.
    ensemble: usize,
    /// The first of the two scans that must find no ledger naming this incarnation.
    unnamed: Option<(Incarnation, Instant)>,
    check: Check,
    spreading: Spreading,
}

/// The progress of the periodic check of all copies.
struct Check {
    /// The start time of the next check.
    due: Instant,
    /// The last ledger checked; none between two checks.
    after: Option<Key>,
}

impl Auditor {
    pub(crate) fn new(parts: AutoRecoveryParts, election: Election, spreading: Spreading) -> Self {
        // Sooner than the interval, because each new auditor starts the check from the beginning.
        let due = Instant::now() + parts.config.check_interval / 7;
        let ensemble = parts.config.ensemble_size;
        Self {
            parts,
            election,
            leads: false,
            absences: Absences::default(),
            picture: None,
            limbo_listed: BTreeMap::new(),
            limbo_begun: None,
            ensemble,
            unnamed: None,
            check: Check { due, after: None },
            spreading,
        }
    }

    /// Runs for election as auditor, and audits while elected, until cancelled.
    pub(crate) async fn run(mut self) {
        let cancelled = self.parts.tasks.token();
        let mut news = News::default();
        while cancelled.run_until_cancelled(self.listen(&mut news)).await.is_some() {
            match cancelled.run_until_cancelled(self.turn(&mut news)).await {
                None | Some(Ok(())) => {}
                Some(Err(StoreError::Refused(why))) => tracing::warn!(why, "audit ended early"),
                Some(Err(error)) => tracing::debug!(%error, "audit ended early"),
            }
        }
    }

    /// Records ledger changes until the next audit.
    async fn listen(&mut self, news: &mut News) {
        let mut next_turn = pin!(sleep(self.parts.config.audit_interval));
        let Some(picture) = &mut self.picture else { return next_turn.await };
        news.connect(&self.parts.store).await;
        loop {
            tokio::select! {
                biased;
                () = &mut next_turn => return,
                changes = news.next() => changes.iter().for_each(|change| picture.note(change)),
            }
        }
    }

    async fn turn(&mut self, news: &mut News) -> Result<(), StoreError> {
        if !self.election.is_leader() {
            (self.leads, self.picture, *news) = (false, None, News::default());
            self.spreading.resign(&self.parts);
            return Ok(());
        }
        if !self.leads {
            // Absences seen in an earlier term are ignored, because the bookies may have been back in between (T16).
            let (parts, election) = (self.parts.clone(), self.election.clone());
            *self = Self { leads: true, ..Self::new(parts, election, self.spreading.renewed()) };
            tracing::info!(bookie_id = self.parts.bookie_id, "bookie audits");
        }
        self.audit(news).await
    }

    async fn audit(&mut self, news: &mut News) -> Result<(), StoreError> {
        let mut view = View::read(&self.parts.store).await?;
        let now = Instant::now();
        let current = view.cookies.values().map(|cookie| cookie.incarnation);
        let mut known: BTreeSet<_> = current.collect();
        if let Some(picture) = &self.picture {
            known.extend(picture.candidates.named());
        }
        self.absences.look(&known, |incarnation| !view.is_missing(incarnation), now);
        self.parts.metrics.lost.set(view.lost.len() as i64);
        self.spreading.on_view(&view);
        if let Some(picture) = &mut self.picture {
            picture.misplaced.on_nodes(self.spreading.nodes());
        }
        self.welcome_back(&view).await?;
        if view.paused {
            self.tend_misplaced(&view);
            return Ok(());
        }
        self.admit(&mut view).await?;
        let missing = self.absences.ripe(self.parts.config.lost_after, now);
        let scanned = self.scan_if_due(&view, &missing, news).await?;
        self.judge_losses(&view, &missing).await?;
        if let Some(picture) = &mut self.picture {
            picture.tend(&self.parts, &view).await?;
        }
        self.tend_misplaced(&view);
        self.drain(view, scanned).await?;
        self.check_copies().await
    }

    fn tend_misplaced(&mut self, view: &View) {
        if let Some(picture) = &mut self.picture {
            self.spreading.tend(&self.parts, view, &mut picture.misplaced);
        }
    }

    /// Scans all ledgers if the watched changes are not enough. Returns true if it scanned.
    async fn scan_if_due(
        &mut self,
        view: &View,
        missing: &[Incarnation],
        news: &mut News,
    ) -> Result<bool, StoreError> {
        let mut condemned = view.condemned();
        condemned.extend(missing);
        let wanted = Wanted { condemned, draining: view.draining().map(|draining| draining.1) };
        let limbo = self.new_limbo(view);
        let knows = self.picture.as_mut().is_some_and(|known| known.candidates.narrow_to(&wanted));
        if knows && limbo.is_empty() && !self.is_scan_due(view, news.has_gap()) {
            return Ok(false);
        }
        let earlier = self.picture.as_ref().map(|picture| picture.dues.scans);
        let begun = self.limbo_begun.as_ref().filter(|(bookies, _)| *bookies == limbo);
        let after = begun.map(|(_, ledger)| *ledger);
        let nodes = self.spreading.nodes().clone();
        let picture =
            Picture::scan(&self.parts, view, wanted, nodes, &limbo, after, earlier).await?;
        *news = News::after(picture.scan.revision);
        self.limbo_begun = picture.limbo_until.map(|ledger| (limbo.clone(), ledger));
        if let Some(before) = self.picture.replace(picture) {
            self.spreading.on_scanned(&before.misplaced);
        }
        if self.limbo_begun.is_none() {
            self.limbo_listed.extend(limbo);
        }
        Ok(true)
    }

    /// Whether a scan is needed, either as evidence or to find ledgers that the `Picture` lacks.
    fn is_scan_due(&self, view: &View, has_gap: bool) -> bool {
        let Some(Picture { scan, scanned, candidates, misplaced, dues, .. }) = &self.picture else {
            return true;
        };
        let config = &self.parts.config;
        let proves_drain = view.draining().is_some_and(|(_, going)| {
            may_go(view, going) && !candidates.need(going) && !self.is_between_proofs(going)
        });
        if scanned.elapsed() < config.scan_interval {
            return proves_drain && scan.unreadable == 0; // the drain waits for this scan
        }
        proves_drain
            || view.lost.keys().any(|lost| !view.is_working(*lost) && !candidates.need(*lost))
            || has_gap
            || candidates.wants_more()
            || self.spreading.is_scan_due(misplaced, config)
            || (view.confirmed && dues.wants_more(self.parts.clock.now().0))
            || scanned.elapsed() >= config.idle_scan_interval
    }

    /// Whether the first of a drain's two verifying scans is done, and it is too early for the second.
    fn is_between_proofs(&self, going: Incarnation) -> bool {
        let apart = self.parts.config.recheck_after;
        self.unnamed.is_some_and(|(first, at)| first == going && at.elapsed() < apart)
    }

    /// Removes the `lost/` key of an incarnation that works again (A1).
    async fn welcome_back(&self, view: &View) -> Result<(), StoreError> {
        for (lost, revision) in &view.lost {
            if view.is_working(*lost) {
                tracing::info!(incarnation = lost.0, "lost incarnation is back");
                self.unlose(*lost, *revision).await?;
            }
        }
        Ok(())
    }

    async fn unlose(
        &self,
        lost: Incarnation,
        revision: geminga_metadata::Revision,
    ) -> Result<(), StoreError> {
        let key = keys::lost(lost);
        let txn =
            Txn::new().when(Compare::ModRevision(key.clone(), revision)).then(Op::Delete(key));
        self.parts.store.txn(txn).await.map(drop) // a late change of `lost/` is harmless (MD3)
    }

    /// Records in each drain request whether the drain may proceed (DC1).
    async fn admit(&mut self, view: &mut View) -> Result<(), StoreError> {
        for at in 0..view.wishes.len() {
            let wish = view.wishes[at].clone();
            let refusal = drain::refusal(view, &wish, self.ensemble);
            let waits = wish.value.blocked.starts_with(super::WAITS);
            let blocked = match refusal {
                Some(refusal) => refusal,
                None if waits => String::new(),
                None => continue,
            };
            if blocked != wish.value.blocked {
                tracing::info!(bookie_id = wish.bookie, blocked, "drain was blocked or unblocked");
                let value = wire::Draining { format: 1, blocked, ..wish.value };
                self.write_wish(view, at, value).await?;
            }
        }
        Ok(())
    }

    /// Updates a drain request, unless the operator changed or withdrew it in the meantime.
    async fn write_wish(
        &self,
        view: &mut View,
        at: usize,
        value: wire::Draining,
    ) -> Result<(), StoreError> {
        let wish = &mut view.wishes[at];
        let key = keys::draining_bookie(&wish.bookie);
        let txn = Txn::new()
            .when(Compare::ModRevision(key.clone(), wish.revision))
            .then(Op::put(key, value.encode_to_vec()));
        let token = self.parts.tasks.token();
        if let Committed::Done(revision) = commit(&self.parts.store, &txn, &token).await {
            (wish.value, wish.revision) = (value, revision);
        }
        Ok(())
    }

    /// Registered bookies in limbo whose ledgers this auditor has not listed yet (D8, I5).
    fn new_limbo(&self, view: &View) -> BTreeMap<Incarnation, LimboBound> {
        view.registered
            .iter()
            .filter_map(|(incarnation, found)| Some((*incarnation, found.available.limbo?)))
            .filter(|(incarnation, bound)| self.limbo_listed.get(incarnation) != Some(bound))
            .collect()
    }

    /// Creates a `lost/` key for each missing incarnation that a ledger names, and removes the keys of incarnations that a later
    /// scan found in no ledger (A1).
    async fn judge_losses(&self, view: &View, missing: &[Incarnation]) -> Result<(), StoreError> {
        let Some(picture) = &self.picture else { return Ok(()) };
        for lost in missing {
            if picture.candidates.need(*lost) {
                self.declare_lost(view, *lost).await?;
            }
        }
        for (lost, revision) in &view.lost {
            if *revision <= picture.scan.revision && picture.proves_unnamed(*lost) {
                tracing::info!(
                    incarnation = lost.0,
                    "no ledger names the lost incarnation any more"
                );
                self.unlose(*lost, *revision).await?;
            }
        }
        Ok(())
    }

    async fn declare_lost(&self, view: &View, lost: Incarnation) -> Result<(), StoreError> {
        if view.lost.contains_key(&lost) {
            return Ok(());
        }
        tracing::warn!(incarnation = lost.0, "incarnation is lost: re-replicating its ledgers");
        let value = wire::Lost { format: 1, at_ms: self.parts.clock.now().0 };
        let key = keys::lost(lost);
        let txn =
            Txn::new().when(Compare::Absent(key.clone())).then(Op::put(key, value.encode_to_vec()));
        self.parts.store.txn(txn).await.map(drop) // a late change of `lost/` is harmless (MD3)
    }

    /// Records the drain's progress. The drain ends once two scans, some time apart, found no ledger naming the incarnation while
    /// it was out of service (DC1). A single scan could miss a ledger that was planned before the bookie left service and is
    /// created after the scan. `scanned` is true if a scan ran since this view was read.
    async fn drain(&mut self, mut view: View, scanned: bool) -> Result<(), StoreError> {
        let Some(picture) = &self.picture else { return Ok(()) };
        let Some((wish, incarnation)) = view.draining() else {
            self.unnamed = None;
            self.ensemble = self.parts.config.ensemble_size;
            return Ok(());
        };
        let bookie = wish.bookie.clone();
        let left = picture.candidates.left();
        let value = drain::progress(&wish.value, left);
        let changed = value != wish.value;
        self.ensemble = self.parts.config.ensemble_size.max(left.ensemble);
        let Some(at) = view.wishes.iter().position(|wish| wish.bookie == bookie) else {
            return Ok(());
        };
        if changed {
            self.write_wish(&mut view, at, value).await?;
        }
        if !may_go(&view, incarnation) || !picture.proves_unnamed(incarnation) {
            self.unnamed = None;
            return Ok(());
        }
        if !scanned || self.is_between_proofs(incarnation) {
            return Ok(());
        }
        if self.unnamed.is_none_or(|(first, _)| first != incarnation) {
            self.unnamed = Some((incarnation, Instant::now()));
            return Ok(());
        }
        self.finish(&view, at, &picture.scan).await
    }

    /// Removes the cookie and records the evidence in one transaction. Only then may the volume be deleted (DC1, D7, T17).
    async fn finish(&self, view: &View, at: usize, scan: &Scan) -> Result<(), StoreError> {
        let wish = &view.wishes[at];
        let Some(cookie) = view.cookies.get(&wish.bookie) else { return Ok(()) };
        let (wished, key) = (keys::draining_bookie(&wish.bookie), keys::cookie(&wish.bookie));
        let value = wire::Draining {
            bytes_left: 0,
            ledgers_left: 0,
            blocked: String::new(),
            proof_revision: scan.revision.0,
            ..wish.value.clone()
        };
        let txn = Txn::new()
            .when(Compare::ModRevision(key.clone(), cookie.revision))
            .when(Compare::ModRevision(wished.clone(), wish.revision))
            .then(Op::Delete(key))
            .then(Op::Delete(keys::journal_mark(cookie.incarnation)))
            .then(Op::put(wished, value.encode_to_vec()));
        let token = self.parts.tasks.token();
        match commit(&self.parts.store, &txn, &token).await {
            Committed::Done(_) => {
                let evidence = scan.revision.0;
                tracing::info!(bookie_id = wish.bookie, evidence, "bookie is drained");
                Ok(())
            }
            Committed::Refused(error) | Committed::Doubtful(error) => Err(error),
            // The operator withdrew the request, or an earlier attempt committed. The next audit finds out which.
            Committed::Conflict { .. } | Committed::Undecided => Ok(()),
        }
    }

    /// The periodic check (A1): compares LIST answers with the metadata, a few ledgers at a time.
    async fn check_copies(&mut self) -> Result<(), StoreError> {
        let now = Instant::now();
        if self.check.after.is_none() && self.check.due > now {
            return Ok(());
        }
        let (store, config) = (&self.parts.store, &self.parts.config);
        let after = self.check.after.take();
        let request =
            RangeRequest { prefix: keys::ledgers(), after, limit: config.check_batch, at: None };
        let page = store.range(request).await?;
        let mut short = Vec::new();
        for item in &page.items {
            let Some(ParsedKey::Ledger(id)) = keys::parse(&item.key) else { continue };
            if repair::lacks_copies(&self.parts, item).await {
                short.push(id);
            }
            self.parts.metrics.checked.inc();
        }
        let reason = "the periodic check found a copy short";
        let clock = &self.parts.clock;
        let listed = listing::list(store, clock, &short, reason, config.listing_pause).await?;
        self.parts.metrics.listed_by_audit.inc_by(listed);
        self.check.after = page.items.last().map(|last| last.key.clone()).filter(|_| page.more);
        if self.check.after.is_none() {
            self.check.due = now + config.check_interval;
        }
        Ok(())
    }
}

/// Whether a scan is valid evidence for this incarnation's drain: the bookie is out of service, and no restore is unconfirmed (DC1,
/// G3).
fn may_go(view: &View, going: Incarnation) -> bool {
    view.confirmed && view.registered.get(&going).is_none_or(|found| found.available.draining)
}
