//! Leaving servers that are silent or cannot work, against the script.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use geminga_proto::{
    reason::Reason,
    v1::{Route, SeekResponse, WatchReply},
};
use geminga_scripted::{Answer, Asked, Server, delivery, layout, refusal, soon};
use serde_json::json;
use tokio::{
    net::TcpListener,
    time::{Instant, timeout},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{
    Status,
    body::Body,
    codegen::{Service, http},
    server::NamedService,
    transport,
};

use super::{
    host::Host,
    script::{TOPIC, batch_of, consuming, one_by_one, serve, stores},
    transactions::{begin, ends},
};
use crate::{
    language::Language,
    sdk::{Request, Sdk},
};

async fn connect(language: Language, addresses: &[&String]) -> Sdk {
    let servers: Vec<_> = addresses.iter().map(|address| format!("http://{address}")).collect();
    Sdk::connect(language, json!({"servers": servers.join(",")})).await
}

fn seek(sdk: &Sdk) -> Request {
    sdk.ask("seek", json!({"topic": TOPIC, "subscription": "s", "to": "earliest"}))
}

async fn answers_seek(server: &Server, answer: Result<(), Status>) {
    let (Asked::Seek(_), reply) = server.call().await else { panic!("a seek") };
    assert!(reply.send(answer.map(|()| Answer::Seek(SeekResponse::default()))).is_ok());
}

fn no_metadata() -> Status {
    refusal(Reason::MetadataUnavailable, None)
}

pub(super) async fn a_call_goes_past_servers_that_cannot_work(language: Language) {
    let servers = [Server::start().await, Server::start().await, Server::start().await];
    let sdk = connect(language, &servers.each_ref().map(|server| &server.address)).await;
    let sought = seek(&sdk);
    let first = tokio::select! {
        () = answers_seek(&servers[0], Err(no_metadata())) => 0_usize,
        () = answers_seek(&servers[1], Err(no_metadata())) => 1,
        () = answers_seek(&servers[2], Err(no_metadata())) => 2,
    };
    assert!(first == 0 || language == Language::Java, "only Java begins at a random server");
    let (second, third) = (&servers[(first + 1) % 3], &servers[(first + 2) % 3]);
    answers_seek(second, Err(Status::unavailable("cut off"))).await;
    answers_seek(third, Ok(())).await;
    sought.ok().await;
    let sought = seek(&sdk);
    answers_seek(third, Ok(())).await;
    sought.ok().await;
}

/// An admin service that refuses every call for this reason, and counts them.
#[derive(Clone)]
struct Refusing(Reason, Arc<AtomicUsize>);

impl NamedService for Refusing {
    const NAME: &'static str = "geminga.admin.v1.Admin";
}

impl Service<http::Request<Body>> for Refusing {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Request<Body>) -> Self::Future {
        self.1.fetch_add(1, Ordering::SeqCst);
        ready(Ok(refusal(self.0, None).into_http()))
    }
}

async fn refusing(reason: Reason) -> String {
    listen(Refusing(reason, Arc::default())).await
}

async fn listen(service: Refusing) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let router = transport::Server::builder().add_service(service);
    tokio::spawn(router.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}

pub(super) async fn an_admin_call_goes_past_servers_that_close_freeze_or_refuse(
    language: Language,
) {
    let cut_off = refusing(Reason::MetadataUnavailable).await;
    let aside = refusing(Reason::ShuttingDown).await;
    let working = refusing(Reason::TenantNotFound).await;
    let (closing, frozen) = (Host::start().await, Host::before(&cut_off).await);
    frozen.set_frozen(true);
    let standby = refusing(Reason::Standby).await;
    for first in [&closing.address, &frozen.address, &cut_off, &aside, &standby] {
        let sdk = connect(language, &[first, &working]).await;
        let created = sdk.ask("create_topic", json!({"topic": TOPIC, "segments": 1}));
        assert_eq!(created.reason().await, "TENANT_NOT_FOUND");
    }
}

pub(super) async fn a_call_that_would_take_effect_twice_is_sent_once(language: Language) {
    for reason in [Reason::MetadataUnavailable, Reason::ShuttingDown] {
        let service = Refusing(reason, Arc::default());
        let (first, second) = (listen(service.clone()).await, listen(service.clone()).await);
        let closing = Host::start().await;

        let sdk = connect(language, &[&closing.address, &first, &second]).await;
        let split = sdk.ask("split_segment", json!({"topic": TOPIC, "segment": 0}));
        assert_eq!(split.reason().await, reason.as_str());
        assert_eq!(service.1.swap(0, Ordering::SeqCst), 1, "after {reason:?}");
    }
}

pub(super) async fn a_frozen_server_is_not_left_for_one_that_is_not_serving(language: Language) {
    let (frozen, aside, working) =
        (Server::start().await, Server::start().await, Server::start().await);
    aside.set_not_serving().await;
    // Only the first can be reached until the client uses it.
    let first = Host::before(&frozen.address).await;
    let (second, third) = (Host::start().await, Host::start().await);
    let sdk = connect(language, &[&first.address, &second.address, &third.address]).await;
    let _producer = one_by_one(&sdk, json!({})).await;
    let _silent = frozen.watch().await;
    second.lead_to(&aside.address);
    third.lead_to(&working.address);
    first.set_frozen(true);
    // The second would serve the watch too, so a client that chose it would stay there.
    let _watch = working.watch().await;
}

