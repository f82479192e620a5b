//! `geminga topic split`.

use clap::Args;
use geminga_client::{Admin, topic_name};
use geminga_proto::admin::v1::{SplitSegmentRequest, SplitSegmentResponse};
use serde_json::{Value, json};

use super::{Failure, Format, output};

const FIELDS: [&str; 7] =
    ["topic", "parent", "parent_hashes", "child", "child_hashes", "cut", "layout_epoch"];

#[derive(Debug, Args)]
pub struct SplitArgs {
    name: String,
    /// The segment to split. `geminga topic describe` shows each segment's hashes.
    segment: u32,
    /// The first hash of the new segment, in hexadecimal. With it, repeating the command changes nothing. Default: the middle of the range.
    #[arg(long, value_name = "HASH", value_parser = hash)]
    at: Option<u32>,
    /// Show the new ranges and the clients that the split could harm, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Split although those clients may see the messages of a key out of order.
    #[arg(long)]
    unordered: bool,
}

fn hash(text: &str) -> Result<u32, String> {
    u32::from_str_radix(text.strip_prefix("0x").unwrap_or(text), 16)
        .map_err(|_| "write up to eight hexadecimal digits, such as c0000000".to_owned())
}

pub(super) async fn run(admin: &Admin, args: SplitArgs, format: Format) -> Result<(), Failure> {
    let SplitArgs { name, segment, at, dry_run, unordered } = args;
    let name = topic_name(&name)?;
    // The answer to a repeated split is that of the first, so only the layout from before tells them apart.
    let before = match at {
        Some(_) => admin.topic(&name).await?.layout.unwrap_or_default().segments,
        None => Vec::new(),
    };
    let request = SplitSegmentRequest { name: name.to_string(), segment, at, dry_run, unordered };
    let split = admin.split_segment(request).await?;
    let is_repeated = before.iter().any(|info| info.segment == split.child);
    output::page(format, &FIELDS, &row(&split, segment, dry_run, is_repeated))?;
    if is_repeated {
        output::note(&format!(
            "segment {segment} was already split at this hash: nothing was changed"
        ));
        return Ok(());
    }
    for one in &split.unordered {
        output::note(&format!("the split could harm {}: {}", one.client, one.cause));
    }
    if dry_run {
        output::note(match split.unordered.is_empty() {
            true => {
                "dry run: nothing was changed; order per key would hold for all connected clients"
            }
            false => "dry run: nothing was changed; the split needs --unordered",
        });
    }
    Ok(())
}

fn row(split: &SplitSegmentResponse, parent: u32, dry_run: bool, is_repeated: bool) -> Value {
    let topic = split.topic.clone().unwrap_or_default();
    let layout = topic.layout.unwrap_or_default();
    let info = |segment: u32| layout.segments.iter().find(|info| info.segment == segment);
    let hashes = |segment: u32| {
        let keys = info(segment)?.keys?;
        Some(format!("{:08x}-{:08x}", keys.first, keys.last))
    };
    let cut = info(split.child).and_then(|child| child.split).map(|split| split.cut);
    let clients =
        split.unordered.iter().map(|one| json!({"client": one.client, "cause": one.cause}));
    json!({
        "topic": topic.name,
        "parent": parent,
        "parent_hashes": hashes(parent),
        "child": split.child,
        "child_hashes": hashes(split.child),
        "cut": cut.filter(|_| is_repeated || !dry_run),
        "layout_epoch": layout.epoch,
        "dry_run": dry_run,
        "already_split": is_repeated,
        "unordered": clients.collect::<Vec<_>>(),
    })
}
