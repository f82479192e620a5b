//! Which module of this crate may use which: each uses only those before it in [`ORDER`].

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

/// From the lowest module up to the one that puts the broker together.
const ORDER: &[&str] = &[
    "errors",
    "metrics",
    "config",
    "followers",
    "mirror",
    "restore",
    "storage_errors",
    "auth",
    "feature_level",
    "catalog",
    "limits",
    "peers",
    "listener",
    "dispatchers",
    "presence",
    "ownership",
    "context",
    "door",
    "spans",
    "rights",
    "relay",
    "lifecycle",
    "publish",
    "subscription",
    "messages",
    "console",
    "admin",
    "discovery",
    "tier",
    "backups",
    "segments",
];

/// Every source file below `directory`.
fn sources(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the crate's own sources");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

/// The modules that a file names behind `crate::`.
fn named(source: &str) -> BTreeSet<String> {
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = code.collect::<Vec<_>>().join(" ");
    let behind = code.split("crate::").skip(1);
    let paths = behind.flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => items(list),
        None => vec![rest],
    });
    paths.map(|path| first_name(path).to_owned()).collect()
}

/// The items of a `use` list up to its closing brace.
fn items(list: &str) -> Vec<&str> {
    let (mut items, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, letter) in list.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 0 => {
                items.push(&list[start..at]);
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                items.push(&list[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    items
}

fn first_name(path: &str) -> &str {
    let path = path.trim_start();
    let end = path.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
    &path[..end.unwrap_or(path.len())]
}

#[test]
fn no_room_knows_one_above_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for path in sources(&root) {
        let relative = path.strip_prefix(&root).expect("below it");
        let first = relative.iter().next().expect("a name").to_string_lossy();
        let room = first.trim_end_matches(".rs");
        let Some(floor) = ORDER.iter().position(|name| *name == room) else {
            assert!(matches!(room, "lib" | "floors"), "{room} has no place in ORDER");
            continue;
        };
        let source = fs::read_to_string(&path).expect("text");
        for other in named(&source) {
            if let Some(above) = ORDER.iter().position(|name| *name == other) {
                assert!(above <= floor, "{} knows {other}", relative.display());
            }
        }
    }
}
