//! Tells a session that has stored nothing from one that was forgotten (DD4).
//!
//! Only its batches put a session into the log, so a new owner does not know one whose first batch was still on its way. Its name
//! ends with the offset at which it began, and it can have stored nothing below that.

use geminga_proto::ids::Offset;

use super::{Producer, ProducerId, Window, wraps};

/// A colon is in no name that a user can choose.
pub(crate) const SESSION_PREFIX: &str = "session:";
/// The length of a name's random part, in hexadecimal digits. With the offset it makes 32 characters, which each entry holds.
const RANDOM_DIGITS: usize = 19;

/// The name of a new session, given the segment's confirmed end.
pub(crate) fn new_session(uuid: [u8; 16], end: Offset) -> ProducerId {
    let random = u128::from_be_bytes(uuid) >> (128 - 4 * RANDOM_DIGITS);
    format!("{SESSION_PREFIX}{random:0RANDOM_DIGITS$x}-{:012x}", end.0).into()
}

/// None for the names of release 0.3 and earlier.
fn began_at(id: &ProducerId) -> Option<u64> {
    let (random, offset) =
        str::from_utf8(id).ok()?.strip_prefix(SESSION_PREFIX)?.split_once('-')?;
    let is_made_here = random.len() == RANDOM_DIGITS && offset.len() <= 16;
    u64::from_str_radix(offset, 16).ok().filter(|_| is_made_here)
}

impl Window {
    /// Whether the window would know this session if it had stored anything.
    pub(super) fn would_know(&self, id: &ProducerId) -> bool {
        began_at(id).is_some_and(|began| began >= self.knows_sessions_from)
    }

    /// Removes sessions that have no stream and were not seen since `before_ms`. [`Self::expire_wrapping`] removes wrapping
    /// producers.
    pub fn expire_sessions(&mut self, before_ms: u64) {
        let expired =
            |id: &ProducerId, one: &mut Producer| !wraps(id) && one.is_idle_since(before_ms);
        let behind = self.producers.extract_if(.., expired).map(|(_, one)| one.behind_last_batch());
        self.knows_sessions_from = behind.fold(self.knows_sessions_from, u64::max);
    }

    pub(super) fn evict_oldest_session(&mut self) -> bool {
        let oldest = self
            .producers
            .iter()
            .filter(|(_, producer)| producer.may_leave())
            .min_by_key(|(_, producer)| producer.last_seen_ms)
            .map(|(id, _)| id.clone());
        let Some(evicted) = oldest.and_then(|id| self.producers.remove(&id)) else { return false };
        self.knows_sessions_from = self.knows_sessions_from.max(evicted.behind_last_batch());
        true
    }
}

impl Producer {
    /// Batches from before the last snapshot may not count: they lie below the start of the replay.
    fn behind_last_batch(&self) -> u64 {
        self.recent.back().map_or(0, |(_, offset)| offset.0 + 1)
    }
}
