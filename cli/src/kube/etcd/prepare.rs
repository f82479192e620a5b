//! Decides how an etcd member starts: from its data, as a founder of a new cluster, or as the replacement of a lost member.
//!
//! etcd cannot tell a first start from a lost volume. A ConfigMap therefore records the first volume of each member, once. Only
//! those volumes found the cluster, and only together. Any other empty volume waits for a quorum and joins under a new id.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use geminga_metadata::EtcdMembers;
use geminga_runtime::{private, random::Random, units::Period};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api,
    api::{Patch, PatchParams},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::grow;
use crate::{
    Code, Failure,
    kube::access::{self, Access},
    output,
};

/// The record of a member that was replaced, or that has data which the ConfigMap did not know. It rules out any founding.
const HAS_DATA: &str = "has-data";
/// A member with data starts after this time even if Kubernetes does not answer.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(crate) struct PrepareArgs {
    /// etcd's configuration as JSON. It is written to member/config.json in its data-dir, with the initial-cluster-state.
    #[arg(long, value_name = "JSON", value_parser = parse_config)]
    etcd_config: Config,
    /// The ConfigMap that records each member's first volume.
    #[arg(long, value_name = "CONFIGMAP")]
    volumes: String,
    /// Give up after waiting this long for the other members.
    #[arg(long, default_value = "5m", value_name = "TIME")]
    wait: Period,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Config {
    name: String,
    data_dir: PathBuf,
    initial_advertise_peer_urls: String,
    initial_cluster: String,
    #[serde(flatten)]
    others: Map<String, Value>,
}

fn parse_config(text: &str) -> Result<Config, serde_json::Error> {
    serde_json::from_str(text)
}

/// The first volume of each member, by the member's name.
type Volumes = BTreeMap<String, String>;

/// The next step of a member with an empty volume.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Found,
    Replace,
    WaitForFounders,
}

fn decide(config: &Config, volume: &str, volumes: &Volumes) -> Step {
    let is_first = volumes.get(&config.name).is_some_and(|first| first == volume);
    let mut members = config.initial_cluster.split(',').filter_map(|member| member.split_once('='));
    if !is_first || volumes.values().any(|first| first == HAS_DATA) {
        Step::Replace
    } else if members.all(|(name, _)| volumes.contains_key(name)) {
        Step::Found
    } else {
        Step::WaitForFounders
    }
}

pub(super) async fn run(
    args: &PrepareArgs,
    members: &EtcdMembers,
    access: &Access,
) -> Result<(), Failure> {
    // Both files lie beside etcd's log, so that they cannot outlive it.
    let directory = args.etcd_config.data_dir.join("member");
    private::create_directory(&directory)?;
    let volume_file = directory.join("volume-id");
    let (state, words) = if has_log(&directory)? {
        remove(&volume_file)?;
        let _best_effort = timeout(RECORD_TIMEOUT, record(args, HAS_DATA, access)).await;
        ("existing", "starts from its data")
    } else {
        expand_claim(args, access).await;
        let deadline = Instant::now() + args.wait.0;
        if is_founder(args, &volume_id(&volume_file)?, members, access, deadline).await? {
            ("new", "founds a new etcd cluster")
        } else {
            remove(&volume_file)?; // from here on the founder's id may be removed
            replace(args, members, access, deadline).await?;
            let forced = PatchParams::apply(&format!("geminga-{}", args.etcd_config.name)).force();
            let _best_effort =
                timeout(RECORD_TIMEOUT, write_record(args, HAS_DATA, &forced, access)).await;
            ("existing", "replaces the member that lost its volume")
        }
    };
    let mut config = json!(args.etcd_config);
    config["initial-cluster-state"] = json!(state);
    fs::write(directory.join("config.json"), config.to_string())?;
    output::line(&format!("{} {words}", args.etcd_config.name))
}

/// A new claim has the size of the claim template, which the other claims may have outgrown. A small member is better than none.
async fn expand_claim(args: &PrepareArgs, access: &Access) {
    let why = match timeout(RECORD_TIMEOUT, grow::own_claim(&args.etcd_config.name, access)).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => access::words(&error),
        Err(_) => "Kubernetes does not answer".to_owned(),
    };
    output::note(&format!(
        "this member's claim may be smaller than the others: {why}. The next helm upgrade expands it"
    ));
}

