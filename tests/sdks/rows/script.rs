//! Helpers for the rows with a scripted server.

use geminga_proto::{
    FEATURE_LEVEL,
    records::Records,
    v1::{
        Batch, ConsumeOpened, OffsetRange, Record, Settle, SubscriptionSettings, SubscriptionType,
        consume_frame::Frame, settle::Verb,
    },
};
use geminga_scripted::{ConsumeCall, PublishCall, Server, soon};
use serde_json::{Value, json};

use crate::{
    language::Language,
    sdk::{Request, Sdk, with},
};

pub(super) const TOPIC: &str = "public/default/t";

pub(super) async fn scripted(language: Language) -> (Server, Sdk) {
    let server = Server::start().await;
    let sdk = Sdk::at(language, &server.address).await;
    (server, sdk)
}

/// A producer whose messages are a batch each.
pub(super) async fn one_by_one(sdk: &Sdk, fields: Value) -> u64 {
    sdk.open("producer", with(json!({"topic": TOPIC, "batch_messages_max": 1}), fields)).await
}

pub(super) fn records(batch: &Batch) -> Vec<Record> {
    let (size, payload) = (batch.uncompressed_size, batch.payload.clone());
    let mut records = Records::open(batch.codec(), size, batch.count, payload).expect("sound");
    std::iter::from_fn(|| records.read().expect("sound")).collect()
}

/// The next batch, which has this one value.
pub(super) async fn batch_of(call: &mut PublishCall, value: &str) -> Batch {
    let batch = call.batch().await;
    let values: Vec<_> = records(&batch).into_iter().map(|record| record.value).collect();
    assert_eq!(values, [Some(value.to_owned().into())]);
    batch
}

/// Stores the next batch, which has this one value, and sees that its sender hears of that.
pub(super) async fn stores(call: &mut PublishCall, sent: Request, value: &str, offset: u64) {
    let batch = batch_of(call, value).await;
    call.receipt(&batch, offset).await;
    assert_eq!(sent.offset().await, Some(offset));
}

pub(super) async fn no_batch_comes(sdk: &Sdk, call: &mut PublishCall) {
    if let Some(Some(batch)) = sdk.until_idle(call.next()).await {
        panic!("no batch should come, and {}..={} does", batch.lo_sequence, batch.hi_sequence);
    }
}

pub(super) async fn is_not_answered(sdk: &Sdk, request: &Request) {
    sdk.until_idle(std::future::pending::<()>()).await;
    assert!(!request.is_answered(), "it is answered before the server has answered");
}

pub(super) fn ask_consumer(sdk: &Sdk, fields: Value) -> Request {
    sdk.ask("consumer", with(json!({"topic": TOPIC, "subscription": "s"}), fields))
}

/// The answer of today's server to the open frame of a shared subscription.
pub(super) fn opened() -> ConsumeOpened {
    let shared = SubscriptionType::Shared.into();
    let settings = SubscriptionSettings { r#type: shared, retry: None, lease_ms: 300_000 };
    ConsumeOpened {
        settings: Some(settings),
        feature_level: FEATURE_LEVEL,
        max_outstanding_messages: 100_000,
        ..ConsumeOpened::default()
    }
}

/// Opens a stream, grants all of its claims under this handle, and waits for its credit.
pub(super) async fn serve(call: &mut ConsumeCall, handle: &str) {
    let mut granted = call.open.claims.clone();
    granted.iter_mut().for_each(|claim| claim.handle = handle.to_owned().into());
    call.opened_as(ConsumeOpened { granted, ..opened() }).await;
    credit(call).await;
}

/// A consumer, and its stream with credit.
pub(super) async fn consuming(server: &Server, sdk: &Sdk, fields: Value) -> (u64, ConsumeCall) {
    let consumer = ask_consumer(sdk, fields);
    let mut call = server.consume().await;
    serve(&mut call, "").await;
    (consumer.opened().await, call)
}

/// The messages of the next credit.
pub(super) async fn credit(call: &mut ConsumeCall) -> u64 {
    loop {
        match soon(call.next()).await {
            Some(Frame::Credit(credit)) => return credit.messages,
            Some(Frame::Ping(_) | Frame::Flush(_)) => {}
            other => panic!("credit, not {other:?}"),
        }
    }
}

pub(super) fn offsets(ranges: &[OffsetRange]) -> Vec<u64> {
    ranges.iter().flat_map(|range| range.first..=range.last).collect()
}

/// The next settle, which accepts this offset under this handle.
pub(super) async fn accept_of(call: &mut ConsumeCall, offset: u64, handle: &str) -> Settle {
    let settle = call.settle().await;
    let Some(Verb::Accept(accept)) = &settle.verb else { panic!("an accept, not {settle:?}") };
    assert_eq!((offsets(&accept.ranges), &accept.handle[..]), (vec![offset], handle.as_bytes()));
    settle
}
