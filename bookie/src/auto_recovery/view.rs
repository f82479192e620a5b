//! The state of all bookies in the metadata store at one revision: cookies, registrations, `lost/` keys and drain requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use geminga_ledger::ensemble::Available;
use geminga_metadata::{
    Cluster, Key, KeyValue, RangeRequest, Revision, SharedStore, StoreError,
    keys::{self, ParsedKey},
};
use geminga_proto::{Feature, ids::Incarnation, storage::v1 as wire};
use prost::Message;
use tokio::time::Instant;

use super::{in_progress, is_draining};
use crate::newer::Newer;

/// The newest format of these values that this version knows.
const FORMAT: u32 = 1;
/// A replicator reuses registrations and cookies for this long per registered bookie, so that it reads the same number of keys per
/// second in a cluster of any size.
const REUSED_PER_BOOKIE: Duration = Duration::from_millis(500);

/// A registration.
#[derive(Clone, Debug)]
pub(crate) struct Registered {
    pub(crate) available: Available,
    /// Its GC keeps the copies of a locked ledger, so a move may choose it (G1, A5).
    pub(crate) honors_locks: bool,
}

/// A cookie.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) incarnation: Incarnation,
    pub(crate) revoked: Vec<Incarnation>,
    pub(crate) revision: Revision,
}

/// An operator's request to drain a bookie (DC1).
#[derive(Clone, Debug)]
pub(crate) struct Wish {
    pub(crate) bookie: String,
    pub(crate) value: wire::Draining,
    pub(crate) revision: Revision,
}

/// The state of the cluster's bookies in the metadata store.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    pub(crate) revision: Revision,
    pub(crate) registered: BTreeMap<Incarnation, Registered>,
    /// The ids of the registered bookies that run auto-recovery.
    pub(crate) ids: BTreeSet<String>,
    /// By bookie id.
    pub(crate) cookies: BTreeMap<String, Known>,
    /// Lost incarnations, with the revisions of their `lost/` keys.
    pub(crate) lost: BTreeMap<Incarnation, Revision>,
    /// Drains that are not done, oldest first.
    pub(crate) wishes: Vec<Wish>,
    /// An operator paused auto-recovery (A1).
    pub(crate) paused: bool,
    /// Whether no restore of the store is waiting for confirmation (G3).
    pub(crate) confirmed: bool,
    /// The last change of the cluster's record.
    pub(crate) cluster: Revision,
    /// Bundles of the cluster.
    pub(crate) bundles: u32,
    /// The keys of losses and drain requests, each with whether it takes its bookie out of service.
    departures: BTreeMap<Key, bool>,
    /// When the registrations and cookies were read.
    bookies_read: Option<Instant>,
}

impl View {
    /// Reads all of it at one revision, linearizably (MD2).
    pub(crate) async fn read(store: &SharedStore) -> Result<Self, StoreError> {
        Self::default().refreshed(store).await
    }

    /// As [`Self::read`], but keeps this view's registrations and cookies if they are recent, and no bookie was lost, came back, or
    /// began or ended a drain. That is enough for a replicator, which only wastes an attempt on a bookie that is gone.
    pub(crate) async fn refreshed(&self, store: &SharedStore) -> Result<Self, StoreError> {
        let head = [keys::cluster(), keys::auto_recovery_pause()];
        let (revision, found) = store.get_many(&head).await?;
        let cluster = found
            .first()
            .and_then(Option::as_ref)
            .and_then(|found| Cluster::decode(&found.value).ok());
        let mut view = Self {
            revision,
            paused: found.get(1).is_some_and(Option::is_some),
            confirmed: cluster.as_ref().is_some_and(|c| c.generation == c.confirmed),
            bundles: cluster.map_or(1, |cluster| cluster.bundles),
            cluster: found.iter().flatten().next().map_or(Revision(0), |found| found.mod_revision),
            ..Self::default()
        };
        view.take_all(store, [keys::losts(), keys::draining_bookies()]).await?;
        view.wishes.sort_by(|a, b| (a.value.at_ms, &a.bookie).cmp(&(b.value.at_ms, &b.bookie)));
        let reused_for = REUSED_PER_BOOKIE * self.ids.len() as u32;
        let is_recent = self.bookies_read.is_some_and(|at| at.elapsed() < reused_for);
        if is_recent && view.departures == self.departures {
            let Self { registered, ids, cookies, bookies_read, .. } = self.clone();
            return Ok(Self { registered, ids, cookies, bookies_read, ..view });
        }
        view.bookies_read = Some(Instant::now());
        view.take_all(store, [keys::availables(), keys::cookies()]).await?;
        Ok(view)
    }

    async fn take_all(
        &mut self,
        store: &SharedStore,
        prefixes: [Key; 2],
    ) -> Result<(), StoreError> {
        for prefix in prefixes {
            for item in range(store, prefix, self.revision).await? {
                self.take(&item)?;
            }
        }
        Ok(())
    }

