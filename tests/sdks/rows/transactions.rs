//! Transactions: first against a script, then against a standalone.

use geminga_proto::{
    reason::Reason,
    v1::{
        BeginTransactionRequest, BeginTransactionResponse, ConsumeOpened, PeekResponse,
        SettleResponse, read_from::From, settle::Verb,
    },
};
use geminga_scripted::{Answer, Asked, Server, delivery, refusal};
use serde_json::{Value, json};
use tonic::Status;

use super::script::{
    TOPIC, accept_of, batch_of, consuming, offsets, one_by_one, opened, records, scripted, stores,
};
use crate::{
    harness::{Standalone, eventually},
    language::Language,
    sdk::{Sdk, with},
};

pub(super) const TXN: &str = "3-0-1-42";

/// Begins [`TXN`] at epoch 7, and returns it with the request.
async fn begin_with(server: &Server, sdk: &Sdk, fields: Value) -> (u64, BeginTransactionRequest) {
    let begun = sdk.ask("transaction", fields);
    let (Asked::Begin(request), answer) = server.call().await else { panic!("a begin") };
    let response =
        BeginTransactionResponse { txn: TXN.into(), timeout_ms: 60_000, epoch: 7, held: false };
    let _ = answer.send(Ok(Answer::Begin(response)));
    (begun.opened().await, request)
}

pub(super) async fn begin(server: &Server, sdk: &Sdk) -> u64 {
    begin_with(server, sdk, json!({})).await.0
}

/// Answers the next call, which must commit or abort. An abort may be reported to its subscription first.
pub(super) async fn ends(server: &Server, commit: bool, result: Result<(), Status>) {
    let (request, answer) = loop {
        match server.call().await {
            (Asked::End(request), answer) => break (request, answer),
            (Asked::Settle(report), answer) if !commit => {
                let report = report.settle.expect("a settle");
                assert!(report.txn == TXN && matches!(report.verb, Some(Verb::Release(_))));
                let _ = answer.send(Ok(Answer::Settle(SettleResponse::default())));
            }
            _ => panic!("an end"),
        }
    };
    assert_eq!((&*request.txn, request.commit), (TXN, commit));
    let _ = answer.send(result.map(|()| Answer::End));
}

pub(super) async fn no_call_comes(sdk: &Sdk, server: &Server) {
    assert!(sdk.until_idle(server.call()).await.is_none(), "no call should come");
}

fn lost() -> Status {
    Status::unavailable("the connection is lost")
}

pub(super) async fn a_commit_waits_for_every_receipt_and_ack_but_not_for_the_linger_time(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut input) = consuming(&server, &sdk, json!({})).await;
    input.deliver(delivery(0, 1, "h")).await;
    let producer = sdk.open("producer", json!({"topic": TOPIC, "linger_ms": 60_000})).await;
    let txn = begin(&server, &sdk).await;
    let _unanswered = sdk.send(producer, "in flight, so that later batches linger");
    let mut output = server.publish_from(0).await;
    assert_eq!(output.batch().await.txn, "");
    let _plain = sdk.send(producer, "plain");
    no_call_comes(&sdk, &server).await;
    let _sent = [sdk.send_in(txn, producer, "a"), sdk.send_in(txn, producer, "b")];
    assert_eq!(batch_of(&mut output, "plain").await.txn, "", "it shares no batch");
    sdk.accept_in(txn, &sdk.receive(consumer).await).await;
    let committed = sdk.commit(txn);
    let (batch, ack) = (output.batch().await, accept_of(&mut input, 0, "h").await);
    assert_eq!((&*batch.txn, records(&batch).len()), (TXN, 2));
    assert_eq!((&*ack.txn, ack.unawaited), (TXN, false));
    input.settled(&ack, 0).await;
    no_call_comes(&sdk, &server).await;
    output.receipt(&batch, 2).await;
    ends(&server, true, Ok(())).await;
    committed.ok().await;
}

