//! Data on standard output: a table for people, JSON or YAML for programs.
//!
//! User data must not control a terminal, so control characters are escaped ([`printable`]): always in tables, and elsewhere if the
//! output is a terminal. A pipe or a file gets messages byte for byte.

use std::{
    borrow::Cow,
    fmt::Write as _,
    io::{self, BufWriter, IsTerminal, Stdout, Write},
};

use clap::ValueEnum;
use comfy_table::{Table, presets::NOTHING};
use geminga_runtime::units::Period;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use serde_json::Value;

use crate::Failure;

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// A table, for people.
    #[default]
    Table,
    /// One document, or one object per line for a stream.
    Json,
    /// One document, or a list for a stream.
    Yaml,
}

/// Rows with named columns, each a JSON object; shown as a table or as a document.
pub fn list(
    format: Format,
    columns: &[&str],
    rows: impl IntoIterator<Item = Value>,
) -> Result<(), Failure> {
    let rows = Vec::from_iter(rows);
    match format {
        Format::Table => line(&table(columns, &rows).to_string()),
        Format::Json | Format::Yaml => document(format, &rows),
    }
}

/// A further table for people, below an empty line and a heading, which may be empty. Nothing if there are no rows.
pub(crate) fn section(heading: &str, columns: &[&str], rows: &[Value]) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    line(&format!("\n{heading}"))?;
    line(&table(columns, rows).to_string())
}

/// A table of rows. Columns that count bytes or milliseconds show values with their unit, which their headings leave out.
pub fn table(columns: &[&str], rows: &[Value]) -> Table {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header(columns.iter().map(|name| title(name).to_uppercase()));
    for row in rows {
        table.add_row(columns.iter().map(|name| cell(name, &row[*name])));
    }
    table
}

/// One object; for people one line for each field.
pub fn object(format: Format, object: &Value) -> Result<(), Failure> {
    page(format, &names(object), object)
}

fn names(object: &Value) -> Vec<&str> {
    object.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect()
}

/// One object. For people: these fields in this order, a line each, without null ones, and a table for each list of objects.
/// Programs get everything.
pub fn page(format: Format, fields: &[&str], object: &Value) -> Result<(), Failure> {
    let Format::Table = format else { return document(format, object) };
    let rows_of = |name: &str| {
        let rows = object[name].as_array()?;
        (!rows.is_empty() && rows.iter().all(Value::is_object)).then_some(rows)
    };
    let (lists, plain): (Vec<&str>, Vec<&str>) =
        fields.iter().partition(|name| rows_of(name).is_some());
    let shown = plain.into_iter().filter(|name| !object[*name].is_null());
    let shown: Vec<(&str, String)> = shown.map(|name| (name, cell(name, &object[name]))).collect();
    let mut text = fields_table(shown.iter().map(|(name, value)| (title(name), value.as_str())));
    for name in lists {
        let rows = rows_of(name).expect("it has rows");
        let _ = write!(text, "\n\n{}", table(&names(&rows[0]), rows)); // a String takes everything
    }
    line(&text)
}

/// Prints named values for people, one per line.
pub fn fields(rows: &[(&str, String)]) -> Result<(), Failure> {
    line(&fields_table(rows.iter().map(|(name, value)| ((*name).to_owned(), value.as_str()))))
}

fn fields_table<'a>(rows: impl Iterator<Item = (String, &'a str)>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    for (name, value) in rows {
        table.add_row([name.as_str(), value]);
    }
    table.to_string()
}

/// A serializable value as one document.
pub fn document(format: Format, value: &impl Serialize) -> Result<(), Failure> {
    match format {
        Format::Yaml => {
            let text = serde_saphyr::to_string(value).map_err(io::Error::other)?;
            line(text.trim_end())
        }
        Format::Json | Format::Table => {
            line(&serde_json::to_string_pretty(value).map_err(io::Error::other)?)
        }
    }
}

