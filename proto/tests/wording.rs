//! Keeps the manual, comments, messages and names in the field's usual terms, and the manual's links valid.

mod repository;

use std::{
    fs,
    path::{Path, PathBuf},
};

use repository::{ROOT, read};

/// Words that no text and no name may have, each with its replacement.
const REPLACED: &[(&str, &str)] = &[
    ("door doors", "auth layer"),
    ("gate gates", "authorizer"),
    ("unproven", "unauthenticated"),
    ("standing", "lease status"),
    ("upkeep", "maintenance"),
    ("witness witnesses", "failure detector"),
    ("hub", "metadata cache"),
    ("patience", "timeout"),
    ("pace paces", "throttle"),
    ("room", "free space, capacity, permit"),
    ("census censuses", "snapshot"),
    ("figures", "statistics, measurements"),
    ("told", "sent, notified, reported"),
    ("exam exams", "conformance suite"),
    ("he him his himself", "the caller"),
];

/// Words that released names or libraries have. Code may use them, and text may quote those names in backticks.
const REPLACED_IN_TEXT: &[(&str, &str)] = &[
    ("proof proofs", "credentials, evidence"),
    ("crowd crowds", "segment affinity"),
    ("roamer roamers", "floating consumer"),
    ("chapter chapters", "index ledger"),
    ("birth births", "header entry"),
    ("family families", "protocol"),
    ("course courses", "time series"),
    ("floor floors", "layer, lower bound"),
    ("chance", "randomness, probability"),
];

const REPLACED_PHRASES: &[(&str, &str)] = &[
    ("list value", "ledger list"),
    ("take up", "load, adopt"),
    ("takes up", "loads, adopts"),
    ("taken up", "loaded, adopted"),
    ("next release", "its version number"),
];

/// Terms that readers search for, each with a page that must have it.
const SEARCHED: &[(&str, &str)] = &[
    ("authentication", "operate/access.md"),
    ("rbac", "operate/access.md"),
    ("mtls", "operate/tls.md"),
    ("consumer lag", "operate/monitoring.md"),
    ("dead-letter queue", "clients/subscriptions.md"),
    ("ordering", "reference/guarantees.md"),
    ("high availability", "operate/cluster.md"),
    ("disaster recovery", "operate/backup.md"),
    ("rollback", "operate/upgrade.md"),
    ("benchmark", "reference/performance.md"),
    ("throughput", "reference/performance.md"),
    ("rebalance", "clients/kafka-groups.md"),
    ("partition", "concepts.md"),
];

/// The parts of the manual that may link to its internals: the internals themselves, the index, and the
/// pages for authors of client libraries.
const MAY_LINK_TO_INTERNALS: &[&str] =
    &["docs/internals", "docs/README.md", "docs/clients/grpc.md", "docs/clients/workers.md"];

/// Stored samples, generated stubs, other people's definitions, and this file.
const SKIPPED: &[&str] = &[
    "tests/data",
    "broker/protocols/gateway/console",
    "metadata/proto",
    "sdks/go/adminv1",
    "sdks/go/gemingav1",
    "proto/tests/wording.rs",
];

/// The files with one of these extensions, each with its path from the root and its text.
fn files(extensions: &[&str]) -> Vec<(PathBuf, String)> {
    let is_wanted = |path: &PathBuf| {
        extensions.iter().any(|wanted| path.extension() == Some(wanted.as_ref()))
            && !path.ancestors().any(|part| SKIPPED.iter().any(|skipped| part.ends_with(skipped)))
    };
    let paths = repository::files().into_iter().filter(is_wanted);
    let found: Vec<_> = paths.map(|path| (path.clone(), read(&path))).collect();
    assert!(!found.is_empty());
    found
}

