//! Consumers and readers against the script.

use std::io::Write;

use geminga_proto::{
    FEATURE_LEVEL,
    reason::Reason,
    v1::{
        Claim, Codec, ConsumeOpened, Delivery, OffsetRange, SubscriptionSettings, SubscriptionType,
        consume_frame::Frame, read_from::From, settle::Verb,
    },
};
use geminga_scripted::{Server, delivery, refusal, soon};
use serde_json::json;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::script::{
    TOPIC, accept_of, ask_consumer, consuming, credit, is_not_answered, offsets, opened, scripted,
    serve,
};
use crate::{harness::eventually, language::Language, sdk::Sdk};

fn compressed(plain: Delivery, codec: Codec) -> Delivery {
    let payload = match codec {
        Codec::Unspecified => return plain,
        // As a stream, whose frame does not tell its size.
        Codec::Zstd => zstd::encode_all(&plain.payload[..], 1).expect("in memory"),
        Codec::Lz4 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(&plain.payload).expect("in memory");
            encoder.finish().expect("in memory")
        }
    };
    Delivery { codec: codec.into(), payload: payload.into(), ..plain }
}

fn range(first: u64, last: u64) -> OffsetRange {
    OffsetRange { first, last }
}

fn lost() -> Status {
    Status::unavailable("the connection is lost")
}

pub(super) async fn only_the_offsets_named_are_handed_out_in_every_codec(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, call) = consuming(&server, &sdk, json!({})).await;
    assert!(call.open.feature_level >= 2, "the open frame tells what the client knows");
    for (base, codec) in [(10, Codec::Unspecified), (20, Codec::Lz4), (1 << 40, Codec::Zstd)] {
        let deliver = vec![range(base + 1, base + 2), range(base + 5, base + 5)];
        let some = Delivery { deliver, attempt: 3, publish_time_ms: 77, ..delivery(base, 8, "h") };
        call.deliver(compressed(some, codec)).await;
        for offset in [base + 1, base + 2, base + 5] {
            let message = sdk.receive(consumer).await;
            assert_eq!((message.offset(), message.text()), (offset, offset.to_string()));
            assert_eq!((message.number("attempt"), message.number("publish_time_ms")), (3, 77));
            assert!(message.fields["key"].is_null() && message.fields["event_time_ms"].is_null());
        }
    }
}

pub(super) async fn a_slow_application_holds_credit_back(language: Language) {
    let (server, sdk) = scripted(language).await;
    let consumer = ask_consumer(&sdk, json!({"window_messages": 10}));
    let mut call = server.consume().await;
    call.opened_as(opened()).await;
    assert_eq!(credit(&mut call).await, 10);
    let consumer = consumer.opened().await;
    for offset in 0..10 {
        call.deliver(delivery(offset, 1, "h")).await;
    }
    assert!(sdk.until_idle(credit(&mut call)).await.is_none(), "nothing was taken yet");
    for _ in 0..10 {
        sdk.receive(consumer).await;
    }
    let total = credit(&mut call).await;
    assert!((11..=20).contains(&total), "credit is a total, at most a window ahead: {total}");
}

