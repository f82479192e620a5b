//! Tests of the architecture: the order of the modules in this crate, its extensions, the managed ledger and the bookie, and the dependencies
//! between the broker's crates.

mod neutral_words;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

/// The modules from the lowest up. Each uses only those before it, except that `context` holds `services`.
const ORDER: &[&str] = &[
    "errors",
    "retry",
    "escapes",
    "regexes",
    "traffic",
    "metrics",
    "config",
    "followers",
    "store_watch",
    "storage_errors",
    "threads",
    "auth",
    "feature_level",
    "catalog",
    "hooks",
    "limits",
    "peers",
    "listener",
    "dispatchers",
    "presence",
    "ownership",
    "context",
    "shared_result",
    "object_stores",
    "ciphertext",
    "spans",
    "rights",
    "users",
    "relay",
    "active_topics",
    "default_retention",
    "lifecycle",
    "transactions",
    "restore",
    "schemas",
    "publish",
    "subscription",
    "messages",
    "half",
    "console",
    "balancer",
    "usage",
    "admin",
    "discovery",
    "tier",
    "backups",
    "unloading",
    "standby",
    "tails",
    "segments",
    "session",
    "work",
    "extension",
    "pulsar",
    "services",
    "start",
];

/// Every source file below `directory`.
fn sources(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("the crate's own sources");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] }).collect()
}

/// The modules that a file names after `crate::`.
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

/// The modules whose state a file reaches through a field of `Services`.
fn services_used(source: &str) -> Vec<String> {
    let module_of = |rest: &str| {
        let field = rest.trim_start().strip_prefix('.').expect("a field follows `.services`");
        let declaration = format!("pub {}: ", first_name(field));
        let (_, path) = include_str!("services.rs").split_once(&declaration).expect("declared");
        first_name(path.trim_start_matches("Arc<")).to_owned()
    };
    source.split(".services").skip(1).map(module_of).collect()
}

#[test]
fn the_use_of_a_service_counts_as_a_use_of_its_module() {
    let source = "f(&shared.services.snapshots, shared\n.services\n.inboxes.find(address))";
    assert_eq!(services_used(source), ["console", "subscription"]);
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

/// Asserts that each module of a crate names only modules of lower layers. `layer_of` is none for a name that is no module.
fn check_layers(folder: &str, layer_of: impl Fn(&str) -> Option<usize>) {
    let root = broker().join(folder).join("src");
    for path in sources(&root) {
        let relative = path.strip_prefix(&root).expect("below it");
        let first = relative.iter().next().expect("a name").to_string_lossy();
        let module = first.trim_end_matches(".rs");
        let Some(layer) = layer_of(module) else {
            assert!(matches!(module, "lib" | "layers"), "{module} has no layer");
            continue;
        };
        let source = fs::read_to_string(&path).expect("text");
        for other in
            named(&source).into_iter().chain(services_used(&source)).filter(|other| other != module)
        {
            let is_lower = layer_of(&other).is_none_or(|used| used < layer);
            let is_exception = module == "context" && other == "services";
            assert!(is_lower || is_exception, "{} uses {other}", relative.display());
        }
    }
}

#[test]
fn no_module_uses_a_higher_one() {
    check_layers("core", |module| ORDER.iter().position(|name| *name == module));
}

/// Checks a crate whose `lib.rs` lists the modules from the lowest layer up, with an empty line between two layers.
fn check_declared_layers(folder: &str) {
    let lib = fs::read_to_string(broker().join(folder).join("src/lib.rs")).expect("text");
    check_layers(folder, |module| {
        let declaration = format!("mod {module};");
        lib.split("\n\n").position(|layer| layer.contains(&declaration))
    });
}

#[test]
fn a_module_of_the_managed_ledger_uses_only_lower_layers() {
    check_declared_layers("managed-ledger");
}

#[test]
fn a_module_of_the_bookie_uses_only_lower_layers() {
    check_declared_layers("../bookie");
}

#[test]
fn a_module_of_the_exchanges_uses_only_lower_layers() {
    check_declared_layers("exchanges");
}

/// The folder of the broker's crates.
fn broker() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The folders of all crates in `broker/` that depend on the core, except its extensions. A new protocol is found without a change here.
fn protocols() -> Vec<PathBuf> {
    let entries = fs::read_dir(broker()).expect("the broker's folder");
    let folders = entries.map(|entry| entry.expect("an entry").path());
    let crates = folders.filter(|folder| {
        folder.join("Cargo.toml").exists()
            && !["exchanges", "mirror"].contains(&name_of(folder).as_str())
    });
    let found: Vec<_> = crates.filter(|folder| dependencies(folder).contains("core")).collect();
    assert!(found.len() >= 3, "gRPC, REST and Kafka are among {found:?}");
    found
}

/// The workspace's crates that a crate depends on outside its tests, without the prefix `geminga-`.
fn dependencies(folder: &Path) -> BTreeSet<String> {
    let manifest = fs::read_to_string(folder.join("Cargo.toml")).expect("a manifest");
    let section = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    let lines = section.take_while(|line| !line.starts_with('['));
    let names = lines.filter_map(|line| line.strip_prefix("geminga-")?.split(['.', ' ']).next());
    names.map(str::to_owned).collect()
}

fn name_of(folder: &Path) -> String {
    folder.file_name().expect("a name").to_string_lossy().into_owned()
}

#[test]
fn a_protocol_depends_on_no_other_protocol_and_on_no_storage() {
    for folder in protocols() {
        let codec = format!("{}-protocol", name_of(&folder));
        for other in dependencies(&folder) {
            let is_allowed = ["core", "exchanges", "mirror", "proto", "records", "runtime", &codec]
                .contains(&&*other);
            assert!(is_allowed, "{} depends on geminga-{other}", name_of(&folder));
        }
    }
}

#[test]
fn the_exchanges_depend_on_no_protocol_and_not_on_the_log() {
    let found = Vec::from_iter(dependencies(&broker().join("exchanges")));
    assert_eq!(found, ["core", "dispatcher", "metadata", "proto", "runtime"]);
}

#[test]
fn the_mirror_has_layers_and_depends_on_no_listener_and_not_on_the_log() {
    check_declared_layers("mirror");
    let found = Vec::from_iter(dependencies(&broker().join("mirror")));
    assert_eq!(found, ["core", "kafka-protocol", "metadata", "proto", "records", "runtime"]);
}

#[test]
fn the_core_depends_on_no_protocol() {
    let of_core = dependencies(&broker().join("core"));
    assert!(of_core.contains("metadata"), "the manifest was read: {of_core:?}");
    for name in protocols().iter().map(|folder| name_of(folder)) {
        let found = of_core.iter().find(|other| other.starts_with(&name));
        assert_eq!(found, None, "the core depends on a protocol");
    }
}

#[test]
fn no_protocol_uses_the_cores_internals_or_its_interface_for_the_extension() {
    for path in protocols().iter().flat_map(|folder| sources(&folder.join("src"))) {
        let source = fs::read_to_string(&path).expect("text");
        let used = named(&source.replace("crate::", "").replace("geminga_core::", "crate::"));
        for module in ["internals", "extension"] {
            assert!(!used.contains(module), "{} uses geminga_core::{module}", path.display());
        }
    }
}
