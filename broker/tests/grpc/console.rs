//! The console's calls to brokers, and the serving of its files.

use geminga_broker::config::IssuerConfig;
use geminga_proto::{
    admin::v1::{
        LagOrder, ListActionsRequest, ListLagRequest, ListMemoryUsageRequest,
        ListMemoryUsageResponse, ListTopicActivityRequest, PreviewSeekRequest,
        SearchMessagesRequest, SubscriptionLag, TopicOrder, console_client::ConsoleClient,
    },
    reason::Reason,
    v1::{
        DoneRequest, OpenPublish, ReadFrom, Route, SeekRequest, SubscriptionType, read_from::From,
    },
};

use crate::{
    access::on,
    harness::{Channel, Client, Cluster, Pair, eventually, refused},
    messages::{doing, done, ids, message, receive_all, send, sending, subscribed},
    rest,
    types::TOPIC,
};

pub(crate) fn console(client: &Client) -> ConsoleClient<Channel> {
    ConsoleClient::new(client.channel.clone())
}

pub(crate) fn offset(offset: u64) -> Option<ReadFrom> {
    Some(ReadFrom { from: Some(From::Offset(offset)) })
}

/// The lag of the subscription `s`, with its time series over the last minute.
pub(crate) async fn lag(client: &Client) -> SubscriptionLag {
    let request =
        ListLagRequest { contains: "t:s".into(), course_ms: 60_000, ..ListLagRequest::default() };
    let mut listed = console(client).list_lag(request).await.expect("listed").into_inner();
    listed.subscriptions.pop().unwrap_or_default()
}

async fn topics(client: &Client, order: TopicOrder, skip: u32) -> Vec<String> {
    let request = ListTopicActivityRequest {
        order: order.into(),
        skip,
        ..ListTopicActivityRequest::default()
    };
    let listed = console(client).list_topic_activity(request).await.expect("listed");
    listed.into_inner().topics.into_iter().map(|topic| topic.name).collect()
}

async fn publish_on_stream(client: &Client, segment: u32, messages: u32) {
    let open = OpenPublish { segment, ..opening() };
    client.open_producer(open).await.expect("opened").publish(messages, "x").await;
}

#[tokio::test]
async fn any_broker_reports_the_statistics_of_all_and_a_moved_segment_leaves_a_gap() {
    let pair =
        Pair::start(|config| config.unasked_interval = std::time::Duration::from_secs(86_400))
            .await;
    let client = subscribed(&pair.cluster, 16, SubscriptionType::Shared).await;
    // Calls would make the topic active, and the other's segments would be loaded again before the gap is seen.
    for segment in 0..16 {
        publish_on_stream(&client, segment, 10).await;
    }
    for client in [&client, &Client::of(&pair.other).await] {
        eventually("the time series has begun", async || {
            let now = lag(client).await.course.pop().and_then(|point| point.lag);
            now.is_some_and(|lag| lag.messages == 160 && lag.bytes > 0)
        })
        .await;
        assert_eq!(
            topics(client, TopicOrder::Unspecified, 0).await,
            ["public/default/both", TOPIC]
        );
        assert_eq!(topics(client, TopicOrder::Size, 0).await, [TOPIC, "public/default/both"]);
        assert_eq!(topics(client, TopicOrder::Backlog, 1).await, ["public/default/both"]);
    }
    eventually("what is published has a rate", async || {
        publish_on_stream(&client, 0, 1).await;
        topics(&client, TopicOrder::Rate, 0).await[0] == TOPIC
    })
    .await;
    pair.other.kill();
    pair.other_segments.abort();
    eventually("its segments are not known", async || {
        let lag = lag(&client).await;
        lag.segments_loaded < 16 && lag.course.iter().all(|point| point.lag.is_none())
    })
    .await;
}

