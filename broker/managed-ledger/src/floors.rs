//! Checks the layers of this crate, as `lib.rs` lists its modules: a module may use only modules of lower layers.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The source files at or below a path.
pub(crate) fn sources(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries.flat_map(|entry| sources(entry.expect("an entry").path())).collect(),
        Err(_) => vec![path],
    }
}

/// The first names behind `crate::`, also those of a list in braces.
fn named(code: &str) -> impl Iterator<Item = &str> {
    code.split("crate::").skip(1).flat_map(|rest| {
        let (in_list, mut depth) = (rest.starts_with('{'), 0);
        let path = rest.split(';').next().unwrap_or_default();
        let items = path.split(move |letter| {
            depth += i32::from(letter == '{') - i32::from(letter == '}');
            depth == 1 && matches!(letter, '{' | ',')
        });
        let items = items.skip(in_list.into()).take(if in_list { usize::MAX } else { 1 });
        items
            .filter_map(|item| item.trim().split(|c: char| !c.is_alphanumeric() && c != '_').next())
    })
}

#[test]
fn a_module_knows_only_those_of_lower_floors() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let lib = fs::read_to_string(root.join("lib.rs")).expect("text");
    let module = |line: &str| {
        Some(line.trim_start_matches("pub ").strip_prefix("mod ")?.strip_suffix(';')?.to_owned())
    };
    let floors: Vec<Vec<String>> =
        lib.split("\n\n").map(|floor| floor.lines().filter_map(module).collect()).collect();
    let floor_of = |name: &str| floors.iter().position(|floor| floor.iter().any(|one| one == name));
    for path in sources(root.clone()) {
        let relative = path.strip_prefix(&root).expect("below it");
        let first = relative.iter().next().expect("a name").to_string_lossy();
        let own = first.trim_end_matches(".rs");
        for other in named(&fs::read_to_string(&path).expect("text")).filter(|name| *name != own) {
            if let Some(floor) = floor_of(other) {
                assert!(Some(floor) < floor_of(own), "{} knows {other}", relative.display());
            }
        }
    }
}
