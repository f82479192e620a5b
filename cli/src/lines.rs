//! Reads standard input in chunks of lines: a slow writer's line is returned at once, and a fast writer's lines by the thousand.
//!
//! Lines end with LF or CR LF, the last one also without; text whose lines end with CR alone is refused. A byte order mark at the
//! beginning is ignored.

use std::{
    io::{self, BufRead, BufReader, Read, Stdin},
    sync::Arc,
};

use geminga_runtime::io::Io;
use parking_lot::Mutex;

use super::{Code, Failure};

/// Longest line, bytes: the largest message, each of whose bytes may take six in JSON (`\u0001`), with its other fields.
const LINE_BYTES_MAX: u64 = 32 * 1024 * 1024;
const CHUNK_LINES_MAX: usize = 1024;
const CHUNK_BYTES_MAX: usize = 1024 * 1024;

/// Reads lines on a thread of its own.
pub(crate) struct Lines {
    io: Io,
    input: Arc<Mutex<Input<Stdin>>>,
}

/// A line without its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// From 1.
    pub(crate) number: u64,
    pub(crate) text: Vec<u8>,
}

/// Why there are no more lines.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("standard input cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error("the input is UTF-16 text, as Windows tools save it: write UTF-8")]
    Utf16,
    #[error(
        "the input's lines end with CR alone: convert them to LF, or add an LF to publish it as one message"
    )]
    CarriageReturns,
    #[error(
        "line {number}: it has more than {} MiB, which exceeds the message size limit",
        LINE_BYTES_MAX >> 20
    )]
    TooLong { number: u64 },
}

impl From<Unreadable> for Failure {
    fn from(error: Unreadable) -> Self {
        let (code, next) = match &error {
            Unreadable::Io(_) => (Code::Failed, "geminga produce --help"),
            Unreadable::Utf16 => {
                (Code::Usage, "iconv -f UTF-16 -t UTF-8 FILE | geminga produce TOPIC")
            }
            Unreadable::CarriageReturns => {
                (Code::Usage, r"tr '\r' '\n' < FILE | geminga produce TOPIC")
            }
            Unreadable::TooLong { .. } => (Code::Refused, "geminga explain MESSAGE_TOO_LARGE"),
        };
        Self::new(code, error.to_string(), next)
    }
}

impl Lines {
    pub(crate) fn new() -> Self {
        let input = Input::new(BufReader::with_capacity(256 * 1024, io::stdin()));
        Self { io: Io::thread("stdin"), input: Arc::new(Mutex::new(input)) }
    }

    /// The next lines: at least one, unless the input is at its end.
    pub(crate) async fn next(&self) -> Result<Vec<Line>, Unreadable> {
        let input = Arc::clone(&self.input);
        self.io.run(move || input.lock().chunk()).await
    }
}

struct Input<R> {
    from: BufReader<R>,
    /// Lines read so far.
    count: u64,
    /// The error behind the last chunk; it is reported after that chunk.
    failed: Option<Unreadable>,
}

impl<R: Read> Input<R> {
    fn new(from: BufReader<R>) -> Self {
        Self { from, count: 0, failed: None }
    }

    fn chunk(&mut self) -> Result<Vec<Line>, Unreadable> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        let (mut lines, mut bytes) = (Vec::new(), 0);
        loop {
            match self.line() {
                Ok(None) => return Ok(lines),
                Ok(Some(line)) => {
                    bytes += line.text.len();
                    lines.push(line);
                }
                Err(error) if lines.is_empty() => return Err(error),
                Err(error) => {
                    self.failed = Some(error); // the lines before the error are returned first
                    return Ok(lines);
                }
            }
            let more = self.from.buffer().contains(&b'\n');
            if !more || lines.len() >= CHUNK_LINES_MAX || bytes >= CHUNK_BYTES_MAX {
                return Ok(lines);
            }
        }
    }

    fn line(&mut self) -> Result<Option<Line>, Unreadable> {
        let mut text = Vec::new();
        if self.from.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut text)? == 0 {
            return Ok(None);
        }
        self.count += 1;
        let number = self.count;
        if number == 1 && has_only_carriage_returns(&text) {
            return Err(Unreadable::CarriageReturns);
        }
        if text.len() as u64 > LINE_BYTES_MAX {
            return Err(Unreadable::TooLong { number });
        }
        if number == 1 {
            // UTF-16 text has zeros between its letters. Without zeros these bytes are no mark.
            let marked = text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff");
            if marked && text[2..].contains(&0) {
                return Err(Unreadable::Utf16);
            }
            if text.starts_with(b"\xef\xbb\xbf") {
                text.drain(..3);
            }
        }
        if text.last() == Some(&b'\n') {
            text.pop();
            if text.last() == Some(&b'\r') {
                text.pop();
            }
        }
        Ok(Some(Line { number, text }))
    }
}

