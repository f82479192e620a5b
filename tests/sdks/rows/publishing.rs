//! Producers against the script.

use geminga_proto::{
    key_hash::equal_ranges,
    reason::Reason,
    v1::{
        Batch, BatchRefused, Codec, Header, PayloadFormat, Receipt, Record, publish_reply::Reply,
    },
};
use geminga_scripted::{PublishCall, Server, refusal};
use serde_json::json;
use tonic::Status;

use super::script::{
    TOPIC, batch_of, is_not_answered, no_batch_comes, one_by_one, records, scripted, stores,
};
use crate::{
    language::Language,
    sdk::{Request, Sdk, encode},
};

/// The messages a, b and c, each in a batch that the server has.
async fn three_in_flight(
    server: &Server,
    sdk: &Sdk,
) -> (u64, [Request; 3], PublishCall, [Batch; 3]) {
    let producer = one_by_one(sdk, json!({})).await;
    let sent = ["a", "b", "c"].map(|value| sdk.send(producer, value));
    let mut call = server.publish_from(0).await;
    let a = batch_of(&mut call, "a").await;
    let (b, c) = (batch_of(&mut call, "b").await, batch_of(&mut call, "c").await);
    let chain = [&a, &b, &c].map(|one| (one.prev_sequence, one.lo_sequence, one.hi_sequence));
    assert_eq!(chain, [(0, 1, 1), (1, 2, 2), (2, 3, 3)]);
    (producer, sent, call, [a, b, c])
}

pub(super) async fn keys_are_hashed_and_placed_by_the_layout(language: Language) {
    let server = Server::with_layout(16, None).await;
    let sdk = Sdk::at(language, &server.address).await;
    let vectors = include_str!("../../../proto/key_hash_vectors.txt").lines();
    for (key, hash) in vectors.filter_map(|line| line.split_once('\t')) {
        let hash = u32::from_str_radix(hash, 16).expect("a hash");
        let segment = equal_ranges(16).iter().position(|(_, last)| hash <= *last).expect("covered");
        let sent = sdk.send_keyed(one_by_one(&sdk, json!({})).await, key, "v");
        let mut call = server.publish_from(0).await;
        assert_eq!((&*call.open.topic, call.open.segment as usize), (TOPIC, segment), "{key:?}");
        let batch = call.batch().await;
        let index = batch.index.clone().expect("an index");
        assert_eq!((index.key_hash, index.has_key), (vec![hash], vec![true]), "{key:?}");
        call.receipt(&batch, 0).await;
        assert_eq!(sent.ok().await["segment"], segment);
    }
}

pub(super) async fn a_message_is_sent_whole_with_its_time_and_its_trace(language: Language) {
    let (server, sdk) = scripted(language).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let trace = format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16));
    let headers = [("traceparent", trace.as_bytes()), ("ü", b"1"), ("ü", b"2"), ("raw", b"\xff")];
    let headers = headers.map(|(name, value)| (name, encode(value)));
    sdk.ask(
        "send",
        json!({"producer": producer, "headers": headers, "event_time_ms": 0, "deliver_at_ms": 9}),
    );
    sdk.send_keyed(producer, "", "");
    let mut call = server.publish_from(0).await;
    assert!(call.open.feature_level >= 2, "the open frame tells what the client knows");
    let batch = call.batch().await;
    let more = |name: &str, value: &'static [u8]| Header { name: name.into(), value: value.into() };
    let expected = Record {
        headers: [("traceparent".into(), trace.clone()), ("ü".into(), "1".into())].into(),
        more_headers: vec![more("ü", b"2"), more("raw", b"\xff")],
        event_time_ms: Some(0),
        ..Record::default()
    };
    assert_eq!(records(&batch), [expected]);
    assert_eq!((batch.format(), &batch.traceparent), (PayloadFormat::Native, &trace));
    let index = batch.index.expect("an index");
    assert!(index.deliver_at_ms == [9] && !index.has_key.contains(&true), "{index:?}");
    let empty = Record { key: Some("".into()), value: Some("".into()), ..Record::default() };
    assert_eq!(records(&call.batch().await), [empty], "empty is not null");
}

pub(super) async fn messages_that_wait_share_batches_and_each_gets_its_offset(language: Language) {
    let (server, sdk) = scripted(language).await;
    let producer = sdk.open("producer", json!({"topic": TOPIC, "linger_ms": 200})).await;
    let sent: Vec<_> = (0..300).map(|n| sdk.send(producer, n.to_string())).collect();
    let mut call = server.publish_from(0).await;
    let (mut next, mut batches) = (0, 0);
    while next < 300 {
        let batch = call.batch().await;
        let bounds = (batch.prev_sequence, batch.lo_sequence, batch.hi_sequence);
        assert_eq!(bounds, (next, next + 1, next + u64::from(batch.count)));
        call.receipt(&batch, 1_000 + next).await;
        for record in records(&batch) {
            assert_eq!(record.value, Some(next.to_string().into()));
            next += 1;
        }
        batches += 1;
    }
    assert!(batches < 100, "{batches} batches");
    for (offset, sent) in (1_000..).zip(sent) {
        assert_eq!(sent.offset().await, Some(offset));
    }
}

