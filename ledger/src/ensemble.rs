//! Ensemble placement: chooses incarnations for a new ledger (W0) and for a failed slot (EC6). Pure. For zones and nodes, see [`zones`].

mod search;
mod shortage;
mod spread;
pub mod zones;

use geminga_metadata::{KeyValue, Revision, StoreError};
use geminga_proto::{
    ids::{Incarnation, LedgerId},
    storage::v1 as wire,
};
use geminga_runtime::random::Random;
use prost::Message;

pub use self::shortage::BookieShortage;
use crate::{metadata::Holder, quorum::Quorum};

/// A bookie's limbo: every ledger whose key was created at or below it may have lost entries there (D8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimboBound {
    pub generation: u32,
    pub revision: Revision,
}

/// The recent performance of a bookie, from best to worst (D16).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum BookieHealth {
    #[default]
    Healthy,
    /// Other bookies are preferred.
    Slow,
    /// A disk completes no sync, so the bookie is not writable.
    Stalled,
}

/// One registered bookie, from `available/<id>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Available {
    pub incarnation: Incarnation,
    pub writable: bool,
    /// Accepts adds that help to free disk space (D10).
    pub takes_urgent: bool,
    pub draining: bool,
    pub health: BookieHealth,
    pub limbo: Option<LimboBound>,
    /// Bytes.
    pub disk_free: u64,
    /// Failure domain. Empty: no zone is known; all bookies without one count as one zone.
    pub zone: String,
    /// The machine, a failure domain below the zone. Empty: a machine of its own.
    pub node: String,
}

/// The age of a ledger that needs a slot filled, to be compared with a bookie's limbo (D8).
#[derive(Clone, Copy, Debug)]
pub struct LedgerAge {
    /// Generation of its id.
    pub generation: u32,
    /// None for a ledger that is not created yet: its revision will be above every bound that was read before.
    pub created: Option<Revision>,
}

impl LedgerAge {
    /// The age of a ledger whose key was created at `created`, which is none if the ledger is not created yet.
    #[must_use]
    pub fn new(ledger: LedgerId, created: Option<Revision>) -> Self {
        Self { generation: (ledger.0 >> 56) as u32, created }
    }
}

/// Why no ensemble was found.
#[derive(Debug, thiserror::Error)]
pub enum EnsembleError {
    /// Fewer bookies are writable than W0 asks; more may come.
    #[error(transparent)]
    NotEnoughBookies(BookieShortage),
    /// The store did not answer.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Available {
    /// Decodes a registration. Returns none for a value in another format, which is then treated as absent.
    #[must_use]
    pub fn from_key_value(found: &KeyValue) -> Option<Self> {
        let value = wire::Available::decode(&found.value[..]).ok()?;
        if value.format != 1 || value.incarnation == 0 {
            return None;
        }
        let limbo = value.limbo.map(|bound| LimboBound {
            generation: bound.generation,
            revision: Revision(bound.revision),
        });
        let health = match (value.disk_stalled, value.disk_slow) {
            (true, _) => BookieHealth::Stalled,
            (false, true) => BookieHealth::Slow,
            (false, false) => BookieHealth::Healthy,
        };
        Some(Self {
            incarnation: Incarnation(value.incarnation),
            writable: value.writable,
            takes_urgent: value.takes_urgent,
            draining: value.draining,
            health,
            limbo,
            disk_free: value.disk_free_bytes,
            zone: value.zone,
            node: value.node,
        })
    }

