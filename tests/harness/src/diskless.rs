//! Settings and observations for tests of diskless topics.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::eventually_ok;

/// Counts the bytes that went to the bookies because they could not be staged.
pub const FALLBACKS: &str = "geminga_diskless_fallback_bytes_total";

/// Broker settings under which a payload is staged, consolidated and its staging object deleted within seconds.
pub fn quick_settings() -> Vec<(&'static str, String)> {
    let settings = [
        ("diskless-linger-ms", "5"),
        ("diskless-ledger-ms", "3000"),
        ("diskless-generation-ms", "1000"),
    ];
    settings.map(|(key, value)| (key, value.to_owned())).into()
}

/// The same for a cluster, which keeps a ledger's staging objects until a backup has its deletion (DL4).
pub fn quick_cluster_settings() -> Vec<(&'static str, String)> {
    [quick_settings(), vec![("backup-interval-ms", "3000".to_owned())]].concat()
}

/// The staging objects of all clusters whose object store has its files below this directory.
pub fn staging_objects(directory: &Path) -> Vec<PathBuf> {
    let (mut folders, mut objects) = (vec![directory.to_owned()], Vec::new());
    while let Some(folder) = folders.pop() {
        // Folders and files are deleted meanwhile.
        for found in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = found.path();
            let below = path.strip_prefix(directory).expect("it was found there");
            if path.is_dir() {
                folders.push(path);
            } else if below.iter().any(|part| part == "staging") {
                objects.push(path);
            }
        }
    }
    objects
}

/// Waits for a staging object that does not exist yet.
pub async fn stages_payloads(directory: &Path, when: &str) {
    let before = staging_objects(directory);
    eventually_ok(async || {
        let has_new = staging_objects(directory).iter().any(|object| !before.contains(object));
        has_new.then_some(()).ok_or_else(|| format!("a payload is staged: {when}"))
    })
    .await;
}

/// Waits until no staging object is left.
pub async fn all_are_collected(directory: &Path) {
    eventually_ok(async || match staging_objects(directory).as_slice() {
        [] => Ok(()),
        left => Err(format!("{} staging objects are left, such as {:?}", left.len(), left[0])),
    })
    .await;
}