pub(super) async fn the_default_window_of_shared_work_begins_small_and_grows_with_the_rate(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let open = async |kind: SubscriptionType| {
        let consumer = ask_consumer(&sdk, json!({}));
        let mut call = server.consume().await;
        let settings = Some(SubscriptionSettings { r#type: kind.into(), ..Default::default() });
        call.opened_as(ConsumeOpened { settings, ..opened() }).await;
        let granted = credit(&mut call).await;
        (consumer.opened().await, call, granted)
    };
    let (_, _exclusive, granted) = open(SubscriptionType::Exclusive).await;
    assert_eq!(granted, 20_000);
    let (_, _key_shared, granted) = open(SubscriptionType::KeyShared).await;
    assert_eq!(granted, 16);
    let (consumer, mut call, mut granted) = open(SubscriptionType::Shared).await;
    assert_eq!(granted, 16);
    let mut taken = 0;
    while granted - taken < 64 {
        assert!(taken < 2_000, "the window does not grow");
        call.deliver(delivery(taken, (granted - taken) as u32, "h")).await;
        for _ in taken..granted {
            sdk.receive(consumer).await;
        }
        taken = granted;
        while granted == taken {
            granted = credit(&mut call).await;
        }
    }
}

pub(super) async fn each_verb_is_sent_as_asked_and_answered_when_it_is_durable(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    call.deliver(Delivery { lease_ms: 300_000, ..delivery(0, 6, "h") }).await;
    for (verb, fields, expected) in [
        ("accept", json!({}), "accept"),
        ("release", json!({}), "release None true"),
        ("release", json!({"ms": 1_500}), "release Some(1500) true"),
        ("give_back", json!({"ms": 20}), "release Some(20) false"),
        ("reject", json!({"reason": "never"}), "reject never"),
        ("extend", json!({"ms": 600_000}), "extend 600"),
    ] {
        let message = sdk.receive(consumer).await;
        let asked = sdk.settle(&message, verb, fields);
        let settle = call.settle().await;
        let (ranges, handle, said) = match settle.verb.clone().expect("a verb") {
            Verb::Accept(of) => (of.ranges, of.handle, "accept".to_owned()),
            Verb::Release(of) => {
                (of.ranges, of.handle, format!("release {:?} {}", of.delay_ms, of.counts))
            }
            Verb::Reject(of) => (of.ranges, of.handle, format!("reject {}", of.reason)),
            Verb::Extend(of) => (of.ranges, of.handle, format!("extend {}", of.lease_ms / 1_000)),
            other => panic!("{other:?} was not asked for"),
        };
        assert_eq!(
            (offsets(&ranges), &handle[..], &*said),
            (vec![message.offset()], &b"h"[..], expected)
        );
        is_not_answered(&sdk, &asked).await;
        call.settled(&settle, 1).await;
        asked.ok().await;
    }
}

pub(super) async fn a_settle_that_is_refused_for_the_moment_is_sent_again(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    call.deliver(delivery(0, 2, "h")).await;
    let accepted = sdk.accept(&sdk.receive(consumer).await);
    let settle = accept_of(&mut call, 0, "h").await;
    call.refuse(&settle, Reason::CursorLimit).await;
    let settle = accept_of(&mut call, 0, "h").await;
    call.settled(&settle, 1).await;
    accepted.ok().await;
    let late = sdk.accept(&sdk.receive(consumer).await);
    let settle = accept_of(&mut call, 1, "h").await;
    call.refuse(&settle, Reason::InvalidHandle).await;
    assert_eq!(late.failure().await.kind, "not_held");
}

pub(super) async fn a_message_being_processed_keeps_its_lease_and_a_revoked_one_is_not_held(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    // The server's clock is decades behind: a lease runs by the client's own.
    call.deliver(Delivery { lease_ms: 1_000, publish_time_ms: 1, ..delivery(0, 2, "h") }).await;
    let in_work = sdk.receive(consumer).await;
    let mut extended = [0, 0];
    while extended.iter().any(|times| *times < 2) {
        let settle = call.settle().await;
        let Some(Verb::Extend(extend)) = &settle.verb else { panic!("an extend, not {settle:?}") };
        offsets(&extend.ranges).into_iter().for_each(|offset| extended[offset as usize] += 1);
        call.settled(&settle, 0).await;
    }
    call.revoke(0, 1, "h").await;
    call.deliver(delivery(2, 1, "h")).await;
    while sdk.receive(consumer).await.offset() != 2 {} // then the client has heard of it
    assert_eq!(sdk.accept(&in_work).failure().await.kind, "not_held");
}

/// A server refuses the whole frame for such a message, and the others in it would lose their lease.
pub(super) async fn no_lease_is_extended_of_a_message_whose_accept_is_on_its_way(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    call.deliver(Delivery { lease_ms: 2_000, ..delivery(0, 2, "h") }).await;
    let _unanswered = sdk.accept(&sdk.receive(consumer).await);
    let mut is_accepted = false;
    loop {
        let settle = call.settle().await;
        match &settle.verb {
            Some(Verb::Extend(extend)) if is_accepted => {
                return assert_eq!(offsets(&extend.ranges), [1]);
            }
            Some(Verb::Extend(_)) => call.settled(&settle, 0).await,
            _ => is_accepted = true,
        }
    }
}

pub(super) async fn messages_being_processed_are_claimed_after_a_reconnect(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, call) = consuming(&server, &sdk, json!({})).await;
    call.deliver(delivery(0, 3, "old")).await;
    let (kept, gone) = (sdk.receive(consumer).await, sdk.receive(consumer).await);
    let name = call.open.consumer_name.clone();
    call.end(lost()).await;
    let mut call = server.consume().await;
    assert!(call.open.resumes && !name.is_empty() && call.open.consumer_name == name);
    assert!(call.open.claims.iter().all(|claim| claim.handle == "old"));
    let claimed: Vec<u64> =
        call.open.claims.iter().flat_map(|claim| offsets(&claim.ranges)).collect();
    assert_eq!(claimed, [0, 1], "what the application has, and no more");
    let granted = vec![Claim { handle: "new".into(), ranges: vec![range(0, 0)] }];
    call.opened_as(ConsumeOpened { granted, ..opened() }).await;
    credit(&mut call).await;
    assert_eq!(sdk.accept(&gone).failure().await.kind, "not_held");
    let accepted = sdk.accept(&kept);
    let settle = accept_of(&mut call, 0, "new").await;
    call.settled(&settle, 1).await;
    accepted.ok().await;
    call.deliver(delivery(1, 2, "new")).await;
    assert_eq!(
        [sdk.receive(consumer).await.offset(), sdk.receive(consumer).await.offset()],
        [1, 2]
    );
}

pub(super) async fn an_accept_whose_answer_was_lost_is_confirmed_on_the_next_stream(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    call.deliver(delivery(0, 2, "old")).await;
    let stored = sdk.accept(&sdk.receive(consumer).await);
    accept_of(&mut call, 0, "old").await;
    let not_stored = sdk.accept(&sdk.receive(consumer).await);
    accept_of(&mut call, 1, "old").await;
    call.end(lost()).await;
    let mut call = server.consume().await;
    let granted = vec![Claim { handle: "new".into(), ranges: vec![range(1, 1)] }];
    call.opened_as(ConsumeOpened { granted, mark_delete_next: 1, ..opened() }).await;
    stored.ok().await;
    let settle = accept_of(&mut call, 1, "new").await;
    is_not_answered(&sdk, &not_stored).await;
    call.settled(&settle, 2).await;
    not_stored.ok().await;
}

pub(super) async fn a_batch_that_cannot_be_decoded_is_rejected_and_holds_up_nothing(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    let bomb = |offset, codec| {
        compressed(
            Delivery { payload: vec![0; 64 << 20].into(), ..delivery(offset, 1, "h") },
            codec,
        )
    };
    call.deliver(Delivery {
        payload: "no batch".into(),
        uncompressed_size: 8,
        ..delivery(0, 1, "h")
    })
    .await;
    call.deliver(bomb(1, Codec::Zstd)).await;
    call.deliver(bomb(2, Codec::Lz4)).await;
    call.deliver(Delivery { codec: 99, ..delivery(3, 1, "h") }).await;
    call.deliver(Delivery { format: 99, ..delivery(4, 1, "h") }).await;
    call.deliver(delivery(5, 1, "h")).await;
    assert_eq!(sdk.receive(consumer).await.offset(), 5);
    let mut rejected = Vec::new();
    while rejected.len() < 5 {
        let settle = call.settle().await;
        let Some(Verb::Reject(reject)) = &settle.verb else { panic!("a reject, not {settle:?}") };
        rejected.extend(offsets(&reject.ranges));
        call.settled(&settle, 0).await;
    }
    rejected.sort_unstable();
    assert_eq!(rejected, [0, 1, 2, 3, 4]);
}

pub(super) async fn a_segment_that_cannot_be_read_is_retried_and_logged_once(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    for reason in [Reason::ReadDamaged, Reason::ReadDamaged, Reason::NewerVersion] {
        call.end(refusal(reason, None)).await;
        call = server.consume().await;
        serve(&mut call, "").await;
    }
    call.deliver(delivery(0, 1, "h")).await;
    assert_eq!(sdk.receive(consumer).await.offset(), 0);
    eventually("it is logged", async || (sdk.logged("NEWER_VERSION") > 0).then_some(())).await;
    assert_eq!(sdk.logged("READ_DAMAGED"), 1);
}

pub(super) async fn close_waits_for_settles_and_leaves(language: Language) {
    let (server, sdk) = scripted(language).await;
    let consumer = ask_consumer(&sdk, json!({}));
    let mut call = server.consume().await;
    let in_order = SubscriptionSettings {
        r#type: SubscriptionType::Exclusive.into(),
        ..SubscriptionSettings::default()
    };
    call.opened_as(ConsumeOpened { settings: Some(in_order), ..opened() }).await;
    credit(&mut call).await;
    let consumer = consumer.opened().await;
    call.deliver(delivery(0, 3, "h")).await;
    sdk.receive(consumer).await;
    let accepted = sdk.settle(&sdk.receive(consumer).await, "accept_up_to", json!({}));
    let settle = call.settle().await;
    assert!(
        matches!(&settle.verb, Some(Verb::AcceptUpTo(up_to)) if up_to.offset == 1),
        "{settle:?}"
    );
    let closed = sdk.close(consumer);
    is_not_answered(&sdk, &closed).await;
    call.settled(&settle, 2).await;
    accepted.ok().await;
    loop {
        match soon(call.next()).await {
            Some(Frame::Leave(_)) => break,
            Some(Frame::Credit(_) | Frame::Ping(_) | Frame::Flush(_)) => {}
            other => panic!("a leave, not {other:?}"),
        }
    }
    drop(call);
    closed.ok().await;
}

pub(super) async fn a_consumer_that_is_replaced_ends_with_that_reason(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, call) = consuming(&server, &sdk, json!({"name": "one"})).await;
    assert_eq!(call.open.consumer_name, "one");
    let waiting = sdk.ask_receive(consumer);
    call.end(refusal(Reason::ConsumerReplaced, None)).await;
    assert_eq!(waiting.reason().await, "CONSUMER_REPLACED");
    sdk.ask_receive(consumer).failure().await;
}