pub(super) async fn a_commit_is_repeated_and_tells_aborted_fenced_and_unknown_apart(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let committed = sdk.commit(begin(&server, &sdk).await);
    ends(&server, true, Err(lost())).await;
    ends(&server, true, Err(refusal(Reason::DeadlineExceeded, None))).await;
    ends(&server, true, Ok(())).await;
    committed.ok().await;
    for reason in [Reason::TxnAborted, Reason::TxnFenced] {
        let committed = sdk.commit(begin(&server, &sdk).await);
        ends(&server, true, Err(refusal(reason, None))).await;
        assert_eq!(committed.reason().await, reason.as_str());
    }
    let committed = sdk.commit(begin(&server, &sdk).await);
    ends(&server, true, Err(refusal(Reason::TxnUnknown, None))).await;
    let failure = committed.failure().await;
    assert!(failure.kind == "indeterminate" && failure.text.contains(TXN), "{failure:?}");
}

pub(super) async fn a_refused_batch_aborts_its_transaction_and_the_producer_goes_on(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let producer = one_by_one(&sdk, json!({})).await;
    for (refused, reported) in
        [(Reason::TxnNotOpen, "TXN_ABORTED"), (Reason::PermissionDenied, "PERMISSION_DENIED")]
    {
        let txn = begin(&server, &sdk).await;
        let sent = [sdk.send_in(txn, producer, "a"), sdk.send_in(txn, producer, "b")];
        let mut call = server.publish_from(0).await;
        let [a, b] = [call.batch().await, call.batch().await];
        let plain = sdk.send(producer, "plain");
        let c = batch_of(&mut call, "plain").await;
        call.refuse(&a, refused, 0).await;
        call.refuse(&b, Reason::OutOfSequence, 0).await;
        call.refuse(&c, Reason::OutOfSequence, 0).await;
        stores(&mut call, plain, "plain", 0).await; // "b" is not sent again
        for sent in sent {
            assert_eq!(sent.reason().await, reported);
        }
        let committed = sdk.commit(txn);
        ends(&server, false, Ok(())).await;
        assert_eq!(committed.reason().await, reported);
        call.end(lost()).await;
        no_call_comes(&sdk, &server).await;
    }
}

pub(super) async fn an_abort_waits_for_no_send_and_a_late_send_prevents_a_commit(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let txn = begin(&server, &sdk).await;
    let _stuck = sdk.send_in(txn, producer, "stuck");
    let mut call = server.publish_from(0).await;
    call.batch().await;
    let aborted = sdk.abort(txn);
    ends(&server, false, Ok(())).await;
    aborted.ok().await;

    let hasty = one_by_one(&sdk, json!({"message_timeout_ms": 500})).await;
    let txn = begin(&server, &sdk).await;
    let _late = sdk.send_in(txn, hasty, "late");
    let committed = sdk.commit(txn);
    ends(&server, false, Ok(())).await;
    assert_eq!(committed.reason().await, "TXN_ABORTED");
}

