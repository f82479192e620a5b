//! The order of the modules inside the crates that declare one. Their `lib.rs` lists the modules from the lowest layer up, with an
//! empty line between two layers.

use std::fs;

use super::{broker, named, sources};

/// Asserts that each module of a crate names only modules of lower layers.
fn check_layers(folder: &str) {
    let root = broker().join(folder).join("src");
    let lib = fs::read_to_string(root.join("lib.rs")).expect("text");
    let layer_of = |module: &str| {
        let declaration = format!("mod {module};");
        lib.split("\n\n").position(|layer| layer.contains(&declaration))
    };
    for path in sources(&root) {
        let relative = path.strip_prefix(&root).expect("below it");
        let first = relative.iter().next().expect("a name").to_string_lossy();
        let module = first.trim_end_matches(".rs");
        let Some(layer) = layer_of(module) else {
            assert_eq!(module, "lib", "the module has no layer");
            continue;
        };
        let source = fs::read_to_string(&path).expect("text");
        for other in named(&source, "crate").into_iter().filter(|other| other != module) {
            let is_lower = layer_of(&other).is_none_or(|used| used < layer);
            assert!(is_lower, "{} uses {other}", relative.display());
        }
    }
}

#[test]
fn a_module_of_the_managed_ledger_uses_only_lower_layers() {
    check_layers("managed-ledger");
}

#[test]
fn a_module_of_the_bookie_uses_only_lower_layers() {
    check_layers("../bookie");
}

#[test]
fn a_module_of_the_exchanges_uses_only_lower_layers() {
    check_layers("features/exchanges");
}

#[test]
fn a_module_of_the_mirror_uses_only_lower_layers() {
    check_layers("features/mirror");
}

#[test]
fn a_module_of_the_diskless_topics_uses_only_lower_layers() {
    check_layers("features/diskless");
}
