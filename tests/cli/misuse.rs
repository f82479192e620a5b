//! Wrong use gets a clear error, a meaningful exit code, and the next command to try.

use crate::harness::{Standalone, geminga, text};

const USAGE: i32 = 2;
const NOT_FOUND: i32 = 3;
const REFUSED: i32 = 4;
const UNAVAILABLE: i32 = 5;

#[test]
fn a_wrong_flag_or_value_is_a_usage_error() {
    for args in [
        &["--nonsense"][..],
        &["standalone", "--bookies", "0"],
        &["standalone", "--bookies", "many"],
        &["topic", "create", "orders", "--segments", "-1"],
        &["consume"],
        &["consume", "orders", "--reader", "-s", "billing"],
        &["consume", "orders", "-s", "billing", "--type", "shared"],
        &["consume", "orders", "-s", "billing", "--then", "lose"],
        &["consume", "orders", "--reader", "--from", "yesterday"],
        &["consume", "orders", "-s", "billing", "--compacted"],
        &["consume", "orders", "-s", "billing", "--pattern", ".*"],
        &["consume", "--pattern", ".*"],
        &["policy", "set", "--retention-ms", "7 weeks"],
        &["policy", "set", "--retention-bytes", "7d"],
        &["policy", "set", "--backlog-action", "drop"],
        &["policy", "set", "--unset", "retention"],
        &["produce", "orders", "--expected-offset", "5"],
        &["produce", "orders", "--header", "kind"],
        &["produce", "orders", "--delay", "1s", "--deliver-at", "2026-01-31T12:00:00Z"],
        &["sub", "create", "orders", "billing", "--type", "fanout"],
        &["sub", "create", "orders", "billing", "--backoff", "10s..1s"],
        &["sub", "seek", "orders", "billing"],
        &["sub", "delayed", "cancel", "orders", "billing", "0:9-1"],
        &["completion", "tcsh"],
        &["cluster", "check", "--messages", "0"],
        &["cluster", "check", "--timeout", "soon"],
        &["cluster", "check", "--topic", "a/b/c/d"],
        &["kube", "status", "-n", "messaging", "-A"],
        &["kube", "status", "--timeout", "5s"],
        &["kube", "plan", "topic/orders", "-f", "orders.yaml"],
        &["kube", "drain"],
        &["kube", "drain", "main", "--cancel", "--force"],
        &["kube", "drain", "main", "--replicas", "-1"],
        &["kube", "report", "--log-lines", "0"],
        &["top", "--interval", "0s"],
        &["-o", "xml", "topic", "ls"],
        &["explain", "NO_SUCH_REASON"],
        &[],
    ] {
        let output = geminga().args(args).output().expect("the binary starts");
        assert_eq!(output.status.code(), Some(USAGE), "{args:?}: {}", text(&output.stderr));
        assert!(output.stdout.is_empty(), "{args:?}: data only on stdout");
        assert!(!output.stderr.is_empty(), "{args:?}");
    }
}

#[test]
fn no_server_is_unavailable_and_names_the_command_to_start_one() {
    let output = geminga()
        .args(["--server", "http://127.0.0.1:1", "topic", "ls"])
        .output()
        .expect("the binary starts");
    assert_eq!(output.status.code(), Some(UNAVAILABLE));
    assert!(text(&output.stderr).contains("geminga standalone"), "{}", text(&output.stderr));
}

#[test]
fn refused_requests_say_why_and_what_next() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    server.ok(&["topic", "create", "orders", "--segments", "2"]);
    let long = "x".repeat(201);
    for (args, code, reason) in [
        (&["topic", "create", "nobody/default/orders"][..], NOT_FOUND, "TENANT_NOT_FOUND"),
        (&["topic", "create", "public/nowhere/orders"], NOT_FOUND, "NAMESPACE_NOT_FOUND"),
        (&["topic", "create", "public/default/.."], USAGE, "INVALID_NAME"),
        (&["topic", "create", "public/default/a b"], USAGE, "INVALID_NAME"),
        (&["topic", "create", "public/default/a\u{1b}[31m"], USAGE, "INVALID_NAME"),
        (&["topic", "create", &long], USAGE, "INVALID_NAME"),
        (&["topic", "create", "a/b/c/d"], USAGE, "INVALID_NAME"),
        (&["topic", "create", "orders", "--segments", "3"], REFUSED, "ALREADY_EXISTS"),
        (&["topic", "describe", "missing"], NOT_FOUND, "TOPIC_NOT_FOUND"),
        (&["sub", "describe", "orders", "missing"], NOT_FOUND, "SUBSCRIPTION_NOT_FOUND"),
        (&["tenant", "delete", "public"], REFUSED, "NOT_EMPTY"),
    ] {
        let output = server.run(args);
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {error}");
        assert!(error.contains(reason), "{args:?}: {error}");
        assert!(error.contains("geminga "), "{args:?} names the next command: {error}");
        assert!(!error.contains('\u{1b}'), "{args:?}: no control characters reach the terminal");
    }
    // Creating the same topic twice is no error.
    server.ok(&["topic", "create", "orders", "--segments", "2"]);
    assert!(server.ok(&["topic", "ls", "-o", "json"]).contains("public/default/orders"));
}