/// The lowercase words of a line outside backticks and link targets. Names are split at underscores and capitals.
fn words(line: &str) -> Vec<String> {
    let unquoted = line.split('`').step_by(2).flat_map(|part| part.split_whitespace());
    let unlinked =
        unquoted.filter(|part| !part.contains("://")).filter_map(|part| part.split("](").next());
    let mut spaced = String::new();
    for part in unlinked.map(|part| part.replace("MirrorMaker", "").replace("GitHub", "")) {
        let mut follows_lowercase = false;
        for letter in part.chars().chain([' ']) {
            if follows_lowercase && letter.is_uppercase() {
                spaced.push(' ');
            }
            follows_lowercase = letter.is_lowercase();
            spaced.push(if letter.is_alphanumeric() { letter.to_ascii_lowercase() } else { ' ' });
        }
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}

/// The lines of a page with their numbers, each with whether it is outside a code block.
fn page_lines(page: &str) -> impl Iterator<Item = (usize, &str, bool)> {
    let mut is_text = true;
    page.lines().zip(1..).map(move |(line, number)| {
        is_text ^= line.trim_start().starts_with("```");
        (number, line, is_text)
    })
}

#[test]
fn replaced_words_stay_out() {
    let mut found = Vec::new();
    for (path, source) in files(&["md", "rs", "proto", "py", "go", "ts", "tsx", "yaml", "tpl"]) {
        let is_page = path.extension() == Some("md".as_ref());
        for (number, line, outside_code) in page_lines(&source) {
            let text = match is_page {
                true if outside_code => line,
                true => "",
                false => ["// ", "//! ", "# "]
                    .iter()
                    .find_map(|mark| line.split_once(mark))
                    .map_or("", |(_, comment)| comment),
            };
            let mut report = |old: &str, new: &str| {
                found.push(format!("{}:{number}: \"{old}\": write {new}", path.display()));
            };
            let (all, text) = (words(line), words(text));
            for (words, replaced) in [(&all, REPLACED), (&text, REPLACED_IN_TEXT)] {
                for (old, new) in replaced {
                    old.split(' ')
                        .filter(|old| words.iter().any(|word| word == old))
                        .for_each(|old| report(old, new));
                }
            }
            for (old, new) in REPLACED_PHRASES {
                if text.windows(2).any(|pair| old.split(' ').eq(pair)) {
                    report(old, new);
                }
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn doc_comments_name_their_subject() {
    let mut found = Vec::new();
    for (path, source) in files(&["rs"]) {
        let mut is_first = true;
        for (line, number) in source.lines().map(str::trim_start).zip(1..) {
            let comment = line.strip_prefix("///").or_else(|| line.strip_prefix("//!"));
            let opening =
                comment.filter(|_| is_first).and_then(|text| text.split_whitespace().next());
            if let Some(opening @ ("What" | "Who" | "Which" | "Where" | "How")) = opening {
                found.push(format!("{}:{number}: opens with \"{opening}\"", path.display()));
            }
            is_first = comment.is_none();
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn the_usual_terms_lead_to_their_pages() {
    for (term, page) in SEARCHED {
        let text = fs::read_to_string(format!("{ROOT}/docs/{page}")).expect(page);
        assert!(text.to_lowercase().contains(term), "docs/{page} does not say \"{term}\"");
    }
}

/// Whether a page has a heading with this anchor, as GitHub derives it.
fn has_anchor(page: &str, anchor: &str) -> bool {
    page.lines().filter(|line| line.starts_with('#')).any(|line| {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).eq(anchor.chars())
    })
}

/// The targets of a page's relative links, each with the number of its line.
fn links(page: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    for (number, line, _) in page_lines(page).filter(|(_, _, is_text)| *is_text) {
        let unquoted: String = line.split('`').step_by(2).collect();
        let targets = unquoted.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for target in targets.filter(|target| !target.contains("://")) {
            found.push((number, target.to_owned()));
        }
    }
    found
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut broken = Vec::new();
    for (path, page) in files(&["md"]) {
        let own = Path::new(ROOT).join(&path);
        for (number, target) in links(&page) {
            let (file, anchor) = target.split_once('#').unwrap_or((target.as_str(), ""));
            let file = if file.is_empty() { own.clone() } else { own.with_file_name(file) };
            let has_heading =
                || fs::read_to_string(&file).is_ok_and(|page| has_anchor(&page, anchor));
            if !(file.exists() && (anchor.is_empty() || has_heading())) {
                broken.push(format!("{}:{number}: {target}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn pages_for_users_do_not_link_to_internals() {
    let mut found = Vec::new();
    for (path, page) in files(&["md"]) {
        let is_exempt = MAY_LINK_TO_INTERNALS.iter().any(|exempt| path.starts_with(exempt));
        if is_exempt || !path.starts_with("docs") {
            continue;
        }
        for (number, target) in links(&page) {
            if target.split('/').any(|part| part == "internals") {
                found.push(format!("{}:{number}: {target}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "say the fact in place of the link:\n{}", found.join("\n"));
}
