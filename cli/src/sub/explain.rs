//! `geminga sub explain`: why messages are not delivered.

use std::collections::BTreeMap;

use geminga_proto::v1::{Held, HeldBy, SegmentExplained, StuckMessage};
use serde_json::{Value, json};

use super::{Failure, Global, output};

pub(super) fn print(segments: &[SegmentExplained], global: &Global) -> Result<(), Failure> {
    if global.output != output::Format::Table {
        let all: Vec<Value> = segments.iter().map(explained).collect();
        return output::document(global.output, &all);
    }
    let mut rows = Vec::new();
    for segment in segments {
        for held in &segment.held {
            let mut row = held_row(held);
            row["segment"] = segment.segment.into();
            row["held_by"] = in_table(held).into();
            if held.consumer.is_empty() {
                row["consumer"] = held.last_consumer.as_str().into();
            }
            if held.held_ms >= 1_000 {
                row["held_for"] = output::period(held.held_ms / 1_000 * 1_000).into();
            }
            rows.push(row);
        }
    }
    let mut columns = vec!["segment", "held_by", "messages", "first_offset", "consumer", "until"];
    if segments.iter().flat_map(|segment| &segment.held).any(|held| held.held_ms >= 1_000) {
        columns.push("held_for");
    }
    if segments.iter().flat_map(|segment| &segment.held).any(|held| !held.txn.is_empty()) {
        columns.extend(["transaction", "principal"]);
    }
    if segments.iter().flat_map(|segment| &segment.held).any(|held| held.blocker.is_some()) {
        columns.push("waits_for");
    }
    if segments.iter().flat_map(|segment| &segment.held).any(|held| held.attempts > 0) {
        columns.extend(["attempts", "last_error"]);
    }
    output::list(global.output, &columns, rows)?;
    notes(segments).iter().for_each(|note| output::note(note));
    Ok(())
}

/// The lines below the table.
fn notes(segments: &[SegmentExplained]) -> Vec<String> {
    let mut notes = Vec::new();
    for segment in segments {
        let backlog: u64 = segment.held.iter().map(|held| held.messages).sum();
        let words = match segment.summary.as_str() {
            "" if backlog == 0 => "everything is settled".to_owned(),
            "" => "nothing blocks delivery".to_owned(),
            _ if segment.stuck.is_some() => "stuck".to_owned(),
            summary => with_time(summary),
        };
        let connected = segment.consumers.iter().filter(|consumer| consumer.connected).count();
        let broker =
            if segment.broker.is_empty() { "nobody (it is moving)" } else { &segment.broker };
        let consumers = match connected {
            0 => "no consumer with a stream (those that poll, such as RocketMQ's, are not counted)"
                .to_owned(),
            1 => "1 consumer connected".to_owned(),
            _ => format!("{connected} consumers connected"),
        };
        notes.push(format!(
            "segment {}: {words}; backlog {backlog}, {consumers}, served by {broker}",
            segment.segment
        ));
        if let Some(stuck) = &segment.stuck {
            notes.extend([format!("  {}", stuck.summary), format!("  next: {}", stuck.advice)]);
        }
    }
    let mut advice: Vec<&str> =
        segments.iter().filter(|it| it.stuck.is_none()).map(|it| it.advice.as_str()).collect();
    advice.sort_unstable();
    advice.dedup();
    notes.extend(advice.iter().filter(|it| !it.is_empty()).map(|it| format!("next: {it}")));
    let consumers = segments.iter().flat_map(|segment| &segment.consumers);
    let stalled: BTreeMap<&str, u64> =
        consumers.filter_map(|one| Some((one.name.as_str(), one.stalled_ms?))).collect();
    for (name, ms) in stalled {
        notes.push(format!("the worker {name:?} has made no progress for {} s", ms / 1_000));
    }
    if segments.iter().flat_map(|segment| &segment.held).any(|held| held.by() == HeldBy::Grace) {
        notes.push(
            "grace: a consumer's connection broke, and the broker holds its messages for a few seconds in case it reconnects".to_owned(),
        );
    }
    for segment in segments {
        let removed = [
            (segment.filtered, "did not match the filter"),
            (segment.expired, "expired"),
            (segment.overflowed, "were over the length limit"),
        ];
        let removed = removed.iter().filter(|(count, _)| *count > 0);
        let removed: Vec<String> = removed.map(|(count, why)| format!("{count} {why}")).collect();
        if !removed.is_empty() {
            let (number, removed) = (segment.segment, removed.join(", "));
            notes.push(format!("segment {number}: messages since it was loaded: {removed}"));
        }
    }
    if segments.iter().flat_map(|segment| &segment.held).any(|held| !held.consumer.is_empty()) {
        notes.push("for a consumer's address: geminga client ls --consumer NAME".to_owned());
    }
    let ignored: u64 = segments.iter().map(|segment| segment.delays_ignored).sum();
    if ignored > 0 {
        notes.push(format!(
            "this subscription ignores the delay of {ignored} stored messages: only shared and key-shared subscriptions wait for a delivery time"
        ));
    }
    notes
}

fn held_row(held: &Held) -> Value {
    json!({
        "by": held_by(held.by()),
        "messages": held.messages,
        "first_offset": held.first_offset,
        "consumer": held.consumer,
        "until": output::time_or_none(held.until_ms),
        "transaction": held.txn,
        "principal": held.principal,
        "waits_for": blocker(held),
        "attempts": held.attempts,
        "last_error": held.last_error,
        "held_ms": held.held_ms,
        "last_consumer": held.last_consumer,
    })
}

