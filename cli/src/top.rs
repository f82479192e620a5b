//! `geminga top`: a live view of the rates of topics and subscriptions.

mod screen;

use std::{cmp::Reverse, collections::BTreeMap};

use clap::ValueEnum;
use geminga_client::{Admin, Error, TopicName, topic_name};
use geminga_proto::admin::v1::{Subscription, Topic};
use geminga_runtime::units::Period;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use self::screen::Screen;
use super::{
    Code, Failure, Format, Global, StopSignals,
    admin::is_known,
    listing,
    output::{self, Stream},
    sub,
};

const COLUMNS: [&str; 8] =
    ["topic", "subscription", "type", "rate", "backlog", "consumers", "messages", "stored_bytes"];

/// Topics of a namespace that are shown; the others can be named.
const TOPICS_MAX: usize = 1_000;

#[derive(Debug, clap::Args)]
pub struct TopArgs {
    /// Only these topics. Default: all topics in the namespace.
    topics: Vec<String>,
    /// Default: public/default; if you may not list that, all namespaces that you may list.
    #[arg(long)]
    namespace: Option<String>,
    /// The refresh interval, over which rates are measured.
    #[arg(long, default_value = "2s", value_name = "TIME")]
    interval: Period,
    /// Measure one interval, print the result, and exit.
    #[arg(long)]
    once: bool,
    /// The sort order; a topic and its subscriptions stay together. Default: the busiest first on a terminal, else by name. On a
    /// terminal, press an order's first letter to switch to it, or q to quit.
    #[arg(long, value_enum)]
    sort: Option<Sort>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Sort {
    /// By name.
    Name,
    /// Highest message rate first.
    Rate,
    /// Largest backlog first.
    Backlog,
    /// Most stored bytes first.
    Stored,
}

impl Sort {
    fn of_key(key: u8) -> Option<Self> {
        match key.to_ascii_lowercase() {
            b'n' => Some(Self::Name),
            b'r' => Some(Self::Rate),
            b'b' => Some(Self::Backlog),
            b's' => Some(Self::Stored),
            _ => None,
        }
    }

    fn field(self) -> &'static str {
        match self {
            Self::Name => "topic",
            Self::Rate => "rate",
            Self::Backlog => "backlog",
            Self::Stored => "stored_bytes",
        }
    }
}

/// One look: the rows in order, and the counts from which rates are computed.
struct Look {
    at: Instant,
    /// The messages that a topic has published, or a subscription has settled.
    counts: BTreeMap<(String, String), u64>,
    topics: Vec<(Topic, Vec<Subscription>)>,
}

pub(crate) async fn run(args: TopArgs, global: &Global) -> Result<(), Failure> {
    if args.interval.0.is_zero() {
        return Err(Failure::usage("the interval must be greater than zero", "top"));
    }
    if !args.once && global.output == Format::Yaml {
        return Err(Failure::usage("-o yaml needs --once", "top"));
    }
    let admin = global.client().await?.admin();
    let names: Vec<TopicName> =
        args.topics.iter().map(|name| topic_name(name)).collect::<Result<_, _>>()?;
    let namespace = args.namespace.as_deref();
    let mut before = look(&admin, &names, namespace).await?;
    let screen = match global.output {
        Format::Table if !args.once => Screen::take(),
        _ => None,
    };
    let mut sort = args.sort.unwrap_or(if screen.is_some() { Sort::Rate } else { Sort::Name });
    let mut shown: Vec<Value> = Vec::new();
    let mut next = Instant::now() + args.interval.0;
    let pressed = async || match &screen {
        Some(screen) => screen.key().await,
        None => std::future::pending().await,
    };
    let mut key = std::pin::pin!(pressed());
    // These signals are caught, so that the terminal is restored before the end.
    let mut signals = StopSignals::catch()?.with_hangup()?;
    loop {
        tokio::select! {
            biased;
            () = signals.recv() => return Ok(()),
            pressed_key = &mut key => {
                key.set(pressed());
                match Sort::of_key(pressed_key) {
                    Some(chosen) => sort = chosen,
                    None if matches!(pressed_key, b'q' | b'Q') => return Ok(()),
                    None => {}
                }
            }
            () = sleep_until(next) => {
                let now = look(&admin, &names, namespace).await?;
                shown = rows(&before, &now);
                before = now;
                next = Instant::now() + args.interval.0;
            }
        }
        let rows = sorted(&shown, sort);
        match &screen {
            _ if args.once => return output::list(global.output, &COLUMNS, rows),
            Some(screen) => screen.draw(&fit(&rows, sort, screen.size()))?,
            None if global.output == Format::Table => {
                output::list(Format::Table, &COLUMNS, rows)?;
            }
            None => {
                let mut out = Stream::stdout();
                for row in &rows {
                    out.element(global.output, row)?;
                }
                out.flush()?;
            }
        }
    }
}

