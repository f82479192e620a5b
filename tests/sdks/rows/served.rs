//! Typical use by applications, against a standalone.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use geminga_runtime::clock::{Clock, SystemClock};
use serde_json::{Value, json};

use crate::{
    harness::{Access, Standalone, eventually, eventually_ok, geminga},
    language::Language,
    sdk::{Message, Sdk, decode, encode, with},
};

const TOPIC: &str = "public/default/t";

/// A topic with the subscription `s`, and a producer.
struct Served {
    sdk: Sdk,
    producer: u64,
    server: Standalone,
}

fn of_s(fields: Value) -> Value {
    with(json!({"topic": TOPIC, "subscription": "s"}), fields)
}

impl Served {
    async fn start(language: Language, segments: u32, settings: Value) -> Self {
        let server = Standalone::start(&[]).await;
        let sdk = Sdk::at(language, &server.address).await;
        sdk.ask("create_topic", json!({"topic": TOPIC, "segments": segments})).ok().await;
        sdk.ask("create_subscription", with(of_s(settings), json!({"start": "earliest"})))
            .ok()
            .await;
        let producer = sdk.open("producer", json!({"topic": TOPIC})).await;
        Self { sdk, producer, server }
    }

    /// Stores the numbers from 0 on, with 20 keys.
    async fn publish(&self, count: u64) {
        let send =
            |n: u64| self.sdk.send_keyed(self.producer, (n % 20).to_string(), n.to_string()).ok();
        join_all((0..count).map(send)).await;
    }

    async fn consumer(&self, fields: Value) -> u64 {
        self.sdk.open("consumer", of_s(fields)).await
    }

    async fn backlog(&self) -> Value {
        self.sdk.ask("backlog", of_s(json!({}))).ok().await["messages"].take()
    }

    /// Two consumers receive and accept so many messages; for each message who had it, in the order of their coming.
    async fn work_off(&self, count: u64) -> Vec<(u64, Message)> {
        let consumers = [self.consumer(json!({})).await, self.consumer(json!({})).await];
        let next = |consumer: u64| async move { (consumer, self.sdk.receive(consumer).await) };
        let mut waiting: FuturesUnordered<_> = consumers.map(next).into_iter().collect();
        let (mut all, mut accepts) = (Vec::new(), Vec::new());
        for n in 0..count {
            // A batch each, so that both get some.
            self.sdk.send_keyed(self.producer, (n % 20).to_string(), n.to_string()).ok().await;
        }
        while (all.len() as u64) < count {
            let (consumer, message) = waiting.next().await.expect("two wait");
            accepts.push(self.sdk.accept(&message).ok());
            all.push((consumer, message));
            waiting.push(next(consumer));
        }
        join_all(accepts).await;
        assert_eq!(self.backlog().await, 0);
        assert!(consumers.iter().all(|one| all.iter().any(|(had, _)| had == one)), "both had work");
        all
    }
}

pub(super) async fn exclusive_keeps_order_and_refuses_a_second_consumer(language: Language) {
    let it = Served::start(language, 1, json!({"type": "exclusive"})).await;
    it.publish(500).await;
    let consumer = it.consumer(json!({"window_messages": 50})).await;
    assert_eq!(it.sdk.ask("consumer", of_s(json!({}))).reason().await, "CONSUMER_EXISTS");
    for n in 0..500 {
        let message = it.sdk.receive(consumer).await;
        assert_eq!((message.offset(), message.text()), (n, n.to_string()));
        if n == 399 {
            it.sdk.settle(&message, "accept_up_to", json!({})).ok().await;
        }
    }
    it.sdk.close(consumer).ok().await;
    let again = it.sdk.receive(it.consumer(json!({})).await).await;
    assert_eq!((again.offset(), again.number("attempt")), (400, 1), "closing costs no attempt");
}

pub(super) async fn an_exclusive_consumer_opens_right_after_its_predecessor_was_killed(
    language: Language,
) {
    let it = Served::start(language, 1, json!({"type": "exclusive"})).await;
    it.publish(1).await;
    let killed = Sdk::at(language, &it.server.address).await;
    killed.open("consumer", of_s(json!({}))).await;
    drop(killed);
    assert_eq!(it.sdk.receive(it.consumer(json!({})).await).await.offset(), 0);
}

