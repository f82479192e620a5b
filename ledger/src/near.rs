//! Reads that stay in the client's zone, even if a bookie of another zone would answer sooner.

use std::time::Duration;

use geminga_runtime::boxed;
use tokio::time::{Instant, sleep};

use crate::{
    bookie_rpc::{EntryAnswer, EntryRange, ReadRequest, read_verified},
    client::LedgerClient,
    entry::Entry,
    metadata::LedgerMetadata,
    reader::{LedgerReader, ReadError},
};

/// The pause before each further try. An entry is confirmed before its last copy is stored.
const PAUSES_MS: [u64; 11] = [1, 2, 4, 8, 16, 32, 64, 128, 128, 128, 0];
const ANSWER_MAX: Duration = Duration::from_millis(500);

impl LedgerClient {
    /// Empty if it is unknown.
    #[must_use]
    pub fn zone(&self) -> &str {
        &self.parts.config.zone
    }

    /// Learns which bookies are in the client's zone. Writers do so by themselves.
    #[boxed]
    pub async fn find_near_bookies(&self) {
        let _or_as_last_read = self.available_hint().await;
    }
}

impl LedgerReader {
    /// As [`Self::read`], for confirmed entries. It waits briefly for the copy in the client's zone before it asks for another.
    ///
    /// # Errors
    /// [`ReadError`]. Cancel-safe.
    #[boxed]
    pub async fn read_near(
        &self,
        metadata: &LedgerMetadata,
        range: EntryRange,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, ReadError> {
        let (client, ledger) = (&self.client, self.id);
        let (fragment, slots) =
            (metadata.fragment_of(range.first), metadata.write_set(range.first));
        let near = slots
            .into_iter()
            .filter_map(|slot| fragment.holder(slot))
            .filter(|to| !client.silent.is_silent(*to))
            .find(|to| client.near.lock().contains(to));
        let is_being_written =
            !metadata.is_closed() && range.first >= metadata.last_fragment().first_entry;
        let Some(to) = near.filter(|_| is_being_written) else {
            return self.read(metadata, range, bytes_max).await;
        };
        for pause_ms in PAUSES_MS {
            let deadline = Instant::now() + ANSWER_MAX;
            let request =
                ReadRequest { to, ledger, range, fence: false, verify: false, bytes_max, deadline };
            let answer = read_verified(client.parts.bookies.bookie(to), request).await;
            match answer.entries.first() {
                Some(EntryAnswer::Held(_)) => {
                    let held = answer.entries.into_iter().map_while(|answer| match answer {
                        EntryAnswer::Held(entry) => Some(entry),
                        EntryAnswer::Absent | EntryAnswer::Unknown(_) => None,
                    });
                    return Ok(held.collect());
                }
                Some(EntryAnswer::Absent) => sleep(Duration::from_millis(pause_ms)).await,
                // The ordinary read tells a busy bookie from a frozen one.
                Some(EntryAnswer::Unknown(_)) | None => break,
            }
        }
        self.read(metadata, range, bytes_max).await
    }
}
