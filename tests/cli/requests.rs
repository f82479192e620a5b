//! `geminga request` and `geminga reply`.

use std::{path::Path, process::Command};

use crate::harness::{Standalone, text};

#[test]
fn the_examples_of_the_manual_print_what_they_say_and_failures_have_their_exit_codes() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let page = include_str!("../../docs/clients/requests.md");
    let blocks = page.split("```sh\n").skip(1).filter_map(|block| block.split("```").next());
    let script = blocks.collect::<String>().replace("http://127.0.0.1:8650", &server.server);
    let binaries = Path::new(env!("CARGO_BIN_EXE_geminga")).parent().expect("a directory");
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").expect("a PATH"));
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", &script])
        .env("PATH", path)
        .env("GEMINGA_SERVER", &server.server)
        .env("XDG_CONFIG_HOME", data.path())
        .env("no_proxy", "127.0.0.1")
        .output()
        .expect("bash runs");
    let printed = text(&output.stdout);
    assert!(output.status.success(), "{printed}\n{}", text(&output.stderr));
    let expected: Vec<_> = script.lines().filter_map(|line| line.split_once("# prints ")).collect();
    assert_eq!(expected.len(), 3);
    let mut rest = printed.as_str();
    for (command, said) in expected {
        rest = rest.split_once(said).unwrap_or_else(|| panic!("{command}: {printed}")).1;
    }

    server.ok(&["topic", "create", "idle"]);
    let gone = format!("public/default/inbox~{0}~{0}", "0".repeat(32));
    for (args, code, reason) in [
        (&["request", "prices", "x", "--timeout", "50ms"][..], 5, "NO_REPLY"),
        (&["request", "prices", "x", "--timeout", "50ms", "--needs-subscription"], 5, "NO_REPLY"),
        (&["request", "idle", "x", "--timeout", "50ms"], 5, "NO_REPLY"),
        (&["request", "idle", "x", "--needs-subscription"], 3, "SUBSCRIPTION_NOT_FOUND"),
        (&["request", "missing", "x"], 3, "TOPIC_NOT_FOUND"),
        (&["reply", &gone, "x"], 3, "INBOX_GONE"),
        (&["reply", "prices", "x"], 4, "INVALID_REQUEST"),
    ] {
        let output = server.run(args);
        assert_eq!(output.status.code(), Some(code), "{args:?}");
        assert!(text(&output.stderr).contains(reason), "{args:?}");
    }
}