pub(super) async fn an_ack_in_a_transaction_is_confirmed_only_by_its_own_answer(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    // It is repeated after a break, although the message is pending and therefore not granted.
    call.deliver(delivery(0, 1, "old")).await;
    let txn = begin(&server, &sdk).await;
    sdk.accept_in(txn, &sdk.receive(consumer).await).await;
    let committed = sdk.commit(txn);
    accept_of(&mut call, 0, "old").await;
    call.end(lost()).await;
    let mut call = server.consume().await;
    call.opened_as(opened()).await;
    let again = accept_of(&mut call, 0, "old").await;
    assert_eq!(again.txn, TXN);
    no_call_comes(&sdk, &server).await;
    call.settled(&again, 0).await;
    ends(&server, true, Ok(())).await;
    committed.ok().await;

    // Revoked on its way: the answer may be for the redelivery.
    call.deliver(delivery(1, 1, "h")).await;
    let txn = begin(&server, &sdk).await;
    sdk.accept_in(txn, &sdk.receive(consumer).await).await;
    let committed = sdk.commit(txn);
    let ack = accept_of(&mut call, 1, "h").await;
    call.revoke(1, 1, "h").await;
    call.settled(&ack, 1).await;
    ends(&server, false, Ok(())).await;
    assert_eq!(committed.reason().await, "TXN_ABORTED");

    // Settled during a break, and so by somebody else.
    call.deliver(delivery(2, 1, "h")).await;
    let txn = begin(&server, &sdk).await;
    sdk.accept_in(txn, &sdk.receive(consumer).await).await;
    let committed = sdk.commit(txn);
    accept_of(&mut call, 2, "h").await;
    call.end(lost()).await;
    let mut call = server.consume().await;
    call.opened_as(ConsumeOpened { mark_delete_next: 3, ..opened() }).await;
    let refuse_a_repeat = async {
        let again = call.settle().await;
        call.refuse(&again, Reason::TxnConflict).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = ends(&server, false, Ok(())) => {}
        () = refuse_a_repeat => {}
    }
    let failure = committed.failure().await;
    assert_eq!(failure.reason.as_deref(), Some("TXN_ABORTED"));
    assert!(failure.text.contains("settled before"), "{failure:?}");
}

pub(super) async fn a_message_whose_ack_in_a_transaction_is_refused_is_released(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    call.deliver(delivery(0, 1, "h")).await;
    let txn = begin(&server, &sdk).await;
    sdk.accept_in(txn, &sdk.receive(consumer).await).await;
    let ack = accept_of(&mut call, 0, "h").await;
    call.refuse(&ack, Reason::TxnNotOpen).await;
    let Some(Verb::Release(release)) = call.settle().await.verb else { panic!("a release") };
    assert_eq!((offsets(&release.ranges), release.counts), (vec![0], true));
    let committed = sdk.commit(txn);
    ends(&server, false, Ok(())).await;
    assert_eq!(committed.reason().await, "TXN_ABORTED");
}

pub(super) async fn a_client_presents_the_epoch_of_its_transactional_id_even_after_fencing(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let job = json!({"namespace": "shop/eu", "transactional_id": "job", "timeout_ms": 5_000});
    let (open, first) = begin_with(&server, &sdk, job.clone()).await;
    let (namespace, transactional_id) = ("shop/eu".into(), "job".into());
    let expected = BeginTransactionRequest {
        namespace,
        timeout_ms: 5_000,
        transactional_id,
        held_epoch: None,
        held: true,
    };
    assert_eq!(first, expected);
    // The next one waits, since its Begin would abort the open one.
    let waiting = sdk.ask("transaction", job.clone());
    no_call_comes(&sdk, &server).await;
    let committed = sdk.commit(open);
    ends(&server, true, Ok(())).await;
    committed.ok().await;
    for begun in [waiting, sdk.ask("transaction", job.clone())] {
        let (Asked::Begin(request), answer) = server.call().await else { panic!("a begin") };
        assert_eq!(request.held_epoch, Some(7));
        let _ = answer.send(Err(refusal(Reason::TxnFenced, None)));
        assert_eq!(begun.reason().await, "TXN_FENCED");
    }
    let elsewhere = with(job, json!({"namespace": "shop/us"}));
    assert_eq!(begin_with(&server, &sdk, elsewhere.clone()).await.1.held_epoch, None);

    let servers = format!("http://{}", server.address);
    let hasty = Sdk::connect(language, json!({"servers": servers, "open_timeout_ms": 5_000})).await;
    begin_with(&server, &hasty, elsewhere.clone()).await;
    let nested = hasty.ask("transaction", elsewhere).failure().await;
    assert!(nested.text.contains("another open transaction"), "{nested:?}");
}

