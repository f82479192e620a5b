//! Transactional messages. The check of a driver does what a message's key says.

use geminga_proto::{
    reason::Reason,
    v1::{CheckHalfRequest, CommitHalfResponse, HalfMessage, Message},
};
use geminga_scripted::{Answer, Asked, Call, Server, refusal};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tonic::Status;

use super::{
    script::{TOPIC, scripted},
    transactions::no_call_comes,
};
use crate::{
    harness::{Standalone, eventually},
    language::Language,
    sdk::{Request, Sdk, encode, with},
};

type Answering = oneshot::Sender<Result<Answer, Status>>;

fn prepare(sdk: &Sdk, half: u64, key: &str, value: &str) -> Request {
    sdk.ask("prepare", json!({"half": half, "key": encode(key), "value": encode(value)}))
}

fn decide(sdk: &Sdk, op: &'static str, half: u64, id: &Value) -> Request {
    sdk.ask(op, json!({"half": half, "half_id": id}))
}

async fn check(server: &Server) -> (CheckHalfRequest, Answering) {
    let (Asked::Check(request), answer) = server.call().await else { panic!("a check") };
    (request, answer)
}

/// The next call other than a check. Checks are kept unanswered.
async fn other_call(server: &Server, checks: &mut Vec<Answering>) -> Call {
    loop {
        match server.call().await {
            (Asked::Check(_), answer) => checks.push(answer),
            call => return call,
        }
    }
}

/// Answers a check with messages of these ids and keys.
fn due<'a>(answer: Answering, messages: impl IntoIterator<Item = (&'a str, &'a str)>) {
    let messages = messages.into_iter().map(|(id, key)| {
        let message = Some(Message { key: Some(key.to_owned().into()), ..Message::default() });
        HalfMessage { id: id.to_owned(), message, checks: 1, ..HalfMessage::default() }
    });
    let _ = answer.send(Ok(Answer::Check(messages.collect())));
}

fn committed() -> Answer {
    Answer::Commit(CommitHalfResponse { segment: 0, offset: 7, duplicate: true })
}

async fn has_logged_failed_checks(sdk: &Sdk, count: usize) {
    eventually("the log", async || (sdk.logged("a check failed") == count).then_some(())).await;
}

pub(super) async fn calls_about_a_half_message_are_retried_and_end_with_typed_errors(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let too_rare = json!({"topic": TOPIC, "check_interval_ms": 3_600_001});
    assert_eq!(sdk.ask("half_producer", too_rare).reason().await, "INVALID_REQUEST");
    let half = sdk.open("half_producer", json!({"topic": TOPIC, "check_after_ms": 9_000})).await;
    let (mut checks, id) = (Vec::new(), json!("a"));
    let failures = || [Status::unavailable("lost"), refusal(Reason::DeadlineExceeded, None)];

    let prepared = sdk.ask("prepare", json!({"half": half, "priority": 3, "ttl_ms": 5_000}));
    for result in failures().map(Err).into_iter().chain([Ok(Answer::Prepare("a".into()))]) {
        let (Asked::Prepare(request), answer) = other_call(&server, &mut checks).await else {
            panic!("a prepare")
        };
        let message = request.message.as_ref().expect("a message");
        assert_eq!((&*request.topic, request.check_after_ms), (TOPIC, 9_000));
        assert_eq!((message.priority, message.ttl_ms), (Some(3), Some(5_000)));
        let _ = answer.send(result);
    }
    assert_eq!(prepared.ok().await["half_id"], id);

    // A refusal says nothing about the attempts before it.
    let unsure = failures().map(|first| (first, "indeterminate"));
    for (first, kind) in unsure.into_iter().chain([(refusal(Reason::Busy, None), "refused")]) {
        let prepared = prepare(&sdk, half, "", "");
        for status in [first, refusal(Reason::SchemaNotFound, None)] {
            let _ = other_call(&server, &mut checks).await.1.send(Err(status));
        }
        let failure = prepared.failure().await;
        assert_eq!(failure.kind, kind);
        assert!(failure.text.contains("as the test says"), "{failure:?}");
    }

    for (op, done, reason) in [
        ("commit_half", committed(), Reason::HalfRolledBack),
        ("rollback_half", Answer::Rollback, Reason::HalfCommitted),
    ] {
        let decided = decide(&sdk, op, half, &id);
        for result in failures().map(Err).into_iter().chain([Ok(done)]) {
            let _ = other_call(&server, &mut checks).await.1.send(result);
        }
        let offset = decided.offset().await;
        assert_eq!(offset, (op == "commit_half").then_some(7));
        let refused = decide(&sdk, op, half, &id);
        let _ = other_call(&server, &mut checks).await.1.send(Err(refusal(reason, None)));
        assert_eq!(refused.reason().await, reason.as_str());
    }

    let prepared = prepare(&sdk, half, "", "");
    let _ = other_call(&server, &mut checks).await.1.send(Err(Status::unimplemented("")));
    assert!(prepared.failure().await.text.contains("feature level 16"));

    let servers = format!("http://{}", server.address);
    let hasty = Sdk::connect(language, json!({"servers": servers, "open_timeout_ms": 5_000})).await;
    let half = hasty.open("half_producer", json!({"topic": TOPIC})).await;
    assert_eq!(decide(&hasty, "commit_half", half, &id).failure().await.kind, "indeterminate");
}

