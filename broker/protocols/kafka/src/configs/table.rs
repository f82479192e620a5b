//! The names of Kafka's `LogConfig`, with their defaults and valid values. Pure.

use geminga_kafka_protocol::Code;

use crate::failure::Failure;

pub(super) const CLEANUP: &str = "cleanup.policy";
pub(super) const COMPRESSION: &str = "compression.type";
pub(super) const GZIP_LEVEL: &str = "compression.gzip.level";
pub(super) const ZSTD_LEVEL: &str = "compression.zstd.level";
pub(super) const DELETE_RETENTION_MS: &str = "delete.retention.ms";
pub(super) const DISKLESS: &str = "diskless.enable";
pub(super) const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";
pub(super) const LAG_MAX_MS: &str = "max.compaction.lag.ms";
pub(super) const LAG_MIN_MS: &str = "min.compaction.lag.ms";
pub(super) const LOCAL_BYTES: &str = "local.retention.bytes";
pub(super) const LOCAL_MS: &str = "local.retention.ms";
pub(super) const MESSAGE_BYTES: &str = "max.message.bytes";
pub(super) const MIN_REPLICAS: &str = "min.insync.replicas";
pub(super) const REMOTE: &str = "remote.storage.enable";
pub(super) const REMOTE_PAUSED: &str = "remote.log.copy.disable";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const RETENTION_MS: &str = "retention.ms";
pub(super) const SEGMENT_BYTES: &str = "segment.bytes";
pub(super) const TIME_AFTER_MS: &str = "message.timestamp.after.max.ms";
pub(super) const TIME_BEFORE_MS: &str = "message.timestamp.before.max.ms";
pub(super) const TIME_TYPE: &str = "message.timestamp.type";

/// The values of `compression.type`: each codec at Kafka's number for it, then the default.
pub(super) const COMPRESSIONS: &[&str] =
    &["uncompressed", "gzip", "snappy", "lz4", "zstd", "producer"];
/// The longest value, bytes: the topic's record holds it. A list of throttled replicas may name every partition.
const VALUE_BYTES_MAX: usize = 32 << 10;
const NO_LIMIT: &str = "9223372036854775807";

/// A type of values, with its bounds.
#[derive(Clone, Copy)]
pub(super) enum Values {
    Int(i32, i32),
    /// A number with this minimum.
    Long(i64),
    Flag,
    Ratio,
    OneOf(&'static [&'static str]),
    Cleanups,
    Replicas,
}

use Values::{Cleanups, Flag, Int, Long, OneOf, Ratio, Replicas};

/// Name, default and values. A name without a default is shown only where it is set.
pub(super) const KNOWN: &[(&str, Option<&str>, Values)] = &[
    (CLEANUP, Some("delete"), Cleanups),
    (GZIP_LEVEL, Some("-1"), Int(-1, 9)),
    ("compression.lz4.level", Some("9"), Int(1, 17)),
    (COMPRESSION, Some("producer"), OneOf(COMPRESSIONS)),
    (ZSTD_LEVEL, Some("3"), Int(-131_072, 22)),
    (DELETE_RETENTION_MS, Some("86400000"), Long(0)),
    (DISKLESS, None, Flag),
    ("file.delete.delay.ms", Some("60000"), Long(0)),
    ("flush.messages", Some(NO_LIMIT), Long(1)),
    ("flush.ms", Some(NO_LIMIT), Long(0)),
    ("follower.replication.throttled.replicas", Some(""), Replicas),
    ("index.interval.bytes", Some("4096"), Int(0, i32::MAX)),
    (INTERNAL_SEGMENT_BYTES, None, Int(1, i32::MAX)),
    ("leader.replication.throttled.replicas", Some(""), Replicas),
    (LOCAL_BYTES, Some("-2"), Long(-2)),
    (LOCAL_MS, Some("-2"), Long(-2)),
    (LAG_MAX_MS, Some(NO_LIMIT), Long(1)),
    // Its default is a setting.
    (MESSAGE_BYTES, None, Int(0, i32::MAX)),
    (TIME_AFTER_MS, Some(NO_LIMIT), Long(0)),
    (TIME_BEFORE_MS, Some(NO_LIMIT), Long(0)),
    (TIME_TYPE, Some("CreateTime"), OneOf(&["CreateTime", "LogAppendTime"])),
    ("min.cleanable.dirty.ratio", Some("0.5"), Ratio),
    (LAG_MIN_MS, Some("0"), Long(0)),
    (MIN_REPLICAS, Some("1"), Int(1, i32::MAX)),
    ("preallocate", Some("false"), Flag),
    ("remote.copy.lag.bytes", None, Long(-1)),
    ("remote.copy.lag.ms", None, Long(-1)),
    (REMOTE_PAUSED, Some("false"), Flag),
    ("remote.log.delete.on.disable", Some("false"), Flag),
    (REMOTE, Some("false"), Flag),
    (RETENTION_BYTES, Some("-1"), Long(i64::MIN)),
    (RETENTION_MS, Some("-1"), Long(-1)),
    (SEGMENT_BYTES, Some("134217728"), Int(1, i32::MAX)),
    ("segment.index.bytes", Some("10485760"), Int(4, i32::MAX)),
    ("segment.jitter.ms", Some("0"), Long(0)),
    ("segment.ms", Some("604800000"), Long(1)),
    ("unclean.leader.election.enable", Some("false"), Flag),
];

pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

pub(super) fn invalid(message: String) -> Failure {
    Failure::new(Code::INVALID_CONFIG, message)
}

fn known(name: &str) -> Result<(Option<&'static str>, Values), Failure> {
    let found = KNOWN.iter().find(|(known, ..)| *known == name);
    let found = found.map(|&(_, default, values)| (default, values));
    found.ok_or_else(|| invalid(format!("Unknown topic config name: {name}")))
}

/// The default of a name whose value is a list.
pub(super) fn default_list(name: &str) -> Result<&'static str, Failure> {
    match known(name)? {
        (Some(default), Cleanups | Replicas) => Ok(default),
        _ => Err(invalid(format!("{name} is not a list: set it to a value, or delete it"))),
    }
}

/// A valid value, spelled as Kafka describes it.
pub(super) fn checked(name: &str, value: &str) -> Result<String, Failure> {
    let (value, (_, values)) = (value.trim(), known(name)?);
    if value.len() > VALUE_BYTES_MAX {
        return Err(invalid(format!("a value of {name} may have at most {VALUE_BYTES_MAX} bytes")));
    }
    let number = |least: i64, most: i64| {
        let number = value.parse().ok().filter(|number| (least..=most).contains(number));
        number.map(|number| number.to_string()).ok_or_else(|| format!("{least} to {most}"))
    };
    let list = |fits: bool, expected: &str| {
        fits.then(|| items(value).collect::<Vec<_>>().join(",")).ok_or_else(|| expected.to_owned())
    };
    let is_replica = |item: &str| {
        item.split_once(':').is_some_and(|(partition, broker)| {
            partition.bytes().chain(broker.bytes()).all(|byte| byte.is_ascii_digit())
        })
    };
    let spelled = match values {
        Int(..) if name == GZIP_LEVEL && value.parse() == Ok(0) => Err("1 to 9, or -1".to_owned()),
        Int(least, most) => number(least.into(), most.into()),
        Long(least) => number(least, i64::MAX),
        Flag => Some(value.to_ascii_lowercase())
            .filter(|flag| flag.parse::<bool>().is_ok())
            .ok_or_else(|| "true or false".to_owned()),
        Ratio => (value.parse().ok().filter(|ratio| (0.0..=1.0f64).contains(ratio)))
            .map(|ratio| format!("{ratio:?}"))
            .ok_or_else(|| "0 to 1".to_owned()),
        OneOf(words) => {
            words.contains(&value).then(|| value.to_owned()).ok_or_else(|| words.join(" or "))
        }
        Cleanups => list(
            items(value).all(|item| matches!(item, "delete" | "compact")),
            "a list of delete and compact",
        ),
        Replicas => {
            list(value == "*" || items(value).all(is_replica), "* or a list of partition:broker")
        }
    };
    spelled.map_err(|expected| {
        let value = &value[..value.floor_char_boundary(100)];
        invalid(format!("Invalid value {value} for configuration {name}: expected {expected}"))
    })
}

impl Values {
    /// Kafka's number for the type.
    pub(super) fn config_type(self) -> i8 {
        match self {
            Flag => 1,
            OneOf(_) => 2,
            Int(..) => 3,
            Long(_) => 5,
            Ratio => 6,
            Cleanups | Replicas => 7,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_is_valid_as_it_is_shown() {
        for (name, default, values) in KNOWN {
            let default = default.unwrap_or(if matches!(values, Flag) { "true" } else { "1" });
            assert_eq!(checked(name, default).as_deref(), Ok(default), "{name}");
        }
    }

    #[test]
    fn values_are_spelled_as_kafka_describes_them() {
        for (name, given, shown) in [
            (CLEANUP, " compact , delete", "compact,delete"),
            (CLEANUP, "", ""),
            ("preallocate", "TRUE", "true"),
            ("min.cleanable.dirty.ratio", "1", "1.0"),
            (RETENTION_MS, "+05", "5"),
            ("leader.replication.throttled.replicas", "0:1, 1:2", "0:1,1:2"),
        ] {
            assert_eq!(checked(name, given).as_deref(), Ok(shown));
        }
    }

    #[test]
    fn unknown_names_and_values_out_of_range_are_refused() {
        for (name, value) in [
            ("nonsense", "1"),
            (CLEANUP, "shred"),
            (GZIP_LEVEL, "0"),
            (ZSTD_LEVEL, "23"),
            (MESSAGE_BYTES, "2147483648"),
            (RETENTION_MS, "-2"),
            (TIME_TYPE, "logappendtime"),
            ("min.cleanable.dirty.ratio", "NaN"),
            ("leader.replication.throttled.replicas", "a:b"),
            ("leader.replication.throttled.replicas", &"0:1,".repeat(10_000)),
        ] {
            let code = checked(name, value).map_err(|failure| failure.code);
            assert_eq!(code, Err(Code::INVALID_CONFIG), "{name}");
        }
    }
}