pub(super) async fn a_refused_watch_moves_on_and_streams_that_work_stay(language: Language) {
    let (first, second) = (Server::start().await, Server::start().await);
    let closing = Host::start().await;
    let sdk = connect(language, &[&closing.address, &first.address, &second.address]).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let sent = sdk.send(producer, "a");
    let mut call = first.publish_from(0).await;
    stores(&mut call, sent, "a", 0).await;
    first.watch().await.send(Err(no_metadata())).await.expect("it is watched");
    let _watch = second.watch().await;
    stores(&mut call, sdk.send(producer, "b"), "b", 1).await;
}

pub(super) async fn an_owner_without_metadata_is_reached_by_relay(language: Language) {
    let owner = Server::start().await;
    let given = Server::with_layout(1, Some(&owner.address)).await;
    let sdk = Sdk::at(language, &given.address).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    owner.publish().await.end(no_metadata()).await;
    let mut call = given.publish_from(0).await;
    assert_eq!(call.open.route(), Route::Relay);
    stores(&mut call, sent, "a", 0).await;
}

pub(super) async fn refusals_cost_a_server_one_new_connection_a_second(language: Language) {
    let server = Server::start().await;
    let host = Host::before(&server.address).await;
    let (sdk, began) = (Sdk::at(language, &host.address).await, Instant::now());
    for _ in 0..20 {
        let sought = seek(&sdk);
        answers_seek(&server, Err(no_metadata())).await;
        answers_seek(&server, Ok(())).await;
        sought.ok().await;
    }
    // On a loaded machine, late probes add fewer than two a second: three in a silence of 2 s.
    let allowed = 2..=2 + 3 * began.elapsed().as_secs() as usize;
    assert!(allowed.contains(&host.accepted()), "{} connections", host.accepted());
}

/// The first of two configured servers, which is also the owner by the layouts of both.
async fn first_and_owner(language: Language) -> (Sdk, Host, Server, Server) {
    let host = Host::start().await;
    let first = Server::with_layout(1, Some(&host.address)).await;
    let second = Server::with_layout(1, Some(&host.address)).await;
    host.lead_to(&first.address);
    (connect(language, &[&host.address, &second.address]).await, host, first, second)
}

pub(super) async fn a_frozen_first_server_is_left_for_the_owner_that_the_second_names(
    language: Language,
) {
    let (sdk, host, first, second) = first_and_owner(language).await;
    let (consumer, _idle) = consuming(&first, &sdk, json!({})).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    let mut unanswered = first.publish_from(0).await;
    batch_of(&mut unanswered, "a").await;
    let sought = seek(&sdk);
    let _unanswered = first.call().await;
    host.set_frozen(true);
    let watches = [second.watch().await, second.watch().await];
    for watch in &watches {
        watch.send(Ok(layout(1, Some(&second.address)))).await.expect("it is watched");
    }
    let (mut publishes, mut consumes) = (second.publish_from(0).await, second.consume().await);
    stores(&mut publishes, sent, "a", 0).await;
    serve(&mut consumes, "").await;
    consumes.deliver(delivery(0, 1, "h")).await;
    assert_eq!(sdk.receive(consumer).await.offset(), 0);
    answers_seek(&second, Ok(())).await;
    sought.ok().await;
    host.set_frozen(false);
    assert_eq!(soon(unanswered.next()).await, None, "the stream was cancelled");
}

pub(super) async fn a_slow_owner_keeps_its_streams_while_a_second_server_is_followed(
    language: Language,
) {
    let (sdk, host, first, second) = first_and_owner(language).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let sent = sdk.send(producer, "a");
    let mut call = first.publish_from(0).await;
    let batch = batch_of(&mut call, "a").await;
    host.set_frozen(true);
    call.receipt(&batch, 0).await;
    let _watch = second.watch().await;
    let sought = seek(&sdk);
    answers_seek(&second, Ok(())).await;
    sought.ok().await;
    host.set_frozen(false);
    assert_eq!(sent.offset().await, Some(0));
    stores(&mut call, sdk.send(producer, "b"), "b", 1).await;
}

