//! `geminga message`.

use serde_json::Value;

use crate::harness::{Standalone, text};

#[test]
fn a_message_is_found_in_steps_and_described() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let ok = |line: &str| server.ok(&Vec::from_iter(line.split(' ')));
    let document = |line: &str| -> Value {
        serde_json::from_str(&ok(&format!("{line} -o json"))).expect("JSON")
    };
    for topic in ["invoices", "orders"] {
        server.ok_with(&["produce", topic], "other\norder 4711\u{1b}[2J\n");
    }
    ok("sub create orders audit --from earliest");
    ok("consume orders -s billing --from earliest -n 2");

    let first = document("message find 4711 --limit 1");
    assert_eq!(first["messages"][0]["topic"], "public/default/invoices");
    let resume = first["resume"].as_str().expect("a position");
    let rest = document(&format!("message find 4711 --resume {resume}"));
    assert_eq!(rest["messages"][0]["topic"], "public/default/orders");
    assert!(rest["resume"].is_null() && rest["messages"][1].is_null(), "{rest}");
    let stopped = server.run(&["message", "find", "nowhere", "--budget", "1"]);
    assert!(text(&stopped.stderr).contains("not finished"), "{}", text(&stopped.stderr));

    let described = document("message describe orders 0:1");
    assert_eq!(described["subscriptions"][0]["state"], "waiting");
    assert_eq!(described["subscriptions"][1]["state"], "acknowledged");
    let page = ok("message describe orders 0:1 -s audit");
    assert!(page.contains("no consumer is attached") && !page.contains('\u{1b}'), "{page}");

    for (line, cause) in [
        ("message find", "--trace-id"),
        ("message find --trace-id 12", "32 hexadecimal digits"),
        ("message describe orders 1", "SEGMENT:OFFSET"),
        ("message describe orders 0:9", "next offset is 2"),
    ] {
        let failed = server.run(&Vec::from_iter(line.split(' ')));
        assert!(!failed.status.success() && text(&failed.stderr).contains(cause), "{failed:?}");
    }
}
