//! The unsettled messages that this consumer holds on one segment, either delivered or granted again after a reconnect. Pure.
//!
//! ```text
//!   offsets   0        10              30      40
//!             |--run---|               |--run--|        a run: one key, one handle, one lease
//! ```
//! A *key* identifies a delivery within this process. It stays the same while a message is held, across reconnects, whereas the
//! message's handle changes with each stream (L4). A redelivered message gets a new key, so that a settle for the earlier delivery
//! can be distinguished from one for the new delivery.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use geminga_proto::v1::{Claim, OffsetRange};
use prost::Message as _;
use tokio::time::Instant;

/// Ranges named in one frame.
pub(crate) const RANGES_MAX: usize = 1_000;

/// Claims in one open.
const CLAIMS_MAX: usize = 1_000;
/// The maximum framing overhead of a claim with its handle, and of a range.
const CLAIM_FRAME_BYTES: usize = 8;
const RANGE_FRAME_BYTES: usize = 2;

/// Inclusive ranges of offsets.
pub(crate) type Ranges = Vec<(u64, u64)>;

/// A run's lease, which is renewed while the application may be processing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lease {
    length: Duration,
    renew_at: Instant,
    /// The lease is not extended after this time; none if the run was not handed out yet.
    until: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    last: u64,
    pub(crate) key: u64,
    pub(crate) handle: Bytes,
    lease: Option<Lease>,
    /// Delivered on a stream that broke, and not seen by the application, which will not see it.
    unseen: bool,
}

/// All runs of one segment, by their first offset.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    runs: BTreeMap<u64, Run>,
    /// The number of runs that have a lease.
    leased: usize,
}

impl Holds {
    /// Records the delivery of `[first, last]`, replacing any earlier holds in that range.
    pub(crate) fn insert(
        &mut self,
        (first, last): (u64, u64),
        key: u64,
        handle: &Bytes,
        lease: Duration,
        now: Instant,
    ) {
        self.remove(first, last, |_| true);
        let lease = (!lease.is_zero()).then(|| Lease {
            length: lease,
            renew_at: now + lease / 2,
            until: None,
        });
        if let Some((_, before)) = self.runs.range_mut(..first).next_back()
            && before.last + 1 == first
            && before.key == key
            && before.handle == *handle
            && before.lease == lease
            && !before.unseen
        {
            before.last = last;
            return;
        }
        self.put(first, Run { last, key, handle: handle.clone(), lease, unseen: false });
    }

    fn put(&mut self, first: u64, run: Run) {
        self.leased += usize::from(run.lease.is_some());
        self.runs.insert(first, run);
    }

    /// Splits the run that spans `at`, so that a run begins there.
    fn split(&mut self, at: u64) {
        let Some((first, run)) = self.runs.range_mut(..at).next_back() else { return };
        if *first < at && run.last >= at {
            let rest = run.clone();
            run.last = at - 1;
            self.put(at, rest);
        }
    }

    /// Removes and returns the matching held messages in `[first, last]`.
    pub(crate) fn take(&mut self, first: u64, last: u64, matches: impl Fn(&Run) -> bool) -> Ranges {
        self.extract(first, last, matches)
            .into_iter()
            .map(|(first, run)| (first, run.last))
            .collect()
    }

    /// Removes the matching held messages in `[first, last]`.
    pub(crate) fn remove(&mut self, first: u64, last: u64, matches: impl Fn(&Run) -> bool) {
        self.extract_each(first, last, matches, drop);
    }

    fn extract(
        &mut self,
        first: u64,
        last: u64,
        matches: impl Fn(&Run) -> bool,
    ) -> Vec<(u64, Run)> {
        let mut taken = Vec::new();
        self.extract_each(first, last, matches, |run| taken.push(run));
        taken
    }

    fn extract_each(
        &mut self,
        first: u64,
        last: u64,
        matches: impl Fn(&Run) -> bool,
        mut each: impl FnMut((u64, Run)),
    ) {
        if last < first || self.runs.last_key_value().is_none_or(|(_, run)| run.last < first) {
            return;
        }
        let found = self.runs.range(..=last).next_back().map(|(begins, run)| (*begins, run.last));
        let Some((begins, ends)) = found.filter(|run| run.1 >= first) else { return };
        if begins != first {
            self.split(first);
        }
        if ends > last {
            self.split(last + 1);
        }
        for (first, run) in self.runs.extract_if(first..=last, |_, run| matches(run)) {
            self.leased -= usize::from(run.lease.is_some());
            each((first, run));
        }
    }