pub(super) async fn batches_are_compressed_by_lz4_and_zstd(language: Language) {
    let (server, sdk) = scripted(language).await;
    for (name, codec) in [("lz4", Codec::Lz4), ("zstd", Codec::Zstd)] {
        let value = "again ".repeat(50_000);
        sdk.send(one_by_one(&sdk, json!({"compression": name})).await, &value);
        let mut call = server.publish_from(0).await;
        let batch = batch_of(&mut call, &value).await;
        assert!(batch.codec() == codec && batch.payload.len() < 10_000, "{name}");
        geminga_proto::payload::check(codec, batch.uncompressed_size, 1, &batch.payload)
            .expect("a broker takes it");
        call.receipt(&batch, 0).await;
    }
}

pub(super) async fn a_refusal_in_the_middle_reorders_nothing_and_repeats_the_same_bounds(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (producer, [sent_a, sent_b, sent_c], mut call, [a, b, c]) =
        three_in_flight(&server, &sdk).await;
    call.receipt(&a, 0).await;
    call.refuse(&b, Reason::Busy, 1).await;
    call.refuse(&c, Reason::OutOfSequence, 1).await;
    for (offset, batch) in [(1, b), (2, c)] {
        assert_eq!(call.batch().await, batch);
        call.receipt(&batch, offset).await;
    }
    assert_eq!(
        [sent_a.offset().await, sent_b.offset().await, sent_c.offset().await],
        [0, 1, 2].map(Some)
    );
    stores(&mut call, sdk.send(producer, "d"), "d", 3).await;
}

pub(super) async fn a_permanent_refusal_fails_only_its_message(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (_, [_, sent_b, sent_c], mut call, [a, b, c]) = three_in_flight(&server, &sdk).await;
    call.receipt(&a, 0).await;
    call.refuse(&b, Reason::MessageTooLarge, 1).await;
    call.refuse(&c, Reason::OutOfSequence, 1).await;
    let failure = sent_b.failure().await;
    assert_eq!((failure.reason.as_deref(), &*failure.retry), (Some("MESSAGE_TOO_LARGE"), "never"));
    let again = batch_of(&mut call, "c").await;
    assert_eq!(again.prev_sequence, 1, "the chain goes round the gap");
    call.receipt(&again, 1).await;
    assert_eq!(sent_c.offset().await, Some(1));
}

pub(super) async fn a_batch_without_a_receipt_is_resent_unless_it_was_stored(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (_, [sent_a, sent_b, sent_c], call, [a, _, c]) = three_in_flight(&server, &sdk).await;
    call.receipt(&a, 0).await;
    assert_eq!(sent_a.offset().await, Some(0));
    let number = call.open.stream_number;
    call.end(Status::unavailable("the connection is lost")).await;
    let mut call = server.publish_from(2).await;
    assert_eq!(call.open.resume_token, format!("session {number}"));
    assert!(call.open.stream_number > number);
    assert_eq!(sent_b.offset().await, None, "stored, at an offset that was not reported");
    assert_eq!(call.batch().await, c);
    let receipt = Receipt {
        hi_sequence: 3,
        base_offset: u64::MAX,
        count: 1,
        duplicate: true,
        ..Receipt::default()
    };
    call.reply(Reply::Receipt(receipt)).await;
    let receipt = sent_c.ok().await;
    assert!(receipt["duplicate"] == true && receipt["offset"].is_null(), "{receipt}");
}

pub(super) async fn a_producer_never_goes_beyond_its_credit(language: Language) {
    let (server, sdk) = scripted(language).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let _sent = ["a", "b", "c"].map(|value| sdk.send(producer, value));
    let mut call = server.publish().await;
    call.opened(0, 1, 1 << 30).await;
    batch_of(&mut call, "a").await;
    no_batch_comes(&sdk, &mut call).await;
    call.credit(2, 1 << 30).await;
    call.credit(2, 1 << 30).await; // totals: the same again grants nothing
    batch_of(&mut call, "b").await;
    no_batch_comes(&sdk, &mut call).await;
    call.end(Status::unavailable("the connection is lost")).await;
    let mut call = server.publish().await;
    call.opened(2, 100, 0).await;
    no_batch_comes(&sdk, &mut call).await;
    call.credit(100, 1 << 30).await;
    sdk.until_idle(batch_of(&mut call, "c")).await.expect("with credit, the same wait sees it");
}