    /// Its failure domains.
    #[must_use]
    pub fn location(&self) -> zones::Location<'_> {
        zones::Location { zone: &self.zone, node: &self.node }
    }

    /// The registration as it applies to a ledger whose adds are urgent.
    #[must_use]
    pub fn for_urgent(&self) -> Self {
        Self { writable: self.writable || self.takes_urgent, ..self.clone() }
    }

    /// Whether a disk of the bookie completes no sync (D16).
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.health == BookieHealth::Stalled
    }

    /// Whether writers move off it once another bookie can take its slot (EC1).
    pub(crate) fn is_to_be_left(&self) -> bool {
        self.draining || self.is_stalled()
    }

    /// Whether it may take a slot of this ledger: writable, not draining, not in limbo for it (EC6). Zones: see [`zones`].
    #[must_use]
    pub fn takes(&self, ledger: LedgerAge) -> bool {
        self.writable && !self.draining && !self.in_limbo(ledger)
    }

    fn in_limbo(&self, ledger: LedgerAge) -> bool {
        self.limbo.is_some_and(|bound| match ledger.generation.cmp(&bound.generation) {
            std::cmp::Ordering::Less => true,
            std::cmp::Ordering::Equal => ledger.created.is_some_and(|at| at <= bound.revision),
            std::cmp::Ordering::Greater => false,
        })
    }
}

/// Free space counts in steps of this, and as one step at least, bytes: no sum of weights overflows.
const WEIGHT_BYTES: u64 = 1 << 20;

/// Candidates for `ledger`, drawn one after another with probability proportional to free space. A bookie with twice the free space
/// gets twice as many ledgers. No weight exceeds twice the median, so that a new disk beside full ones is not flooded with writes.
/// Slow bookies come after all healthy ones.
fn ranked<'a>(
    available: &'a [Available],
    ledger: LedgerAge,
    random: &Random,
) -> Vec<&'a Available> {
    let steps = |candidate: &Available| (candidate.disk_free / WEIGHT_BYTES).max(1);
    let mut candidates: Vec<&Available> = available.iter().filter(|a| a.takes(ledger)).collect();
    let mut sorted: Vec<u64> = candidates.iter().map(|candidate| steps(candidate)).collect();
    sorted.sort_unstable();
    let weight_max = sorted.get(sorted.len() / 2).map_or(1, |median| 2 * median);
    let mut weights: Vec<u64> =
        candidates.iter().map(|candidate| steps(candidate).min(weight_max)).collect();
    let mut left: u64 = weights.iter().sum();
    for drawn in 0..candidates.len() {
        let (mut at, mut found) = (random.below(left), drawn);
        while at >= weights[found] {
            at -= weights[found];
            found += 1;
        }
        candidates.swap(drawn, found);
        weights.swap(drawn, found);
        left -= weights[drawn];
    }
    candidates.sort_by_key(|candidate| candidate.health);
    candidates
}

/// Chooses the slots of a new ledger (W0): E writable incarnations, or vacant slots, at most Qw-Qa in any write set. Every write
/// set spans as many zones as possible, and then as many nodes. Among equally good choices healthy bookies come first, and the selection is random, weighted
/// by free space. Stalled bookies are chosen only if there would be no ledger without them, since they may recover at any moment.
///
/// # Errors
/// [`EnsembleError::NotEnoughBookies`].
pub fn choose(
    quorum: Quorum,
    available: &[Available],
    ledger: LedgerAge,
    random: &Random,
) -> Result<Vec<Holder>, EnsembleError> {
    let chosen = choose_writable(quorum, available, ledger, random);
    if chosen.is_ok() || !available.iter().any(Available::is_stalled) {
        return chosen;
    }
    let with_stalled =
        |one: &Available| Available { writable: one.writable || one.is_stalled(), ..one.clone() };
    let available: Vec<Available> = available.iter().map(with_stalled).collect();
    choose_writable(quorum, &available, ledger, random)
}

