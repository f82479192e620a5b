//! Comments cite the rules of the replication protocol by their codes, as in "EC5". Each code is defined once,
//! in a crate's `DESIGN.md` or a page of `docs/internals`.

mod repository;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use repository::{files, read};

/// The prefixes of rule codes; one or two digits follow.
const PREFIXES: [&str; 27] = [
    "A", "C", "D", "DC", "DD", "DL", "EC", "G", "HM", "I", "L", "M", "MD", "MR", "O", "R", "RD",
    "S", "SM", "SP", "T", "TK", "TX", "U", "W", "WK", "X",
];

fn is_code(word: &str) -> bool {
    let digits = word.trim_start_matches(|c: char| c.is_ascii_uppercase());
    let is_number = matches!(digits.len(), 1 | 2) && digits.bytes().all(|b| b.is_ascii_digit());
    is_number && PREFIXES.contains(&&word[..word.len() - digits.len()])
}

/// The codes in a text. Brackets belong to the word: `[R1]` is a source that a page lists.
fn codes(text: &str) -> impl Iterator<Item = &str> {
    let ends_word = |c: char| !(c.is_alphanumeric() || matches!(c, '_' | '[' | ']'));
    text.split(ends_word).filter(|word| is_code(word))
}

/// The comment marker for this kind of file. It is empty for documentation pages, where everything is text, and `None` for files
/// without citations.
fn mark(file: &Path) -> Option<&'static str> {
    match file.extension()?.to_str()? {
        "md" => Some(""),
        "rs" | "proto" => Some("//"),
        "toml" | "yaml" | "sh" => Some("#"),
        _ => None,
    }
}

/// The comment in a line: from the first mark that stands at a word's beginning and in no string.
fn comment<'a>(line: &'a str, mark: &str) -> &'a str {
    let begins = |at: &usize| {
        let before = &line[..*at];
        before.matches('"').count().is_multiple_of(2)
            && !before.ends_with(|c: char| !c.is_whitespace())
    };
    let at = line.match_indices(mark).map(|(at, _)| at).find(begins);
    &line[at.unwrap_or(line.len())..]
}

#[test]
fn every_rule_that_is_cited_is_defined_once() {
    let is_design = |path: &PathBuf| {
        path.ends_with("DESIGN.md")
            || (path.starts_with("docs/internals") && mark(path) == Some(""))
    };
    let pages: Vec<String> =
        files().into_iter().filter(is_design).map(|path| read(&path)).collect();
    let mut defined: BTreeMap<&str, usize> = BTreeMap::new();
    for code in pages.iter().flat_map(|page| page.split("**")).filter(|bold| is_code(bold)) {
        *defined.entry(code).or_default() += 1;
    }
    let repeated = defined.iter().filter(|(_, times)| **times > 1);
    let mut wrong: Vec<String> =
        repeated.map(|(code, times)| format!("{code} is defined {times} times")).collect();
    let mut cited = 0;
    for path in files() {
        let Some(mark) = mark(&path) else { continue };
        let (text, file) = (read(&path), path.display());
        for (line, number) in text.lines().zip(1..) {
            for code in codes(comment(line, mark)) {
                cited += 1;
                if !defined.contains_key(code) {
                    wrong.push(format!("{code} is not defined: {file}:{number}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "the design lacks rules:\n{}", wrong.join("\n"));
    assert!(cited > 1_000, "only {cited} citations: they are not found any more");
}