pub(super) async fn failover_hands_over_what_was_not_accepted(language: Language) {
    let it = Served::start(language, 1, json!({"type": "failover"})).await;
    let both = [it.consumer(json!({"name": "a"})).await, it.consumer(json!({"name": "b"})).await];
    let mut waiting: FuturesUnordered<_> =
        both.map(async |one| (one, it.sdk.receive(one).await)).into_iter().collect();
    it.publish(3).await;
    let (active, first) = waiting.next().await.expect("two wait");
    it.sdk.accept(&first).ok().await;
    assert_eq!(it.sdk.receive(active).await.offset(), 1);
    it.sdk.close(active).ok().await;
    assert_eq!(waiting.next().await.expect("one waits").1.offset(), 1);
}

pub(super) async fn shared_gives_each_message_to_one_consumer(language: Language) {
    let it = Served::start(language, 4, json!({"type": "shared"})).await;
    let texts: BTreeSet<_> = it.work_off(200).await.iter().map(|(_, one)| one.text()).collect();
    assert_eq!(texts.len(), 200);
}

pub(super) async fn key_shared_keeps_each_key_with_one_consumer_in_order(language: Language) {
    let it = Served::start(language, 4, json!({"type": "key_shared"})).await;
    let mut last = BTreeMap::new();
    for (consumer, message) in it.work_off(200).await {
        let number: u64 = message.text().parse().expect("a number");
        let before = last.insert(message.bytes("key"), (consumer, number));
        assert_eq!(before.map(|(_, number)| number), number.checked_sub(20));
        // The second consumer has its keys once the new table is durable, which may be after their first messages.
        assert!(before.is_none_or(|(had, _)| had <= consumer), "a key went back to the first");
    }
}

pub(super) async fn failed_attempts_and_rejects_become_dead_letters(language: Language) {
    let it = Served::start(language, 1, json!({"type": "shared", "attempts_max": 2})).await;
    let consumer = it.consumer(json!({})).await;
    it.publish(1).await;
    for (attempt, verb) in [(1, "give_back"), (1, "release"), (2, "release")] {
        let message = it.sdk.receive(consumer).await;
        assert_eq!(message.number("attempt"), attempt);
        it.sdk.settle(&message, verb, json!({})).ok().await;
    }
    it.publish(1).await;
    it.sdk.settle(&it.sdk.receive(consumer).await, "reject", json!({"reason": "never"})).ok().await;
    eventually("both are copied", async || (it.backlog().await == 0).then_some(())).await;
    let letters =
        it.sdk.open("reader", json!({"topic": format!("{TOPIC}~s~dlq"), "from": "earliest"})).await;
    it.sdk.receive(letters).await;
    let headers = it.sdk.receive(letters).await.fields["headers"].take();
    assert!(
        headers.as_array().expect("a list").contains(&json!(["geminga-reason", encode("never")]))
    );
}

pub(super) async fn the_reason_of_the_last_release_is_in_the_dead_letter(language: Language) {
    let it = Served::start(language, 1, json!({"type": "shared", "attempts_max": 1})).await;
    it.publish(2).await;
    let pulled = it.sdk.ask("pull", of_s(json!({"messages_max": 1, "wait_ms": 30_000})));
    let release = json!({"index": 0, "verb": "release", "reason": "no such customer"});
    it.sdk.ask("settle", with(release, json!({"message": pulled.opened().await}))).ok().await;
    eventually("it is copied", async || (it.backlog().await == 1).then_some(())).await;
    // Too long, and the limit lies inside a character.
    let long = json!({"reason": format!("too long: x{}", "é".repeat(200))});
    it.sdk.settle(&it.sdk.receive(it.consumer(json!({})).await).await, "release", long).ok().await;
    let letters =
        it.sdk.open("reader", json!({"topic": format!("{TOPIC}~s~dlq"), "from": "earliest"})).await;
    for said in ["no such customer", "too long: xééé"] {
        let headers = it.sdk.receive(letters).await.fields["headers"].take();
        let headers = headers.as_array().expect("a list");
        let reason = headers.iter().find(|header| header[0] == "geminga-reason").expect("there");
        let reason = String::from_utf8(decode(reason[1].as_str().expect("base64"))).expect("text");
        assert!(reason.contains(said), "{reason}");
    }
}