fn choose_writable(
    quorum: Quorum,
    available: &[Available],
    ledger: LedgerAge,
    random: &Random,
) -> Result<Vec<Holder>, EnsembleError> {
    let candidates = ranked(available, ledger, random);
    let writable = candidates.len();
    let size = quorum.ensemble();
    let vacant = size.saturating_sub(writable);
    // Vacant slots are spread evenly, so that no write set has more of them than it must.
    let vacates = |slot: usize| (slot + 1) * vacant / size > slot * vacant / size;
    let wanted: Vec<usize> = (0..size).filter(|slot| !vacates(*slot)).collect();
    let mut slots = vec![None; size];
    let chosen = zones::assign(quorum, &vec![None; size], &wanted, &candidates);
    // Slot 0 must not always get the emptiest bookie. A rotation leaves the spread unchanged, and a swap within a zone that over zones.
    let turn = random.below(size as u64) as usize;
    let mut order: Vec<usize> = (0..chosen.len()).collect();
    random.shuffle(&mut order);
    let mut taken = vec![false; chosen.len()];
    for (slot, bookie) in &chosen {
        let same_zone = |i: &&usize| !taken[**i] && chosen[**i].1.zone == bookie.zone;
        if let Some(i) = order.iter().find(same_zone).copied() {
            taken[i] = true;
            slots[(slot + turn) % size] = Some(chosen[i].1.incarnation);
        }
    }
    let mut unswapped = vec![None; size];
    for (slot, bookie) in &chosen {
        unswapped[(slot + turn) % size] = Some(bookie.incarnation);
    }
    let spread = |slots: &[Holder]| zones::spread(quorum, &zones::locations_of(slots, available));
    if quorum.write() < size && spread(&slots) < spread(&unswapped) {
        slots = unswapped;
    }
    if quorum.every_write_set_has(quorum.ack(), |slot| slots[slot.0].is_some()) {
        Ok(slots)
    } else {
        Err(EnsembleError::NotEnoughBookies(BookieShortage::among(
            available,
            writable,
            quorum.bookies_needed(),
        )))
    }
}