/// Sorts topics, each followed by its subscriptions in the same order. The place of a topic is that of the highest row among
/// them.
fn sorted(rows: &[Value], sort: Sort) -> Vec<Value> {
    let weight = |row: &Value| {
        let value = row[sort.field()].as_f64().unwrap_or_default();
        Reverse((value * 10.0) as u64) // a rate has one digit behind the point
    };
    let is_topic = |row: &Value| row["subscription"].is_null();
    let mut topics: Vec<Vec<Value>> = Vec::new();
    for row in rows {
        match topics.last_mut() {
            Some(topic) if !is_topic(row) => topic.push(row.clone()),
            _ => topics.push(vec![row.clone()]),
        }
    }
    for topic in &mut topics {
        topic[1..].sort_by_key(weight); // stable: equal ones stay in the order of their names
    }
    topics.sort_by_key(|topic| topic.iter().map(weight).min());
    topics.concat()
}

/// The rows that fit a window of this many lines and columns, and a last line that counts them. Long names are cut at the start, so
/// that the numbers stay visible.
fn fit(rows: &[Value], sort: Sort, (lines, width): (usize, usize)) -> Vec<String> {
    const NAMES: [&str; 2] = ["topic", "subscription"];
    const NAME_MIN: usize = 8;
    let mut shown: Vec<Value> = rows.iter().take(lines.saturating_sub(2)).cloned().collect();
    for row in &mut shown {
        // In every command a bare name is a topic of public/default.
        if let Some(bare) = row["topic"].as_str().and_then(|of| of.strip_prefix("public/default/"))
        {
            row["topic"] = bare.to_owned().into();
        }
    }
    let table = |rows: &[Value]| -> Vec<String> {
        let text = output::table(&COLUMNS, rows).to_string();
        text.lines().map(|line| line.trim_end().to_owned()).collect()
    };
    let widest = |lines: &[String]| lines.iter().map(|line| line.chars().count()).max();
    let mut drawn = table(&shown);
    while let Some(over) = widest(&drawn).and_then(|widest| widest.checked_sub(width + 1)) {
        let length = |row: &Value, name: &str| row[name].as_str().map_or(0, str::len);
        let longest = |name: &&str| shown.iter().map(|row| length(row, name)).max();
        let name = NAMES.into_iter().max_by_key(longest).unwrap_or(NAMES[0]);
        let capacity = longest(&name).unwrap_or_default().saturating_sub(over + 1);
        if capacity < NAME_MIN {
            break;
        }
        for row in &mut shown {
            if let Some(long) = row[name].as_str().filter(|text| text.len() > capacity) {
                row[name] = format!("~{}", &long[long.len() + 1 - capacity..]).into(); // names are ASCII
            }
        }
        drawn = table(&shown);
    }
    let (count, all) = (shown.len(), rows.len());
    let by = format!("{sort:?}").to_lowercase();
    drawn.push(format!("{count} of {all} by {by}; keys: name, rate, backlog, stored, quit"));
    drawn.iter().map(|line| line.chars().take(width).collect()).collect()
}

