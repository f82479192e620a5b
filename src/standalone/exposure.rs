//! On loopback, a standalone requires no authentication. If other machines can reach it, the user must choose an access mode. Data
//! that an earlier release served is exempt, because that release never asked for this choice.

use std::{fs, path::Path};

use geminga_broker::{BrokerConfig, config::Mode};

use super::StartError;

const ADMIN_TOKEN: &str = "admin-token";
const MARK: &str = "asks-for-auth";

pub(super) fn settle(
    directory: &Path,
    broker: &mut BrokerConfig,
    is_chosen: bool,
) -> Result<(), StartError> {
    let (mark, auth) = (directory.join(MARK), &mut broker.auth);
    if (is_chosen || !directory.join("metadata").exists()) && !mark.exists() {
        fs::write(&mark, "")
            .map_err(|source| StartError::Directory { directory: directory.to_owned(), source })?;
    }
    let exposed = (broker.listeners.iter())
        .map(|listener| listener.listen)
        .find(|listen| !listen.ip().to_canonical().is_loopback());
    let is_exposed = exposed.is_some();
    if let Some(listen) = exposed.filter(|_| !is_chosen) {
        if mark.exists() {
            return Err(StartError::Exposed(listen));
        }
        auth.mode = Mode::Observe;
        tracing::warn!(%listen, "everybody who reaches this address may do everything: it runs with --auth observe until you choose on or open");
    }
    if !is_chosen && auth.mode == Mode::Open && directory.join(ADMIN_TOKEN).exists() {
        tracing::warn!(
            "this data directory was used with --auth before; without it, grants are not enforced"
        );
    }
    // In a container, even the owner's connections do not come from loopback.
    auth.admin_token_from_afar = true;
    if auth.mode != Mode::Open {
        let file = auth.admin_token_file.get_or_insert_with(|| directory.join(ADMIN_TOKEN));
        tracing::info!(file = %file.display(), "the admin's token is in this file: pass it with --token-file");
    }
    if auth.mode == Mode::On && is_exposed && broker.links.tls.is_none() {
        tracing::warn!("tokens cross the network in plain text: see geminga tls issue --help");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_beyond_loopback_needs_an_auth_mode_unless_an_earlier_release_served_the_data() {
        let (new, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(old.path().join("metadata")).unwrap();
        let start = |directory: &Path, listen: &str, chosen: Option<Mode>| {
            let mut broker = BrokerConfig::new("standalone", listen.parse().unwrap());
            broker.auth.mode = chosen.unwrap_or_default();
            settle(directory, &mut broker, chosen.is_some()).ok()?;
            fs::create_dir_all(directory.join("metadata")).unwrap();
            Some(broker.auth.mode)
        };
        for (directory, unasked) in [(new.path(), None), (old.path(), Some(Mode::Observe))] {
            assert_eq!(start(directory, "[::1]:1", None), Some(Mode::Open));
            assert_eq!(start(directory, "0.0.0.0:1", None), unasked);
            assert_eq!(start(directory, "0.0.0.0:1", Some(Mode::On)), Some(Mode::On));
            assert_eq!(start(directory, "0.0.0.0:1", None), None, "a forgotten flag opens nothing");
        }
    }
}
