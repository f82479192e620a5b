//! `geminga kube etcd`: the commands that the chart runs for its etcd, whose own image has no shell.

mod grow;
mod prepare;

use std::path::PathBuf;

use clap::Subcommand;
use geminga_metadata::{Defragmented, EtcdConfig, EtcdMembers, EtcdTls};
use serde_json::json;

use super::{Place, access::Access};
use crate::{Code, Failure, Format, output};

#[derive(Debug, Subcommand)]
pub(crate) enum EtcdCommand {
    /// Write a member's configuration before etcd starts. A member that lost its volume is replaced by one with a new id.
    Prepare {
        #[command(flatten)]
        members: MembersArgs,
        #[command(flatten)]
        args: prepare::PrepareArgs,
    },
    /// Defragment the members whose database is half unused or nearly full, one at a time, and disarm the NOSPACE alarm.
    Defragment {
        #[command(flatten)]
        members: MembersArgs,
        /// Skip a member with fewer unused bytes than this, unless it is nearly full.
        #[arg(long, default_value_t = 32 << 20, value_name = "BYTES")]
        unused_bytes_min: i64,
    },
    /// Expand the members' volume claims, and wait until their volumes have grown.
    Grow(grow::GrowArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct MembersArgs {
    /// The client URL of every member, separated by commas.
    #[arg(long, required = true, value_delimiter = ',', value_name = "URLS")]
    members: Vec<String>,
    /// The directory with ca.crt, tls.crt and tls.key for etcd.
    #[arg(long, value_name = "DIRECTORY")]
    etcd_tls: PathBuf,
}

impl MembersArgs {
    fn open(&self) -> Result<EtcdMembers, Failure> {
        let file = |name: &str| self.etcd_tls.join(name);
        let client = Some((file("tls.crt"), file("tls.key")));
        let tls = Some(EtcdTls { ca_file: file("ca.crt"), client, domain: None });
        EtcdMembers::new(EtcdConfig { tls, ..EtcdConfig::new(self.members.clone(), "/") })
            .map_err(|error| Failure::usage(error.to_string(), "kube etcd"))
    }
}

pub(super) async fn run(
    command: &EtcdCommand,
    place: &Place,
    format: Format,
) -> Result<(), Failure> {
    match command {
        EtcdCommand::Prepare { members, args } => {
            prepare::run(args, &members.open()?, &Access::open(place).await?).await
        }
        EtcdCommand::Grow(args) => grow::run(args, &Access::open(place).await?).await,
        EtcdCommand::Defragment { members, unused_bytes_min } => {
            let done = members.open()?.defragment(*unused_bytes_min).await.map_err(|error| {
                let words = format!("a member is not healthy: {error}");
                let next = "kubectl get pods -l app.kubernetes.io/component=etcd";
                Failure::new(Code::Unavailable, words, next)
            })?;
            let row = |member: &Defragmented| {
                let Defragmented { endpoint, before_bytes, after_bytes } = member;
                json!({"member": endpoint, "before_bytes": before_bytes, "after_bytes": after_bytes})
            };
            output::list(format, &["member", "before_bytes", "after_bytes"], done.iter().map(row))
        }
    }
}
