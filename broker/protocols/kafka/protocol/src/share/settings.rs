//! The configuration of a share group, with Kafka's names and defaults.

use std::{collections::BTreeMap, ops::RangeInclusive};

const START: &str = "share.auto.offset.reset";
pub const ATTEMPTS_MAX: &str = "share.delivery.count.limit";
const HEARTBEAT: &str = "share.heartbeat.interval.ms";
pub const ISOLATION: &str = "share.isolation.level";
pub const LEASE: &str = "share.record.lock.duration.ms";
const SESSION: &str = "share.session.timeout.ms";

const COMMITTED: &str = "read_committed";
const UNCOMMITTED: &str = "read_uncommitted";
/// The stored form of [`UNCOMMITTED`]. Before feature level 18 that was stored as it is, and meant [`COMMITTED`].
const STORED_UNCOMMITTED: &str = "uncommitted";

/// Every name, with its default.
pub const CONFIGS: [(&str, &str); 6] = [
    (START, "latest"),
    (ATTEMPTS_MAX, "5"),
    (HEARTBEAT, "5000"),
    (ISOLATION, COMMITTED),
    (LEASE, "30000"),
    (SESSION, "45000"),
];

const HOUR_MS: u32 = 3_600_000;

/// A group's start position on a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Latest,
    Earliest,
    /// This many milliseconds before the group first reads the topic.
    Ago(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub start: Start,
    /// 0: no limit.
    pub attempts_max: u32,
    pub lease_ms: u32,
    pub heartbeat_ms: u32,
    pub session_ms: u32,
    pub reads_uncommitted: bool,
}

impl Settings {
    /// Names that are missing have their default, and those that are not in [`CONFIGS`] are ignored.
    ///
    /// # Errors
    /// A message that names the wrong value, and the right ones.
    pub fn of(configs: &BTreeMap<String, String>) -> Result<Self, String> {
        let text = |name: &str| {
            let default = CONFIGS.iter().find(|known| known.0 == name).map_or("", |known| known.1);
            configs.get(name).map_or(default, |value| value.trim())
        };
        let wrong =
            |name: &str, right: &str| format!("{name} is {:?}; it must be {right}", text(name));
        let number = |name: &str, range: RangeInclusive<u32>| {
            let number = text(name).parse().ok().filter(|number| range.contains(number));
            number.ok_or_else(|| wrong(name, &format!("from {} to {}", range.start(), range.end())))
        };
        if !matches!(text(ISOLATION), UNCOMMITTED | COMMITTED) {
            return Err(wrong(ISOLATION, "read_uncommitted or read_committed"));
        }
        let start = match text(START) {
            "latest" => Some(Start::Latest),
            "earliest" => Some(Start::Earliest),
            other => other.strip_prefix("by_duration:").and_then(duration_ms).map(Start::Ago),
        };
        let session_ms = number(SESSION, 1_000..=HOUR_MS)?;
        Ok(Self {
            start: start
                .ok_or_else(|| wrong(START, "latest, earliest or by_duration:PnDTnHnMnS"))?,
            attempts_max: number(ATTEMPTS_MAX, 0..=u32::MAX)?,
            lease_ms: number(LEASE, 1..=7 * 24 * HOUR_MS)?,
            heartbeat_ms: number(HEARTBEAT, 100..=session_ms - 1)?,
            session_ms,
            reads_uncommitted: text(ISOLATION) == UNCOMMITTED,
        })
    }
}

/// The value of [`ISOLATION`].
#[must_use]
pub fn level(reads_uncommitted: bool) -> &'static str {
    if reads_uncommitted { UNCOMMITTED } else { COMMITTED }
}

/// Turns a stored configuration into the one that applies.
pub fn as_shown(configs: &mut BTreeMap<String, String>) {
    if let Some(value) = configs.get_mut(ISOLATION) {
        let shown = level(value.as_str() == STORED_UNCOMMITTED);
        shown.clone_into(value);
    }
}

/// The reverse of [`as_shown`].
pub fn as_stored(configs: &mut BTreeMap<String, String>) {
    if let Some(value) = configs.get_mut(ISOLATION).filter(|value| value.as_str() == UNCOMMITTED) {
        STORED_UNCOMMITTED.clone_into(value);
    }
}

/// A duration of ISO 8601 in days, hours, minutes and seconds, such as `P1DT12H`.
fn duration_ms(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let mut sum_ms = 0.0;
    for (mut rest, units) in
        [(days, &[('D', 864e5)][..]), (time, &[('H', 36e5), ('M', 6e4), ('S', 1e3)])]
    {
        for (unit, unit_ms) in units {
            let Some((number, after)) = rest.split_once(*unit) else { continue };
            let is_plain = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
            sum_ms += number.parse::<f64>().ok().filter(|_| is_plain)? * unit_ms;
            rest = after;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Some(sum_ms as u64)
}
