//! `geminga cluster balance`: shows the load balancer's plan, or carries it out.

use geminga_proto::admin::v1::{
    Balance,
    balance::{HotSegment, Load, Move},
};
use serde_json::{Value, json};

use super::{Code, Failure, Format, Global, output};

/// The lists of the output, each with its heading and columns.
const LISTS: [(&str, &str, &[&str]); 3] = [
    ("brokers", "Modelled load", &["broker", "cores"]),
    ("moves", "Moves", &["bundle", "topic", "cores", "source", "target", "reason"]),
    (
        "hot_segments",
        "Segments that are too hot for any broker (no move helps: spread their messages with geminga topic split)",
        &["topic", "segment", "broker", "cores"],
    ),
];

pub(super) async fn run(dry_run: bool, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    let Some(planned) = admin.cluster().await?.balance else {
        let message = "the server has no load balancer: upgrade it to feature level 15";
        return Err(Failure::new(Code::Failed, message, "geminga cluster status"));
    };
    let balance = if dry_run { planned } else { admin.balance().await? };
    let row = row(&balance);
    let fields = ["state", "automatic", "leader", "busiest_to_mean", "pins"];
    output::page(global.output, &fields, &row)?;
    if global.output == Format::Table {
        for (name, heading, columns) in LISTS {
            let Some(rows) = row[name].as_array() else { continue };
            let note = match name == "moves" && !balance.is_applied {
                true => " that `geminga cluster balance` would make",
                false => "",
            };
            output::section(&format!("{heading}{note}:"), columns, rows)?;
        }
    }
    Ok(())
}

fn row(balance: &Balance) -> Value {
    let rounded = |number: f64| (number * 1_000.0).round() / 1_000.0;
    let load = |one: &Load| json!({"broker": one.broker, "cores": rounded(one.cores)});
    let moved = |one: &Move| {
        json!({
            "bundle": one.bundle,
            "topic": one.topic,
            "cores": rounded(one.cores),
            "source": one.source,
            "target": one.target,
            "reason": one.reason,
        })
    };
    let hot = |one: &HotSegment| {
        let cores = rounded(one.cores);
        json!({"topic": one.topic, "segment": one.segment, "broker": one.broker, "cores": cores})
    };
    json!({
        "state": balance.state,
        "automatic": balance.is_automatic,
        "leader": Some(&balance.leader).filter(|leader| !leader.is_empty()),
        "busiest_to_mean": rounded(balance.busiest_to_mean),
        "pins": balance.pins,
        "applied": balance.is_applied,
        "brokers": balance.brokers.iter().map(load).collect::<Value>(),
        "moves": balance.moves.iter().map(moved).collect::<Value>(),
        "hot_segments": balance.hot_segments.iter().map(hot).collect::<Value>(),
    })
}
