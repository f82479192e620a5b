//! Parsers for flag values that several commands share.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use clap::ValueEnum;
use geminga_client::{Client, Position, Start, topic_name};
use geminga_proto::SCHEDULED_SEGMENT;
use geminga_runtime::{
    clock::{Clock, SystemClock},
    units::{ByteSize, Period},
};

use super::{Code, Failure, listing, output};

/// The start position of a new subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum From {
    Earliest,
    Latest,
}

impl std::convert::From<From> for Start {
    fn from(from: From) -> Self {
        match from {
            From::Earliest => Self::Earliest,
            From::Latest => Self::Latest,
        }
    }
}

pub(crate) fn millis(period: Period) -> u64 {
    u64::try_from(period.0.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// A time with a unit, or a bare number, in the whole seconds or milliseconds that the flag counts in.
fn counted(text: &str, unit_ms: u64) -> Result<u64, String> {
    match text.parse() {
        Ok(number) => Ok(number),
        Err(_) => {
            let period: Period = text.parse().map_err(|error| format!("{error}"))?;
            Ok(millis(period).div_ceil(unit_ms))
        }
    }
}

/// `90s`, `2m`; a bare number means seconds.
pub fn seconds(text: &str) -> Result<u64, String> {
    counted(text, 1_000)
}

/// `5ms`, `1s`; a bare number means milliseconds.
pub fn milliseconds(text: &str) -> Result<u64, String> {
    counted(text, 1)
}

/// `64KiB`, `1MB`; a bare number means bytes.
pub fn bytes(text: &str) -> Result<usize, String> {
    let size: ByteSize = text.parse().map_err(|error| format!("{error}"))?;
    usize::try_from(size.0).map_err(|_| format!("{text:?} is too large"))
}

/// `earliest`, `latest`, an offset, an RFC 3339 time, or `15m-ago`. A number that looks like a time since 1970, as other tools
/// write it, is refused, with the time that was probably meant.
pub(crate) fn position(text: &str) -> Result<Position, String> {
    match text {
        "earliest" => return Ok(Position::Earliest),
        "latest" => return Ok(Position::Latest),
        _ => {}
    }
    if let Ok(offset) = text.parse() {
        return match since_1970(offset) {
            Some((ms, unit)) => {
                let time = output::time(ms);
                Err(format!(
                    "this looks like a time in {unit} since 1970, not an offset: write {time}"
                ))
            }
            None => Ok(Position::Offset(offset)),
        };
    }
    if text.ends_with("-ago") {
        return past_ms(text).map(Position::TimeMs);
    }
    match time_ms(text) {
        Ok(time) => Ok(Position::TimeMs(time)),
        Err(_) => Err("expected earliest, latest, an offset, a time such as 2026-01-31T12:00:00Z, or a span such as 15m-ago".into()),
    }
}

/// The time, in milliseconds, that a number since 1970 probably means, with its unit: of the years 2001 to 2286. No segment has
/// so many messages.
fn since_1970(number: u64) -> Option<(u64, &'static str)> {
    match number.checked_ilog10()? {
        12 => Some((number, "milliseconds")),
        15 => Some((number / 1_000, "microseconds")),
        18 => Some((number / 1_000_000, "nanoseconds")),
        _ => None,
    }
}

/// Checks that an offset exists in the topic, or is the next one. Given an offset beyond the end, a reader would silently wait, and
/// a subscription would silently skip messages.
///
/// # Errors
/// An offset beyond the end of every segment; a refusal.
pub(crate) async fn check_offset(
    client: &Client,
    topic: &str,
    segment: Option<u32>,
    position: Position,
) -> Result<(), Failure> {
    let Position::Offset(offset) = position else { return Ok(()) };
    let mut end = 0;
    for segment in listing::segments(&client.admin(), &topic_name(topic)?, segment).await? {
        end = end.max(client.peek(topic, segment, Position::Latest, 1).await?.next_offset);
    }
    if offset <= end {
        return Ok(());
    }
    let time = offset.checked_mul(1_000).filter(|ms| since_1970(*ms).is_some()).map(output::time);
    let hint = time.map(|time| format!("; for the time write {time}")).unwrap_or_default();
    let words = format!("{offset} is beyond the end, the next message gets offset {end}{hint}");
    Err(Failure::new(Code::Usage, words, format!("geminga topic describe {topic}")))
}

/// As [`time_ms`], or a span back such as `15m-ago`.
pub(crate) fn past_ms(text: &str) -> Result<u64, String> {
    let Some(span) = text.strip_suffix("-ago") else { return time_ms(text) };
    let span: Period = span.parse().map_err(|error| format!("{error}"))?;
    Ok(SystemClock.now().0.saturating_sub(millis(span)))
}

/// An RFC 3339 time, as milliseconds since the Unix epoch.
pub(crate) fn time_ms(text: &str) -> Result<u64, String> {
    let time: jiff::Timestamp = text.parse().map_err(|_| {
        let meant = text.parse().ok().and_then(since_1970).map(|(ms, _)| output::time(ms));
        let example = meant.as_deref().unwrap_or("2026-01-31T12:00:00Z");
        format!("expected a time such as {example}")
    })?;
    u64::try_from(time.as_millisecond()).map_err(|_| "the time must not be before 1970".to_owned())
}

/// The bytes of a file; `-` is standard input. Of a longer file it returns one byte more than `bytes_max`.
pub(crate) fn read_file(path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
    let (mut bytes, limit) = (Vec::new(), bytes_max as u64 + 1);
    match path == Path::new("-") {
        true => io::stdin().take(limit).read_to_end(&mut bytes)?,
        false => File::open(path)?.take(limit).read_to_end(&mut bytes)?,
    };
    Ok(bytes)
}

/// `NAME=VALUE`; the value may be empty, and may contain `=`.
pub(crate) fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE, such as kind=order".to_owned()),
    }
}