async fn look(
    admin: &Admin,
    names: &[TopicName],
    namespace: Option<&str>,
) -> Result<Look, Failure> {
    let names = if names.is_empty() {
        let (listed, _) = listing::topics(admin, namespace).await?;
        if listed.len() > TOPICS_MAX {
            let words = format!("there are {} topics: name those to watch", listed.len());
            return Err(Failure::new(Code::Usage, words, "geminga topic ls"));
        }
        listed.iter().map(|topic| topic_name(&topic.name)).collect::<Result<_, _>>()?
    } else {
        names.to_vec()
    };
    let mut look = Look { at: Instant::now(), counts: BTreeMap::new(), topics: Vec::new() };
    for name in names {
        let topic = match admin.topic(&name).await {
            Ok(topic) => topic,
            Err(error) if is_gone(&error) => continue,
            Err(error) => return Err(error.into()),
        };
        let mut subs = Vec::new();
        for sub in admin.subscriptions(&name).await? {
            let sub_name = geminga_client::SubscriptionName::parse(&sub.name)?;
            match admin.subscription(&name, &sub_name).await {
                Ok(sub) => subs.push(sub),
                Err(error) if is_gone(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // A segment that becomes known would look like a burst of messages.
        if topic.segments.iter().all(is_known) {
            let published: u64 = topic.segments.iter().map(|state| state.next_offset).sum();
            look.counts.insert((topic.name.clone(), String::new()), published);
            for sub in &subs {
                let settled = published.saturating_sub(listing::backlog_of(sub));
                look.counts.insert((topic.name.clone(), sub.name.clone()), settled);
            }
        }
        look.topics.push((topic, subs));
    }
    Ok(look)
}

/// Whether the object was deleted between two requests.
fn is_gone(error: &Error) -> bool {
    use geminga_client::Reason;
    matches!(error.reason(), Some(Reason::TopicNotFound | Reason::SubscriptionNotFound))
}

fn rows(before: &Look, now: &Look) -> Vec<Value> {
    let seconds = now.at.duration_since(before.at).as_secs_f64().max(0.001);
    let rate = |topic: &str, sub: &str| {
        let key = (topic.to_owned(), sub.to_owned());
        let (old, new) = (before.counts.get(&key), now.counts.get(&key));
        let (Some(old), Some(new)) = (old, new) else { return 0.0 };
        let rate = new.saturating_sub(*old) as f64 / seconds;
        (rate * 10.0).round() / 10.0
    };
    let mut rows = Vec::new();
    for (topic, subs) in &now.topics {
        let kept: u64 = topic
            .segments
            .iter()
            .map(|state| {
                state
                    .next_offset
                    .saturating_sub(state.first_offset + state.retained_skipped_offsets)
            })
            .sum();
        let known = |value: u64| topic.segments.iter().any(is_known).then_some(value);
        rows.push(json!({
            "topic": topic.name,
            "rate": rate(&topic.name, ""),
            "messages": known(kept),
            "stored_bytes": known(topic.segments.iter().map(|state| state.stored_bytes).sum()),
        }));
        for found in subs {
            let consumers: u64 = found
                .cursors
                .iter()
                .map(|cursor| u64::from(cursor.consumers.max(u32::from(cursor.consumer.is_some()))))
                .max()
                .unwrap_or_default();
            let kind = found.settings.clone().unwrap_or_default().r#type();
            rows.push(json!({
                "topic": topic.name,
                "subscription": found.name,
                "type": sub::kind(kind),
                "rate": rate(&topic.name, &found.name),
                "backlog": listing::backlog_of(found),
                "consumers": consumers,
            }));
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str, rate: f64, subs: &[(&str, u64)]) -> Vec<Value> {
        let sub = |(sub, backlog): &(&str, u64)| json!({"topic": name, "subscription": sub, "rate": 0.0, "backlog": backlog});
        let head = json!({"topic": name, "rate": rate, "messages": 1, "stored_bytes": 1});
        std::iter::once(head).chain(subs.iter().map(sub)).collect()
    }

    fn names(rows: &[Value]) -> Vec<&str> {
        rows.iter()
            .filter_map(|row| row["subscription"].as_str().or(row["topic"].as_str()))
            .collect()
    }

    #[test]
    fn a_topic_is_sorted_with_its_subscriptions() {
        let rows = [
            topic("a", 0.1, &[("a1", 1), ("a2", 7)]),
            topic("b", 0.2, &[]),
            topic("c", 0.0, &[("c1", 9)]),
        ]
        .concat();
        assert_eq!(names(&sorted(&rows, Sort::Name)), ["a", "a1", "a2", "b", "c", "c1"]);
        assert_eq!(names(&sorted(&rows, Sort::Rate)), ["b", "a", "a1", "a2", "c", "c1"]);
        assert_eq!(names(&sorted(&rows, Sort::Backlog)), ["c", "c1", "a", "a2", "a1", "b"]);
    }

    #[test]
    fn the_output_fits_the_window_and_keeps_its_numbers() {
        let long = format!("public/default/{}", "x".repeat(150));
        let rows: Vec<Value> =
            (0..40).flat_map(|_| topic(&long, 12.5, &[("billing", 77)])).collect();
        for (lines, width) in [(24, 80), (10, 200), (3, 100), (1, 20), (0, 0)] {
            let drawn = fit(&rows, Sort::Rate, (lines, width));
            assert!(drawn.iter().all(|line| line.chars().count() <= width), "{drawn:?}");
            assert!(drawn.len() <= lines.max(2), "{drawn:?}");
            if width >= 80 {
                assert!(drawn[1].contains("12.5"), "{drawn:?}");
            }
        }
        assert!(
            fit(&rows, Sort::Rate, (24, 80))
                .last()
                .expect("a line")
                .starts_with("22 of 80 by rate")
        );
    }
}