pub(super) async fn a_timed_out_message_is_not_sent_or_indeterminate(language: Language) {
    let (server, sdk) = scripted(language).await;
    let producer = one_by_one(&sdk, json!({"message_timeout_ms": 5_000})).await;
    let [sent_a, sent_b] = ["a", "b"].map(|value| sdk.send(producer, value));
    let mut call = server.publish().await;
    call.opened(0, 1, 1 << 30).await;
    batch_of(&mut call, "a").await;
    let (a, b) = (sent_a.failure().await, sent_b.failure().await);
    assert_eq!((&*a.kind, &*a.retry), ("indeterminate", "same_sequence"), "{a:?}");
    assert_eq!((&*b.kind, &*b.retry), ("not_sent", "safe"), "{b:?}");
    call.credit(100, 1 << 30).await;
    no_batch_comes(&sdk, &mut call).await;
}

pub(super) async fn an_expired_session_is_reported_and_a_new_one_begins(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (producer, sent, call, _) = three_in_flight(&server, &sdk).await;
    call.end(Status::unavailable("the connection is lost")).await;
    server.publish().await.end(refusal(Reason::ProducerExpired, None)).await;
    for sent in sent {
        assert_eq!(sent.failure().await.kind, "indeterminate", "it may have been stored");
    }
    sdk.send(producer, "d");
    let mut call = server.publish_from(0).await;
    assert!(call.open.resume_token.is_empty());
    assert_eq!(batch_of(&mut call, "d").await.prev_sequence, 0);
}

pub(super) async fn a_fenced_producer_ends(language: Language) {
    let (server, sdk) = scripted(language).await;
    let producer = one_by_one(&sdk, json!({"name": "only"})).await;
    let sent = sdk.send(producer, "a");
    let mut call = server.publish_from(41).await;
    assert_eq!(call.open.producer_name, "only");
    let batch = batch_of(&mut call, "a").await;
    assert_eq!((batch.prev_sequence, batch.lo_sequence), (41, 42), "a name goes on where it was");
    call.refuse(&batch, Reason::ProducerFenced, 41).await;
    sent.failure().await;
    assert_eq!(sdk.send(producer, "b").reason().await, "PRODUCER_FENCED");
}

pub(super) async fn flush_and_close_wait_for_every_receipt(language: Language) {
    let (server, sdk) = scripted(language).await;
    let producer = sdk.open("producer", json!({"topic": TOPIC})).await;
    let sent = sdk.send(producer, "a");
    let flushed = sdk.ask("flush", json!({"producer": producer}));
    let mut call = server.publish_from(0).await;
    is_not_answered(&sdk, &flushed).await;
    stores(&mut call, sent, "a", 0).await;
    flushed.ok().await;
    let (sent, closed) = (sdk.send(producer, "b"), sdk.close(producer));
    is_not_answered(&sdk, &closed).await;
    stores(&mut call, sent, "b", 1).await;
    assert_eq!(geminga_scripted::soon(call.next()).await, None, "the stream ends");
    drop(call);
    closed.ok().await;
}

pub(super) async fn an_older_server_gets_no_headers_that_it_would_drop(language: Language) {
    let (server, sdk) = scripted(language).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let twice = [("a", encode("1")), ("a", encode("2"))];
    let refused = sdk.ask("send", json!({"producer": producer, "value": "", "headers": twice}));
    let mut call = server.publish().await;
    call.opened_at(0, 0, (100, 1 << 30)).await;
    assert_eq!(refused.reason().await, "INVALID_REQUEST");
    stores(&mut call, sdk.send(producer, "plain"), "plain", 0).await;
}

pub(super) async fn frames_fields_and_reasons_of_a_newer_server_harm_no_producer(
    language: Language,
) {
    let server = Server::newer().await;
    let sdk = Sdk::at(language, &server.address).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let sent = sdk.send(producer, "a");
    let mut call = server.publish().await;
    call.unknown().await;
    call.opened_at(1_000, 0, (100, 1 << 30)).await;
    call.unknown().await;
    let refused = |batch: &Batch, retry_safe| {
        let (reason, message) = ("OF_TOMORROW".to_owned(), "a new rule".to_owned());
        let (hi_sequence, pushed_sequence) = (batch.hi_sequence, batch.prev_sequence);
        Reply::Refused(BatchRefused {
            hi_sequence,
            reason,
            message,
            retry_safe,
            pushed_sequence,
            record: None,
        })
    };
    let batch = batch_of(&mut call, "a").await;
    call.reply(refused(&batch, true)).await;
    assert_eq!(call.batch().await, batch);
    call.reply(Reply::Receipt(Receipt {
        hi_sequence: 1,
        count: 1,
        level: 99,
        ..Receipt::default()
    }))
    .await;
    assert_eq!(sent.offset().await, Some(0));
    let sent = sdk.send(producer, "b");
    let batch = batch_of(&mut call, "b").await;
    call.reply(refused(&batch, false)).await;
    let failure = sent.failure().await;
    assert!(failure.retry == "never" && failure.text.contains("a new rule"), "{failure:?}");
}
