//! A topic has clients while its layout is watched (O4). An SDK opens a segment's stream only for a message, so without this an open
//! producer would find most segments unloaded in an outage of the metadata store.

use std::{collections::BTreeMap, time::Duration};

use geminga_proto::{WATCHED_TOPICS_SINCE, internal::v1::segment_request::NoteClients};
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep},
};

use crate::{context::SharedContext, relay};

/// A note is repeated after this time, and counts for three times as long.
const REPEAT_AFTER: Duration = Duration::from_secs(300);

/// Tells each new owner of a watched segment that it has clients, one segment at a time. Runs until it is dropped.
pub(crate) async fn report(shared: SharedContext) {
    let note = NoteClients { for_ms: 3 * REPEAT_AFTER.as_millis() as u32 };
    let mut noted = BTreeMap::new();
    while shared.lease_status.may_lapse() {
        sleep(shared.ownership.sample_pause()).await;
        if shared.feature_level.get() < WATCHED_TOPICS_SINCE {
            continue;
        }
        noted.retain(|_, (_, at): &mut (_, Instant)| at.elapsed() < REPEAT_AFTER);
        for id in shared.metadata_cache.followed_segments() {
            consume_budget().await;
            let owner = shared.ownership.claiming_instance(id);
            let is_noted =
                owner.is_some() && noted.get(&id).is_some_and(|(last, _)| *last == owner);
            if !is_noted
                && shared.lease_status.confirmed()
                && relay::ask(&shared, id, note).await.is_ok()
            {
                noted.insert(id, (owner, Instant::now()));
            }
        }
    }
}
