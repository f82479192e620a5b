//! The result of a read from a ledger. Pure.

use geminga_proto::ids::EntryId;

use crate::{bookie_rpc::EntryRun, entry::Entry};

/// Consecutive entries that are verified. Those of a run stay in its buffer, and each is made when it is asked for.
#[derive(Clone, Debug)]
pub struct Entries(Form);

#[derive(Clone, Debug)]
enum Form {
    Run(EntryRun),
    Each(Vec<Entry>),
}

impl Entries {
    pub(crate) fn of_verified(run: EntryRun) -> Self {
        Self(Form::Run(run))
    }

    #[must_use]
    pub fn len(&self) -> usize {
        match &self.0 {
            Form::Run(run) => run.count(),
            Form::Each(entries) => entries.len(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The entry at this place. Its payload is shared.
    #[must_use]
    pub fn get(&self, place: usize) -> Option<Entry> {
        match &self.0 {
            Form::Run(run) => run.get(place),
            Form::Each(entries) => entries.get(place).cloned(),
        }
    }

    /// All entries in order, without an allocation.
    pub fn each(&self) -> impl Iterator<Item = Entry> {
        (0..self.len()).map_while(move |place| self.get(place))
    }

    #[must_use]
    pub fn last_id(&self) -> Option<EntryId> {
        self.get(self.len().checked_sub(1)?).map(|last| last.id)
    }

    /// The bytes of all payloads.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        match &self.0 {
            Form::Run(run) => run.payload_lengths().sum(),
            Form::Each(entries) => entries.iter().map(|entry| entry.payload.len()).sum(),
        }
    }

    #[must_use]
    pub fn into_vec(self) -> Vec<Entry> {
        match self.0 {
            Form::Run(run) => {
                let mut entries = Vec::with_capacity(run.count());
                entries.extend((0..run.count()).map_while(|place| run.get(place)));
                entries
            }
            Form::Each(entries) => entries,
        }
    }
}

impl From<Vec<Entry>> for Entries {
    fn from(entries: Vec<Entry>) -> Self {
        Self(Form::Each(entries))
    }
}
