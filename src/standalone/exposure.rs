//! On loopback, a standalone requires no authentication. If other machines can reach it, the user must choose an access mode. Data
//! that an earlier release served is exempt, because that release never asked for this choice. A development container is open
//! by default, but only on data that no other kind of standalone has served.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use geminga_broker::{BrokerConfig, config::BrokerAuthMode};
use geminga_runtime::{
    private,
    secret::{Secret, unguessable},
};

use super::{BOOKIES, StartError};

const ADMIN_TOKEN: &str = "admin-token";
const ENCRYPTION_KEY: &str = "encryption-key";
const MARK: &str = "asks-for-auth";
const DEV_MARK: &str = "dev-container";

pub(super) fn settle(
    directory: &Path,
    broker: &mut BrokerConfig,
    is_chosen: bool,
) -> Result<(), StartError> {
    let unusable = |source| StartError::Directory { directory: directory.to_owned(), source };
    // A copy or a restore may have opened them to others.
    for name in [ADMIN_TOKEN, ENCRYPTION_KEY, BOOKIES] {
        private::restrict(&directory.join(name));
    }
    let is_open_container = broker.dev_container.is_some()
        && broker.auth.mode == BrokerAuthMode::Open
        && (is_chosen || !directory.join("metadata").exists() || directory.join(DEV_MARK).exists());
    let is_chosen = is_chosen || is_open_container;
    let (mark, auth) = (directory.join(MARK), &mut broker.auth);
    if (is_chosen || !directory.join("metadata").exists()) && !mark.exists() {
        fs::write(&mark, "").map_err(unusable)?;
    }
    let exposed = (broker.listeners.iter())
        .map(|listener| listener.listen)
        .find(|listen| !listen.ip().to_canonical().is_loopback());
    let is_exposed = exposed.is_some();
    if let Some(listen) = exposed.filter(|_| !is_chosen) {
        if mark.exists() {
            return Err(StartError::Exposed(listen));
        }
        auth.mode = BrokerAuthMode::Observe;
        tracing::warn!(%listen, "everybody who reaches this address may do everything: it runs with --auth observe until you choose on or open");
    }
    if !is_chosen && auth.mode == BrokerAuthMode::Open && directory.join(ADMIN_TOKEN).exists() {
        tracing::warn!(
            "this data directory was used with --auth before; without it, grants are not enforced"
        );
    }
    if auth.encryption_key_file.is_none() {
        auth.encryption_key_file = encryption_key(directory);
    }
    if auth.default_user.is_some() && auth.mode != BrokerAuthMode::On {
        tracing::warn!("auth.default_user is set, but clients need no password without --auth on");
    }
    // In a container, even the owner's connections do not come from loopback.
    auth.admin_token_from_afar = true;
    if auth.mode != BrokerAuthMode::Open {
        let file = auth.admin_token_file.get_or_insert_with(|| directory.join(ADMIN_TOKEN));
        tracing::info!(file = %file.display(), "the admin's token is in this file: pass it with --token-file");
    }
    if auth.mode == BrokerAuthMode::On && is_exposed && broker.links.tls.is_none() {
        tracing::warn!("tokens cross the network in plain text: see geminga tls issue --help");
    }
    if is_open_container {
        tracing::warn!(
            "this development container is open: everybody who reaches its ports may read, change and delete everything. Publish them only on 127.0.0.1, or set GEMINGA_AUTH_MODE=on"
        );
    }
    set_mark(&directory.join(DEV_MARK), is_open_container).map_err(unusable)
}

/// A full disk must not keep a standalone from starting.
fn encryption_key(directory: &Path) -> Option<PathBuf> {
    let file = directory.join(ENCRYPTION_KEY);
    if !file.exists() {
        let key = Secret::new(unguessable().map(|byte| format!("{byte:02x}")).concat());
        key.save(&file).inspect_err(|error| tracing::warn!(%error, "users cannot have secret keys until the next start")).ok()?;
    }
    Some(file)
}

fn set_mark(mark: &Path, is_set: bool) -> io::Result<()> {
    match (mark.exists(), is_set) {
        (false, true) => fs::write(mark, ""),
        (true, false) => fs::remove_file(mark),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_closes_the_secrets_and_messages_of_an_existing_directory_to_others() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let paths = [ADMIN_TOKEN, ENCRYPTION_KEY, BOOKIES].map(|it| directory.path().join(it));
        fs::write(&paths[0], "token").unwrap();
        fs::write(&paths[1], "key").unwrap();
        fs::create_dir(&paths[2]).unwrap();
        for (path, mode) in paths.iter().zip([0o644, 0o644, 0o755]) {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        let mut broker = BrokerConfig::new("standalone", "127.0.0.1:1".parse().unwrap());
        settle(directory.path(), &mut broker, false).unwrap();
        let modes = paths.map(|path| fs::metadata(path).unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o600, 0o600, 0o700]);
    }

    #[test]
    fn a_development_container_does_not_open_data_that_had_authentication() {
        let directory = tempfile::tempdir().unwrap();
        let starts = |chosen: Option<BrokerAuthMode>| {
            let mut broker = BrokerConfig::new("standalone", "0.0.0.0:1".parse().unwrap());
            broker.dev_container = Some(Default::default());
            broker.auth.mode = chosen.unwrap_or_default();
            let settled = settle(directory.path(), &mut broker, chosen.is_some());
            fs::create_dir_all(directory.path().join("metadata")).unwrap();
            settled.is_ok()
        };
        let modes = [None, None, Some(BrokerAuthMode::On), None, Some(BrokerAuthMode::Open), None];
        assert_eq!(modes.map(starts), [true, true, true, false, true, true]);
    }

    #[test]
    fn listening_beyond_loopback_needs_an_auth_mode_unless_an_earlier_release_served_the_data() {
        let (new, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(old.path().join("metadata")).unwrap();
        let start = |directory: &Path, listen: &str, chosen: Option<BrokerAuthMode>| {
            let mut broker = BrokerConfig::new("standalone", listen.parse().unwrap());
            broker.auth.mode = chosen.unwrap_or_default();
            settle(directory, &mut broker, chosen.is_some()).ok()?;
            fs::create_dir_all(directory.join("metadata")).unwrap();
            Some(broker.auth.mode)
        };
        for (directory, unasked) in
            [(new.path(), None), (old.path(), Some(BrokerAuthMode::Observe))]
        {
            assert_eq!(start(directory, "[::1]:1", None), Some(BrokerAuthMode::Open));
            assert_eq!(start(directory, "0.0.0.0:1", None), unasked);
            assert_eq!(
                start(directory, "0.0.0.0:1", Some(BrokerAuthMode::On)),
                Some(BrokerAuthMode::On)
            );
            assert_eq!(start(directory, "0.0.0.0:1", None), None, "a forgotten flag opens nothing");
        }
    }
}