/// `NAME` or `NAME=VALUE`.
pub(crate) fn header_condition(text: &str) -> Result<(String, Option<String>), String> {
    match text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value))) {
        ("", _) => Err("expected NAME or NAME=VALUE, such as kind=order".to_owned()),
        (name, value) => Ok((name.to_owned(), value.map(str::to_owned))),
    }
}

/// Pauses between deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Backoff {
    pub(crate) first_ms: u64,
    /// 0: the server's default.
    pub(crate) max_ms: u64,
}

/// `1s` or `1s..10m`.
pub(crate) fn backoff(text: &str) -> Result<Backoff, String> {
    let parse = |text: &str| {
        text.parse::<Period>().map(millis).map_err(|error| format!("{text:?}: {error}"))
    };
    let Some((first, max)) = text.split_once("..") else {
        return Ok(Backoff { first_ms: parse(text)?, max_ms: 0 });
    };
    let backoff = Backoff { first_ms: parse(first)?, max_ms: parse(max)? };
    if backoff.max_ms < backoff.first_ms {
        return Err("the maximum backoff must not be shorter than the initial backoff".into());
    }
    Ok(backoff)
}

/// Messages of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    pub(crate) segment: u32,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// `SEGMENT:OFFSET` or `SEGMENT:FIRST-LAST`.
pub(crate) fn range(text: &str) -> Result<Range, String> {
    let wrong = || "expected SEGMENT:OFFSET, or SEGMENT:FIRST-LAST".to_owned();
    let (segment, offsets) = text.split_once(':').ok_or_else(wrong)?;
    let (first, last) = offsets.split_once('-').unwrap_or((offsets, offsets));
    let segment = segment_or_scheduled(segment).map_err(|_| wrong())?;
    let (first, last) = (first.parse().map_err(|_| wrong())?, last.parse().map_err(|_| wrong())?);
    if first > last {
        return Err(wrong());
    }
    Ok(Range { segment, first, last })
}

pub(crate) fn segment_or_scheduled(text: &str) -> Result<u32, String> {
    match text {
        "scheduled" => Ok(SCHEDULED_SEGMENT),
        _ => text.parse().map_err(|_| "expected a segment's number, or scheduled".to_owned()),
    }
}

