//! `geminga tls`: issues certificates for users who have no CA of their own.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use geminga_runtime::{
    clock::{Clock, SystemClock},
    reread::read_text,
    secret::Secret,
    tls::{Authority, Member, names_in},
    units::Period,
};
use serde_json::json;

use super::{Code, Failure, Global, output};

#[derive(Debug, Subcommand)]
pub enum TlsCommand {
    /// Write broker.crt and bookie.crt with their keys, or a client certificate. The first run creates a CA in the directory; later
    /// runs renew certificates.
    Issue {
        /// The output directory; created if it is missing. Do not copy its ca.key to any server.
        directory: PathBuf,
        /// A host name or address under which clients reach brokers, in addition to localhost; may be repeated. Default: as in the
        /// previous run.
        #[arg(long, value_parser = host)]
        host: Vec<String>,
        /// The cluster name by which brokers and bookies authenticate each other. Default: as in the previous run, or geminga.
        #[arg(long, value_parser = name)]
        cluster: Option<String>,
        /// Write only client-NAME.crt and its key, for the principal cert:NAME.
        #[arg(long, value_name = "NAME", conflicts_with_all = ["host", "cluster"], value_parser = name)]
        client: Option<String>,
        /// Lifetime of the certificates.
        #[arg(long, default_value = "365d", value_name = "TIME")]
        valid: Period,
    },
}

fn name(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    let is_sound = text.split('.').all(is_label) && text.parse::<std::net::IpAddr>().is_err();
    is_sound.then(|| text.to_owned()).ok_or("expected a host name, without a port")
}

fn host(text: &str) -> Result<String, &'static str> {
    if text.parse::<std::net::IpAddr>().is_err() {
        name(text.strip_prefix("*.").unwrap_or(text))?;
    }
    Ok(text.to_owned())
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(Code::Failed, error.to_string(), "geminga tls issue OTHER-DIRECTORY")
}

pub(crate) fn run(command: TlsCommand, global: &Global) -> Result<(), Failure> {
    let TlsCommand::Issue { directory, host, cluster, client, valid } = command;
    let before = names_in(&directory.join("broker.crt"));
    let cluster = cluster.or(before.cluster).unwrap_or_else(|| "geminga".to_owned());
    let hosts = if host.is_empty() { before.hosts } else { host };
    let of_member = |member: Member| {
        // A bookie's key must not pass for a broker's with clients.
        let public = hosts.iter().filter(|_| member == Member::Broker).cloned();
        let hosts: BTreeSet<_> =
            public.chain(["localhost", "127.0.0.1", "::1"].map(String::from)).collect();
        (member.as_str().to_owned(), std::iter::once(member.uri(&cluster)).chain(hosts).collect())
    };
    let wanted: Vec<(String, Vec<String>)> = match client {
        Some(name) => vec![(format!("client-{name}"), vec![name])],
        None => vec![of_member(Member::Broker), of_member(Member::Bookie)],
    };
    let (authority, mut rows) = (authority(&directory)?, Vec::new());
    for (file, names) in wanted {
        let issue =
            if file.starts_with("client-") { Authority::issue_client } else { Authority::issue };
        let issued = issue(&authority, &names, SystemClock.now(), valid.0).map_err(failed)?;
        let (certificate, key) = issued.save(&directory, &file).map_err(failed)?;
        rows.push(json!({"certificate": certificate.to_string_lossy(), "key": key.to_string_lossy(), "names": names}));
    }
    output::list(global.output, &["certificate", "key", "names"], rows)
}

fn authority(directory: &Path) -> Result<Authority, Failure> {
    let (certificate, key) = (directory.join("ca.crt"), directory.join("ca.key"));
    if key.exists() || certificate.exists() {
        let authority =
            Authority::of_key(&Secret::new(read_text(&key).map_err(failed)?)).map_err(failed)?;
        if !authority.is_in(&read_text(&certificate).map_err(failed)?) {
            return Err(failed(format!(
                "{} was not made by this command from that key",
                certificate.display()
            )));
        }
        return Ok(authority);
    }
    fs::create_dir_all(directory)
        .map_err(|error| failed(format!("{}: {error}", directory.display())))?;
    let authority = Authority::generate().map_err(failed)?;
    authority.root(SystemClock.now()).map_err(failed)?.save(directory, "ca").map_err(failed)?;
    output::note(&format!("a new CA is in {}", certificate.display()));
    Ok(authority)
}