pub(super) async fn a_changed_setting_is_logged_with_both_values_and_the_command(
    language: Language,
) {
    let it = Served::start(language, 1, json!({"type": "shared", "attempts_max": 3})).await;
    let changed = json!({"start": "earliest", "type": "shared", "attempts_max": 5});
    let consumer = it.consumer(changed).await;
    let command = format!("geminga sub update {TOPIC} s --attempts-max 5");
    for part in ["attempts_max is 3, requested 5", &command] {
        eventually(part, async || (it.sdk.logged(part) > 0).then_some(())).await;
    }
    it.publish(1).await;
    it.sdk.receive(consumer).await;
    let other_type = of_s(json!({"start": "earliest", "type": "failover"}));
    assert_eq!(it.sdk.ask("consumer", other_type).reason().await, "ALREADY_EXISTS");
}

pub(super) async fn a_delayed_message_is_not_early(language: Language) {
    let it = Served::start(language, 1, json!({"type": "shared"})).await;
    let (consumer, due) = (it.consumer(json!({})).await, SystemClock.now().0 + 2_000);
    for time in [due + 3_600_000, due] {
        it.sdk
            .ask("send", json!({"producer": it.producer, "value": "", "deliver_at_ms": time}))
            .ok()
            .await;
    }
    assert_eq!(it.sdk.receive(consumer).await.offset(), 1);
    assert!(SystemClock.now().0 >= due);
}

pub(super) async fn pulled_messages_are_settled_one_by_one(language: Language) {
    let it = Served::start(language, 1, json!({"type": "shared"})).await;
    let pull =
        |wait_ms: u64| it.sdk.ask("pull", of_s(json!({"messages_max": 1, "wait_ms": wait_ms})));
    assert_eq!(pull(0).ok().await["messages"], json!([]));
    it.publish(1).await;
    for (attempt, verbs) in [(1, ["extend", "release"]), (2, ["extend", "accept"])] {
        let pulled = pull(30_000);
        let (id, pulled) = (pulled.id(), pulled.ok().await);
        assert_eq!(
            (&pulled["messages"][0]["value"], &pulled["messages"][0]["attempt"]),
            (&json!(encode("0")), &json!(attempt))
        );
        for verb in verbs {
            let ms = (verb == "extend").then_some(60_000);
            it.sdk
                .ask("settle", json!({"message": id, "index": 0, "verb": verb, "ms": ms}))
                .ok()
                .await;
        }
    }
    assert_eq!(it.backlog().await, 0);
}

pub(super) async fn seek_and_readers_find_offsets_and_times(language: Language) {
    let it = Served::start(language, 1, json!({"type": "exclusive"})).await;
    it.publish(5).await;
    let stored = SystemClock.now().0;
    let time =
        eventually("time goes on", async || Some(SystemClock.now().0).filter(|now| *now > stored))
            .await;
    let latest = it.sdk.open("reader", json!({"topic": TOPIC, "from": "latest"})).await;
    it.publish(1).await;
    assert_eq!(it.sdk.receive(latest).await.offset(), 5);
    let places = [(json!({"time_ms": time}), 5), (json!({"offset": 3}), 3), (json!("earliest"), 0)];
    let consumer = it.consumer(json!({})).await;
    let mut next = 0;
    for (place, offset) in places {
        let reader = it.sdk.open("reader", json!({"topic": TOPIC, "from": place})).await;
        assert_eq!(it.sdk.receive(reader).await.offset(), offset);
        for _ in next..6 {
            it.sdk.accept(&it.sdk.receive(consumer).await).ok().await;
        }
        it.sdk.ask("seek", of_s(json!({"to": place}))).ok().await;
        let again = it.sdk.receive(consumer).await;
        assert_eq!(again.offset(), offset, "accepted before, and there again");
        it.sdk.accept(&again).ok().await;
        next = offset + 1;
    }
}