    /// Adds a key to the view. A value in a newer format is an error, because a bookie whose record is unreadable must not be
    /// treated as gone.
    fn take(&mut self, item: &KeyValue) -> Result<(), StoreError> {
        let known = |format: u32| match format {
            0..=FORMAT => Ok(()),
            found => {
                let newer = Newer { what: "a bookie's key", found };
                Err(StoreError::Refused(format!("{}: {newer}", item.key)))
            }
        };
        match keys::parse(&item.key) {
            Some(ParsedKey::Available(bookie)) => {
                let value = wire::Available::decode(&item.value[..]).unwrap_or_default();
                known(value.format)?;
                let honors_locks = value.feature_level >= Feature::LockedCopies.level();
                if let Some(available) = Available::from_key_value(item) {
                    self.registered
                        .insert(available.incarnation, Registered { available, honors_locks });
                    self.ids.extend((!value.repairs_nothing).then_some(bookie));
                }
            }
            Some(ParsedKey::Cookie(bookie)) => {
                if let Ok(cookie) = wire::Cookie::decode(&item.value[..]) {
                    known(cookie.format)?;
                    let known = Known {
                        incarnation: Incarnation(cookie.incarnation),
                        revoked: cookie.revoked.into_iter().map(Incarnation).collect(),
                        revision: item.mod_revision,
                    };
                    self.cookies.insert(bookie, known);
                }
            }
            Some(ParsedKey::Lost(incarnation)) => {
                self.lost.insert(incarnation, item.mod_revision);
                self.departures.insert(item.key.clone(), true);
            }
            Some(ParsedKey::DrainingBookie(bookie)) => {
                self.departures.insert(item.key.clone(), is_draining(&item.value));
                if let Ok(value) = wire::Draining::decode(&item.value[..])
                    && value.proof_revision == 0
                {
                    self.wishes.push(Wish { bookie, value, revision: item.mod_revision });
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether the incarnation is registered, and none of its disks is stalled.
    pub(crate) fn is_working(&self, incarnation: Incarnation) -> bool {
        self.registered.get(&incarnation).is_some_and(|found| !found.available.is_stalled())
    }

    /// Whether the incarnation is not registered, or is stalled while another is writable (A1, D16). A stall of all bookies is no
    /// loss.
    pub(crate) fn is_missing(&self, incarnation: Incarnation) -> bool {
        let is_any_writable = || self.registered.values().any(|found| found.available.writable);
        let found = self.registered.get(&incarnation);
        found.is_none_or(|found| found.available.is_stalled() && is_any_writable())
    }

    /// Incarnations that may come back: not working, and not replaced.
    pub(crate) fn away(&self) -> BTreeSet<Incarnation> {
        let current = self.cookies.values().map(|cookie| cookie.incarnation);
        current.filter(|incarnation| !self.is_working(*incarnation)).collect()
    }

    /// The drain under way: the oldest that neither waits nor is done, and its incarnation.
    pub(crate) fn draining(&self) -> Option<(&Wish, Incarnation)> {
        let wish = self.wishes.iter().find(|wish| in_progress(&wish.value))?;
        Some((wish, self.cookies.get(&wish.bookie)?.incarnation))
    }

    /// Incarnations whose slots need other holders: lost and not back, revoked, or draining (A1, D7, DC1).
    pub(crate) fn condemned(&self) -> BTreeSet<Incarnation> {
        let lost = self.lost.keys().copied().filter(|lost| !self.is_working(*lost));
        let revoked = self.cookies.values().flat_map(|cookie| cookie.revoked.iter().copied());
        lost.chain(revoked).chain(self.draining().map(|draining| draining.1)).collect()
    }

    /// Whether the same incarnations are working, in limbo and condemned in both views.
    pub(crate) fn has_same_bookies(&self, other: &Self) -> bool {
        let present = |view: &Self| -> Vec<_> {
            let working = view.registered.iter().filter(|(id, _)| view.is_working(**id));
            working.map(|(id, found)| (*id, found.available.limbo)).collect()
        };
        present(self) == present(other) && self.condemned() == other.condemned()
    }

    /// Bookies that may receive a copy, according to this view. The choice among them also follows EC6, except for limbo, which
    /// refuses only plain adds, and no writer adds to a final fragment (A2).
    pub(crate) fn candidates(&self) -> Vec<Available> {
        let condemned = self.condemned();
        let free =
            self.registered.values().filter(|r| !condemned.contains(&r.available.incarnation));
        free.map(|registered| Available { limbo: None, ..registered.available.clone() }).collect()
    }

    /// The bookies that stay in service. Only those that may receive a moved copy are writable (A5).
    pub(crate) fn for_moves(&self) -> Vec<Available> {
        let condemned = self.condemned();
        let for_move = |Registered { available, honors_locks }: &Registered| Available {
            writable: available.writable && *honors_locks && available.limbo.is_none(),
            ..available.clone()
        };
        self.registered
            .values()
            .map(for_move)
            .filter(|a| !condemned.contains(&a.incarnation))
            .collect()
    }
}

/// All keys of a prefix as of a revision, page by page.
pub(crate) async fn range(
    store: &SharedStore,
    prefix: Key,
    at: Revision,
) -> Result<Vec<KeyValue>, StoreError> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let request = RangeRequest { prefix: prefix.clone(), after, limit: 0, at: Some(at) };
        let page = store.range(request).await?;
        after = page.items.last().map(|last| last.key.clone());
        all.extend(page.items);
        if !page.more || after.is_none() {
            return Ok(all);
        }
    }
}