/// Whether the input's first line is a text with CRs and no LF. Binary data has other control characters too, and is one message.
fn has_only_carriage_returns(line: &[u8]) -> bool {
    let is_text = |byte: &u8| !byte.is_ascii_control() || matches!(byte, b'\r' | b'\t');
    line.contains(&b'\r') && line.iter().all(is_text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All lines, in whatever chunks they come, and the error that ended them.
    fn read(text: &[u8], capacity: usize) -> (Vec<(u64, Vec<u8>)>, Option<Unreadable>) {
        let mut input = Input::new(BufReader::with_capacity(capacity, text));
        let mut lines = Vec::new();
        loop {
            match input.chunk() {
                Ok(chunk) if chunk.is_empty() => return (lines, None),
                Ok(chunk) => lines.extend(chunk.into_iter().map(|line| (line.number, line.text))),
                Err(error) => return (lines, Some(error)),
            }
        }
    }

    #[test]
    fn every_line_comes_once_whatever_the_buffer_and_however_it_ends() {
        let expected = [&b"one"[..], b"", b"th\rree", b"last without end"];
        for text in [
            &b"one\n\nth\rree\nlast without end"[..],
            b"one\r\n\r\nth\rree\r\nlast without end",
            b"\xef\xbb\xbfone\r\n\nth\rree\nlast without end",
        ] {
            for capacity in [1, 3, 5, 100] {
                let (lines, error) = read(text, capacity);
                assert!(error.is_none(), "{error:?}");
                let numbered = (1..).zip(expected.map(<[u8]>::to_vec));
                assert_eq!(lines, numbered.collect::<Vec<_>>(), "capacity {capacity}");
            }
        }
    }

    #[test]
    fn utf_16_is_named() {
        for text in [&b"\xff\xfe{\0"[..], b"\xfe\xff\0{"] {
            let (lines, error) = read(text, 100);
            assert!(lines.is_empty() && matches!(error, Some(Unreadable::Utf16)), "{error:?}");
        }
    }

    #[test]
    fn text_with_cr_line_ends_is_refused_and_binary_data_with_a_cr_is_one_message() {
        for text in [&b"one\rtwo\r"[..], b"one\rtwo", b"K\xf6ln\r"] {
            let (lines, error) = read(text, 100);
            assert!(
                lines.is_empty() && matches!(error, Some(Unreadable::CarriageReturns)),
                "{text:?}"
            );
        }
        for (text, message) in [(&b"\0\r\x01"[..], &b"\0\r\x01"[..]), (b"one\rtwo\n", b"one\rtwo")]
        {
            assert_eq!(read(text, 100).0, [(1, message.to_vec())]);
        }
    }

    #[test]
    fn a_line_past_the_limit_is_refused_by_its_number_behind_those_before_it() {
        let longest = vec![b'x'; LINE_BYTES_MAX as usize - 1];
        let text = [&b"one\n"[..], &longest, b"\n", &longest, b"xx\nfour\n"].concat();
        let (lines, error) = read(&text, 1 << 20);
        let sizes: Vec<usize> = lines.iter().map(|(_, text)| text.len()).collect();
        assert_eq!(sizes, [3, longest.len()]);
        assert!(matches!(error, Some(Unreadable::TooLong { number: 3 })), "{error:?}");
    }
}