    /// The run that holds this message.
    pub(crate) fn get(&self, offset: u64) -> Option<&Run> {
        self.runs.range(..=offset).next_back().map(|(_, run)| run).filter(|run| offset <= run.last)
    }

    /// The highest offset held at or below `offset`, with its run.
    pub(crate) fn at_or_below(&self, offset: u64) -> Option<(u64, &Run)> {
        self.runs.range(..=offset).next_back().map(|(_, run)| (run.last.min(offset), run))
    }

    /// Every message held in `[first, last]`: its offset, key and handle.
    pub(crate) fn messages(&self, first: u64, last: u64) -> Vec<(u64, u64, Bytes)> {
        let before = self.runs.range(..first).next_back();
        let runs = before.into_iter().chain(self.runs.range(first..=last.max(first)));
        let each = runs.flat_map(|(start, run)| {
            let offsets = (*start).max(first)..=run.last.min(last);
            offsets.map(|offset| (offset, run.key, run.handle.clone()))
        });
        each.collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The stream broke before the application saw these.
    pub(crate) fn on_unseen(&mut self, ranges: &[(u64, u64)]) {
        for (first, last) in ranges {
            for (first, run) in self.extract(*first, *last, |_| true) {
                self.put(first, Run { unseen: true, ..run });
            }
        }
    }

    /// Every message held that the application will not see, with its run.
    pub(crate) fn unseen(&self) -> impl Iterator<Item = (u64, &Run)> {
        let unseen = self.runs.iter().filter(|(_, run)| run.unseen);
        unseen.flat_map(|(first, run)| (*first..=run.last).map(move |offset| (offset, run)))
    }

    /// The claims that a reconnecting consumer presents, grouped by handle, within an open frame's limits and `bytes_max`. Messages
    /// that the application has seen come first, lowest offsets first, then unseen ones if `with_unseen` is set. Omitted messages
    /// are redelivered.
    pub(crate) fn claims(&self, bytes_max: usize, with_unseen: bool) -> Vec<Claim> {
        let mut claims = Claims { left: bytes_max, ..Claims::default() };
        for unseen in [false, true].into_iter().take(1 + usize::from(with_unseen)) {
            for (first, run) in self.runs.iter().filter(|(_, run)| run.unseen == unseen) {
                if !claims.add(&run.handle, *first, run.last) {
                    break;
                }
            }
        }
        claims.claims
    }

    /// Forgets all held messages.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Applies the claims that a new stream granted: they are now held under the new handles, with fresh leases. Everything else is
    /// no longer held; returns the part of that which the application has seen.
    ///
    /// # Errors
    /// A message, if the server granted something that was not claimed. Nothing is held then.
    pub(crate) fn regrant(
        &mut self,
        granted: &[Claim],
        now: Instant,
    ) -> Result<Ranges, &'static str> {
        let mut kept = Self::default();
        for claim in granted {
            for range in &claim.ranges {
                let pieces = self.extract(range.first, range.last, |_| true);
                let messages = pieces.iter().map(|(first, run)| run.last - first + 1).sum::<u64>();
                if range.last < range.first
                    || messages != (range.last - range.first).saturating_add(1)
                {
                    *self = Self::default();
                    return Err("the server granted messages that were not claimed");
                }
                for (first, mut run) in pieces {
                    run.handle = claim.handle.clone();
                    if let Some(lease) = &mut run.lease {
                        lease.renew_at = now + lease.length / 2;
                    }
                    kept.put(first, run);
                }
            }
        }
        let denied = std::mem::replace(self, kept).runs.into_iter();
        Ok(denied.filter(|(_, run)| !run.unseen).map(|(first, run)| (first, run.last)).collect())
    }