/// The cause for people. Programs keep the names of [`held_by`].
fn in_table(held: &Held) -> String {
    match held.by() {
        HeldBy::Delay if held.attempts > 0 => "retry backoff".to_owned(),
        HeldBy::NoCredit => "busy consumers".to_owned(),
        by => held_by(by),
    }
}

fn stuck_row(stuck: &StuckMessage) -> Value {
    let cause = stuck.cause().as_str_name().trim_start_matches("STUCK_CAUSE_");
    json!({
        "id": format!("{}:{}", stuck.segment, stuck.offset),
        "cause": cause.to_lowercase().replace('_', " "),
        "key": stuck.key.as_deref().map(String::from_utf8_lossy),
        "attempts": stuck.attempts,
        "last_error": stuck.last_error,
        "consumer": stuck.consumer,
        "held_ms": stuck.held_ms,
        "stuck_ms": stuck.stuck_ms,
        "messages_behind": stuck.messages_behind,
    })
}

fn explained(segment: &SegmentExplained) -> Value {
    let consumers = segment.consumers.iter().map(|consumer| {
        json!({
            "name": consumer.name,
            "active": consumer.active,
            "connected": consumer.connected,
            "credit_messages": consumer.credit_messages,
            "credit_bytes": consumer.credit_bytes,
            "held_messages": consumer.held_messages,
            "stalled_ms": consumer.stalled_ms,
        })
    });
    json!({
        "segment": segment.segment,
        "broker": segment.broker,
        "first_offset": segment.first_offset,
        "mark_delete_next": segment.mark_delete_next,
        "next_offset": segment.next_offset,
        "stable_offset": segment.stable_offset.unwrap_or(segment.next_offset),
        "summary": segment.summary,
        "advice": segment.advice,
        "stuck": segment.stuck.as_ref().map(stuck_row),
        "delays_ignored": segment.delays_ignored,
        "filtered": segment.filtered,
        "expired": segment.expired,
        "overflowed": segment.overflowed,
        "held": segment.held.iter().map(held_row).collect::<Value>(),
        "consumers": consumers.collect::<Value>(),
    })
}

/// A one-line summary of the reasons why messages are not delivered.
pub(crate) fn held(segments: &[SegmentExplained]) -> String {
    let words = |held: &Held| {
        let mut why = held_by(held.by());
        if !held.consumer.is_empty() {
            why += &format!(" of {}", held.consumer);
        }
        if !held.txn.is_empty() {
            why += &format!(", id {}", held.txn);
        }
        if let Some(blocker) = blocker(held) {
            why += &format!(", message {blocker}");
        }
        if held.until_ms > 0 {
            why += &format!(" until {}", output::time(held.until_ms));
        }
        format!("{} ({why})", output::messages(held.messages))
    };
    let all = segments.iter().flat_map(|segment| &segment.held).filter(|held| held.messages > 0);
    let all: Vec<String> = all.map(words).collect();
    if all.is_empty() { "the last accepts are in flight".to_owned() } else { all.join(", ") }
}

/// The message that the child of a split waits for, as SEGMENT:OFFSET.
fn blocker(held: &Held) -> Option<String> {
    held.blocker.map(|blocker| format!("{}:{}", blocker.segment, blocker.offset))
}

/// Replaces an older server's milliseconds since the epoch by a time that people can read.
fn with_time(summary: &str) -> String {
    let time = || {
        let before = summary.strip_suffix(" ms since the epoch")?;
        let (words, ms) = before.rsplit_once(' ')?;
        Some(format!("{words} {}", output::time(ms.parse().ok()?)))
    };
    time().unwrap_or_else(|| summary.to_owned())
}

/// The cause in words: `HELD_BY_NO_CREDIT` becomes `no credit`.
fn held_by(by: HeldBy) -> String {
    by.as_str_name().trim_start_matches("HELD_BY_").to_lowercase().replace('_', " ")
}

#[cfg(test)]
mod tests {
    use geminga_proto::v1::{Blocker, ConsumerState};

    use super::*;

    #[test]
    fn a_closed_barrier_is_shown_with_the_message_that_it_waits_for() {
        let (by, blocker) =
            (HeldBy::WaitsForParent.into(), Some(Blocker { segment: 0, offset: 7 }));
        let class = Held { by, messages: 2, blocker, ..Held::default() };
        let segment = SegmentExplained { held: vec![class], ..SegmentExplained::default() };
        assert_eq!(explained(&segment)["held"][0]["waits_for"], "0:7");
        assert_eq!(held(&[segment]), "2 messages (waits for parent, message 0:7)");
    }

    #[test]
    fn the_notes_count_one_consumer_and_explain_grace() {
        let segment = SegmentExplained {
            held: vec![Held { by: HeldBy::Grace.into(), messages: 1, ..Held::default() }],
            consumers: vec![ConsumerState { connected: true, ..ConsumerState::default() }],
            ..SegmentExplained::default()
        };
        let lines = notes(&[segment]);
        assert!(lines[0].contains(" 1 consumer connected"), "{lines:?}");
        assert!(lines[1].starts_with("grace: "), "{lines:?}");
        let lines = notes(&[SegmentExplained::default()]);
        assert_eq!(lines.len(), 1);
        assert!(lines[0].contains("RocketMQ's, are not counted"), "{lines:?}");
    }
}
