//! Finding the owner, and staying with it, against the script.

use geminga_proto::{
    reason::Reason,
    v1::{GoAway, Route, SeekResponse, WatchReply, consume_frame::Frame, consume_reply::Reply},
};
use geminga_scripted::{Answer, Server, delivery, go_away, layout, refusal, soon};
use serde_json::json;
use tokio::net::TcpListener;

use super::script::{
    TOPIC, accept_of, ask_consumer, batch_of, consuming, no_batch_comes, one_by_one, scripted,
    serve, stores,
};
use crate::{harness::free_address, language::Language, sdk::Sdk};

/// An address where nobody listens.
fn nobody() -> String {
    free_address()
}

pub(super) async fn not_owner_leads_to_the_owner(language: Language) {
    let ((first, sdk), owner) = (scripted(language).await, Server::start().await);
    let elsewhere = || refusal(Reason::NotOwner, Some(&owner.address));
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    first.publish().await.end(elsewhere()).await;
    let mut publishing = owner.publish_from(0).await;
    stores(&mut publishing, sent, "a", 0).await;
    let consumer = ask_consumer(&sdk, json!({}));
    first.consume().await.end(elsewhere()).await;
    let mut call = owner.consume().await;
    serve(&mut call, "").await;
    call.deliver(delivery(0, 1, "h")).await;
    assert_eq!(sdk.receive(consumer.opened().await).await.offset(), 0);
}

pub(super) async fn a_watch_names_the_zone_of_its_client(language: Language) {
    let server = Server::start().await;
    let servers = format!("http://{}", server.address);
    let sdk = Sdk::connect(language, json!({"servers": servers, "zone": "eu-1a"})).await;
    one_by_one(&sdk, json!({})).await;
    assert_eq!(server.watch_with_request().await.0.zone, "eu-1a");
}

pub(super) async fn an_owner_that_cannot_be_dialed_is_reached_by_relay(language: Language) {
    let server = Server::with_layout(1, Some(&nobody())).await;
    let sdk = Sdk::at(language, &server.address).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    let mut call = server.publish_from(0).await;
    assert_eq!(call.open.route(), Route::Relay);
    stores(&mut call, sent, "a", 0).await;
    let (_, call) = consuming(&server, &sdk, json!({})).await;
    assert_eq!(call.open.route(), Route::Relay);
}

/// A server of this cluster; of an empty one, as the servers before 0.4.0.
async fn of_cluster(cluster: &str, owner: Option<&Server>) -> Server {
    let owner = owner.map(|owner| owner.address.as_str());
    Server::showing(WatchReply { cluster: cluster.into(), ..layout(1, owner) }).await
}

pub(super) async fn an_owner_gets_frames_only_if_it_names_the_same_cluster(language: Language) {
    for cluster in ["meant", "another", ""] {
        let owner = of_cluster(cluster, None).await;
        let given = of_cluster("meant", Some(&owner)).await;
        let sdk = Sdk::at(language, &given.address).await;
        let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
        let consumer = ask_consumer(&sdk, json!({}));
        let (server, route) = if cluster == "meant" {
            (&owner, Route::Auto)
        } else {
            owner.streams_end_unopened().await;
            (&given, Route::Relay)
        };
        let (mut publishes, mut consumes) = (server.publish_from(0).await, server.consume().await);
        assert_eq!([publishes.open.route(), consumes.open.route()], [route; 2]);
        stores(&mut publishes, sent, "a", 0).await;
        serve(&mut consumes, "").await;
        consumer.opened().await;
    }
}

pub(super) async fn a_single_call_stays_with_the_configured_server(language: Language) {
    let ((server, sdk), other) = (scripted(language).await, Server::start().await);
    let sought = sdk.ask("seek", json!({"topic": TOPIC, "subscription": "s", "to": "earliest"}));
    let elsewhere = Err(refusal(Reason::NotOwner, Some(&other.address)));
    for answer in [elsewhere, Ok(Answer::Seek(SeekResponse::default()))] {
        assert!(server.call().await.1.send(answer).is_ok());
    }
    sought.ok().await;
}

pub(super) async fn go_away_costs_a_producer_no_error_and_no_repeat(language: Language) {
    let ((first, sdk), next) = (scripted(language).await, Server::start().await);
    let producer = one_by_one(&sdk, json!({})).await;
    let sent = sdk.send(producer, "a");
    let mut call = first.publish_from(0).await;
    let batch = batch_of(&mut call, "a").await;
    let long = GoAway { drain_by_ms: 3_600_000, ..go_away(Some(&next.address)) };
    call.reply(geminga_proto::v1::publish_reply::Reply::GoAway(long)).await;
    no_batch_comes(&sdk, &mut call).await;
    call.receipt(&batch, 0).await;
    assert_eq!(sent.offset().await, Some(0), "what was in flight is waited for");
    assert_eq!(soon(call.next()).await, None, "it leaves with its last receipt");
    drop(call);
    let sent = sdk.send(producer, "b");
    let mut call = next.publish_from(1).await;
    assert!(!call.open.resume_token.is_empty());
    stores(&mut call, sent, "b", 1).await;
}

