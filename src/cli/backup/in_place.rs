//! Whether a restore in place is called for. It stops every topic for a while, so it is not done to a sound cluster unasked.

use std::time::Duration;

use geminga_broker::restore;
use geminga_metadata::{RangeRequest, SharedStore, keys};
use geminga_runtime::{random::Random, tasks::Tasks, tls::Links};

use super::{not_restored, unanswered};
use crate::{
    cli::exit::{Code, Failure},
    roles,
};

/// How long a bookie has to answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// Passes if a restore is under way, if a bookie has seen the store newer than it is, or if none serves that could be disturbed.
pub(super) async fn must_be_needed(
    store: &SharedStore,
    links: Links,
    random: Random,
) -> Result<(), Failure> {
    let cluster = restore::state(store).await.map_err(|error| not_restored(&error))?;
    let all = RangeRequest { prefix: keys::availables(), after: None, limit: 0, at: None };
    let there = store.range(all).await.map_err(|error| unanswered(&error))?.items;
    if cluster.restoring || there.is_empty() {
        return Ok(());
    }
    let tasks = Tasks::new("bookies asked before a restore");
    let bookies =
        roles::registered_bookies(store.clone(), &cluster.id, links, random, &tasks).await;
    let seen = roles::revision_seen(&bookies, &there, &cluster, PATIENCE).await;
    tasks.abort();
    // Read after the answers: a sound store is at least as new as they are.
    let (now, _) = store.get(&keys::cluster()).await.map_err(|error| unanswered(&error))?;
    let found = match seen {
        Some(seen) if now < seen => return Ok(()),
        Some(_) => "the metadata store is as new as the bookies have seen it",
        None => "bookies are registered, and none says whether the metadata store is old",
    };
    let why = format!(
        "{found}, so nothing was changed: a restore starts all brokers and bookies again. If the store did come back from a snapshot, add --yes"
    );
    Err(Failure::new(Code::Refused, why, "geminga cluster status"))
}
