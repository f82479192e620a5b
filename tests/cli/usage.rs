//! `geminga client` and `geminga du` on a real server.

use geminga_proto::v1::{PullRequest, subscriber_client::SubscriberClient};
use serde_json::Value;

use crate::harness::{Standalone, text};

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_goes_from_a_large_topic_to_the_client_that_holds_it_up() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let server = Standalone::start(data.path(), 1);
    let json = |args: &[&str]| -> Value {
        serde_json::from_str(&server.ok(&[args, &["-o", "json"]].concat())).expect("JSON")
    };
    server.ok(&["topic", "create", "orders"]);
    server.ok(&["sub", "create", "orders", "billing", "--type", "shared"]);
    server.ok_with(&["produce", "orders"], "one\n");
    let endpoint = tonic::transport::Endpoint::from_shared(server.server.clone());
    let endpoint = endpoint.and_then(|it| it.user_agent("biller/7")).expect("an address");
    let mut worker = SubscriberClient::new(endpoint.connect_lazy());
    let pull = PullRequest {
        topic: "public/default/orders".into(),
        subscription: "billing".into(),
        wait_ms: 30_000,
        lease_ms: 600_000,
        ..PullRequest::default()
    };
    worker.pull(pull).await.expect("pulled");

    let usage = server.run(&["du", "public"]);
    assert!(text(&usage.stdout).contains("subscription billing"), "{usage:?}");
    assert!(text(&usage.stderr).contains("geminga sub explain public/default/orders billing"));
    for keeper in json(&["du"])["topics"][0]["kept_by"].as_array().expect("a list") {
        let command = keeper["command"].as_str().expect("text");
        server.ok(&command.split(' ').skip(1).collect::<Vec<_>>());
    }

    let explained = json(&["sub", "explain", "orders", "billing"]);
    let holder = explained[0]["held"][0]["consumer"].as_str().expect("a name");
    let found = json(&["client", "ls", "--consumer", holder]);
    let id = found[0]["id"].as_str().expect("an id");
    let table = server.ok(&["client", "ls", "--topic", "orders", "--sub", "billing"]);
    assert!(table.contains(id) && table.contains("biller/7"), "{table}");
    assert_eq!(json(&["client", "describe", id])["activities"][0]["messages"], 1);
    server.ok(&["client", "disconnect", id]);
    for verb in ["describe", "disconnect"] {
        assert_eq!(server.run(&["client", verb, id]).status.code(), Some(3));
    }
}
