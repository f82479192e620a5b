//! Tells the cluster's object store from any other, such as the empty directory of a missing mount (X6). Each store has a *marker*,
//! an object with a random id. The metadata store records the id of the cluster's.
//!
//! ```text
//! URL/CLUSTER/marker         ID
//! object-stores/PURPOSE      ID, and the URL at which it was found
//! ```

use geminga_metadata::{Key, SharedStore, StoreError, keys};
use geminga_runtime::{boxed, random::Random};

use super::store::{ColdError, ColdStorage};
use crate::error::TierError;

const OBJECT: &str = "marker";
/// The part of a marker that is read, in bytes.
const READ_BYTES: u64 = 64;

/// The use of an object store. Both may have the same store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Tier,
    Backup,
}

impl Purpose {
    pub const ALL: [Self; 2] = [Self::Tier, Self::Backup];

    /// Its name in keys and settings.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tier => "tier",
            Self::Backup => "backup",
        }
    }

    /// The key of its [`Record`].
    #[must_use]
    pub fn key(self) -> Key {
        keys::object_store(self.as_str())
    }
}

/// The cluster's object store for a purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub id: String,
    /// Empty while no broker has found the store. No marker has the id then.
    pub url: String,
}

impl Record {
    #[must_use]
    pub fn decode(value: &[u8]) -> Self {
        let text = String::from_utf8_lossy(value);
        let mut lines = text.lines().map(str::to_owned);
        Self { id: lines.next().unwrap_or_default(), url: lines.next().unwrap_or_default() }
    }

    #[must_use]
    pub fn encode(&self) -> String {
        format!("{}\n{}\n", self.id, self.url)
    }
}

/// The objects in a store, compared with those that the metadata store names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contents {
    /// The metadata store names none.
    Unused,
    Found,
    /// It lacks objects that can be written again: backups, or ledgers that bookies still hold.
    LacksCopies,
    /// It lacks the only copy of a ledger, and has that of another.
    LacksSomeMessages,
    /// It lacks the only copies of ledgers.
    LacksMessages,
}

/// An id for a marker.
#[must_use]
pub fn new_id(random: &Random) -> String {
    format!("{:032x}", u128::from_be_bytes(random.uuid()))
}

impl From<ColdError> for TierError {
    fn from(error: ColdError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<StoreError> for TierError {
    fn from(error: StoreError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Checks that this is the cluster's store. Any is, as long as the cluster has recorded none. It reads both stores, and writes nothing.
///
/// # Errors
/// [`TierError::WrongStore`], or [`TierError::NoColdStorage`] without a store; [`TierError::Unavailable`].
#[boxed]
pub async fn check(
    store: &SharedStore,
    purpose: Purpose,
    cold: Option<&ColdStorage>,
) -> Result<(), TierError> {
    let Some(found) = store.get(&purpose.key()).await?.1 else { return Ok(()) };
    let (record, cold) = (Record::decode(&found.value), cold.ok_or(TierError::NoColdStorage)?);
    match cold.marker().await? {
        Some(id) if id == record.id => Ok(()),
        _ => Err(cold.is_not(purpose, &record)),
    }
}

impl ColdStorage {
    /// The id in this store's marker.
    ///
    /// # Errors
    /// [`TierError::Unavailable`].
    #[boxed]
    pub async fn marker(&self) -> Result<Option<String>, TierError> {
        let bytes = match self.size(OBJECT).await {
            Err(ColdError::NotFound { .. }) => return Ok(None),
            Ok(0) => return Ok(Some(String::new())),
            size => self.read(OBJECT, 0..size?.min(READ_BYTES)).await?,
        };
        let text = String::from_utf8_lossy(&bytes);
        Ok(Some(text.split_whitespace().next().unwrap_or_default().to_owned()))
    }

    /// As [`Self::marker`], but gives a store without a marker a new one. Brokers that do so together get the same id.
    ///
    /// # Errors
    /// [`TierError::Unavailable`].
    #[boxed]
    pub async fn mark(&self, random: &Random) -> Result<String, TierError> {
        if let Some(id) = self.marker().await? {
            return Ok(id);
        }
        self.put(OBJECT, format!("{}\n", new_id(random)).into()).await?;
        let gone = || TierError::Unavailable(format!("{} was deleted", self.location(OBJECT)));
        self.marker().await?.ok_or_else(gone)
    }

    /// The error for a store that is not the recorded one.
    #[must_use]
    pub fn is_not(&self, purpose: Purpose, record: &Record) -> TierError {
        let (url, marker, id) = (self.url(), self.location(OBJECT), &record.id);
        TierError::WrongStore(format!(
            "{url} is not the cluster's object store, because {marker} does not contain {id}: mount the shared directory, or correct {}.url; if it is the right store, write that id into the marker",
            purpose.as_str()
        ))
    }
}
