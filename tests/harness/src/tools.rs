//! The programs that tests run.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, OnceLock},
};

/// The `geminga` of this test's profile, unless `MEASURED_EXECUTABLE` names another.
pub fn executable() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| {
        if let Some(named) = env::var_os("MEASURED_EXECUTABLE").filter(|path| !path.is_empty()) {
            return named.into();
        }
        let test = env::current_exe().expect("the test's path");
        let profile = test.ancestors().nth(5).expect("a test is in PROFILE/build/PACKAGE/HASH/out");
        // The executable that cargo builds for a test has the features of dev-dependencies. Benchmarks replace it by what ships.
        if profile.ends_with("release") {
            let built = Command::new(env!("CARGO")).arg("ship").status().expect("cargo runs");
            assert!(built.success(), "`cargo ship` failed");
        }
        profile.join("geminga")
    })
}

/// The path that `scripts/NAME` prints.
pub fn tool(name: &'static str) -> &'static str {
    program(&format!("scripts/{name}"))
}

/// The path that a script of this project prints. The script runs once in a process; its first run on a machine may take minutes.
pub fn program(name: &str) -> &'static str {
    static KNOWN: Mutex<BTreeMap<String, &str>> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().expect("every script gave its program");
    known.entry(name.to_owned()).or_insert_with(|| {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name);
        let output = Command::new(script).output().expect("the script runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{name} gives none:\n{error}");
        // Leaked on purpose: one path for each script, used until the tests end.
        String::from_utf8_lossy(&output.stdout).trim().to_owned().leak()
    })
}
