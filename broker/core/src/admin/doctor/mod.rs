//! `geminga doctor`: gathers facts from the metadata store and every broker, to which `checks.rs` applies the production checklist.

mod checks;
#[cfg(test)]
mod tests;

use std::{env::consts, time::Duration};

use futures::future::join_all;
use geminga_proto::{
    admin::v1::{
        Broker, BrokerSetup, ClusterFacts, DescribeClusterRequest, DiagnoseRequest,
        DiagnoseResponse, GetPoliciesRequest, ListBookiesRequest, ListBrokersRequest,
    },
    internal::v1::ReportRequest,
};
use geminga_runtime::limits::{anonymous_memory, open_files};
use tokio::time::timeout;

use super::{bookies, cluster, policies};
use crate::{context::Context, errors::Refusal};

const REPORT_DEADLINE: Duration = Duration::from_secs(3);

pub(crate) async fn diagnose(
    context: &Context,
    _: DiagnoseRequest,
) -> Result<DiagnoseResponse, Refusal> {
    let brokers = cluster::list_brokers(context, ListBrokersRequest {}).await?.brokers;
    let asked: Vec<_> = brokers.iter().map(|broker| ask(context, broker)).collect();
    let setups: Vec<BrokerSetup> = join_all(asked).await.into_iter().flatten().collect();
    let etcd_members = match context.catalog.store().member_count().await {
        Ok(count) => u32::try_from(count.unwrap_or(0)).ok(),
        Err(error) => {
            tracing::warn!(%error, "cannot list the members of etcd");
            None
        }
    };
    let facts = ClusterFacts {
        at_ms: context.catalog.now_ms(),
        cluster: Some(cluster::describe(context, DescribeClusterRequest {}).await?),
        brokers,
        setups,
        bookies: bookies::list(context, ListBookiesRequest {}).await?.bookies,
        policies: policies::get(context, GetPoliciesRequest::default()).await?.own,
        etcd_members,
    };
    Ok(DiagnoseResponse { checks: checks::run(&facts), facts: Some(facts) })
}

async fn ask(context: &Context, broker: &Broker) -> Option<BrokerSetup> {
    if broker.id == context.config.id {
        return Some(own_setup(context));
    }
    // An older broker then answers with no clients, instead of the statistics of all its segments.
    let request =
        ReportRequest { setup: true, clients_of: Some(u64::MAX), ..ReportRequest::default() };
    let sent_ms = context.catalog.now_ms();
    let reply = timeout(REPORT_DEADLINE, context.peers.report(&broker.address, request)).await;
    let setup = reply.ok()?.ok()?.setup.filter(|setup| setup.id == broker.id)?;
    let clock_skew_ms = skew_ms(setup.clock_ms, sent_ms, context.catalog.now_ms());
    Some(BrokerSetup { clock_skew_ms, ..setup })
}

/// The least skew that explains a clock's reading, so that a slow answer is not taken for a wrong clock.
fn skew_ms(read_ms: u64, sent_ms: u64, received_ms: u64) -> i64 {
    read_ms.wrapping_sub(read_ms.max(sent_ms).min(received_ms)).cast_signed()
}

/// This goes into bug reports: add no setting whose value is free text.
pub(crate) fn own_setup(context: &Context) -> BrokerSetup {
    let (config, links) = (&context.config, &context.config.links);
    BrokerSetup {
        id: config.id.clone(),
        platform: format!("{}-{}", consts::OS, consts::ARCH),
        is_debug_build: cfg!(debug_assertions),
        protocols: config.listeners.iter().map(|listener| listener.protocol.to_owned()).collect(),
        auth_mode: config.auth.mode.to_string(),
        clients_need_tls: links.clients_need_tls,
        nodes_need_tls: links.members_need_tls,
        certificate_expires_at_ms: links
            .tls
            .as_ref()
            .map(|tls| tls.ends_at_s().saturating_mul(1_000)),
        writes_backups: config.backups.is_some(),
        open_files_max: open_files(),
        peers_watched: u32::try_from(context.metrics.peers_watched.get()).unwrap_or(0),
        clock_ms: context.catalog.now_ms(),
        clock_skew_ms: 0,
        memory_limit_bytes: config.limits.memory_bytes,
        resident_bytes: anonymous_memory(),
    }
}