    /// Records that these messages were handed out. Their leases are extended for as long as the application has asked.
    pub(crate) fn on_handed_out(&mut self, ranges: &[(u64, u64)], until: Instant) {
        if self.leased == 0 {
            return;
        }
        for (first, last) in ranges {
            for (first, mut run) in self.extract(*first, *last, |run| run.lease.is_some()) {
                if let Some(lease) = &mut run.lease {
                    lease.until.get_or_insert(until);
                }
                self.put(first, run);
            }
        }
    }

    /// Records that the application extended this message's lease by this time, so that it is not revoked earlier.
    pub(crate) fn on_extended(&mut self, offset: u64, key: u64, time: Duration, now: Instant) {
        for (first, mut run) in self.extract(offset, offset, |run| run.key == key) {
            if let Some(lease) = &mut run.lease {
                lease.until = lease.until.max(Some(now + time));
                lease.renew_at = now + time / 2;
            }
            self.put(first, run);
        }
    }

    /// The interval at which leases must be checked; `None` while there are none.
    pub(crate) fn tick(&self) -> Option<Duration> {
        const LONGEST: Duration = Duration::from_secs(5);
        if self.leased == 0 {
            return None;
        }
        let shortest =
            self.runs.values().filter_map(|run| run.lease).map(|lease| lease.length).min();
        Some((shortest? / 8).clamp(Duration::from_millis(10), LONGEST))
    }

    /// The handle and ranges for one frame of lease extensions that are due now. They are marked as extended. Leases that become
    /// due within `slack` are included.
    pub(crate) fn due(
        &mut self,
        now: Instant,
        slack: Duration,
    ) -> Option<(Bytes, Vec<OffsetRange>)> {
        let mut handle: Option<Bytes> = None;
        let mut ranges: Vec<OffsetRange> = Vec::new();
        for (first, run) in &mut self.runs {
            let Some(lease) = &mut run.lease else { continue };
            let wanted =
                lease.renew_at <= now + slack && lease.until.is_none_or(|until| now < until);
            if !wanted || handle.as_ref().is_some_and(|handle| *handle != run.handle) {
                continue;
            }
            let full = ranges.len() == RANGES_MAX;
            match ranges.last_mut() {
                Some(range) if range.last + 1 == *first => range.last = run.last,
                _ if full => break,
                _ => ranges.push(OffsetRange { first: *first, last: run.last }),
            }
            lease.renew_at = now + lease.length / 2;
            handle.get_or_insert_with(|| run.handle.clone());
        }
        Some((handle?, ranges))
    }

    /// Postpones the extension of these leases until this time.
    pub(crate) fn put_off(&mut self, ranges: &[OffsetRange], time: Instant) {
        for range in ranges {
            for (first, mut run) in self.extract(range.first, range.last, |_| true) {
                if let Some(lease) = &mut run.lease {
                    lease.renew_at = lease.renew_at.max(time);
                }
                self.put(first, run);
            }
        }
    }

    /// Handles a temporary refusal of an extension: it is retried before the leases expire.
    pub(crate) fn on_extension_refused(&mut self, ranges: &[OffsetRange], now: Instant) {
        for range in ranges {
            for (_, run) in self.runs.range_mut(range.first..=range.last.max(range.first)) {
                if let Some(lease) = &mut run.lease {
                    lease.renew_at = now + lease.length / 8;
                }
            }
        }
    }
}

/// Builds the claims of an open frame.
#[derive(Default)]
struct Claims<'a> {
    claims: Vec<Claim>,
    /// The claim of each handle that still takes ranges.
    open: BTreeMap<&'a Bytes, usize>,
    /// Bytes that are left.
    left: usize,
}