/// A line of text.
pub fn line(text: &str) -> Result<(), Failure> {
    let mut out = Stream::stdout();
    for row in text.lines() {
        out.line(row.trim_end().as_bytes())?;
    }
    Ok(out.flush()?)
}

/// A stream of data, a line each. Lines are visible once they are flushed.
#[derive(Debug)]
pub struct Stream<W: Write = Stdout> {
    out: BufWriter<W>,
    /// Whether the output is a terminal: then control characters are written out.
    terminal: bool,
}

impl Stream {
    pub fn stdout() -> Self {
        let out = io::stdout();
        Self { terminal: out.is_terminal(), out: BufWriter::new(out) }
    }
}

impl<W: Write> Stream<W> {
    /// Bytes as they are, with a line end.
    pub fn line(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.terminal {
            self.out.write_all(printable(&String::from_utf8_lossy(bytes)).as_bytes())?;
        } else {
            self.out.write_all(bytes)?;
        }
        self.out.write_all(b"\n")
    }

    /// One element: a line of JSON, or an element of a YAML list (JSON is YAML).
    pub fn element(&mut self, format: Format, value: &impl Serialize) -> io::Result<()> {
        if format == Format::Yaml {
            self.out.write_all(b"- ")?;
        }
        if self.terminal {
            return self.line(&serde_json::to_vec(value)?);
        }
        serde_json::to_writer(&mut self.out, value)?;
        self.out.write_all(b"\n")
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// `1 message`, `2 messages`.
pub(crate) fn messages(count: u64) -> String {
    format!("{count} {}", if count == 1 { "message" } else { "messages" })
}

/// A message to the user, beside the data.
pub fn note(text: &str) {
    let _ = writeln!(io::stderr(), "{}", printable(text)); // a closed standard error is no reason to stop
}

/// A progress bar on standard error; nothing is drawn if that is not a terminal.
pub fn progress(total: u64, what: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template(
        "{msg:12} {bar:40} {percent:>3}% {human_pos} of {human_len}, {per_sec:.0}",
    )
    .expect("a valid template");
    ProgressBar::new(total).with_style(style).with_message(what)
}

/// Milliseconds since the Unix epoch as RFC 3339; empty if that is no valid time.
pub fn time(ms: u64) -> String {
    i64::try_from(ms)
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .map(|time| time.to_string())
        .unwrap_or_default()
}

/// As [`time`]; null for 0, which names no time.
pub fn time_or_none(ms: u64) -> Value {
    if ms == 0 { Value::Null } else { time(ms).into() }
}

/// A number of milliseconds for people, such as 90s.
pub(crate) fn period(ms: u64) -> String {
    Period(std::time::Duration::from_millis(ms)).to_string()
}

/// A number of bytes for people.
pub fn size(bytes: u64) -> String {
    scaled(bytes).map_or_else(|| format!("{bytes}B"), |(number, unit)| format!("{number:.1}{unit}"))
}

/// A number of bytes in the largest unit in which it is at least 1; none below 1 KiB.
pub(crate) fn scaled(bytes: u64) -> Option<(f64, &'static str)> {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = bytes.checked_ilog(1024).filter(|power| *power > 0)?;
    Some((bytes as f64 / 1024_u64.pow(power) as f64, UNITS[power as usize - 1]))
}

/// Text that a terminal only shows: control characters, and those that change the direction of writing, are written as in JSON.
/// Line ends and tabs stay.
pub fn printable(text: &str) -> Cow<'_, str> {
    written_out(text, |character| matches!(character, '\n' | '\t'))
}

fn written_out(text: &str, stays: impl Fn(char) -> bool) -> Cow<'_, str> {
    let steers = |character: char| {
        let turns = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        (character.is_control() || turns) && !stays(character)
    };
    if !text.contains(steers) {
        return text.into();
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        match character {
            '\n' if steers('\n') => shown.push_str("\\n"),
            '\r' => shown.push_str("\\r"),
            '\t' if steers('\t') => shown.push_str("\\t"),
            character if steers(character) => {
                let _ = write!(shown, "\\u{:04x}", u32::from(character)); // a String takes everything
            }
            character => shown.push(character),
        }
    }
    shown.into()
}

