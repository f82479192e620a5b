//! Decides whether a restore in place is needed. It stops every topic for a while, so a healthy cluster is restored only on
//! explicit request.

use std::time::Duration;

use geminga_broker::restore;
use geminga_cli::{Code, Failure};
use geminga_metadata::{ChangeCounter, RangeRequest, SharedStore, keys};
use geminga_runtime::{random::Random, tasks::Tasks, tls::Links};

use super::{not_restored, unanswered};
use crate::roles;

/// The timeout for a bookie's answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Passes if a restore is in progress, if the store is marked as rolled back, if a bookie has seen a newer state of it, or if no
/// bookie is serving that could be disturbed.
pub(super) async fn must_be_needed(
    store: &SharedStore,
    links: Links,
    random: Random,
) -> Result<(), Failure> {
    let cluster = restore::state(store).await.map_err(not_restored)?;
    let all = RangeRequest { prefix: keys::availables(), after: None, limit: 0, at: None };
    let there = store.range(all).await.map_err(unanswered)?.items;
    let counter = store.get(&cluster.changes_key()).await.map_err(unanswered)?.1;
    if cluster.restoring || there.is_empty() || ChangeCounter::value(counter.as_ref()).is_none() {
        return Ok(());
    }
    let tasks = Tasks::new("bookies asked before a restore");
    let bookies =
        roles::registered_bookies(store.clone(), &cluster.id, links, random, &tasks).await;
    let seen = roles::store_seen(&bookies, &there, &cluster, TIMEOUT).await;
    tasks.abort();
    let found = match seen {
        Some(seen) => match seen.is_newer_than(store, &cluster).await {
            Ok(true) => return Ok(()),
            Ok(false) => "no bookie has seen a newer state of the metadata store",
            Err(error) => return Err(unanswered(error)),
        },
        None => {
            "bookies are registered, but none reports whether the metadata store is out of date"
        }
    };
    let why = format!(
        "{found}, so nothing was changed: a restore restarts all brokers and bookies. If the store was restored from a snapshot, add --yes"
    );
    Err(Failure::new(Code::Refused, why, "geminga cluster status"))
}
