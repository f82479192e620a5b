//! The parts that both models share: the invariants, the mutants, and a run's randomness, clock and log.

use std::{collections::BTreeSet, fmt};

use geminga_operator::crd::StatusReport;
use geminga_runtime::{clock::Timestamp, random::Random};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A state that still changes after so many rounds without a user's step never comes to rest.
pub(crate) const ROUNDS_MAX: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invariant {
    /// No volume with data is abandoned.
    VolumesKept,
    /// Nothing that an object declares is deleted.
    DeclaredKept,
    /// Every state ends in a Ready that is true, or in a status that names a cause that exists.
    StatusTrue,
    /// The operator takes a serving bookie down only while all others with data serve.
    OneBookieDown,
    /// No two pods have TLS settings with which they cannot talk, and none stays cut off from etcd.
    PodsConnect,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    pub(crate) invariant: Invariant,
    message: String,
}

pub(crate) type Checked = Result<(), Violation>;

impl Invariant {
    pub(crate) fn broken(self, message: String) -> Checked {
        Err(Violation { invariant: self, message })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.message)
    }
}

/// A fault in a plan's input or in its report. Each shows that an invariant can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    HideClaims,
    ConfirmDrains,
    HideOutages,
    HideMembers,
    HideDeclarations,
    HideOwner,
    ReportReady,
    ReportNoCause,
}

pub(crate) struct Run {
    pub(crate) random: Random,
    pub(crate) mutant: Option<Mutant>,
    pub(crate) now: Timestamp,
    /// Nothing is delayed and the operator does not die, so that a round without a change is the end.
    pub(crate) is_calm: bool,
    pub(crate) steps: Vec<String>,
    pub(crate) reached: BTreeSet<&'static str>,
    uids: u64,
}

impl Run {
    pub(crate) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        Self {
            random: Random::from_seed(seed),
            mutant,
            now: Timestamp(1_000_000),
            is_calm: false,
            steps: Vec::new(),
            reached: BTreeSet::new(),
            uids: 0,
        }
    }

    pub(crate) fn pick<T: Clone>(&self, items: &[T]) -> T {
        self.pick_from(items.iter().cloned()).expect("there are items")
    }

    pub(crate) fn pick_from<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let items = Vec::from_iter(items);
        let at = usize::try_from(self.random.below(items.len() as u64)).expect("an index");
        items.into_iter().nth(at)
    }

    /// Whether something that Kubernetes or the server is about to do happens now.
    pub(crate) fn is_due(&self) -> bool {
        self.is_calm || self.random.chance(0.7)
    }

    /// Whether the operator dies at this point of a reconciliation.
    pub(crate) fn dies(&mut self, point: &'static str) -> bool {
        let dies = !self.is_calm && self.random.chance(0.1);
        if dies {
            self.reach(point);
            self.log(format!("    {point}"));
        }
        dies
    }

    pub(crate) fn uid(&mut self) -> String {
        self.uids += 1;
        format!("u{}", self.uids)
    }

    pub(crate) fn pass(&mut self, seconds: u64) {
        self.now.0 += seconds * 1_000;
    }

    pub(crate) fn log(&mut self, step: impl Into<String>) {
        self.steps.push(step.into());
    }

    pub(crate) fn reach(&mut self, situation: &'static str) {
        self.reached.insert(situation);
    }

    /// Stores the report of a reconciliation, as the mutant has it.
    pub(crate) fn report(&mut self, of: &str, new: StatusReport, old: &mut Option<StatusReport>) {
        let new = match self.mutant {
            Some(Mutant::ReportReady) => StatusReport::ready(),
            Some(Mutant::ReportNoCause) => StatusReport { message: "waiting".into(), ..new },
            _ => new,
        };
        if old.as_ref() != Some(&new) {
            self.log(format!("    {of} reports {:?}: {}", new.reason, new.message));
        }
        *old = Some(new);
    }
}

pub(crate) const DIES_IN_PLAN: &str = "the operator dies between two actions";
pub(crate) const DIES_BEFORE_STATUS: &str = "the operator dies before it writes the status";

pub(crate) fn read<T: DeserializeOwned>(value: &Value) -> T {
    T::deserialize(value).unwrap_or_else(|error| panic!("{error}: {value}"))
}