pub(super) async fn topics_are_administered_and_errors_have_reasons(language: Language) {
    let it = Served::start(language, 2, json!({})).await;
    let topics = async || {
        it.sdk.ask("list_topics", json!({"namespace": "public/default"})).ok().await["topics"]
            .take()
    };
    it.sdk.ask("create_topic", json!({"topic": "bare", "segments": 1})).ok().await;
    assert_eq!(topics().await, json!(["public/default/bare", TOPIC]));
    it.sdk.ask("delete_topic", json!({"topic": "bare"})).ok().await;
    assert_eq!(topics().await, json!([TOPIC]));
    for (op, fields, reason) in [
        ("create_topic", json!({"topic": TOPIC, "segments": 3}), "ALREADY_EXISTS"),
        ("producer", json!({"topic": "no such name"}), "INVALID_NAME"),
        ("producer", json!({"topic": "public/none/t"}), "NAMESPACE_NOT_FOUND"),
        ("reader", json!({"topic": "none", "from": "earliest"}), "TOPIC_NOT_FOUND"),
        ("consumer", of_s(json!({"subscription": "none"})), "SUBSCRIPTION_NOT_FOUND"),
        ("pull", of_s(json!({"subscription": "none"})), "SUBSCRIPTION_NOT_FOUND"),
    ] {
        let failure = it.sdk.ask(op, fields).failure().await;
        assert_eq!((failure.reason.as_deref(), &*failure.retry), (Some(reason), "never"), "{op}");
    }
    let waiting = it.sdk.ask_receive(it.consumer(json!({})).await);
    it.sdk.ask("delete_topic", json!({"topic": TOPIC})).ok().await;
    assert!(waiting.reason().await.ends_with("_NOT_FOUND"));
}

pub(super) async fn a_message_at_the_limit_goes_through_and_a_larger_one_is_refused(
    language: Language,
) {
    let it = Served::start(language, 1, json!({"type": "shared"})).await;
    // The value's own frame and that of its record have five bytes each.
    let largest = vec![7; (5 << 20) - 10];
    assert_eq!(
        it.sdk.send(it.producer, vec![7; largest.len() + 1]).reason().await,
        "MESSAGE_TOO_LARGE"
    );
    join_all([&largest[..], b"small", &largest].map(|value| it.sdk.send(it.producer, value).ok()))
        .await;
    let pulled = it.sdk.ask("pull", of_s(json!({"messages_max": 1, "wait_ms": 30_000}))).ok().await;
    assert!(pulled["messages"][0]["value"] == encode(&largest));
    let consumer = it.consumer(json!({"window_messages": 10, "window_bytes": 65_536})).await;
    assert_eq!(it.sdk.receive(consumer).await.text(), "small");
    assert!(it.sdk.receive(consumer).await.bytes("value") == largest);
}

pub(super) async fn rust_reads_what_it_writes_and_the_reverse(language: Language) {
    let it = Served::start(language, 1, json!({})).await;
    let rust = Sdk::at(Language::Rust, &it.server.address).await;
    let headers = [("a", &b"1"[..]), ("a", b"\xff\x00"), ("b", b"")]
        .map(|(name, value)| (name, encode(value)));
    let long = encode("long ".repeat(30_000));
    let messages = [
        json!({"key": null, "value": null, "headers": [], "event_time_ms": null}),
        json!({"key": "", "value": "", "headers": [], "event_time_ms": 0}),
        json!({"key": encode("ü\0"), "value": long, "headers": headers, "event_time_ms": 1u64 << 50}),
    ];
    for (name, writer, reader) in [("there", &it.sdk, &rust), ("back", &rust, &it.sdk)] {
        let latest =
            json!({"topic": TOPIC, "subscription": name, "from": "latest", "start": "latest"});
        let sources =
            [reader.open("reader", latest.clone()).await, reader.open("consumer", latest).await];
        for compression in [None, Some("lz4"), Some("zstd")] {
            let producer =
                writer.open("producer", json!({"topic": TOPIC, "compression": compression})).await;
            for message in &messages {
                writer.ask("send", with(json!({"producer": producer}), message.clone())).ok().await;
                for source in sources {
                    let mut read = reader.receive(source).await.fields;
                    // Only headers of one name have an order.
                    read["headers"]
                        .as_array_mut()
                        .expect("a list")
                        .sort_by_key(|header| header[0].to_string());
                    for (field, expected) in message.as_object().expect("an object") {
                        assert!(read[field] == *expected, "{field} with {compression:?}");
                    }
                }
            }
        }
    }
}

