//! `geminga doctor`: gathers facts from the metadata store and every broker, to which `checks.rs` applies the production checklist,
//! and in which `problems.rs` finds the incidents.

mod checks;
mod problems;
mod staging;
#[cfg(test)]
mod tests;

use std::env::consts;

use futures::StreamExt;
use geminga_base::errors::Refusal;
use geminga_core::{context::BrokerContext, relay::reports::ask_others};
use geminga_proto::{
    admin::v1::{
        BrokerSetup, ClusterFacts, DescribeClusterRequest, DiagnoseRequest, DiagnoseResponse,
        GetPoliciesRequest, ListBookiesRequest, ListBrokersRequest,
    },
    ids::TopicId,
    internal::v1::{
        ReportReply, ReportRequest,
        report_reply::{Cursor, Segment},
    },
};
use geminga_runtime::limits::{anonymous_memory, open_files};

use self::problems::StuckSubscription;
use crate::{Admin, bookies, cluster, policies};

pub(crate) async fn diagnose(
    context: &Admin,
    _: DiagnoseRequest,
) -> Result<DiagnoseResponse, Refusal> {
    let brokers = cluster::list_brokers(&context.core, ListBrokersRequest {}).await?.brokers;
    let etcd_members = match context.core.catalog.store().member_count().await {
        Ok(count) => u32::try_from(count.unwrap_or(0)).ok(),
        Err(error) => {
            tracing::warn!(%error, "cannot list the members of etcd");
            None
        }
    };
    let (setups, found) = reports(&context.core).await;
    let facts = ClusterFacts {
        at_ms: context.core.catalog.now_ms(),
        cluster: Some(cluster::describe(context, DescribeClusterRequest {}).await?),
        brokers,
        setups,
        bookies: bookies::list(&context.core, ListBookiesRequest {}).await?.bookies,
        policies: policies::get(&context.core, GetPoliciesRequest::default()).await?.own,
        etcd_members,
    };
    let name_of = |id: TopicId| {
        context.core.metadata_cache.with_topic(id.visible(), |topic| topic.name.to_string())
    };
    let of_staging = staging::problems(&found, facts.at_ms, name_of);
    let mut problems = problems::find(&facts, with_names(&context.core, found.segments));
    problems.extend(of_staging);
    Ok(DiagnoseResponse { checks: checks::run(&facts), facts: Some(facts), problems })
}

/// The setups of the brokers that report one, by id, and their findings as one report.
async fn reports(context: &BrokerContext) -> (Vec<BrokerSetup>, ReportReply) {
    let mut found = own_report(context);
    let (mut setups, sent_ms) = (Vec::from_iter(found.setup.take()), context.catalog.now_ms());
    let request = ReportRequest { setup: true, ..ReportRequest::default() };
    let mut others = ask_others(context, request, None);
    while let Some((id, reply)) = others.next().await {
        // Behind a shared address another broker may answer.
        let Some(setup) = reply.setup.filter(|setup| setup.id == id) else { continue };
        let clock_skew_ms = skew_ms(setup.clock_ms, sent_ms, context.catalog.now_ms());
        setups.push(BrokerSetup { clock_skew_ms, ..setup });
        found.segments.extend(reply.segments);
        found.damaged_staging.extend(reply.damaged_staging);
        found.old_pin = found.old_pin.or(reply.old_pin);
    }
    setups.sort_by(|a, b| a.id.cmp(&b.id));
    (setups, found)
}

/// This broker's answer to the doctor of another.
pub fn own_report(context: &BrokerContext) -> ReportReply {
    let (setup, segments) = (Some(own_setup(context)), stuck_segments(context));
    let (damaged_staging, old_pin) = (staging::damaged(context), staging::old_pin(context));
    ReportReply { setup, segments, damaged_staging, old_pin, ..ReportReply::default() }
}

fn stuck_segments(context: &BrokerContext) -> Vec<Segment> {
    let mut all = Vec::new();
    for segment in context.ownership.served() {
        for (id, _, stuck) in segment.dispatchers().stuck() {
            let stuck = Some((*stuck).clone());
            let cursors = vec![Cursor { subscription: id.0, stuck, ..Cursor::default() }];
            all.push(Segment { topic: segment.id().topic.0, cursors, ..Segment::default() });
        }
    }
    all
}

fn with_names(context: &BrokerContext, segments: Vec<Segment>) -> Vec<StuckSubscription> {
    let cache = &context.metadata_cache;
    let named = |mut segment: Segment| {
        let (id, cursor) = (TopicId(segment.topic), segment.cursors.pop()?);
        let name = cache.subscription_names(id).into_iter().find(|name| {
            cache.subscription(id, name).is_some_and(|found| found.id.0 == cursor.subscription)
        })?;
        let arguments = cache.with_topic(id, |topic| format!("{} {name}", topic.name))?;
        Some(StuckSubscription { arguments, message: cursor.stuck? })
    };
    segments.into_iter().filter_map(named).collect()
}

/// The least skew that explains a clock's reading, so that a slow answer is not taken for a wrong clock.
fn skew_ms(read_ms: u64, sent_ms: u64, received_ms: u64) -> i64 {
    read_ms.wrapping_sub(read_ms.max(sent_ms).min(received_ms)).cast_signed()
}

/// This goes into bug reports: add no setting whose value is free text.
fn own_setup(context: &BrokerContext) -> BrokerSetup {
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
