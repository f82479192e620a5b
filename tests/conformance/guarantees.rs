//! Compares the rows with the guarantees in the manual.

use std::collections::BTreeSet;

use crate::rows::table;

const GUARANTEES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/guarantees.md");

#[test]
fn every_row_has_its_own_name_and_checks_a_documented_guarantee() {
    let page = std::fs::read_to_string(GUARANTEES).expect("docs/reference/guarantees.md exists");
    let ids: Vec<&str> = page
        .lines()
        .filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0))
        .collect();
    let mut names = BTreeSet::new();
    for row in table() {
        assert!(names.insert(row.name), "two rows are called {:?}", row.name);
        assert!(ids.contains(&row.promise), "no guarantee `{}`", row.promise);
    }
}