pub(super) async fn tls_tokens_and_certificates_admit_authorized_clients(language: Language) {
    let (files, foreign) = (Access::new(), Access::new());
    let issued = geminga().args(["tls", "issue", &files.path(""), "--client", "app"]).output();
    assert!(issued.expect("it runs").status.success());
    let [cert, key, ca, token] =
        ["broker.crt", "broker.key", "ca.crt", "token"].map(|name| files.path(name));
    let tls = ["--tls-cert-file", &cert, "--tls-key-file", &key, "--tls-client-ca-file", &ca];
    let auth = ["--auth", "on", "--auth-admin-token-file", &token, "--auth-admins", "cert:app"];
    let server = Standalone::start(&[tls, auth].concat()).await;
    let servers = format!("https://{}", server.address.replace("127.0.0.1", "localhost"));
    let connect = async |fields| {
        let usual = json!({"servers": servers, "ca_file": ca, "open_timeout_ms": 10_000});
        Sdk::connect(language, with(usual, fields)).await
    };
    let text = std::fs::read_to_string(&token).expect("the server has made it");
    let certificate = json!({"cert_file": files.path("client-app.crt"), "key_file": files.path("client-app.key")});
    for fields in [json!({"token": text.trim()}), json!({"token_file": token}), certificate] {
        let sdk = connect(fields).await;
        let producer = sdk.open("producer", json!({"topic": TOPIC})).await;
        let consumer =
            sdk.open("consumer", of_s(json!({"start": "earliest", "type": "shared"}))).await;
        sdk.send(producer, "secret").ok().await;
        let message = sdk.receive(consumer).await;
        assert_eq!(message.text(), "secret");
        sdk.accept(&message).ok().await;
        sdk.close(consumer).ok().await;
    }
    let open = || json!({"topic": TOPIC});
    for fields in [json!({}), json!({"token": "wrong-canary"})] {
        let failure = connect(fields).await.ask("producer", open()).failure().await;
        assert_eq!(failure.reason.as_deref(), Some("UNAUTHENTICATED"));
        assert!(!failure.text.contains("canary"));
    }
    let doubting = connect(json!({"token_file": token, "ca_file": foreign.path("ca.crt")})).await;
    doubting.ask("producer", open()).failure().await;
}

pub(super) async fn a_lease_is_extended_for_work_and_not_for_a_handler_that_hangs(
    language: Language,
) {
    let it = Served::start(language, 1, json!({"type": "shared", "lease_ms": 3_000})).await;
    let consumer = it.consumer(json!({"processing_time_max_ms": 7_000})).await;
    let began = tokio::time::Instant::now();
    it.publish(1).await;
    let (hangs, again) = (it.sdk.receive(consumer).await, it.sdk.receive(consumer).await);
    assert!(began.elapsed().as_millis() >= 6_000, "its lease was not extended");
    assert_eq!((again.offset(), again.number("attempt")), (0, 2));
    assert_eq!(it.sdk.accept(&hangs).failure().await.kind, "not_held");
    it.sdk.accept(&again).ok().await;
}

pub(super) async fn closing_leaves_no_task_and_no_connection(language: Language) {
    let it = Served::start(language, 4, json!({"type": "shared"})).await;
    let round = async || {
        let producer = it.sdk.open("producer", json!({"topic": TOPIC})).await;
        let reader = it.sdk.open("reader", json!({"topic": TOPIC, "from": "latest"})).await;
        let consumer = it.consumer(json!({})).await;
        it.sdk.send(producer, "a").ok().await;
        it.sdk.accept(&it.sdk.receive(consumer).await).ok().await;
        let waiting = it.sdk.ask_receive(consumer);
        join_all([producer, reader, consumer].map(|one| it.sdk.close(one).ok())).await;
        assert_eq!(waiting.failure().await.kind, "closed");
    };
    round().await;
    let before = it.sdk.usage().await;
    for _ in 0..20 {
        round().await;
    }
    it.sdk.ask("disconnect", json!({})).ok().await;
    eventually_ok(async || {
        let now = it.sdk.usage().await;
        let is_less = now.tasks < before.tasks.max(1) && now.descriptors < before.descriptors;
        is_less.then_some(()).ok_or(format!("{now:?} after the end, {before:?} before"))
    })
    .await;
}