pub(super) async fn a_frozen_relay_behind_a_load_balancer_is_closed_and_replaced(
    language: Language,
) {
    let unreachable = Host::start().await;
    let first = Server::with_layout(1, Some(&unreachable.address)).await;
    let second = Server::with_layout(1, Some(&unreachable.address)).await;
    let host = Host::before(&first.address).await;
    let balancer = Host::before(&host.address).await;
    let sdk = Sdk::at(language, &balancer.address).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    let mut unanswered = first.publish_from(0).await;
    batch_of(&mut unanswered, "a").await;
    let committed = sdk.commit(begin(&first, &sdk).await);
    let _unanswered = first.call().await;
    let (dials, connections) = (unreachable.accepted(), host.accepted());
    host.set_frozen(true);
    host.has_accepted(connections + 1).await; // the first new connection is unlucky
    balancer.lead_to(&second.address);
    let mut call = second.publish_from(0).await;
    assert_eq!((call.open.route(), unreachable.accepted()), (Route::Relay, dials));
    stores(&mut call, sent, "a", 0).await;
    ends(&second, true, Ok(())).await;
    committed.ok().await;
    host.has_no_connection().await;
}

pub(super) async fn an_owner_of_the_same_cluster_replaces_the_only_configured_server(
    language: Language,
) {
    let of_cluster = |owner| WatchReply { cluster: "meant".into(), ..layout(1, owner) };
    let owner = Server::showing(of_cluster(None)).await;
    let given = Server::showing(of_cluster(Some(owner.address.as_str()))).await;
    let host = Host::before(&given.address).await;
    let sdk = Sdk::at(language, &host.address).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    let mut call = owner.publish_from(0).await;
    stores(&mut call, sent, "a", 0).await;
    host.set_frozen(true);
    let _watch = owner.watch().await;
    let sought = seek(&sdk);
    answers_seek(&owner, Ok(())).await;
    sought.ok().await;
}

pub(super) async fn a_standby_is_left_for_the_configured_address_and_not_for_its_owners(
    language: Language,
) {
    let of_east = |owner| WatchReply { cluster: "east".into(), ..layout(1, owner) };
    let owner = Server::showing(of_east(None)).await;
    let east = Server::showing(of_east(Some(owner.address.as_str()))).await;
    let (west, balancer) = (Server::start().await, Host::before(&east.address).await);
    let sdk = Sdk::at(language, &balancer.address).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let sent = sdk.send(producer, "a");
    let mut call = owner.publish_from(0).await;
    stores(&mut call, sent, "a", 0).await;
    let sought = seek(&sdk);
    let (_, reply) = east.call().await;
    balancer.lead_to(&west.address);
    assert!(reply.send(Err(refusal(Reason::Standby, None))).is_ok());
    answers_seek(&west, Ok(())).await;
    sought.ok().await;
    // The layout still names the old owner.
    let sent = sdk.send(producer, "b");
    batch_of(&mut call, "b").await;
    call.end(refusal(Reason::Standby, None)).await;
    stores(&mut west.publish_from(1).await, sent, "b", 1).await;
}

pub(super) async fn a_silent_server_is_kept_while_no_other_answers(language: Language) {
    // An owner that does not name the cluster is no other server.
    let owner = Server::start().await;
    let given = Server::with_layout(1, Some(&owner.address)).await;
    let host = Host::before(&given.address).await;
    let sdk = Sdk::at(language, &host.address).await;
    let sent = sdk.send(one_by_one(&sdk, json!({})).await, "a");
    let mut call = owner.publish_from(0).await;
    stores(&mut call, sent, "a", 0).await;
    let sought = seek(&sdk);
    let (_, reply) = given.call().await;
    let (connections, began) = (host.accepted(), Instant::now());
    host.set_frozen(true);
    host.has_accepted(connections + 5).await;
    assert!(began.elapsed() > Duration::from_secs(3), "the pauses between connections grow");
    assert!(reply.send(Ok(Answer::Seek(SeekResponse::default()))).is_ok());
    host.set_frozen(false);
    sought.ok().await;
}

pub(super) async fn a_late_answer_gives_the_server_more_time(language: Language) {
    let server = Server::start().await;
    let host = Host::before(&server.address).await;
    let sdk = Sdk::at(language, &host.address).await;
    let _watches = one_by_one(&sdk, json!({})).await;
    let until_doubted = async |asks| {
        let (connections, began) = (host.accepted(), Instant::now());
        host.set_frozen(true);
        host.has_accepted(connections + asks).await;
        began.elapsed()
    };
    until_doubted(2).await;
    host.set_frozen(false);
    let sought = seek(&sdk);
    answers_seek(&server, Ok(())).await;
    sought.ok().await;
    assert!(until_doubted(1).await > Duration::from_millis(1_400), "1.25 s at first");
}

pub(super) async fn a_relay_that_leaves_the_window_full_is_kept(language: Language) {
    let server = Server::start().await;
    let sdk = Sdk::at(language, &server.address).await;
    let producer = one_by_one(&sdk, json!({})).await;
    let sent: Vec<_> = (0..4).map(|_| sdk.send(producer, vec![7; 512 << 10])).collect();
    let mut call = server.publish().await;
    call.opened(0, 100, 100 << 20).await;
    let another = timeout(Duration::from_secs(4), server.publish()).await;
    assert!(another.is_err(), "the connection was closed");
    for (sent, offset) in sent.into_iter().zip(0..) {
        let batch = call.batch().await;
        call.receipt(&batch, offset).await;
        assert_eq!(sent.offset().await, Some(offset));
    }
}
