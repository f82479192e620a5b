//! Removes the files of a former incarnation of the directory once no ledger names it. Until then they may be the only copy.

use std::{io, sync::Arc};

use geminga_metadata::{RangeRequest, keys};

use crate::{
    cookie::{Former, former_incarnation, former_number, read_store},
    state::BookieState,
};

/// Removes one file that can no longer be needed, if there is one.
pub(super) async fn remove_one(shared: &Arc<BookieState>) -> io::Result<()> {
    let id = shared.config.id.clone();
    let find = move |shared: &BookieState| {
        let names = shared.disk.list()?;
        let files = names.into_iter().filter_map(|name| Some((former_number(&name)?, name)));
        // The cookie is deleted last, since it identifies the owner of these files.
        let mut files: Vec<_> = files.collect();
        files.sort_by_key(|(former, name)| (*former, name.ends_with("-cookie")));
        files.dedup_by_key(|(former, _)| *former); // the first of each
        for (former, name) in files {
            match former_incarnation(&*shared.disk, former, &id)? {
                Former::Foreign => {}
                known => return Ok(Some((name, known))),
            }
        }
        Ok(None)
    };
    let Some((name, former)) = shared.run(&shared.maintenance_io, find).await? else {
        return Ok(());
    };
    let mut revoked = match read_store(&shared.store, &shared.config.id).await {
        Ok(Some(found)) => found.cookie.revoked,
        Ok(None) | Err(_) => Vec::new(),
    };
    // The auditor removes such a key after a scan that found no ledger naming the incarnation (A1).
    let prefix = match former {
        Former::Known(incarnation) => {
            revoked.retain(|revoked| *revoked == incarnation.0);
            keys::lost(incarnation)
        }
        // Without a cookie, the files may belong to any incarnation.
        Former::Unknown | Former::Foreign => keys::losts(),
    };
    let lost = RangeRequest { prefix, after: None, limit: 1, at: None };
    let is_needed = match shared.store.range(lost).await {
        Ok(lost) => !lost.items.is_empty(),
        Err(_) => true,
    };
    if !revoked.is_empty() && !is_needed {
        tracing::info!(
            bookie_id = shared.config.id,
            name,
            "file of a former incarnation is removed"
        );
        shared.run(&shared.maintenance_io, move |shared| shared.disk.remove(&name)).await?;
    }
    Ok(())
}
