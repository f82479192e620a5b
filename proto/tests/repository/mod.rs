//! Lists the repository's files for the tests that read all of them.

use std::{
    fs,
    path::{Path, PathBuf},
};

pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The paths from the root of the repository's own files: neither built nor hidden ones.
pub(crate) fn files() -> Vec<PathBuf> {
    let (mut found, mut pending) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(Path::new(ROOT).join(&directory)).expect("a directory") {
            let entry = entry.expect("an entry");
            let name = entry.file_name();
            if name == "target" || name == "node_modules" || name.as_encoded_bytes()[0] == b'.' {
                continue;
            }
            let is_directory = entry.file_type().expect("its type").is_dir();
            if is_directory { &mut pending } else { &mut found }.push(directory.join(name));
        }
    }
    found
}

pub(crate) fn read(path: &Path) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).expect("text")
}
