//! The table of SDK test results in docs/internals/tests.md.

use std::{collections::BTreeMap, fmt::Write as _};

use parking_lot::Mutex;

use crate::{language::Language, rows};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/internals/tests.md");
const BEGIN: &str = "<!-- rows: made by tests/sdks, UPDATE_DOCS=1 writes them -->\n";
const END: &str = "<!-- end of rows -->\n";

/// Whether each row that ran has passed.
#[derive(Default)]
pub(crate) struct Marks(Mutex<BTreeMap<(&'static str, Language), bool>>);

impl Marks {
    pub(crate) fn set(&self, row: &'static str, language: Language, has_passed: bool) {
        self.0.lock().insert((row, language), has_passed);
    }

    /// Writes the page if that is asked for; else tells whether it says what this run has seen.
    pub(crate) fn bring_to_page(&self) -> bool {
        let page = std::fs::read_to_string(PAGE).expect("docs/internals/tests.md exists");
        let (head, rest) = page.split_once(BEGIN).expect("the page has the mark of the rows");
        let (before, tail) = rest.split_once(END).expect("the page has the end of the rows");
        let now = self.table(before);
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(PAGE, format!("{head}{BEGIN}{now}{END}{tail}")).expect("it is written");
        } else if now != before {
            eprintln!("docs/internals/tests.md has other rows or marks: UPDATE_DOCS=1 cargo sdks");
            return false;
        }
        true
    }

    /// A row that did not run keeps its previous mark.
    fn table(&self, before: &str) -> String {
        let mut text =
            "| scenario | against | Rust | Python | Go | Java | TypeScript |\n|---|---|---|---|---|---|---|\n".to_owned();
        for row in rows::table() {
            let begin = format!("| {} | {} |", row.name.replace('_', " "), row.against.name());
            let kept = before.lines().find_map(|line| line.strip_prefix(&begin));
            text += &begin;
            for language in Language::ALL {
                let mark = match self.0.lock().get(&(row.name, language)) {
                    _ if !row.runs_in(language) => "n/a",
                    Some(true) => "passed",
                    Some(false) => "fails",
                    None => kept
                        .and_then(|kept| kept.split('|').nth(language as usize))
                        .map_or("not run", str::trim),
                };
                let _ = write!(text, " {mark} |");
            }
            text.push('\n');
        }
        text
    }
}