#[test]
fn a_message_over_the_limit_is_refused_and_the_next_one_goes_through() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let too_large = "x".repeat(5 * 1024 * 1024 + 1);
    let output = server.run_with(&["produce", "orders"], &too_large);
    assert_eq!(output.status.code(), Some(REFUSED), "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains("MESSAGE_TOO_LARGE"), "{}", text(&output.stderr));
    let framing = 32;
    let largest = "y".repeat(5 * 1024 * 1024 - framing);
    server.ok_with(&["produce", "orders"], &largest);
    let consumed = server.ok(&["consume", "orders", "-s", "all", "--from", "earliest", "-n", "1"]);
    assert_eq!(consumed.trim_end().len(), largest.len());
}

#[test]
fn a_second_process_on_one_data_directory_is_refused() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let first = Standalone::start(data.path(), 1);
    let refusal = Standalone::try_start(data.path(), 1).err().expect("the second does not start");
    assert!(refusal.contains("another process"), "{refusal}");
    first.ok_with(&["produce", "orders"], "still here\n");
}

/// A command of backups whose metadata store never answers; its exit code and its error.
fn without_store(mut command: std::process::Command, args: &[&str]) -> (Option<i32>, String) {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoints = format!("--metadata-endpoints=http://{}", silent.local_addr().expect("bound"));
    let output = command.args(args).arg(endpoints).output().expect("it runs");
    (output.status.code(), text(&output.stderr))
}

#[test]
fn a_wrong_backup_url_is_a_usage_error_and_makes_no_directory() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mistyped = directory.path().join("bakcups");
    for url in [&format!("file://{}", mistyped.display())[..], "file://relative", "backups"] {
        for command in [["backup", "ls"], ["backup", "verify"], ["restore", "latest"]] {
            let (code, error) =
                without_store(geminga(), &[command, ["--backup-url", url]].concat());
            assert!(code == Some(USAGE) && error.contains(url), "{command:?}: {code:?} {error}");
        }
    }
    assert!(!mistyped.exists());
}

#[test]
fn a_backup_that_is_absent_or_forbidden_is_named() {
    use std::{
        fs,
        os::unix::{fs::PermissionsExt, process::CommandExt},
    };
    const NOBODY: u32 = 65_534;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let root = directory.path().display();
    let file = format!("{root}/c/backups/00-01");
    fs::create_dir_all(directory.path().join("c/backups")).expect("writable");
    fs::write(&file, "a backup").expect("writable");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o000)).expect("ours");
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).expect("ours");
    // Root may read everything, and another user may not reach the binary where it was built.
    let binary = directory.path().join("geminga");
    let built = env!("CARGO_BIN_EXE_geminga");
    if fs::hard_link(built, &binary).is_err() {
        // By a process of its own: a file that a thread of this one has open for writing cannot be run.
        let copied = std::process::Command::new("cp").arg(built).arg(&binary).status();
        assert!(copied.expect("cp runs").success());
    }
    let url = format!("--backup-url=file://{root}");
    for (named, expected) in [("c/00-01", REFUSED), (&file[..], REFUSED), ("c/00-02", NOT_FOUND)] {
        let mut command = std::process::Command::new(&binary);
        command.env_clear().current_dir(&directory);
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        let (code, error) = without_store(command, &["backup", "verify", named, &url]);
        assert_eq!(code, Some(expected), "{named}: {error}");
        assert!(error.contains(&format!("{root}/c/backups/00-0")), "{error}");
    }
}