/// The heading of a column: `stored_bytes` becomes `stored`, since its values name their unit.
fn title(name: &str) -> String {
    if name == "mark_delete_next" {
        return "settled below".to_owned();
    }
    let bare = name.strip_suffix("_bytes").or_else(|| name.strip_suffix("_ms"));
    bare.unwrap_or(name).replace('_', " ")
}

/// A value of this name in a table: one line, with its unit.
fn cell(name: &str, value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(truth) => if *truth { "yes" } else { "no" }.to_owned(),
        Value::String(text) => written_out(text, |_| false).into_owned(),
        Value::Number(number) => match number.as_u64() {
            Some(bytes) if name.split('_').any(|word| word == "bytes") => size(bytes),
            Some(ms) if name.ends_with("_ms") => period(ms),
            _ => number.to_string(),
        },
        Value::Array(items) => {
            items.iter().map(|item| cell(name, item)).collect::<Vec<_>>().join(", ")
        }
        Value::Object(fields) => {
            let field =
                |(name, value): (&String, _)| format!("{} {}", title(name), cell(name, value));
            fields.iter().map(field).collect::<Vec<_>>().join(", ")
        }
    }
}

/// As one word of a shell, in quotes only if it needs them.
#[must_use]
pub fn shell_word(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/_-.:@".contains(c);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn written(terminal: bool, write: impl Fn(&mut Stream<&mut Vec<u8>>)) -> String {
        let mut bytes = Vec::new();
        let mut stream = Stream { out: BufWriter::new(&mut bytes), terminal };
        write(&mut stream);
        drop(stream);
        String::from_utf8(bytes).expect("text")
    }

    #[test]
    fn a_terminal_is_shown_control_characters_and_a_pipe_gets_them() {
        let text = "\u{1b}]0;owned\u{7}\u{9b}2J\r\u{202e}x\ty\nz";
        let shown = "\\u001b]0;owned\\u0007\\u009b2J\\r\\u202ex\ty\nz";
        assert_eq!(written(true, |out| out.line(text.as_bytes()).expect("")), format!("{shown}\n"));
        assert_eq!(written(false, |out| out.line(text.as_bytes()).expect("")), format!("{text}\n"));
        assert_eq!(written(false, |out| out.line(text.as_bytes()).expect("")), format!("{text}\n"));
        let seen = written(true, |out| out.element(Format::Json, &json!({"v": text})).expect(""));
        assert!(!seen.trim_end().chars().any(char::is_control), "{seen:?}");
        let back: Value = serde_json::from_str(&seen).expect("still JSON");
        assert_eq!(back["v"], text, "and it still says the same");
    }

    #[test]
    fn a_cell_is_one_line_that_steers_nothing() {
        let row = json!({"name": "a\u{1b}[2J\nb\tc", "more": ["\u{7}"], "deep": {"x": "\u{9b}"}});
        let shown = table(&["name", "more", "deep"], &[row]).to_string();
        assert!(!shown.chars().any(|c| c.is_control() && c != '\n'), "{shown:?}");
        assert_eq!(shown.lines().count(), 2, "a heading and a row: {shown}");
    }

    #[test]
    fn sizes_and_times_are_shown_with_their_unit() {
        for (name, value, shown) in [
            ("stored_bytes", 0, "0B"),
            ("stored_bytes", 1_023, "1023B"),
            ("bytes_objects", 10_970, "10.7KiB"),
            ("disk_free_bytes", u64::MAX, "16.0EiB"),
            ("backoff_ms", 60_000, "1m"),
            ("lease_ms", 1_500, "1500ms"),
            ("messages", 60_000, "60000"),
        ] {
            assert_eq!(cell(name, &value.into()), shown, "{name}");
        }
        assert_eq!((title("stored_bytes"), title("lease_ms")), ("stored".into(), "lease".into()));
        assert_eq!(title("next_offset"), "next offset");
    }
}
