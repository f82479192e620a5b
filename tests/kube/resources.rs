//! An operator process manages tenants, namespaces, topics, subscriptions and schemas on a standalone outside Kubernetes.

use geminga_client::{Admin, Client, topic_name};
use geminga_proto::{names::NamespaceName, v1::Policies};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::{
    apiserver::{Kubernetes, condition},
    harness::{Process, eventually, free_port, geminga},
};

/// An API server, a standalone, an operator, and a connection `out` to the standalone.
pub(crate) struct World {
    pub(crate) kubernetes: Kubernetes,
    pub(crate) admin: Admin,
    health: u16,
    /// The ports of the standalone, for clients and for metrics.
    ports: [u16; 2],
    standalone: Option<Process>,
    _operator: Process,
    client: Client,
}

impl World {
    pub(crate) async fn start() -> Self {
        Self::with_resync(300).await
    }

    async fn with_resync(resync_ms: u64) -> Self {
        let kubernetes = Kubernetes::start().await;
        let (ports, health) = ([free_port(), free_port()], free_port());
        let standalone = standalone(&kubernetes, ports);
        let [port, _] = ports;
        let server = format!("http://127.0.0.1:{port}");
        let client = Client::builder().server(&server).build().await.expect("a client");
        let operator = kubernetes.operator_with("operator-0", health, resync_ms);
        let spec = json!({"servers": [server]});
        kubernetes.apply("GemingaConnection", "out", spec).await.expect("sound");
        let out = kubernetes.settles("GemingaConnection", "out", "True", "AsSpecified").await;
        assert!(out["status"]["clusterId"].is_string(), "{out}");
        Self {
            kubernetes,
            admin: client.admin(),
            health,
            ports,
            standalone: Some(standalone),
            _operator: operator,
            client,
        }
    }

    fn start_standalone_again(&mut self) {
        self.standalone = Some(standalone(&self.kubernetes, self.ports));
    }

    async fn topic(&self, name: &str, change: Value) -> Value {
        let mut spec = json!({"clusterRef": {"kind": "GemingaConnection", "name": "out"}});
        for (key, value) in change.as_object().into_iter().flatten() {
            spec[key] = value.clone();
        }
        self.kubernetes.apply("Topic", name, spec).await.expect("sound")
    }

    pub(crate) async fn delete(&self, kind: &str, name: &str) {
        let objects = self.kubernetes.ours(kind);
        objects.delete(name, &DeleteParams::default()).await.expect("it is there");
        eventually(&format!("{kind} {name} goes"), async || {
            self.kubernetes.get(kind, name).await.is_none().then_some(())
        })
        .await;
    }

    async fn segments(&self, topic: &str) -> Option<usize> {
        let found = self.admin.topic(&topic_name(topic).expect("a name")).await.ok()?;
        Some(found.layout.expect("a layout").segments.len())
    }

    async fn own(&self, topic: &str) -> Policies {
        let scope = topic_name(topic).expect("a name").to_string();
        self.admin.policies(&scope).await.expect("it answers").own.unwrap_or_default()
    }
}

