//! The reference of metrics is generated from running processes, which omit a labelled metric until it has a series.

mod repository;

use std::path::Path;

use repository::{files, read};

/// The exported name in a row of `metrics!` that has labels.
fn labelled_metric(row: &str) -> Option<String> {
    let (_, rest) = row.split_once(": Family<")?;
    let (name, rest) = rest.split_once("\"geminga_")?.1.split_once('"')?;
    Some(match rest.split(',').next()?.strip_prefix(" in ") {
        Some(unit) => format!("geminga_{name}_{}", unit.to_lowercase()),
        None => format!("geminga_{name}"),
    })
}

#[test]
fn the_reference_lists_every_labelled_metric() {
    let mut names = Vec::new();
    for file in files().iter().filter(|file| file.extension().is_some_and(|it| it == "rs")) {
        if let Some((_, rows)) = read(file).split_once("\ngeminga_runtime::metrics! {") {
            names.extend(rows.split(";\n").filter_map(labelled_metric));
        }
    }
    assert!(!names.is_empty());
    let page = read(Path::new("docs/reference/metrics.md"));
    names.retain(|name| !page.contains(&format!("`{name}`")));
    assert!(names.is_empty(), "create a series of {names:?} in `init`, and generate the page");
}
