//! `geminga du`: the stored bytes by tenant and topic, and the reasons why they are kept.

use clap::Args;
use geminga_proto::admin::v1::{DiskUsage, Keeper, KeeperKind, ListDiskUsageRequest};
use serde_json::{Value, json};

use super::{Failure, Format, Global, output};

const KEEPERS_SHOWN: usize = 3;

#[derive(Debug, Args)]
pub struct DiskUsageArgs {
    /// TENANT, TENANT/NAMESPACE or TENANT/NAMESPACE/TOPIC. Default: all that you may describe.
    scope: Option<String>,
    /// Sort by the bytes in object storage instead of those on bookies.
    #[arg(long)]
    objects: bool,
    /// The most topics to list.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=500))]
    limit: u32,
    /// Leave out this many of the largest topics.
    #[arg(long, default_value_t = 0)]
    skip: u32,
}

pub(crate) async fn run(args: DiskUsageArgs, global: &Global) -> Result<(), Failure> {
    let request = ListDiskUsageRequest {
        scope: args.scope.unwrap_or_default(),
        by_object_bytes: args.objects,
        page_size: args.limit,
        skip: args.skip,
        ..ListDiskUsageRequest::default()
    };
    let listed = global.client().await?.admin().disk_usage(request).await?;
    for broker in &listed.silent_brokers {
        output::note(&format!(
            "broker {broker} is silent or outdated, so its newest messages are missing"
        ));
    }
    if listed.topics.iter().any(is_incomplete) {
        output::note(
            "topics that are kept by `unknown` may be larger than shown; ask again in a moment",
        );
    }
    let tenants: Vec<Value> = listed.tenants.iter().map(|one| sizes("tenant", one)).collect();
    let topics: Vec<Value> = listed.topics.iter().map(|one| topic(one, global.output)).collect();
    let sum = listed.sum.unwrap_or_default();
    if global.output != Format::Table {
        let all = json!({
            "bookie_bytes": sum.bookie_bytes,
            "staged_bytes": sum.staged_bytes,
            "object_bytes": sum.object_bytes,
            "counted": output::time_or_none(listed.counted_at_ms),
            "topic_count": listed.total,
            "tenants": tenants,
            "topics": topics,
        });
        return output::document(global.output, &all);
    }
    let places: &[&str] = match sum.staged_bytes {
        0 => &["bookie_bytes", "object_bytes"],
        _ => &["bookie_bytes", "staged_bytes", "object_bytes"],
    };
    output::list(Format::Table, &[&["tenant"], places].concat(), tenants)?;
    output::section("", &[&["topic"], places, &["kept_by"]].concat(), &topics)?;
    if listed.total == 0 {
        output::note(
            "no topic in this scope and within your grants stores messages; name a topic as TENANT/NAMESPACE/TOPIC",
        );
    } else if listed.total > topics.len() as u64 {
        output::note(&format!(
            "{} of {} topics; see --limit and --skip",
            topics.len(),
            listed.total
        ));
    }
    let Some(largest) = listed.topics.first() else { return Ok(()) };
    output::note(&format!("\n{} is kept by:", largest.name));
    for keeper in &largest.keepers {
        let line = format!("  {}: {}\n    {}", label(keeper), keeper.advice, keeper.command);
        output::note(line.trim_end());
    }
    Ok(())
}

fn is_incomplete(usage: &DiskUsage) -> bool {
    usage.keepers.iter().any(|keeper| keeper.kind() == KeeperKind::Unspecified)
}

fn sizes(key: &str, usage: &DiskUsage) -> Value {
    json!({
        key: usage.name,
        "bookie_bytes": usage.bookie_bytes,
        "staged_bytes": usage.staged_bytes,
        "object_bytes": usage.object_bytes,
    })
}

fn topic(usage: &DiskUsage, format: Format) -> Value {
    let whole = |keeper: &Keeper| {
        json!({
            "kind": kind(keeper),
            "subscription": keeper.subscription,
            "bytes": keeper.bytes,
            "advice": keeper.advice,
            "command": keeper.command,
        })
    };
    let mut row = sizes("topic", usage);
    row["kept_by"] = match format {
        Format::Table => usage.keepers.iter().take(KEEPERS_SHOWN).map(label).collect(),
        _ => usage.keepers.iter().map(whole).collect(),
    };
    row
}

fn kind(keeper: &Keeper) -> String {
    match keeper.kind() {
        KeeperKind::Unspecified => "unknown".to_owned(),
        kind => kind.as_str_name().replace("KEEPER_KIND_", "").replace('_', "-").to_lowercase(),
    }
}

fn label(keeper: &Keeper) -> String {
    let size = output::size(keeper.bytes);
    match keeper.kind() {
        KeeperKind::Subscription => format!("subscription {} ({size})", keeper.subscription),
        _ => format!("{} ({size})", kind(keeper)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unreported_segment_makes_a_size_incomplete() {
        let known = Keeper { kind: KeeperKind::Retention.into(), ..Keeper::default() };
        let mut usage = DiskUsage { keepers: vec![known], ..DiskUsage::default() };
        assert!(!is_incomplete(&usage));
        usage.keepers.push(Keeper::default());
        assert!(is_incomplete(&usage));
    }
}