pub(super) async fn a_reader_resumes_at_its_position(language: Language) {
    let (server, sdk) = scripted(language).await;
    // The first release names no feature level.
    for (end, feature_level) in [(5, FEATURE_LEVEL), (0, FEATURE_LEVEL), (0, 0)] {
        let opened = || ConsumeOpened { feature_level, ..opened() };
        let reader = sdk.ask("reader", json!({"topic": TOPIC, "from": "latest"}));
        let mut call = server.consume().await;
        assert!(call.open.reader.is_some() && call.open.subscription.is_empty());
        call.opened_as(ConsumeOpened { mark_delete_next: end, settings: None, ..opened() }).await;
        credit(&mut call).await;
        let (reader, mut next) = (reader.opened().await, end);
        // The first break comes before any message: "latest" would now be another place.
        for _ in 0..3 {
            call.end(lost()).await;
            call = server.consume().await;
            let Some(From::Offset(from)) = call.open.reader.and_then(|reader| reader.from) else {
                panic!("an offset, not {:?}", call.open.reader)
            };
            assert!(
                from >= next && (from == end || next > end),
                "from {from}, with {next} to come"
            );
            call.opened_as(ConsumeOpened { mark_delete_next: from, settings: None, ..opened() })
                .await;
            credit(&mut call).await;
            call.deliver(Delivery { attempt: 0, ..delivery(from, 3, "") }).await;
            while next < from + 2 {
                assert_eq!(sdk.receive(reader).await.offset(), next);
                next += 1;
            }
        }
        let closed = sdk.close(reader);
        while soon(call.next()).await.is_some() {}
        drop(call);
        closed.ok().await;
    }
}