#[tokio::test]
async fn lists_and_actions_are_only_those_of_the_caller_s_grants() {
    let cluster = Cluster::start_with(on).await;
    let admin = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    admin.topic("public/default/u", 1).await;
    eventually("all is listed", async || topics(&admin, TopicOrder::Size, 0).await.len() == 2)
        .await;
    for (user, grant, sees_topics, sees_lags, actions) in [
        ("all", "view public", 2, 1, "lookup list describe"),
        ("other", "manage public/default/u", 1, 0, ""),
        ("one", "consume public/default/t:s", 0, 1, "consume subscribe lookup describe"),
        ("writer", "publish public", 0, 0, "publish lookup"),
    ] {
        let client = cluster.showing(&cluster.user(user, &[grant]).await).await;
        let listed =
            console(&client).list_topic_activity(ListTopicActivityRequest::default()).await;
        let listed = listed.expect("listed").into_inner();
        assert_eq!(
            (listed.total, listed.sum.expect("reported").segments),
            (sees_topics, sees_topics),
            "{user}"
        );
        let by_age = ListLagRequest { order: LagOrder::Age.into(), ..ListLagRequest::default() };
        assert_eq!(
            console(&client).list_lag(by_age).await.expect("listed").into_inner().total,
            sees_lags
        );
        let offered =
            console(&client).list_actions(ListActionsRequest { scope: format!("{TOPIC}:s") }).await;
        assert_eq!(offered.expect("listed").into_inner().actions.join(" "), actions, "{user}");
    }
}

async fn memory(client: &Client) -> ListMemoryUsageResponse {
    let listed = console(client).list_memory_usage(ListMemoryUsageRequest::default()).await;
    listed.expect("listed").into_inner()
}

fn opening() -> OpenPublish {
    let (topic, route) = (TOPIC.into(), Route::Relay.into());
    OpenPublish { topic, route, stream_number: 1, ..OpenPublish::default() }
}

#[tokio::test]
async fn any_broker_reports_a_tenant_s_memory_on_another_until_it_is_freed() {
    let pair = Pair::start(|_| {}).await;
    let client = subscribed(&pair.cluster, 1, SubscriptionType::Shared).await;
    let other = Client::of(&pair.other).await;
    let lists_streams = async || {
        let rows = memory(&other).await.tenants.into_iter().filter(|row| row.tenant == "public");
        rows.flat_map(|row| row.parts).any(|part| part.kind == "streams")
    };
    let producer = client.open_producer(opening()).await.expect("opened");
    eventually("the stream is listed", async || lists_streams().await).await;
    drop(producer);
    eventually("it is no longer listed", async || !lists_streams().await).await;
    eventually("both brokers are listed", async || memory(&other).await.brokers.len() == 2).await;
}

#[tokio::test]
async fn a_tenant_s_memory_needs_a_grant_on_the_tenant_and_a_broker_s_on_the_cluster() {
    let cluster = Cluster::start_with(on).await;
    let admin = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    let _producer = admin.open_producer(opening()).await.expect("opened");
    eventually("the admin sees all", async || {
        let listed = memory(&admin).await;
        listed.brokers.len() == 1 && listed.tenants.iter().any(|row| row.tenant == "public")
    })
    .await;
    for (user, grant, sees) in [
        ("all", "view public", "public"),
        ("team", "admin public/default", ""),
        ("writer", "publish public", ""),
    ] {
        let listed = memory(&cluster.showing(&cluster.user(user, &[grant]).await).await).await;
        assert_eq!((listed.total, listed.brokers.len()), (listed.tenants.len() as u64, 0));
        assert_eq!(listed.tenants.into_iter().map(|row| row.tenant).collect::<String>(), sees);
    }
}