fn standalone(kubernetes: &Kubernetes, [port, metrics]: [u16; 2]) -> Process {
    let mut command = geminga();
    command
        .args([
            "standalone",
            "--kafka-listen=off",
            "--pulsar-listen=off",
            "--amqp-listen=off",
            "--rocketmq-listen=off",
        ])
        .args(["--bookies", "3", "--data-dir"])
        .arg(kubernetes.directory().join("data"))
        .arg(format!("--listen=127.0.0.1:{port}"))
        .arg(format!("--health-listen=127.0.0.1:{metrics}"));
    Process::start("standalone", command, kubernetes.directory())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_objects_of_a_silent_server_keep_nobody_waiting_and_go_on_when_it_is_back() {
    const TOPICS: usize = 40;
    // Objects that are due wait in no order: if they come due faster than a busy machine works, some never get a turn.
    let mut world = World::with_resync(5_000).await;
    world.topic("before", json!({})).await;
    world.kubernetes.settles("Topic", "before", "True", "AsSpecified").await;
    // The server accepts connections and answers nothing, so each call takes its whole timeout.
    let standalone = world.standalone.as_mut().expect("it runs");
    standalone.signal(rustix::process::Signal::STOP);
    for n in 0..TOPICS {
        world.topic(&format!("t{n}"), json!({})).await;
    }
    for n in 0..TOPICS {
        let kubernetes = &world.kubernetes;
        kubernetes.settles("Topic", &format!("t{n}"), "Unknown", "ServerUnreachable").await;
    }
    // If each turn waited for an answer, there would be a failed call for each.
    eventually("turns learn of the silence without a call of their own", async || {
        let page = metrics(world.health).await;
        let count = |series: &str| -> Option<usize> {
            page.lines().find_map(|line| line.strip_prefix(series))?.trim().parse().ok()
        };
        let turns = count("geminga_operator_reconciles_total{kind=\"Topic\",outcome=\"unknown\"}")?;
        let calls = count("geminga_operator_server_calls_failed_total{reason=\"UNREACHABLE\"}")?;
        (turns >= calls + TOPICS).then_some(())
    })
    .await;

    world.standalone.take().expect("it runs").kill();
    world.start_standalone_again();
    for n in 0..TOPICS {
        world.kubernetes.settles("Topic", &format!("t{n}"), "True", "AsSpecified").await;
    }
    let counted = async |topics: usize| {
        let ready =
            format!("geminga_operator_objects{{kind=\"Topic\",state=\"ready\"}} {topics}\n");
        eventually(&format!("{topics} are counted"), async || {
            metrics(world.health).await.contains(&ready).then_some(())
        })
        .await;
    };
    counted(TOPICS + 1).await;
    world.delete("Topic", "before").await;
    counted(TOPICS).await;
    let page = metrics(world.health).await;
    assert!(page.contains("geminga_operator_api_requests_total{code=\"200\"}"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_made_kept_adopted_and_left_behind_as_their_objects_say() {
    let world = World::start().await;
    let kubernetes = &world.kubernetes;

    // A topic is created with its policies.
    world
        .topic(
            "orders",
            json!({"segments": 3, "strictPublish": false, "policies": {"retentionMs": 60_000, "retentionBytes": 7, "deduplication": true, "schemaValidation": "Id"}}),
        )
        .await;
    let object = kubernetes.settles("Topic", "orders", "True", "AsSpecified").await;
    assert_eq!(object["status"]["serverName"], "public/default/orders");
    assert_eq!(object["metadata"]["finalizers"], Value::Null, "Retain needs none");
    assert_eq!(world.segments("orders").await, Some(3));
    eventually("policies are set", async || {
        (world.own("orders").await.retention_ms == Some(60_000)).then_some(())
    })
    .await;

    let own = world.own("orders").await;
    assert_eq!((own.deduplication, own.schema_validation), (Some(1), Some(1)));

    // A policy that is removed from the spec waits to be unset; one that another client set is left alone.
    let name = topic_name("orders").expect("a name");
    assert!(!world.admin.topic(&name).await.expect("it exists").strict_publish);
    let foreign = Policies { ttl_ms: Some(9), ..Policies::default() };
    world.admin.set_policies(&name.to_string(), foreign, Vec::new()).await.expect("set");
    let spec = json!({"segments": 3, "strictPublish": true, "policies": {"retentionMs": 60_000}});
    world.topic("orders", spec).await;
    let removed = eventually("retention_bytes waits", async || {
        kubernetes.get("Topic", "orders").await?["status"]["removedPolicies"].as_object().cloned()
    })
    .await;
    let names = Vec::from_iter(removed.keys());
    assert_eq!(names, ["deduplication", "retention_bytes", "schema_validation"]);
    let own = world.own("orders").await;
    assert_eq!((own.retention_bytes, own.ttl_ms), (Some(7), Some(9)));
    assert!(world.admin.topic(&name).await.expect("it exists").strict_publish);

    // The timer corrects drift: a changed policy, and a deleted topic.
    let drift = Policies { retention_ms: Some(1), ..Policies::default() };
    world.admin.set_policies(&name.to_string(), drift, Vec::new()).await.expect("set");
    eventually("the policy comes back", async || {
        (world.own("orders").await.retention_ms == Some(60_000)).then_some(())
    })
    .await;
    world.admin.delete_topic(&name).await.expect("deleted");
    eventually("the topic comes back", async || world.segments("orders").await).await;

    // Only the user writes the spec.
    let object = kubernetes.get("Topic", "orders").await.expect("there");
    let managers = object["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    for manager in managers.iter().filter(|m| m["manager"] != "user") {
        assert!(manager["fieldsV1"]["f:spec"].is_null(), "{manager}");
    }

    // An existing topic is adopted, unless it contradicts the spec.
    world.admin.create_topic(&topic_name("old").expect("a name"), 5).await.expect("created");
    world.topic("old", json!({})).await;
    kubernetes.settles("Topic", "old", "True", "AsSpecified").await;
    assert_eq!(world.segments("old").await, Some(5));
    world.admin.create_topic(&topic_name("other").expect("a name"), 5).await.expect("created");
    world.topic("clash", json!({"name": "other", "partitioner": "Pulsar"})).await;
    let clash = kubernetes.settles("Topic", "clash", "False", "Conflict").await;
    assert_eq!(condition(&clash, "Stalled")["status"], "True");

    // A topic that waits for its namespace is created once that exists.
    world.topic("logs", json!({"namespace": "acme/prod"})).await;
    kubernetes.settles("Topic", "logs", "False", "ParentNotFound").await;
    let reference = json!({"kind": "GemingaConnection", "name": "out"});
    let space = json!({"clusterRef": reference, "tenant": "acme", "name": "prod"});
    kubernetes.apply("TopicNamespace", "prod", space).await.expect("sound");
    kubernetes.apply("Tenant", "acme", json!({"clusterRef": reference})).await.expect("sound");
    kubernetes.settles("Topic", "logs", "True", "AsSpecified").await;

    // A subscription is created, and its retry policy follows the spec.
    let sub = |attempts: u32| {
        json!({
            "clusterRef": reference, "topic": "public/default/orders", "type": "Shared",
            "start": "Earliest", "attemptsMax": attempts,
        })
    };
    kubernetes.apply("Subscription", "jobs", sub(5)).await.expect("sound");
    kubernetes.settles("Subscription", "jobs", "True", "AsSpecified").await;
    kubernetes.apply("Subscription", "jobs", sub(7)).await.expect("sound");
    let jobs = geminga_client::SubscriptionName::parse("jobs").expect("a name");
    eventually("the retry policy follows", async || {
        let found = world.admin.subscription(&name, &jobs).await.ok()?;
        (found.settings?.retry?.attempts_max == 7).then_some(())
    })
    .await;

    // So do its queue settings. A filter that the server refuses is reported with its position, and changes nothing.
    let filtered = |filter: &str| {
        let mut spec = sub(7);
        (spec["filter"], spec["priorityMax"]) = (json!(filter), json!(9));
        spec
    };
    let queue = async || world.admin.subscription(&name, &jobs).await.expect("it exists").queue;
    kubernetes.apply("Subscription", "jobs", filtered("subject = 'paid'")).await.expect("sound");
    let in_force = eventually("the filter follows", async || queue().await).await;
    assert_eq!((in_force.filter.as_str(), in_force.priority_max), ("subject = 'paid'", 9));
    kubernetes.apply("Subscription", "jobs", filtered("subject = = 1")).await.expect("sound");
    eventually("the syntax error is reported", async || {
        let object = kubernetes.get("Subscription", "jobs").await?;
        let ready = condition(&object, "Ready");
        (ready["status"] == "False" && ready["message"].as_str()?.contains("11")).then_some(())
    })
    .await;
    assert_eq!(queue().await, Some(in_force));
    kubernetes.apply("Subscription", "jobs", sub(7)).await.expect("sound");
    eventually("the filter is removed", async || queue().await.is_none().then_some(())).await;

    // Deleting the object keeps the data, unless its deletion policy says otherwise.
    world.delete("Topic", "old").await;
    assert_eq!(world.segments("old").await, Some(5), "Retain");
    world.topic("gone", json!({"deletionPolicy": "Delete"})).await;
    kubernetes.settles("Topic", "gone", "True", "AsSpecified").await;
    assert_eq!(world.segments("gone").await, Some(1));
    world.delete("Topic", "gone").await;
    assert_eq!(world.segments("gone").await, None, "Delete");

    // Metrics and health.
    let page = metrics(world.health).await;
    assert!(page.contains("geminga_operator_leader 1\n"), "{page}");
    assert!(
        page.contains("geminga_operator_reconciles_total{kind=\"Topic\",outcome=\"ready\"}"),
        "{page}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_kafkas_partitioner_grows_with_its_spec_and_says_when_others_grew_it() {
    let world = World::start().await;
    let settles = async |segments: u32, reason: &str| {
        world.topic("orders", json!({"partitioner": "Kafka", "segments": segments})).await;
        world.kubernetes.settles("Topic", "orders", "True", reason).await
    };
    settles(2, "AsSpecified").await;
    settles(3, "AsSpecified").await;
    assert_eq!(world.segments("orders").await, Some(3));

    world.admin.grow_topic(&topic_name("orders").expect("a name"), 5).await.expect("grown");
    let stalled = condition(&settles(3, "SegmentsNeverShrink").await, "Stalled");
    assert_eq!(stalled["status"], "True");
    assert!(stalled["message"].to_string().contains("set spec.segments to 5"), "{stalled}");
    settles(5, "AsSpecified").await;
    let page = metrics(world.health).await;
    assert!(!page.contains("INVALID_ARGUMENT"), "no call was made to be refused: {page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_ranges_is_split_to_the_segments_of_its_spec() {
    let world = World::start().await;
    for (segments, unordered) in [(1, false), (3, false), (4, true)] {
        world.topic("orders", json!({"segments": segments, "unordered": unordered})).await;
        world.kubernetes.settles("Topic", "orders", "True", "AsSpecified").await;
        assert_eq!(world.segments("orders").await, Some(segments));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schema_adds_versions_stalls_on_an_incompatible_change_and_deletes_nothing() {
    let world = World::start().await;
    let kubernetes = &world.kubernetes;
    let cluster = json!({"kind": "GemingaConnection", "name": "out"});
    let order = async |more: Option<Value>, compatibility: &str, ready: &str, reason: &str| {
        let fields: Vec<Value> =
            [json!({"name": "to", "type": "Address"})].into_iter().chain(more).collect();
        let text = json!({"type": "record", "name": "Order", "fields": fields}).to_string();
        let spec = json!({
            "clusterRef": cluster, "text": text, "compatibility": compatibility,
            "references": [{"name": "Address", "subject": "address"}],
        });
        kubernetes.apply("Schema", "orders-value", spec).await.expect("sound");
        kubernetes.settles("Schema", "orders-value", ready, reason).await
    };
    order(None, "Backward", "False", "ParentNotFound").await;
    let text = json!({"type": "record", "name": "Address", "fields": []}).to_string();
    let address = json!({"clusterRef": cluster, "text": text});
    kubernetes.apply("Schema", "address", address).await.expect("sound");
    let first = order(None, "Backward", "True", "AsSpecified").await;
    assert_eq!((&first["status"]["version"], &first["status"]["id"]), (&json!(1), &json!(2)));

    let total = || Some(json!({"name": "total", "type": "long"}));
    let stalled = condition(&order(total(), "Backward", "False", "Incompatible").await, "Stalled");
    assert!(
        stalled["status"] == "True" && stalled["message"].to_string().contains("total"),
        "{stalled}"
    );
    // Settings under which the version is refused too do not stay.
    order(total(), "Full", "False", "Incompatible").await;
    let registry = world.client.schemas(&NamespaceName::parse("public/default").expect("a name"));
    eventually("the settings are as before", async || {
        let own = registry.settings("orders-value").await.ok()?.own?;
        (own.compatibility() == geminga_proto::v1::Compatibility::Backward).then_some(())
    })
    .await;
    assert_eq!(order(total(), "Forward", "True", "AsSpecified").await["status"]["version"], 2);

    let broken = json!({"clusterRef": cluster, "text": "{"});
    kubernetes.apply("Schema", "broken", broken).await.expect("the API server does not parse it");
    kubernetes.settles("Schema", "broken", "False", "InvalidSpec").await;

    world.delete("Schema", "orders-value").await;
    assert_eq!(registry.versions("orders-value", false).await.expect("they stay").len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_and_dry_run_touch_nothing_and_deletion_works_without_the_server() {
    let mut world = World::start().await;
    let kubernetes = &world.kubernetes;
    let spec = json!({
        "clusterRef": {"kind": "GemingaConnection", "name": "out"},
        "segments": 2, "deletionPolicy": "Delete",
    });

    let annotations = json!({"geminga.io/dry-run": "true"});
    kubernetes.apply_with("Topic", "dry", spec.clone(), annotations).await.expect("sound");
    let dry = kubernetes.settles("Topic", "dry", "Unknown", "DryRun").await;
    assert_eq!(dry["status"]["plan"], json!(["add finalizer", "create topic public/default/dry"]));
    assert_eq!(world.segments("dry").await, None);
    assert_eq!(dry["metadata"]["finalizers"], Value::Null);

    let annotations = json!({"geminga.io/paused": "true"});
    kubernetes.apply_with("Topic", "paused", spec.clone(), annotations).await.expect("sound");
    kubernetes.settles("Topic", "paused", "Unknown", "Paused").await;
    assert_eq!(world.segments("paused").await, None);
    kubernetes.apply("Topic", "paused", spec.clone()).await.expect("sound");
    kubernetes.settles("Topic", "paused", "True", "AsSpecified").await;
    assert_eq!(world.segments("paused").await, Some(2), "it goes on where it was left");

    // After the server and the connection are gone the object can still be deleted.
    world.standalone.take().expect("it runs").kill();
    kubernetes.settles("Topic", "paused", "Unknown", "ServerUnreachable").await;
    let topics = kubernetes.ours("Topic");
    topics.delete("paused", &DeleteParams::default()).await.expect("it is there");
    let waiting = eventually("it waits for the server", async || {
        let object = kubernetes.get("Topic", "paused").await?;
        (condition(&object, "Ready")["reason"] == "ServerUnreachable"
            && object["metadata"]["deletionTimestamp"].is_string())
        .then_some(object)
    })
    .await;
    assert_eq!(waiting["metadata"]["finalizers"], json!(["geminga.io/server-object"]));
    world.delete("GemingaConnection", "out").await;
    eventually("it is let go", async || {
        kubernetes.get("Topic", "paused").await.is_none().then_some(())
    })
    .await;
}

async fn metrics(port: u16) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
    stream
        .write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
        .await
        .expect("sent");
    let mut page = String::new();
    stream.read_to_string(&mut page).await.expect("text");
    page
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_gets_its_kafka_configuration_back_and_keeps_what_others_set() {
    let world = World::start().await;
    let configure = async |set: &[(&str, &str)]| {
        let request = geminga_proto::admin::v1::ConfigureKafkaTopicRequest {
            name: "public/default/table".into(),
            set: set.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..Default::default()
        };
        world.admin.configure_kafka_topic(request).await.expect("valid").configs
    };
    let settles = async |config: Value, ready: &str, reason: &str| {
        world.topic("table", json!({"partitioner": "Kafka", "kafkaConfig": config})).await;
        world.kubernetes.settles("Topic", "table", ready, reason).await["status"].to_string()
    };
    let config = json!({"cleanup.policy": "compact, delete", "retention.ms": 90_000_000});
    settles(config, "True", "AsSpecified").await;
    assert_eq!(world.own("table").await.retention_ms, Some(90_000_000));
    configure(&[("cleanup.policy", "delete"), ("segment.ms", "5000")]).await;
    eventually("drift is corrected", async || {
        (configure(&[]).await["cleanup.policy"] == "compact,delete").then_some(())
    })
    .await;
    let refused = settles(json!({"cleanup.policy": "shred"}), "False", "ServerRefused").await;
    assert!(refused.contains("a list of delete and compact"), "{refused}");
    let waits = settles(json!({}), "True", "AsSpecified").await;
    assert!(
        waits.contains("waiting to un-set kafka:cleanup.policy, kafka:retention.ms"),
        "{waits}"
    );
    let configs = configure(&[]).await;
    assert_eq!([&configs["cleanup.policy"], &configs["segment.ms"]], ["compact,delete", "5000"]);
}

/// No object is due by the timer while the test runs, so each step shows that an event has made it due.
const NO_RESYNC_MS: u64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_has_one_owner_across_connections_and_is_handed_over_with_its_messages() {
    let world = World::with_resync(NO_RESYNC_MS).await;
    let (kubernetes, name) = (&world.kubernetes, topic_name("orders").expect("a name"));
    let first =
        json!({"name": "orders", "deletionPolicy": "Delete", "policies": {"retentionMs": 60_000}});
    world.topic("old", first).await;
    kubernetes.settles("Topic", "old", "True", "AsSpecified").await;
    let id = world.admin.topic(&name).await.expect("it exists").id;

    let servers = json!({"servers": [format!("http://localhost:{}", world.ports[0])]});
    kubernetes.apply("GemingaConnection", "other", servers).await.expect("sound");
    let other = json!({"kind": "GemingaConnection", "name": "other"});
    let second = json!({"clusterRef": other, "name": "orders", "policies": {"retentionMs": 2_000}});
    world.topic("new", second).await;
    let loser = kubernetes.settles("Topic", "new", "False", "Conflict").await;
    assert!(condition(&loser, "Stalled")["message"].to_string().contains("/old owns"), "{loser}");
    assert_eq!(world.own("orders").await.retention_ms, Some(60_000));
    eventually("the metrics name it", async || {
        let page = metrics(world.health).await;
        let mut stalled = page.lines().filter(|line| line.starts_with("geminga_operator_stalled{"));
        stalled.any(|line| line.ends_with("name=\"new\"} 1")).then_some(())
    })
    .await;

    world.delete("Topic", "old").await;
    kubernetes.settles("Topic", "new", "True", "AsSpecified").await;
    assert_eq!(world.admin.topic(&name).await.expect("it exists").id, id, "the same topic");
    assert_eq!(world.own("orders").await.retention_ms, Some(2_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_objects_that_are_applied_together_one_owns_the_resource() {
    let world = World::with_resync(NO_RESYNC_MS).await;
    let cluster = json!({"kind": "GemingaConnection", "name": "out"});
    let schema = json!({"clusterRef": cluster, "subject": "same", "text": "\"string\""});
    let queue = json!({"clusterRef": cluster, "name": "same"});
    for (kind, spec) in [("Schema", schema), ("AmqpQueue", queue)] {
        let names = ["a", "b", "c", "d"];
        let modes = ["None", "Backward", "Forward", "Full"];
        let applied = names.into_iter().zip(modes).map(|(name, mode)| {
            let mut spec = spec.clone();
            if kind == "Schema" {
                spec["compatibility"] = json!(mode);
            }
            world.kubernetes.apply(kind, name, spec)
        });
        futures::future::try_join_all(applied).await.expect("sound");
        eventually("one is ready, and the others are conflicts", async || {
            let mut reasons = Vec::new();
            for name in names {
                let object = world.kubernetes.get(kind, name).await?;
                reasons.push(condition(&object, "Ready")["reason"].as_str()?.to_owned());
            }
            reasons.sort();
            (reasons == ["AsSpecified", "Conflict", "Conflict", "Conflict"]).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn schemas_of_one_subject_each_add_their_version() {
    let world = World::with_resync(NO_RESYNC_MS).await;
    let cluster = json!({"kind": "GemingaConnection", "name": "out"});
    for (version, kind) in [(1, "int"), (2, "long")] {
        let spec = json!({
            "clusterRef": cluster, "subject": "same", "text": json!(kind).to_string(),
            "compatibility": "Backward",
        });
        world.kubernetes.apply("Schema", kind, spec).await.expect("sound");
        let object = world.kubernetes.settles("Schema", kind, "True", "AsSpecified").await;
        assert_eq!(object["status"]["version"], version);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_outlives_a_rename_that_prunes_first_and_its_tenant_is_deleted_with_it() {
    let world = World::with_resync(NO_RESYNC_MS).await;
    let (kubernetes, name) = (&world.kubernetes, topic_name("acme/shop/orders").expect("a name"));
    let declare = async |kind: &str, name: &str, mut spec: Value| {
        spec["clusterRef"] = json!({"kind": "GemingaConnection", "name": "out"});
        spec["deletionPolicy"] = json!("Delete");
        kubernetes.apply(kind, name, spec).await.expect("sound");
        kubernetes.settles(kind, name, "True", "AsSpecified").await;
    };
    let prune = async |kind: &str, name: &str| {
        kubernetes.ours(kind).delete(name, &DeleteParams::default()).await.expect("it is there");
    };
    let is_gone = async |kind: &str, name: &str| {
        eventually(name, async || kubernetes.get(kind, name).await.is_none().then_some(())).await;
    };
    let orders = json!({"namespace": "acme/shop", "name": "orders"});
    declare("Tenant", "acme", json!({})).await;
    declare("TopicNamespace", "shop", json!({"tenant": "acme"})).await;
    declare("Topic", "old", orders.clone()).await;
    let id = world.admin.topic(&name).await.expect("it exists").id;

    prune("Topic", "old").await;
    kubernetes.settles("Topic", "old", "False", "Deleting").await;
    declare("Topic", "new", orders).await;
    is_gone("Topic", "old").await;
    assert_eq!(world.admin.topic(&name).await.expect("it exists").id, id, "the same topic");

    for (kind, name) in [("Tenant", "acme"), ("TopicNamespace", "shop"), ("Topic", "new")] {
        prune(kind, name).await;
    }
    is_gone("Tenant", "acme").await;
    world.admin.tenant(name.namespace().tenant()).await.expect_err("it is deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletion_of_a_topic_waits_until_no_object_declares_a_subscription_of_it() {
    let world = World::with_resync(NO_RESYNC_MS).await;
    let kubernetes = &world.kubernetes;
    world.topic("orders", json!({"deletionPolicy": "Delete"})).await;
    kubernetes.settles("Topic", "orders", "True", "AsSpecified").await;
    let cluster = json!({"kind": "GemingaConnection", "name": "out"});
    let jobs = json!({"clusterRef": cluster, "topic": "public/default/orders"});
    kubernetes.apply("Subscription", "jobs", jobs).await.expect("sound");

    kubernetes.ours("Topic").delete("orders", &DeleteParams::default()).await.expect("it is there");
    let waiting = kubernetes.settles("Topic", "orders", "False", "Deleting").await;
    assert!(condition(&waiting, "Ready")["message"].to_string().contains("/jobs"), "{waiting}");
    assert_eq!(world.segments("orders").await, Some(1));

    world.delete("Subscription", "jobs").await;
    eventually("it goes", async || kubernetes.get("Topic", "orders").await.is_none().then_some(()))
        .await;
    assert_eq!(world.segments("orders").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_configuration_is_refused_is_not_created() {
    let world = World::with_resync(NO_RESYNC_MS).await;
    let config = json!({"cleanup.policy": "compact", "min.compaction.lag": 60_000});
    world.topic("accounts", json!({"kafkaConfig": config})).await;
    let refused = world.kubernetes.settles("Topic", "accounts", "False", "ServerRefused").await;
    assert!(refused["status"].to_string().contains("min.compaction.lag"), "{refused}");
    assert_eq!(world.segments("accounts").await, None);

    world.topic("accounts", json!({"kafkaConfig": {"cleanup.policy": "compact"}})).await;
    world.kubernetes.settles("Topic", "accounts", "True", "AsSpecified").await;
    let namespace = NamespaceName::parse("public/default").expect("a name");
    let topics = world.admin.topics(&namespace).await.expect("listed");
    let listed = Vec::from_iter(topics.iter().map(|it| (it.name.as_str(), it.id)));
    assert_eq!(listed, [("public/default/accounts", 1)], "no other topic has ever existed");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_switches_a_topic_to_kafkas_partitioner_and_a_subscription_to_the_default_type() {
    let world = World::start().await;
    let (kubernetes, name) = (&world.kubernetes, topic_name("orders").expect("a name"));
    for partitioner in ["Ranges", "Kafka"] {
        world.topic("orders", json!({"segments": 4, "partitioner": partitioner})).await;
        kubernetes.settles("Topic", "orders", "True", "AsSpecified").await;
    }
    let layout = world.admin.topic(&name).await.expect("it exists").layout.expect("a layout");
    assert_eq!(layout.partitioner(), geminga_client::Partitioner::Kafka);

    let cluster = json!({"kind": "GemingaConnection", "name": "out"});
    for kind in ["Shared", "Exclusive"] {
        let spec = json!({"clusterRef": cluster, "topic": "public/default/orders", "type": kind});
        kubernetes.apply("Subscription", "jobs", spec).await.expect("sound");
        kubernetes.settles("Subscription", "jobs", "True", "AsSpecified").await;
    }
    let jobs = geminga_client::SubscriptionName::parse("jobs").expect("a name");
    let settings = world.admin.subscription(&name, &jobs).await.expect("it exists").settings;
    assert_eq!(settings.expect("settings").r#type(), geminga_client::SubscriptionType::Exclusive);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_is_ready_once_its_dead_letter_topic_can_exist() {
    let world = World::start().await;
    let kubernetes = &world.kubernetes;
    world.topic("orders", json!({})).await;
    let cluster = json!({"kind": "GemingaConnection", "name": "out"});
    let jobs = json!({
        "clusterRef": cluster, "topic": "public/default/orders", "deadLetterTopic": "acme/shop/dead",
    });
    kubernetes.apply("Subscription", "jobs", jobs).await.expect("sound");
    let waiting = kubernetes.settles("Subscription", "jobs", "False", "ReferenceNotFound").await;
    assert!(waiting["status"].to_string().contains("acme/shop"), "{waiting}");
    kubernetes.apply("Tenant", "acme", json!({"clusterRef": cluster})).await.expect("sound");
    let shop = json!({"clusterRef": cluster, "tenant": "acme"});
    kubernetes.apply("TopicNamespace", "shop", shop).await.expect("sound");
    kubernetes.settles("Subscription", "jobs", "True", "AsSpecified").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_resource_sets_diskless_or_says_that_the_object_store_is_missing() {
    let world = World::start().await;
    world.topic("plain", json!({"policies": {"diskless": false}})).await;
    eventually("the policy is set", async || {
        world.segments("plain").await?;
        (world.own("plain").await.diskless == Some(0)).then_some(())
    })
    .await;
    world.topic("cheap", json!({"policies": {"diskless": true}})).await;
    eventually("the status names the setting", async || {
        let object = world.kubernetes.get("Topic", "cheap").await?;
        object["status"].to_string().contains("tier.url").then_some(())
    })
    .await;
}