/// A message's id as [`range`] reads it.
pub(crate) fn id_text(segment: u32, offset: u64) -> String {
    match segment {
        SCHEDULED_SEGMENT => format!("scheduled:{offset}"),
        _ => format!("{segment}:{offset}"),
    }
}

/// The beginning of a value, for a cell of a table.
pub(crate) fn preview(value: &[u8]) -> String {
    const SHOWN: usize = 60;
    let text = String::from_utf8_lossy(&value[..value.len().min(4 * SHOWN)]);
    let shown: String =
        text.chars().take(SHOWN).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect();
    if text.chars().count() > SHOWN || value.len() > 4 * SHOWN { shown + "..." } else { shown }
}

/// The value of a variable as it was meant: variables from files often keep their quotes, and the carriage return of Windows.
pub fn bare(text: &str) -> &str {
    let text = text.trim();
    let quoted = |quote: char| text.strip_prefix(quote)?.strip_suffix(quote);
    quoted('"').or_else(|| quoted('\'')).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_a_word_an_offset_or_a_time() {
        assert_eq!(position("earliest"), Ok(Position::Earliest));
        assert_eq!(position("latest"), Ok(Position::Latest));
        assert_eq!(position("17"), Ok(Position::Offset(17)));
        assert_eq!(position("1970-01-01T00:00:01Z"), Ok(Position::TimeMs(1_000)));
        assert!(matches!(position("15m-ago"), Ok(Position::TimeMs(time)) if time > 0));
        for bad in ["", "-1", "yesterday", "x-ago", "1960-01-01T00:00:00Z", "18446744073709551616"]
        {
            assert!(position(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_number_since_1970_is_no_offset_and_the_error_writes_the_time() {
        for number in ["1769860800000", "1769860800000000", "1769860800000000000"] {
            let error = position(number).expect_err("no offset");
            assert!(error.ends_with("write 2026-01-31T12:00:00Z"), "{error}");
        }
        // A number in seconds may be an offset; the topic tells whether it has so many messages.
        assert_eq!(position("1769860800"), Ok(Position::Offset(1_769_860_800)));
        let error = time_ms("1769860800000").expect_err("a bare number");
        assert!(error.ends_with("2026-01-31T12:00:00Z"), "{error}");
    }

    #[test]
    fn times_and_sizes_take_units_and_bare_numbers_mean_what_the_flag_counts() {
        assert_eq!((seconds("90"), seconds("2m"), seconds("1500ms")), (Ok(90), Ok(120), Ok(2)));
        assert_eq!((milliseconds("5"), milliseconds("2s")), (Ok(5), Ok(2_000)));
        assert_eq!((bytes("1024"), bytes("64KiB")), (Ok(1_024), Ok(65_536)));
        assert!(seconds("soon").is_err() && milliseconds("1MB").is_err() && bytes("5s").is_err());
    }

    #[test]
    fn pauses_and_ranges_are_checked() {
        assert_eq!(backoff("2s"), Ok(Backoff { first_ms: 2_000, max_ms: 0 }));
        assert_eq!(backoff("100ms..1m"), Ok(Backoff { first_ms: 100, max_ms: 60_000 }));
        for bad in ["", "x", "1s..", "2s..1s", "1s..2s..3s"] {
            assert!(backoff(bad).is_err(), "{bad:?}");
        }
        assert_eq!(range("3:9"), Ok(Range { segment: 3, first: 9, last: 9 }));
        assert_eq!(range("0:1-5"), Ok(Range { segment: 0, first: 1, last: 5 }));
        for bad in ["", "3", ":", "a:1", "1:5-4", "1:-4", "1:2-3-4"] {
            assert!(range(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_value_is_shown_short_and_without_control_characters() {
        assert_eq!(preview(b"a\x1b[31m"), "a\u{fffd}[31m");
        assert_eq!(preview(&[b'x'; 500]), "x".repeat(60) + "...");
        assert_eq!(preview("\u{e4}".repeat(60).as_bytes()), "\u{e4}".repeat(60));
    }
}