#[tokio::test]
async fn a_search_stops_at_its_budget_goes_on_without_a_gap_and_cuts_what_is_large() {
    let cluster = Cluster::start().await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    for first in (0..100).step_by(10) {
        let value = |n: u64| format!(r#"{{"rest":{},"fill":"{}"}}"#, n % 7, "x".repeat(1_000));
        send(&client, sending((first..first + 10).map(|n| message(n, value(n)))))
            .await
            .expect("stored");
    }
    let asked = SearchMessagesRequest {
        topic: TOPIC.into(),
        json_path: "$.rest".into(),
        json_value: Some("3".into()),
        shown_bytes_max: 9,
        ..SearchMessagesRequest::default()
    };
    for (budget_bytes, messages_max, expected_calls) in [(15_000, 0, 5), (0, 4, 4), (0, 0, 1)] {
        let (mut found, mut from, mut calls) = (Vec::new(), 0, 0);
        while from < 100 {
            let request = SearchMessagesRequest {
                from: offset(from),
                budget_bytes,
                messages_max,
                ..asked.clone()
            };
            let answer =
                console(&client).search_messages(request).await.expect("searched").into_inner();
            (from, calls) = (answer.go_on_offset, calls + 1);
            found.extend(answer.messages);
        }
        assert!(found.iter().map(|one| one.offset).eq((3..100).step_by(7)));
        assert!(
            found
                .iter()
                .all(|one| one.cut && one.value_bytes == 1_020 && one.value() == br#"{"rest":3"#)
        );
        assert_eq!(calls, expected_calls);
    }
    let wrong = SearchMessagesRequest { json_path: "$..a".into(), from: offset(0), ..asked };
    assert_eq!(refused(console(&client).search_messages(wrong).await), Reason::InvalidRequest);
}

#[tokio::test]
async fn a_preview_changes_nothing_and_tells_what_the_seek_then_does() {
    let cluster = Cluster::start().await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    send(&client, sending((0..10).map(|n| message("k", n)))).await.expect("stored");
    let id = ids(&receive_all(&client, 10).await);
    let accept = [0, 3, 7, 8].map(|n| id[n].clone()).into();
    done(&client, DoneRequest { accept, ..doing() }).await.expect("answered");
    let (topic, subscription) = (TOPIC.to_owned(), "s".to_owned());
    let request = PreviewSeekRequest {
        topic: topic.clone(),
        subscription: subscription.clone(),
        to: offset(5),
        segment: None,
    };
    let beyond = PreviewSeekRequest { to: offset(11), ..request.clone() };
    assert_eq!(refused(console(&client).preview_seek(beyond).await), Reason::InvalidRequest);
    for _ in 0..2 {
        let answered = console(&client)
            .preview_seek(request.clone())
            .await
            .expect("reported")
            .into_inner()
            .segments[0];
        assert_eq!(
            (
                answered.skipped_messages,
                answered.repeated_messages,
                answered.backlog_messages_after
            ),
            (3, 2, 5)
        );
    }
    client
        .subscriber()
        .seek(SeekRequest { topic, subscription, to: offset(5), segment: None })
        .await
        .expect("moved");
    assert!(receive_all(&client, 5).await.iter().map(|one| one.offset).eq(5..10));
}

#[tokio::test]
async fn the_page_needs_no_token_has_a_strict_policy_and_is_not_served_under_a_strange_name() {
    let cluster = Cluster::start_with(|config| {
        on(config);
        let issuer = "name=corp url=http://127.0.0.1:9/realm client_id=console token_origin=http://localhost:9/x";
        config.auth.issuers.push(IssuerConfig::parse(issuer, "geminga").expect("sound"));
    })
    .await;
    let get = async |path, headers| rest::call(&cluster, "GET", path, headers, b"").await;
    let (status, head, _) = get("/", &[][..]).await;
    assert!(status == 307 && head.contains("location: /console/"), "{head}");
    let (status, head, _) = get("/console/topics/a/b/c.js", &[]).await;
    assert!(
        status == 200 && head.contains("text/html") && head.contains("default-src 'none'"),
        "{head}"
    );
    assert!(head.contains("connect-src 'self' http://localhost:9 http://127.0.0.1:9;"), "{head}");
    let (_, _, config) = get("/console/config.json", &[]).await;
    assert!(config["mode"] == "on" && config["issuers"][0]["client_id"] == "console", "{config}");
    assert_eq!(get("/console/assets/../../Cargo.toml", &[]).await.0, 404);
    assert_eq!(
        get("/console/", &[("host", "rebound.example"), ("sec-fetch-site", "none")]).await.0,
        403
    );
    assert_eq!(get("/v1/console/topics", &[]).await.0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn held_dead_letters_are_no_backlog_in_the_lists_or_the_metrics() {
    let often = std::time::Duration::from_millis(20);
    let cluster = Cluster::start_with(|config| config.sample_interval = often).await;
    let client = subscribed(&cluster, 1, SubscriptionType::Shared).await;
    crate::replay::rejected(&client, 3).await;
    send(&client, sending([message("k", "marker")])).await.expect("stored");
    let metric = || cluster.metric("geminga_broker_subscription_backlog{");
    eventually("the marker is the only backlog", async || metric() == 1).await;
    eventually("also in the list of topics", async || {
        let listed =
            console(&client).list_topic_activity(ListTopicActivityRequest::default()).await;
        listed.expect("listed").into_inner().sum.is_some_and(|sum| sum.backlog_messages == 1)
    })
    .await;
    let names = async |topic: String| {
        let request = ListLagRequest { topic, ..ListLagRequest::default() };
        let listed = console(&client).list_lag(request).await.expect("listed").into_inner();
        Vec::from_iter(listed.subscriptions.into_iter().map(|row| row.name))
    };
    assert_eq!(names(String::new()).await, ["s"]);
    assert_eq!(names(format!("{TOPIC}~s~dlq")).await, ["replay"]);
    assert_eq!(lag(&client).await.dead_letters, Some(3));
}
