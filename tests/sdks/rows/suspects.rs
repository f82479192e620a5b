//! Consumers report and isolate suspects. Against the script.

use geminga_proto::v1::{Delivery, Settle, settle::Verb};
use geminga_scripted::{ConsumeCall, delivery};
use serde_json::json;

use super::script::{accept_of, consuming, is_not_answered, offsets, scripted};
use crate::language::Language;

fn suspects(first: u64, count: u32, isolation_ms: u32) -> Delivery {
    Delivery { suspect: true, isolation_ms, ..delivery(first, count, "h") }
}

/// The next settle, which reports the start of this offset.
async fn start_of(call: &mut ConsumeCall, offset: u64, isolated: bool) -> Settle {
    let settle = call.settle().await;
    let Some(Verb::Started(started)) = &settle.verb else { panic!("a start, not {settle:?}") };
    assert_eq!((offsets(&started.ranges), started.isolated), (vec![offset], isolated));
    settle
}

pub(super) async fn a_suspect_is_handed_out_once_the_server_knows_of_its_start(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    assert!(call.open.reports_starts);
    call.deliver(suspects(0, 2, 0)).await;
    let mut in_work = Vec::new();
    for offset in 0..2 {
        let received = sdk.ask_receive(consumer);
        let start = start_of(&mut call, offset, false).await;
        is_not_answered(&sdk, &received).await;
        call.settled(&start, 0).await;
        in_work.push(received.message().await.offset());
    }
    assert_eq!(in_work, [0, 1]);
}

pub(super) async fn an_isolated_suspect_is_the_only_message_in_work_in_its_process(
    language: Language,
) {
    let (server, sdk) = scripted(language).await;
    let (first, mut suspected) = consuming(&server, &sdk, json!({})).await;
    let (second, mut other) = consuming(&server, &sdk, json!({})).await;
    other.deliver(delivery(0, 2, "o")).await;
    let earlier = sdk.receive(second).await;
    suspected.deliver(suspects(0, 1, 300_000)).await;
    let received = sdk.ask_receive(first);
    is_not_answered(&sdk, &received).await;
    let _accepted = sdk.accept(&earlier);
    accept_of(&mut other, 0, "o").await;
    let start = start_of(&mut suspected, 0, true).await;
    suspected.settled(&start, 0).await;
    let suspect = received.message().await;

    let later = sdk.ask_receive(second);
    let _accepted = sdk.accept(&suspect);
    let accept = accept_of(&mut suspected, 0, "h").await;
    is_not_answered(&sdk, &later).await;
    suspected.settled(&accept, 1).await;
    assert_eq!(later.message().await.offset(), 1);
}

pub(super) async fn isolation_ends_for_an_application_that_collects_a_batch(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut call) = consuming(&server, &sdk, json!({})).await;
    call.deliver(suspects(0, 3, 200)).await;
    for offset in 0..3 {
        let received = sdk.ask_receive(consumer);
        let start = start_of(&mut call, offset, offset == 0).await;
        call.settled(&start, 0).await;
        assert_eq!(received.message().await.offset(), offset);
    }
}