impl<'a> Claims<'a> {
    /// Returns false if the range does not fit.
    fn add(&mut self, handle: &'a Bytes, first: u64, last: u64) -> bool {
        let open = self.open.get(handle).copied();
        let open = open.filter(|at| self.claims[*at].ranges.len() < RANGES_MAX);
        if let Some(at) = open
            && let Some(range) = self.claims[at].ranges.last_mut()
            && range.last.checked_add(1) == Some(first)
        {
            range.last = last;
            return true;
        }
        let range = OffsetRange { first, last };
        let begins = if open.is_none() { handle.len() + CLAIM_FRAME_BYTES } else { 0 };
        let bytes = begins + range.encoded_len() + RANGE_FRAME_BYTES;
        if bytes > self.left || (open.is_none() && self.claims.len() == CLAIMS_MAX) {
            return false;
        }
        self.left -= bytes;
        match open {
            Some(at) => self.claims[at].ranges.push(range),
            None => {
                self.open.insert(handle, self.claims.len());
                self.claims.push(Claim { handle: handle.clone(), ranges: vec![range] });
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::OpenConsume;
    use proptest::prelude::*;

    use super::*;

    const LEASE: Duration = Duration::from_secs(8);

    fn handle(name: u64) -> Bytes {
        Bytes::from(format!("handle {name}"))
    }

    fn claim(name: u64, ranges: &[(u64, u64)]) -> Claim {
        let ranges = ranges.iter().map(|(first, last)| OffsetRange { first: *first, last: *last });
        Claim { handle: handle(name), ranges: ranges.collect() }
    }

    proptest! {
        /// A map from offset to (key, handle) says what the runs must say.
        #[test]
        fn runs_are_the_map_from_offset_to_delivery(
            steps in prop::collection::vec((0u64..60, 1u64..12, 0u8..4, 1u64..4), 1..80),
        ) {
            let now = Instant::now();
            let (mut holds, mut model) = (Holds::default(), BTreeMap::new());
            for (key, (first, count, act, name)) in (1u64..).zip(steps) {
                let last = first + count - 1;
                match act {
                    0 | 1 => {
                        holds.insert((first, last), key, &handle(name), LEASE * u32::from(act), now);
                        model.extend((first..=last).map(|offset| (offset, (key, handle(name)))));
                    }
                    2 => {
                        let taken = holds.take(first, last, |run| run.handle == handle(name));
                        let taken: u64 = taken.into_iter().map(|(first, last)| last - first + 1).sum();
                        let before = model.len();
                        model.retain(|offset, (_, of)| !(first..=last).contains(offset) || *of != handle(name));
                        prop_assert_eq!(taken, (before - model.len()) as u64);
                    }
                    _ => {
                        holds.on_handed_out(&[(first, last)], now + LEASE);
                    }
                }
                for offset in 0..80 {
                    let found = holds.get(offset).map(|run| (run.key, run.handle.clone()));
                    prop_assert_eq!(found.as_ref(), model.get(&offset), "{}", offset);
                }
                let claimed: u64 =
                    holds.claims(usize::MAX, true).iter().flat_map(|claim| &claim.ranges).map(|r| r.last - r.first + 1).sum();
                prop_assert_eq!(claimed, model.len() as u64);
                prop_assert_eq!(holds.leased, holds.runs.values().filter(|run| run.lease.is_some()).count());
            }
        }
    }

    #[test]
    fn granted_messages_keep_their_key_under_the_new_handle_and_the_rest_is_dropped() {
        let now = Instant::now();
        let mut holds = Holds::default();
        holds.insert((0, 9), 1, &handle(1), Duration::ZERO, now);
        holds.insert((20, 29), 2, &handle(1), Duration::ZERO, now);
        assert_eq!(holds.claims(usize::MAX, true), [claim(1, &[(0, 9), (20, 29)])]);
        holds.regrant(&[claim(7, &[(5, 9)]), claim(8, &[(20, 20)])], now).expect("was claimed");
        assert_eq!(holds.get(5).map(|run| (run.key, run.handle.clone())), Some((1, handle(7))));
        assert_eq!(holds.get(20).map(|run| (run.key, run.handle.clone())), Some((2, handle(8))));
        for gone in [0, 4, 10, 21, 29] {
            assert!(holds.get(gone).is_none(), "{gone}");
        }
    }

    #[test]
    fn claims_stay_within_what_an_open_may_name() {
        let now = Instant::now();
        let mut holds = Holds::default();
        for offset in 0..3_500 {
            holds.insert((2 * offset, 2 * offset), 1, &handle(1), Duration::ZERO, now);
        }
        let sizes = |holds: &Holds| {
            holds
                .claims(usize::MAX, true)
                .iter()
                .map(|claim| claim.ranges.len())
                .collect::<Vec<_>>()
        };
        assert_eq!(sizes(&holds), [1_000, 1_000, 1_000, 500]);
        for offset in 0..1_500 {
            holds.insert((offset, offset), offset, &handle(offset), Duration::ZERO, now);
        }
        assert_eq!(sizes(&holds).len(), CLAIMS_MAX);
        holds.clear();
        assert!(holds.is_empty() && holds.tick().is_none());
    }

    #[test]
    fn claims_have_their_bytes_and_begin_with_what_the_application_has_seen() {
        let now = Instant::now();
        let mut holds = Holds::default();
        for offset in 0..20_000 {
            let at = (1 << 40) + 2 * offset;
            holds.insert((at, at), 1, &handle(offset % 50), Duration::ZERO, now);
        }
        holds.on_unseen(&[(1 << 40, (1 << 40) + 19_999)]);
        for bytes_max in [0, 100, 5_000, 100_000] {
            let claims = holds.claims(bytes_max, true);
            let open = OpenConsume { claims: claims.clone(), ..OpenConsume::default() };
            assert!(open.encoded_len() <= bytes_max, "{} of {bytes_max}", open.encoded_len());
            assert!(open.encoded_len() * 10 >= bytes_max * 9 || bytes_max < 1_000, "well used");
            let mut ranges = claims.iter().flat_map(|claim| &claim.ranges);
            assert!(ranges.all(|range| range.first >= (1 << 40) + 20_000), "{bytes_max}");
        }
        let claimed = |holds: &Holds| {
            holds.claims(usize::MAX, true).iter().map(|c| c.ranges.len()).sum::<usize>()
        };
        assert_eq!(claimed(&holds), 20_000, "everything is claimed if it fits");
    }

    #[test]
    fn a_grant_of_what_was_not_claimed_is_an_error() {
        let now = Instant::now();
        for bad in [(0, 10), (9, 5), (100, 100), (0, u64::MAX)] {
            let mut holds = Holds::default();
            holds.insert((0, 9), 1, &handle(1), Duration::ZERO, now);
            assert!(holds.regrant(&[claim(2, &[bad])], now).is_err(), "{bad:?}");
        }
        let mut holds = Holds::default();
        holds.insert((0, 9), 1, &handle(1), Duration::ZERO, now);
        assert!(holds.regrant(&[claim(2, &[(0, 4)]), claim(3, &[(4, 4)])], now).is_err(), "twice");
    }

    #[test]
    fn leases_are_extended_at_half_their_time_until_the_application_had_its_own() {
        let start = Instant::now();
        let slack = Duration::from_secs(1);
        let mut holds = Holds::default();
        holds.insert((0, 9), 1, &handle(1), LEASE, start);
        assert_eq!(holds.tick(), Some(slack));
        assert!(holds.due(start + Duration::from_secs(2), slack).is_none(), "too early");
        holds.on_handed_out(&[(0, 3)], start + Duration::from_secs(10));
        let renewed = |holds: &mut Holds, after| {
            let due = holds.due(start + Duration::from_secs(after), slack);
            due.map(|(_, ranges)| ranges.iter().map(|range| (range.first, range.last)).collect())
        };
        assert_eq!(renewed(&mut holds, 4), Some(vec![(0, 9)]));
        assert_eq!(renewed(&mut holds, 4), None::<Ranges>, "it was done");
        assert_eq!(renewed(&mut holds, 8), Some(vec![(0, 9)]));
        assert_eq!(renewed(&mut holds, 12), Some(vec![(4, 9)]), "the others had their time");
        holds.on_extended(2, 1, Duration::from_secs(20), start + Duration::from_secs(13));
        assert_eq!(renewed(&mut holds, 23), Some(vec![(2, 2), (4, 9)]));
        holds.on_extension_refused(
            &[OffsetRange { first: 4, last: 9 }],
            start + Duration::from_secs(23),
        );
        assert_eq!(renewed(&mut holds, 24), Some(vec![(4, 9)]), "again, before it is over");
        holds.take(0, 9, |_| true);
        assert_eq!(holds.tick(), None);
    }
}