pub(super) async fn go_away_costs_a_consumer_no_error_and_no_repeat(language: Language) {
    let ((first, sdk), next) = (scripted(language).await, Server::start().await);
    let (consumer, call) = consuming(&first, &sdk, json!({})).await;
    call.deliver(delivery(0, 1, "old")).await;
    let (in_work, waiting) = (sdk.receive(consumer).await, sdk.ask_receive(consumer));
    call.reply(Reply::GoAway(go_away(Some(&next.address)))).await;
    drop(call);
    let mut call = next.consume().await;
    serve(&mut call, "new").await;
    let accepted = sdk.accept(&in_work);
    let settle = accept_of(&mut call, 0, "new").await;
    call.settled(&settle, 1).await;
    accepted.ok().await;
    call.deliver(delivery(1, 1, "new")).await;
    assert_eq!(waiting.message().await.offset(), 1);
}

pub(super) async fn streams_end_for_silence_or_a_stop_without_an_error(language: Language) {
    let (server, sdk) = scripted(language).await;
    let (consumer, mut consumes) = consuming(&server, &sdk, json!({})).await;
    let (sent, waiting) =
        (sdk.send(one_by_one(&sdk, json!({})).await, "a"), sdk.ask_receive(consumer));
    let mut publishes = server.publish_from(0).await;
    for reason in [Reason::StreamSilent, Reason::ShuttingDown, Reason::SegmentFenced] {
        batch_of(&mut publishes, "a").await;
        publishes.end(refusal(reason, None)).await;
        consumes.end(refusal(reason, None)).await;
        server.publish().await.end(refusal(Reason::SegmentLoading, None)).await;
        (publishes, consumes) = (server.publish_from(0).await, server.consume().await);
        serve(&mut consumes, "").await;
    }
    stores(&mut publishes, sent, "a", 0).await;
    consumes.deliver(delivery(0, 1, "h")).await;
    assert_eq!(waiting.message().await.offset(), 0);
}

pub(super) async fn idle_streams_send_heartbeats_and_leave_a_silent_server(language: Language) {
    let server = Server::start().await;
    let servers = format!("http://{}", server.address);
    let sdk = Sdk::connect(language, json!({"servers": servers, "heartbeat_ms": 1_000})).await;
    let (_, mut silent) = consuming(&server, &sdk, json!({})).await;
    assert_eq!(silent.open.heartbeat_ms, 1_000);
    while !matches!(soon(silent.next()).await.expect("a ping before the end"), Frame::Ping(_)) {}
    assert!(server.consume().await.open.resumes);
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    let mut silent = server.publish_from(0).await;
    assert_eq!(silent.open.heartbeat_ms, 1_000);
    batch_of(&mut silent, "a").await;
    silent.ping().await;
    stores(&mut server.publish_from(0).await, sent, "a", 0).await;
}

pub(super) async fn a_silent_owner_is_left_when_the_layout_names_another(language: Language) {
    let (lost, next) = (Server::start().await, Server::start().await);
    let first = Server::with_layout(1, Some(&lost.address)).await;
    let sdk = Sdk::at(language, &first.address).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    let mut silent = lost.publish_from(0).await;
    batch_of(&mut silent, "a").await;
    let watch = first.watch().await;
    watch.send(Ok(layout(1, Some(&next.address)))).await.expect("it is watched");
    stores(&mut next.publish_from(0).await, sent, "a", 0).await;
}

pub(super) async fn a_token_that_ends_is_replaced_without_a_gap(language: Language) {
    let (server, directory) = (Server::start().await, tempfile::tempdir().expect("a directory"));
    let file = directory.path().join("token");
    std::fs::write(&file, "first\n").expect("written");
    let servers = format!("http://{}", server.address);
    let sdk = Sdk::connect(language, json!({"servers": servers, "token_file": file})).await;
    let (_, consumes) = consuming(&server, &sdk, json!({})).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    let publishes = server.publish_from(0).await;
    let shown = [&publishes.authorization, &consumes.authorization].map(Option::as_deref);
    assert_eq!(shown, [Some("Bearer first"); 2]);
    std::fs::write(&file, "second\r\n").expect("written");
    publishes.end(refusal(Reason::AccessEnded, None)).await;
    consumes.end(refusal(Reason::AccessEnded, None)).await;
    let (mut publishes, consumes) = (server.publish_from(0).await, server.consume().await);
    let shown = [&publishes.authorization, &consumes.authorization].map(Option::as_deref);
    assert_eq!(shown, [Some("Bearer second"); 2]);
    stores(&mut publishes, sent, "a", 0).await;
}

pub(super) async fn a_server_that_is_down_or_half_open_gives_a_typed_error(language: Language) {
    let half_open = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    for address in [nobody(), half_open.local_addr().expect("bound").to_string()] {
        let servers = format!("http://{address}");
        let sdk =
            Sdk::connect(language, json!({"servers": servers, "open_timeout_ms": 1_000})).await;
        let of = || json!({"topic": TOPIC, "subscription": "s", "segments": 1, "from": "earliest"});
        for asked in ["producer", "consumer", "reader", "create_topic"].map(|op| sdk.ask(op, of()))
        {
            let failure = soon(asked.failure()).await;
            assert_ne!(failure.retry, "never", "{failure:?}");
        }
    }
}

pub(super) async fn the_next_server_is_tried_when_one_is_down(language: Language) {
    let server = Server::start().await;
    let servers = format!("http://{},http://{}", nobody(), server.address);
    let sdk = Sdk::connect(language, json!({"servers": servers})).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    stores(&mut server.publish_from(0).await, sent, "a", 0).await;
}