pub(super) async fn frames_fields_and_values_of_a_newer_server_harm_no_consumer(
    language: Language,
) {
    let server = Server::newer().await;
    let sdk = Sdk::at(language, &server.address).await;
    let consumer = ask_consumer(&sdk, json!({}));
    let mut call = server.consume().await;
    let settings = Some(SubscriptionSettings { r#type: 99, ..SubscriptionSettings::default() });
    call.unknown().await;
    call.opened_as(ConsumeOpened { settings, feature_level: 1_000, ..opened() }).await;
    credit(&mut call).await;
    let consumer = consumer.opened().await;
    call.unknown().await;
    // A record with the value "v" and a field 15, and a field 15 of the batch.
    let payload = vec![0x0a, 5, 0x12, 1, b'v', 0x78, 1, 0x78, 1];
    call.deliver(Delivery { uncompressed_size: 9, payload: payload.into(), ..delivery(0, 1, "h") })
        .await;
    let message = sdk.receive(consumer).await;
    assert_eq!(message.text(), "v");
    let details = ErrorDetails::with_error_info("OF_TOMORROW", "geminga.io", []);
    call.end(Status::with_error_details(Code::Unavailable, "new", details)).await;
    let mut call = server.consume().await;
    serve(&mut call, "new").await;
    let accepted = sdk.accept(&message);
    let settle = accept_of(&mut call, 0, "new").await;
    call.settled(&settle, 1).await;
    accepted.ok().await;
}