async fn is_founder(
    args: &PrepareArgs,
    volume: &str,
    members: &EtcdMembers,
    access: &Access,
    deadline: Instant,
) -> Result<bool, Failure> {
    loop {
        // A running cluster overrules the ConfigMap, which may have been deleted or restored.
        if members.has_quorum().await {
            return Ok(false);
        }
        let volumes = record(args, volume, access).await;
        let waits = match volumes.map(|volumes| decide(&args.etcd_config, volume, &volumes)) {
            Ok(Step::Found) => return Ok(true),
            Ok(Step::Replace) => return Ok(false),
            Ok(Step::WaitForFounders) => Failure::new(
                Code::NotReady,
                "a new etcd cluster starts only when the pods of all its members run",
                format!(
                    "kubectl{} describe pods -l app.kubernetes.io/component=etcd",
                    access.flags()
                ),
            ),
            Err(error) => Failure::from(error),
        };
        if Instant::now() >= deadline {
            return Err(waits);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn replace(
    args: &PrepareArgs,
    members: &EtcdMembers,
    access: &Access,
    deadline: Instant,
) -> Result<(), Failure> {
    output::note("the volume is empty, but the etcd cluster exists: waiting for its other members");
    while let Err(error) = members.replace(&args.etcd_config.initial_advertise_peer_urls).await {
        if Instant::now() >= deadline {
            let words = format!(
                "the volume is empty, and the other members cannot replace this one: {error}. Start them with their volumes. \
                 If two volumes are lost, delete all three and the ConfigMap {}, and restore a backup \
                 (docs/operate/kubernetes-etcd.md)",
                args.volumes
            );
            let next =
                format!("kubectl{} get pods -l app.kubernetes.io/component=etcd", access.flags());
            return Err(Failure::new(Code::NotReady, words, next));
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// Records `volume` as this member's first, unless it has one; returns all records.
async fn record(args: &PrepareArgs, volume: &str, access: &Access) -> kube::Result<Volumes> {
    let api: Api<ConfigMap> = access.within(&access.namespace);
    let name = args.etcd_config.name.as_str();
    let volumes = api.get_opt(&args.volumes).await?.and_then(|map| map.data).unwrap_or_default();
    if volumes.contains_key(name) {
        return Ok(volumes);
    }
    // Not forced, and under a manager of its own: of two volumes at once the second one fails.
    let once = PatchParams::apply(&format!("geminga-{name}-{volume}"));
    write_record(args, volume, &once, access).await
}

async fn write_record(
    args: &PrepareArgs,
    volume: &str,
    params: &PatchParams,
    access: &Access,
) -> kube::Result<Volumes> {
    let api: Api<ConfigMap> = access.within(&access.namespace);
    let name = args.etcd_config.name.as_str();
    let object = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": args.volumes}, "data": {name: volume},
    });
    Ok(api.patch(&args.volumes, params, &Patch::Apply(&object)).await?.data.unwrap_or_default())
}

/// Whether etcd would find its write-ahead log.
fn has_log(directory: &Path) -> io::Result<bool> {
    let log = directory.join("wal");
    if !log.try_exists()? {
        return Ok(false);
    }
    let files = fs::read_dir(log)?.collect::<io::Result<Vec<_>>>()?;
    Ok(files.iter().any(|file| file.path().extension().is_some_and(|end| end == "wal")))
}

/// The volume's random id, which is created on first use.
fn volume_id(file: &Path) -> io::Result<String> {
    if !file.try_exists()? || fs::metadata(file)?.len() == 0 {
        fs::write(file, format!("{:016x}", Random::from_os().u64()))?;
        fs::File::open(file)?.sync_all()?;
    }
    fs::read_to_string(file)
}

fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_volumes_of_all_members_found_a_cluster() {
        let config = json!({
            "name": "a", "data-dir": "/data", "initial-advertise-peer-urls": "https://a",
            "initial-cluster": "a=https://a,b=https://b,c=https://c",
        });
        let config = parse_config(&config.to_string()).expect("complete");
        let step = |first: &[&str]| {
            let names = ["a", "b", "c"].map(str::to_owned).into_iter();
            decide(&config, "1", &names.zip(first.iter().map(|id| (*id).to_owned())).collect())
        };
        assert_eq!(step(&["1", "2", "3"]), Step::Found);
        assert_eq!(step(&["1", "2"]), Step::WaitForFounders);
        assert_eq!(step(&["9", "2", "3"]), Step::Replace, "its first volume was another");
        assert_eq!(step(&["1", "2", HAS_DATA]), Step::Replace, "the cluster has data elsewhere");
    }
}
