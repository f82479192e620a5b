//! Names with wildcards. Pure.
//!
//! Another protocol's name is stored with `~XX` for each byte that ours cannot have. A pattern treats that as one character, so
//! that it matches the stored name only if it matches the original.

use std::fmt;

use super::not_of;
use crate::names::{NAME_BYTES_MAX, NameError};

/// A queue's name that is too long for a topic is stored as this many of its bytes, `~~`, and a hash of 32 digits.
pub const KEPT_NAME_BYTES: usize = 160;
const SHORTENED_BYTES: usize = KEPT_NAME_BYTES + 34;

/// A name in which `*` stands for any number of characters, and `?` for one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern(Box<str>);

impl Pattern {
    /// # Errors
    /// [`NameError`].
    pub fn parse(text: &str) -> Result<Self, NameError> {
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"._~-*?".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&text.len()) || !text.bytes().all(is_valid) {
            let form = "1 to 200 of A-Z a-z 0-9 . _ ~ - and the wildcards * and ?, with ~XX for other bytes, such as ~40 for @";
            return Err(not_of(form, text));
        }
        Ok(Self(text.into()))
    }

    /// The name that a request is about, already escaped. It may be too long for a grant.
    #[must_use]
    pub fn of_request(name: &str) -> Self {
        Self(name.into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether it matches this name. For another pattern: true only if it matches all of that one's names.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let (pattern, name) = (self.0.as_bytes(), name.as_bytes());
        if name.len() != SHORTENED_BYTES || !name[KEPT_NAME_BYTES..].starts_with(b"~~") {
            return covers(pattern, name);
        }
        // The end of a shortened name is unknown, and its last escape may be cut.
        let cut = (KEPT_NAME_BYTES - 2..KEPT_NAME_BYTES).find(|at| name[*at] == b'~');
        let mut start = name[..cut.unwrap_or(KEPT_NAME_BYTES)].to_vec();
        start.push(b'*');
        pattern == name || covers(pattern, &start)
    }
}

/// The first character and the rest. Both are empty at the end.
fn split_first(text: &[u8]) -> (&[u8], &[u8]) {
    match text {
        [b'~', b'0'..=b'9' | b'A'..=b'F', b'0'..=b'9' | b'A'..=b'F', ..] => text.split_at(3),
        _ => text.split_at(text.len().min(1)),
    }
}

fn covers(mut pattern: &[u8], mut name: &[u8]) -> bool {
    // The pattern after its last `*` so far, and the name after what that `*` has taken.
    let mut retry = None;
    while !name.is_empty() {
        let ((wanted, pattern_rest), (found, name_rest)) =
            (split_first(pattern), split_first(name));
        if wanted == b"*" {
            (pattern, retry) = (pattern_rest, Some((pattern_rest, name)));
        } else if wanted == found || (wanted == b"?" && found != b"*") {
            (pattern, name) = (pattern_rest, name_rest);
        } else if let Some((after_star, untaken)) = retry {
            (pattern, name) = (after_star, split_first(untaken).1);
            retry = Some((pattern, name));
        } else {
            return false;
        }
    }
    pattern.iter().all(|byte| *byte == b'*')
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_no_part_of_an_escape_or_of_a_hash() {
        let shortened = format!("{}~4~~{}", "q".repeat(KEPT_NAME_BYTES - 2), "a".repeat(32));
        for (pattern, name, is_matched) in [
            ("*.pidbox", "a.pidbox.pidbox", true),
            ("*.pidbox", "a.pidbox2", false),
            ("a?b", "a~40b", true),
            ("a???b", "a~40b", false),
            ("*Event", "a~3Event", false),
            ("a?", "a*", false),
            ("q*", shortened.as_str(), true),
            ("*a", shortened.as_str(), false),
            ("*4*", shortened.as_str(), false),
        ] {
            assert_eq!(Pattern::parse(pattern).unwrap().matches(name), is_matched, "{pattern}");
        }
    }
}
