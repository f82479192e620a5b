//! Decides which local ledgers may be dropped, and why (G1, G2). Pure: takes the store's answers and returns verdicts.

use std::{collections::BTreeMap, time::Duration};

use geminga_ledger::metadata::{LedgerMetadata, LedgerState, MetadataError, Versioned};
use geminga_metadata::Revision;
use geminga_proto::ids::{Incarnation, LedgerId};
use tokio::time::Instant;

/// The safety limits of GC.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// A key must be absent twice, at least this far apart.
    pub(crate) absent_for: Duration,
    /// No fragment may have named this incarnation for this long.
    pub(crate) unnamed_for: Duration,
    /// A deleted ledger waits this long for a backup that includes the deletion.
    pub(crate) backup_for: Duration,
    /// The largest share of ledgers or bytes that one pass drops on grounds other than Deleted (G2), 0.0 to 1.0.
    pub(crate) share_max: f64,
}

/// The decision for a local ledger in this pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The ledger is kept.
    Keep,
    /// Deleted, so it is dropped at once.
    Deleted,
    /// Absent at two reads, far enough apart.
    Absent,
    /// Closed, and no fragment has named this copy for a long time. It may be marked leaving and judged once more.
    MovedAway,
}

/// The observations of earlier passes. They are lost with the process, which only delays GC.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The highest revision of the store that this process knows (G3).
    pub(crate) highest: Revision,
    /// The last ledger whose holders were asked for their copies (G2). The next pass continues after it.
    pub(crate) surveyed: Option<LedgerId>,
    /// The revision of the newest backup, or none if there is no backup.
    pub(crate) backup: Option<Revision>,
    absent: BTreeMap<LedgerId, Instant>,
    /// The time since which each ledger is known to be deleted.
    deleted: BTreeMap<LedgerId, Instant>,
    /// The time since which each ledger, unchanged since this revision, has not named this incarnation.
    unnamed: BTreeMap<LedgerId, (Instant, Revision)>,
}

/// A ledger as a point read found it.
pub(crate) type Found = Option<Result<Versioned<LedgerMetadata>, MetadataError>>;

impl Memory {
    /// Decides whether to drop one ledger, given its state in the store at one revision, read at `now` (G1).
    pub(crate) fn judge(
        &mut self,
        ledger: LedgerId,
        found: &Found,
        listed: bool,
        own: Incarnation,
        now: Instant,
        limits: &Limits,
    ) -> Verdict {
        let found = match found {
            None => {
                self.unnamed.remove(&ledger);
                let since = *self.absent.entry(ledger).or_insert(now);
                let ripe = now.duration_since(since) >= limits.absent_for && now > since;
                return if ripe { Verdict::Absent } else { Verdict::Keep };
            }
            Some(found) => found,
        };
        self.absent.remove(&ledger);
        let Ok(found) = found else {
            self.unnamed.remove(&ledger);
            return Verdict::Keep; // damaged metadata proves nothing
        };
        if matches!(found.value.state, LedgerState::Deleted { .. }) {
            // A restore of the newest backup must find every ledger that the backup names.
            let is_new = self.backup.is_some_and(|backup| backup < found.mod_revision);
            let since = *self.deleted.entry(ledger).or_insert(now);
            let waits = is_new && now.duration_since(since) < limits.backup_for;
            return if waits { Verdict::Keep } else { Verdict::Deleted };
        }
        if listed || !has_left(&found.value, own) {
            self.unnamed.remove(&ledger);
            return Verdict::Keep;
        }
        // After any change the time starts again, since the ledger may have named this incarnation in between.
        let known = self.unnamed.get(&ledger).filter(|known| known.1 == found.mod_revision);
        let since = known.map_or(now, |known| known.0);
        self.unnamed.insert(ledger, (since, found.mod_revision));
        if now.duration_since(since) >= limits.unnamed_for {
            Verdict::MovedAway
        } else {
            Verdict::Keep
        }
    }

    /// Ledgers whose waiting period is still running.
    pub(crate) fn pending(&self) -> impl Iterator<Item = LedgerId> + '_ {
        self.absent.keys().chain(self.unnamed.keys()).chain(self.deleted.keys()).copied()
    }

    /// Forgets ledgers that this bookie does not hold.
    pub(crate) fn retain(&mut self, here: impl Fn(LedgerId) -> bool) {
        self.absent.retain(|ledger, _| here(*ledger));
        self.unnamed.retain(|ledger, _| here(*ledger));
        self.deleted.retain(|ledger, _| here(*ledger));
    }
}

/// Closed, and no fragment names this incarnation.
pub(crate) fn has_left(metadata: &LedgerMetadata, own: Incarnation) -> bool {
    metadata.is_closed() && !metadata.fragments.iter().any(|fragment| fragment.names(own))
}

/// Whether a pass may drop `(ledgers, bytes)` out of `all` on grounds other than Deleted (G2).
pub(crate) fn is_modest(dropped: (usize, u64), all: (usize, u64), share_max: f64) -> bool {
    let within = |part: f64, whole: f64| part <= whole * share_max;
    within(dropped.0 as f64, all.0 as f64) && within(dropped.1 as f64, all.1 as f64)
}