/// Replacements for some slots of a fragment (EC3, EC6), in the order of `wanted`; none where there is no more candidate. An
/// incarnation that the fragment names is never chosen, not even a replaced one. Keeps the zone rule, see [`zones`].
#[must_use]
pub fn replacements(
    quorum: Quorum,
    slots: &[Holder],
    wanted: &[usize],
    available: &[Available],
    ledger: LedgerAge,
    random: &Random,
) -> Vec<(usize, Incarnation)> {
    let mut free = ranked(available, ledger, random);
    free.retain(|candidate| !slots.contains(&Some(candidate.incarnation)));
    let wanted = &wanted[..wanted.len().min(free.len())];
    let mut fixed = zones::locations_of(slots, available);
    for slot in wanted {
        fixed[*slot] = None;
    }
    let chosen = zones::assign(quorum, &fixed, wanted, &free);
    chosen.into_iter().map(|(slot, bookie)| (slot, bookie.incarnation)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::metadata::check_slots;

    fn bookie(incarnation: u32, free: u64) -> Available {
        Available {
            incarnation: Incarnation(incarnation),
            writable: true,
            takes_urgent: true,
            draining: false,
            health: BookieHealth::Healthy,
            limbo: None,
            disk_free: free,
            zone: String::new(),
            node: String::new(),
        }
    }

    const NEW: LedgerAge = LedgerAge { generation: 0, created: None };

    #[test]
    fn with_one_bookie_missing_a_slot_stays_vacant_and_with_two_there_is_no_ledger() {
        let random = Random::from_seed(1);
        let q = Quorum::default();
        let two = choose(q, &[bookie(1, 9), bookie(2, 9)], NEW, &random).expect("T42: Qa is there");
        assert_eq!(two.iter().flatten().count(), 2);
        let one = choose(q, &[bookie(1, 9)], NEW, &random);
        assert!(matches!(
            one,
            Err(EnsembleError::NotEnoughBookies(BookieShortage { writable: 1, needed: 2, .. }))
        ));
    }

    #[test]
    fn a_shortage_names_each_cause_with_its_next_step() {
        let full = |n| Available { writable: false, ..bookie(n, 9) };
        let draining = Available { draining: true, ..bookie(3, 9) };
        for (bookies, is_of_disk_space, text) in [
            (
                vec![full(1), full(2), bookie(3, 9)],
                true,
                "the disk is full or read-only on 2 bookies, so too few are writable (1 of 2 needed): \
                 free disk space (`geminga du` shows which retention or subscription keeps messages)",
            ),
            (
                vec![full(1), draining],
                false,
                "the disk is full or read-only on 1 bookie, a drain is under way on 1 bookie, so too few are writable \
                 (0 of 2 needed): free disk space (`geminga du` shows which retention or subscription keeps messages), or add a bookie",
            ),
            (
                vec![bookie(1, 9)],
                false,
                "the cluster lacks 1 bookie, so too few are writable (1 of 2 needed): \
                 start the missing bookies (see `geminga bookie ls`)",
            ),
        ] {
            let chosen = choose(Quorum::default(), &bookies, NEW, &Random::from_seed(1));
            let Err(EnsembleError::NotEnoughBookies(shortage)) = chosen else {
                panic!("{chosen:?}")
            };
            assert_eq!(
                (shortage.is_of_disk_space(), &*shortage.to_string()),
                (is_of_disk_space, text)
            );
        }
    }

    #[test]
    fn read_only_draining_and_limbo_bookies_are_not_chosen() {
        let random = Random::from_seed(1);
        let bound = LimboBound { generation: 0, revision: Revision(10) };
        let bookies = [
            Available { writable: false, ..bookie(1, 9) },
            Available { draining: true, ..bookie(2, 9) },
            Available { limbo: Some(bound), ..bookie(3, 9) },
            bookie(4, 9),
        ];
        let chosen = |created| {
            let age = LedgerAge { generation: 0, created };
            let two = Quorum::new(2, 2, 1).expect("in order");
            replacements(two, &[Some(Incarnation(4)), None], &[1], &bookies, age, &random)
        };
        assert_eq!(chosen(Some(Revision(10))), []);
        assert_eq!(chosen(Some(Revision(11))), [(1, Incarnation(3))], "created above the bound");
        assert_eq!(chosen(None), [(1, Incarnation(3))], "not created yet: above every bound");
        let later = LedgerAge { generation: 1, created: Some(Revision(1)) };
        assert!(bookies[2].takes(later), "a later generation is above the bound");
    }

    fn with_health(healths: &[BookieHealth]) -> Vec<Available> {
        let one = |(number, health): (u32, &BookieHealth)| {
            let writable = *health != BookieHealth::Stalled;
            Available { health: *health, writable, takes_urgent: writable, ..bookie(number, 9) }
        };
        (1..).zip(healths).map(one).collect()
    }

    #[test]
    fn slow_bookies_get_only_the_slots_that_healthy_ones_cannot_fill() {
        use BookieHealth::{Healthy, Slow};
        let shares = |healths: &[BookieHealth]| drawn(&with_health(healths), 1);
        assert_eq!(shares(&[Slow, Healthy, Healthy, Healthy]), [0.0, 1.0, 1.0, 1.0]);
        assert_eq!(shares(&[Slow, Healthy, Healthy]), [1.0; 3]);
        let all_slow = shares(&[Slow; 5]);
        assert!(all_slow.iter().all(|share| (0.55..0.65).contains(share)), "{all_slow:?}");
    }

    #[test]
    fn stalled_bookies_are_chosen_only_where_the_ledger_would_be_refused() {
        use BookieHealth::{Healthy, Slow, Stalled};
        let shares = |healths: &[BookieHealth]| drawn(&with_health(healths), 1);
        assert_eq!(shares(&[Stalled, Slow, Healthy]), [0.0, 1.0, 1.0]);
        assert_eq!(shares(&[Stalled, Stalled, Healthy]), [1.0; 3]);
        assert_eq!(shares(&[Stalled; 3]), [1.0; 3]);
    }

    #[test]
    fn a_slow_bookie_is_preferred_to_a_second_copy_in_one_zone() {
        use BookieHealth::{Healthy, Slow};
        let mut bookies = with_health(&[Slow, Healthy, Healthy, Healthy]);
        for (bookie, zone) in bookies.iter_mut().zip(["a", "b", "c", "c"]) {
            bookie.zone = zone.to_owned();
        }
        assert_eq!(drawn(&bookies, 1)[..2], [1.0, 1.0]);
    }

    /// The probability of each bookie to be among the first `left` that are drawn one after another by weight.
    fn expected(weights: &[f64], left: usize) -> Vec<f64> {
        let sum: f64 = weights.iter().sum();
        let mut all = vec![0.0; weights.len()];
        for (first, weight) in weights.iter().enumerate().filter(|(_, weight)| **weight > 0.0) {
            let chance = weight / sum;
            all[first] += chance;
            if left > 1 {
                let mut rest = weights.to_vec();
                rest[first] = 0.0;
                let after = expected(&rest, left - 1);
                all.iter_mut().zip(after).for_each(|(share, after)| *share += chance * after);
            }
        }
        all
    }

    /// The share of 4,000 new ledgers of which each bookie gets a copy.
    fn drawn(bookies: &[Available], seed: u64) -> Vec<f64> {
        const LEDGERS: usize = 4_000;
        let random = Random::from_seed(seed);
        let mut copies = vec![0usize; bookies.len()];
        for _ in 0..LEDGERS {
            let slots = choose(Quorum::default(), bookies, NEW, &random).expect("enough");
            slots.into_iter().flatten().for_each(|at| copies[at.0 as usize - 1] += 1);
        }
        copies.into_iter().map(|copies| copies as f64 / LEDGERS as f64).collect()
    }

    #[test]
    fn an_empty_bookie_beside_full_ones_weighs_twice_as_much_at_most() {
        const GIB: u64 = 1 << 30;
        let bookies: Vec<_> =
            (1..=10).map(|i| bookie(i, if i == 10 { 50 } else { 1 } * GIB)).collect();
        let shares = drawn(&bookies, 3);
        assert!((0.45..0.55).contains(&shares[9]), "{shares:?}");
        assert!(shares[..9].iter().all(|share| (0.24..0.32).contains(share)), "{shares:?}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

        /// Six standard deviations: one run in a hundred million fails at random.
        #[test]
        fn each_bookie_gets_the_share_of_ledgers_that_its_free_space_gives_it(
            free in prop::collection::vec(1u64..10_000, 3..9), seed: u64,
        ) {
            let bookies: Vec<_> =
                (1..).zip(&free).map(|(i, free)| bookie(i, free * WEIGHT_BYTES)).collect();
            let mut sorted = free.clone();
            sorted.sort_unstable();
            let weight_max = 2 * sorted[sorted.len() / 2];
            let weights: Vec<f64> = free.iter().map(|free| weight_max.min(*free) as f64).collect();
            let expected = expected(&weights, 3);
            for (share, expected) in drawn(&bookies, seed).into_iter().zip(expected) {
                let spread = 6.0 * (expected * (1.0 - expected).max(0.0) / 4_000.0).sqrt() + 0.002;
                prop_assert!((share - expected).abs() < spread, "{} and not {}", share, expected);
            }
        }
    }

    proptest! {
        #[test]
        fn every_choice_keeps_i9(e in 1usize..7, w in 1usize..7, a in 1usize..7, n in 0u32..9, seed: u64) {
            prop_assume!(Quorum::new(e, w, a).is_ok());
            let quorum = Quorum::new(e, w, a).expect("assumed");
            let bookies: Vec<_> = (1..=n).map(|i| bookie(i, u64::from(i) * 100)).collect();
            match choose(quorum, &bookies, NEW, &Random::from_seed(seed)) {
                Ok(slots) => prop_assert_eq!(check_slots(quorum, &slots), Ok(())),
                Err(EnsembleError::NotEnoughBookies(shortage)) => prop_assert!(shortage.writable < shortage.needed),
                Err(other) => prop_assert!(false, "{}", other),
            }
        }
    }
}