pub(super) async fn a_check_that_fails_or_hangs_holds_up_no_other_and_close_stops_the_checker(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let settings = json!({"topic": TOPIC, "check_interval_ms": 2_000, "checks_max": 3});
    let half = sdk.open("half_producer", settings).await;
    for reason in [Reason::TopicNotFound, Reason::PermissionDenied, Reason::PermissionDenied] {
        let _ = check(&server).await.1.send(Err(refusal(reason, None)));
    }
    let (request, answer) = check(&server).await;
    assert_eq!((request.check_interval_ms, request.checks_max), (2_000, 3));
    assert_eq!(request.messages_max, 16);
    due(answer, [("h", "hang")]);
    let (request, answer) = check(&server).await;
    assert_eq!(request.messages_max, 15);
    // The message that is being checked is not checked a second time.
    due(answer, [("h", "rollback"), ("e", "error"), ("p", "panic"), ("u", ""), ("c", "commit")]);
    let mut checks = Vec::new();
    let (asked, answer) = other_call(&server, &mut checks).await;
    assert!(matches!(&asked, Asked::Commit(id) if id == "c"), "{asked:?}");
    let _ = answer.send(Ok(committed()));
    has_logged_failed_checks(&sdk, 2).await;
    assert_eq!(sdk.logged("cannot fetch"), 1);

    let waiting = match checks.pop() {
        Some(waiting) => waiting,
        None => check(&server).await.1,
    };
    due(waiting, [("r", "rollback")]);
    let (asked, answer) = other_call(&server, &mut checks).await;
    assert!(matches!(&asked, Asked::Rollback(id) if id == "r"), "{asked:?}");
    let _ = answer.send(Ok(Answer::Rollback));
    if checks.is_empty() {
        checks.push(check(&server).await.1);
    }
    sdk.close(half).ok().await;
    due(checks.remove(0), [("late", "commit")]);
    no_call_comes(&sdk, &server).await;
    assert_eq!(prepare(&sdk, half, "", "").failure().await.kind, "closed");
}

pub(super) async fn a_checker_without_a_free_place_fetches_nothing_until_a_check_times_out(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let ids: Vec<_> = (0..16).map(|n| n.to_string()).collect();
    let hanging = || ids.iter().map(|id| (id.as_str(), "hang"));
    sdk.open("half_producer", json!({"topic": TOPIC, "check_timeout_ms": 600_000})).await;
    due(check(&server).await.1, hanging());
    no_call_comes(&sdk, &server).await;
    sdk.open("half_producer", json!({"topic": TOPIC, "check_timeout_ms": 3_000})).await;
    due(check(&server).await.1, hanging());
    due(check(&server).await.1, [("c", "commit")]);
    let (asked, _answer) = other_call(&server, &mut Vec::new()).await;
    assert!(matches!(&asked, Asked::Commit(id) if id == "c"), "{asked:?}");
}

pub(super) async fn half_messages_are_decided_once_through_kills_of_producer_and_server(
    language: Language,
) {
    let mut server = Standalone::start(&[]).await;
    let sdk = Sdk::at(language, &server.address).await;
    sdk.ask("create_topic", json!({"topic": TOPIC, "segments": 1})).ok().await;
    let quick = json!({"topic": TOPIC, "check_interval_ms": 200, "checks_max": 1_000});
    let dying = Sdk::at(language, &server.address).await;
    let half =
        dying.open("half_producer", with(quick.clone(), json!({"check_after_ms": 2_000}))).await;
    let mut ids = Vec::new();
    for key in ["unknown", "rollback", "commit"] {
        ids.push(prepare(&dying, half, key, key).ok().await["half_id"].clone());
    }
    drop(dying);

    let half = sdk.open("half_producer", quick).await;
    let reader = sdk.open("reader", json!({"topic": TOPIC, "from": "earliest"})).await;
    assert_eq!(sdk.receive(reader).await.text(), "commit", "the undecided one holds nothing up");
    decide(&sdk, "rollback_half", half, &ids[1]).ok().await;
    server.process.kill();
    let late = decide(&sdk, "commit_half", half, &ids[0]);
    server.start_again().await;
    late.ok().await;
    assert_eq!(decide(&sdk, "commit_half", half, &ids[2]).ok().await["duplicate"], true);
    assert_eq!(decide(&sdk, "commit_half", half, &ids[1]).reason().await, "HALF_ROLLED_BACK");
    assert_eq!(decide(&sdk, "rollback_half", half, &ids[2]).reason().await, "HALF_COMMITTED");
    let producer = sdk.open("producer", json!({"topic": TOPIC})).await;
    sdk.send(producer, "end").ok().await;
    for expected in ["unknown", "end"] {
        assert_eq!(sdk.receive(reader).await.text(), expected);
    }
}