pub(super) async fn an_older_server_and_a_named_producer_get_errors_that_say_so(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let begun = sdk.ask("transaction", json!({}));
    let _ = server.call().await.1.send(Err(Status::unimplemented("")));
    assert!(begun.failure().await.text.contains("does not support transactions"));
    let begun = sdk.ask("transaction", json!({}));
    let _ = server.call().await.1.send(Err(refusal(Reason::PermissionDenied, None)));
    assert!(begun.failure().await.text.contains("public/default unless you set"));
    let named = one_by_one(&sdk, json!({"name": "loader"})).await;
    let txn = begin(&server, &sdk).await;
    assert!(sdk.send_in(txn, named, "a").failure().await.text.contains("with a name"));
    let committed = sdk.commit(txn);
    ends(&server, false, Ok(())).await;
    assert_eq!(committed.reason().await, "INVALID_REQUEST");
}

pub(super) async fn a_peek_continues_behind_a_long_run_of_aborted_messages(language: Language) {
    let (server, sdk) = scripted(language).await;
    let peeked = sdk.ask("peek", json!({"topic": TOPIC, "from": {"offset": 1}, "messages_max": 1}));
    for (from, resume, deliveries) in [(1, 50, vec![]), (50, 71, vec![delivery(70, 1, "")])] {
        let (Asked::Peek(request), answer) = server.call().await else { panic!("a peek") };
        assert_eq!(request.from.and_then(|position| position.from), Some(From::Offset(from)));
        let (stable_offset, resume_offset) = (Some(80), Some(resume));
        let found = PeekResponse {
            deliveries,
            first_offset: 0,
            next_offset: 90,
            stable_offset,
            resume_offset,
            ..PeekResponse::default()
        };
        let _ = answer.send(Ok(Answer::Peek(found)));
    }
    let peeked = peeked.ok().await;
    assert_eq!(
        (&peeked["messages"][0]["offset"], &peeked["stable_offset"]),
        (&json!(70), &json!(80))
    );
}

/// The input `in` with the subscription `s` and the messages 0 to 2, and a producer and a reader of `out`.
struct Job {
    sdk: Sdk,
    output: u64,
    reader: u64,
    server: Standalone,
}

fn of_input(fields: Value) -> Value {
    with(json!({"topic": "in", "subscription": "s"}), fields)
}

impl Job {
    async fn start(language: Language, kind: &str) -> Self {
        let server = Standalone::start(&[]).await;
        let sdk = Sdk::at(language, &server.address).await;
        for topic in ["in", "out"] {
            sdk.ask("create_topic", json!({"topic": topic, "segments": 1})).ok().await;
        }
        let input = sdk.open("producer", json!({"topic": "in"})).await;
        let settings = json!({"start": "earliest", "type": kind});
        sdk.ask("create_subscription", of_input(settings)).ok().await;
        for value in ["0", "1", "2"] {
            sdk.send_keyed(input, "one key", value).ok().await;
        }
        let output = sdk.open("producer", json!({"topic": "out"})).await;
        let reader = sdk.open("reader", json!({"topic": "out", "from": "earliest"})).await;
        Self { sdk, output, reader, server }
    }

    async fn begin(&self, fields: Value) -> u64 {
        self.sdk.open("transaction", fields).await
    }

    async fn has_backlog(&self, messages: u64) {
        let backlog = async || self.sdk.ask("backlog", of_input(json!({}))).ok().await;
        eventually("the acks take effect", async || {
            (backlog().await["messages"] == messages).then_some(())
        })
        .await;
    }

    /// The output has these messages and no other.
    async fn has_output(&self, values: &[&str]) {
        self.sdk.send(self.output, "end").ok().await;
        for value in values.iter().chain(&["end"]) {
            assert_eq!(self.sdk.receive(self.reader).await.text(), *value);
        }
    }
}