#[cfg(test)]
mod tests {
    use geminga_ledger::{Fragment, LedgerOwner, Nonce, Quorum, metadata::LedgerState as State};
    use geminga_proto::ids::{EntryId, Epoch, SegmentId, TopicId};

    use super::*;

    const OWN: Incarnation = Incarnation(7);
    const LEDGER: LedgerId = LedgerId(1);
    const HOUR: Duration = Duration::from_secs(3600);
    const LIMITS: Limits = Limits {
        absent_for: HOUR,
        unnamed_for: Duration::from_secs(24 * 3600),
        backup_for: HOUR,
        share_max: 0.2,
    };

    fn found(state: State, holders: [u32; 3], revision: i64) -> Found {
        let value = LedgerMetadata {
            id: LEDGER,
            state,
            quorum: Quorum::default(),
            fragments: vec![Fragment {
                first_entry: EntryId(0),
                nonce: Nonce([0; 16]),
                slots: holders.map(|i| Some(Incarnation(i))).to_vec(),
            }],
            owner: LedgerOwner {
                segment: SegmentId { topic: TopicId(1), segment: 0 },
                epoch: Epoch(1),
            },
            leaves_at_ms: 0,
        };
        let mut found = Versioned::created(value, Revision(1));
        found.mod_revision = Revision(revision);
        Some(Ok(found))
    }

    fn closed(holders: [u32; 3], revision: i64) -> Found {
        found(State::Closed { last: None, length: 0 }, holders, revision)
    }

    #[tokio::test(start_paused = true)]
    async fn an_absent_key_must_be_absent_twice_an_hour_apart() {
        let mut memory = Memory::default();
        let start = Instant::now();
        let mut at = |after: Duration, found: &Found| {
            memory.judge(LEDGER, found, false, OWN, start + after, &LIMITS)
        };
        assert_eq!(at(Duration::ZERO, &None), Verdict::Keep);
        assert_eq!(at(HOUR / 2, &None), Verdict::Keep);
        assert_eq!(at(HOUR, &closed([1, 2, OWN.0], 5)), Verdict::Keep, "it is back");
        assert_eq!(at(HOUR * 2, &None), Verdict::Keep, "the hour starts again");
        assert_eq!(at(HOUR * 3, &None), Verdict::Absent);
    }

    #[tokio::test(start_paused = true)]
    async fn a_moved_ledger_goes_after_a_day_in_which_nothing_of_it_changed() {
        let mut memory = Memory::default();
        let start = Instant::now();
        let mut at = |hours: u32, found: &Found, listed: bool| {
            memory.judge(LEDGER, found, listed, OWN, start + HOUR * hours, &LIMITS)
        };
        let moved = closed([1, 2, 3], 5);
        assert_eq!(at(0, &moved, false), Verdict::Keep);
        assert_eq!(at(23, &moved, true), Verdict::Keep, "a replication is listed");
        assert_eq!(at(24, &moved, false), Verdict::Keep);
        assert_eq!(at(40, &closed([1, 2, 4], 6), false), Verdict::Keep, "it changed");
        assert_eq!(at(63, &closed([1, 2, 4], 6), false), Verdict::Keep);
        assert_eq!(at(64, &closed([1, 2, 4], 6), false), Verdict::MovedAway);
        assert_eq!(at(65, &closed([1, OWN.0, 4], 7), false), Verdict::Keep, "named again");
        assert_eq!(at(200, &found(State::Open, [1, 2, 3], 8), false), Verdict::Keep, "not closed");
        let deleted = State::Deleted { nonce: Nonce([0; 16]), at_ms: 0 };
        assert_eq!(at(201, &found(deleted, [1, OWN.0, 3], 9), true), Verdict::Deleted, "at once");
        let damaged = Some(Err(MetadataError::Decode("?".to_owned())));
        assert_eq!(at(900, &damaged, false), Verdict::Keep);
    }

    #[tokio::test(start_paused = true)]
    async fn a_ledger_deleted_after_the_newest_backup_waits_a_limited_time_for_the_next_backup() {
        let start = Instant::now();
        let deleted = found(State::Deleted { nonce: Nonce([0; 16]), at_ms: 0 }, [1, 2, OWN.0], 8);
        let judge = |memory: &mut Memory, after: Duration| {
            memory.judge(LEDGER, &deleted, false, OWN, start + after, &LIMITS)
        };
        let mut memory = Memory { backup: Some(Revision(7)), ..Memory::default() };
        assert_eq!(judge(&mut memory, Duration::ZERO), Verdict::Keep);
        assert_eq!(memory.pending().collect::<Vec<_>>(), [LEDGER], "it is looked at again");
        assert_eq!(judge(&mut memory, HOUR), Verdict::Deleted, "backups have stopped");
        memory = Memory { backup: Some(Revision(8)), ..Memory::default() };
        assert_eq!(judge(&mut memory, Duration::ZERO), Verdict::Deleted);
    }

    #[test]
    fn a_pass_that_would_drop_more_than_a_fifth_is_refused() {
        assert!(is_modest((2, 10), (10, 100), 0.2));
        assert!(!is_modest((3, 10), (10, 100), 0.2), "ledgers");
        assert!(!is_modest((1, 21), (10, 100), 0.2), "bytes");
        assert!(is_modest((0, 0), (0, 0), 0.2));
    }
}