pub(super) async fn after_an_abort_ordered_input_is_committed_once_and_in_order(
    language: Language,
) {
    for kind in ["exclusive", "failover", "key_shared"] {
        let job = Job::start(language, kind).await;
        let (sdk, mut committed) = (&job.sdk, 0);
        let consumer = sdk.open("consumer", of_input(json!({}))).await;
        while committed < 3 {
            let (message, txn) = (sdk.receive(consumer).await, job.begin(json!({})).await);
            sdk.accept_in(txn, &message).await;
            let _or_aborted = sdk.send_in(txn, job.output, &message.text()).answer().await;
            if message.offset() == 0 && message.number("attempt") == 1 {
                sdk.ask("flush", json!({"txn": txn})).ok().await;
                sdk.abort(txn).ok().await;
                continue;
            }
            match sdk.commit(txn).answer().await {
                Ok(_) => committed += 1,
                Err(failure) => {
                    assert_eq!(failure.reason.as_deref(), Some("TXN_ABORTED"), "{kind}")
                }
            }
        }
        job.has_output(&["0", "1", "2"]).await;
        job.has_backlog(0).await;
    }
}

pub(super) async fn a_transaction_outlives_a_kill_of_the_server_and_acks_pulled_messages(
    language: Language,
) {
    let mut job = Job::start(language, "shared").await;
    let pull = job.sdk.ask("pull", of_input(json!({"messages_max": 1, "wait_ms": 30_000})));
    let pulled = pull.opened().await;
    let txn = job.begin(json!({"timeout_ms": 600_000})).await;
    let ack = json!({"txn": txn, "message": pulled, "index": 0, "verb": "accept"});
    job.sdk.ask("settle", ack).ok().await;
    job.sdk.send_in(txn, job.output, "before").ok().await;
    job.sdk.ask("flush", json!({"txn": txn})).ok().await;
    job.server.process.kill();
    if !language.has_segment_streams() {
        // A `Send` call in a transaction cannot be repeated, so the SDK must first notice that its connection is gone.
        job.sdk.until_idle(std::future::pending::<()>()).await;
    }
    let _after = job.sdk.send_in(txn, job.output, "after");
    let committed = job.sdk.commit(txn);
    job.server.start_again().await;
    committed.ok().await;
    job.has_output(&["before", "after"]).await;
    job.has_backlog(2).await;
}

pub(super) async fn a_timeout_aborts_and_a_new_holder_of_the_transactional_id_fences(
    language: Language,
) {
    let job = Job::start(language, "shared").await;
    let (sdk, id) = (&job.sdk, json!({"transactional_id": "job"}));
    let late = job.begin(with(id.clone(), json!({"timeout_ms": 1_000}))).await;
    let _or_too_late = sdk.send_in(late, job.output, "late").answer().await;
    job.has_output(&[]).await;
    assert_eq!(sdk.commit(late).reason().await, "TXN_ABORTED");
    let fenced = job.begin(id.clone()).await;
    sdk.send_in(fenced, job.output, "fenced").ok().await;
    let successor = Sdk::at(language, &job.server.address).await;
    successor.commit(successor.open("transaction", id.clone()).await).ok().await;
    assert_eq!(sdk.commit(fenced).reason().await, "TXN_FENCED");
    assert_eq!(sdk.ask("transaction", id).reason().await, "TXN_FENCED");
    job.has_output(&[]).await;
}

pub(super) async fn a_transaction_ends_with_its_process_and_not_before(language: Language) {
    let job = Job::start(language, "shared").await;
    let long = || json!({"timeout_ms": 600_000});
    let alive = job.begin(long()).await;
    let killed = Sdk::at(language, &job.server.address).await;
    let output = killed.open("producer", json!({"topic": "out"})).await;
    let message = killed.receive(killed.open("consumer", of_input(json!({}))).await).await;
    let txn = killed.open("transaction", long()).await;
    killed.accept_in(txn, &message).await;
    killed.send_in(txn, output, "killed").ok().await;
    killed.ask("flush", json!({"txn": txn})).ok().await;
    drop(killed);
    job.has_output(&[]).await;
    let consumer = job.sdk.open("consumer", of_input(json!({}))).await;
    for _ in 0..3 {
        job.sdk.accept(&job.sdk.receive(consumer).await).ok().await;
    }
    job.sdk.send_in(alive, job.output, "alive").ok().await;
    job.sdk.commit(alive).ok().await;
    job.has_output(&["alive"]).await;
}
