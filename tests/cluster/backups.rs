//! Disaster recovery after etcd has lost all its data.

use std::{io::Write, ops::Range, process::Stdio};

use geminga_client::{Schemas, namespace_name, schemas::avro};
use geminga_proto::admin::v1::{WhoAmIRequest, access_client::AccessClient};
use rustix::process::Signal;
use serde_json::{Value, json};
use tonic::{Request, transport::Endpoint};

use crate::harness::{Cluster, ClusterSpec, Load, client, eventually, geminga};

async fn schemas(cluster: &Cluster) -> Schemas {
    client(cluster).await.schemas(&namespace_name("public/default").expect("a name"))
}

/// The id of an Avro primitive, which is registered under its own name.
async fn schema_id(cluster: &Cluster, primitive: &str) -> u32 {
    let added = schemas(cluster).await.register(primitive, avro(format!("{primitive:?}"))).await;
    added.expect("registered").registered.expect("a schema").id
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_loses_everything_under_load_and_nothing_acknowledged_is_lost() {
    let backups = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", backups.path().display());
    let spec =
        ClusterSpec { settings: vec![("backup-url", url.clone())], ..ClusterSpec::default() };
    let mut cluster = Cluster::start(spec).await;
    let files = tempfile::tempdir().expect("a temporary directory");
    let definitions = files.path().join("definitions.json");
    let topology = json!({
        "exchanges": [{"vhost": "/", "name": "events", "type": "topic"}],
        "bindings": [{"vhost": "/", "source": "amq.topic", "destination": "events", "destination_type": "exchange", "routing_key": "#"}],
    });
    std::fs::write(&definitions, topology.to_string()).expect("written");
    cluster.cli(&["amqp", "import", definitions.to_str().expect("text")]).await;
    let load = Load::start(&cluster, "orders", 3).await;
    let known = eventually("a backup knows the topic", async || {
        let newest = cluster.on_store(&url, &["backup", "verify"]).await.ok()?;
        (newest["topics"] == 1 && newest["subscriptions"] == 1).then_some(newest)
    })
    .await;
    // Much comes after it: ledgers, an owner, a topic, a schema registry.
    assert_eq!(schema_id(&cluster, "int").await, 1);
    let owner = cluster.owner(load.topic()).await;
    cluster.kill(&owner);
    load.goes_on("another broker serves the topic").await;
    cluster.start_member_with(&owner, &[("ledger-roll-ms", "3000")]);
    eventually("it has its share again, and a ledger has rolled over", async || {
        let rolls = cluster.metric(&owner, "geminga_managed_ledger_rolls_total").await?;
        (rolls > 0.0).then_some(())
    })
    .await;
    // A segment waits for etcd if that fails in the middle of its move or rollover.
    cluster.cli(&["broker", "drain", &owner]).await;
    eventually("the other broker has everything", async || {
        let brokers = cluster.cli(&["broker", "ls"]).await;
        brokers.as_array()?.iter().find(|it| it["id"] == owner && it["bundles"] == 0).map(drop)
    })
    .await;
    load.goes_on("nothing moves or rolls over").await;
    cluster.etcd.wipe().await;
    load.goes_on("etcd is there and empty").await;
    for member in cluster.bookies().into_iter().chain(cluster.brokers()) {
        cluster.process(&member).wrote("geminga restore latest").await;
    }
    let backup = known["backup"].as_str().expect("a name");
    let named = format!("{}/{backup}", known["cluster"].as_str().expect("an id"));
    let report = cluster.on_store(&url, &["restore", &named]).await.expect("restored");
    assert_eq!(report["messages_lost"], 0, "{report}");
    assert_eq!(report["problems"], Value::Array(Vec::new()), "{report}");
    assert!(report["messages_in_them"].as_u64() > Some(0), "{report}");
    assert_eq!(report["transactions_aborted"], json!([]), "{report}");
    assert!(report["warnings"][0].as_str().is_some_and(|it| it.contains("revoked")), "{report}");
    load.goes_on("the cluster is restored").await;
    assert_eq!((schema_id(&cluster, "long").await, schema_id(&cluster, "int").await), (2, 1));
    // The change must not wait for ever for the routers that the backup lists.
    assert_eq!(cluster.cli(&["amqp", "ls", "bindings"]).await[0]["destination"], "events");
    cluster.cli(&["amqp", "delete", "exchange", "events", "--yes"]).await;
    let status = cluster.cli(&["cluster", "status"]).await;
    assert_eq!((&status["generation"], &status["confirmed"]), (&1.into(), &0.into()));
    cluster.on_store(&url, &["restore", "confirm"]).await.expect("confirmed");
    load.goes_on("the restore is confirmed").await;
    assert!(load.finish(&cluster).await > 0);
}

/// Checks that `secret` works as the password and as the RocketMQ secret key of `user:ak`.
async fn check_logins(cluster: &Cluster) {
    let signed = "MQv2-HMAC-SHA1 Credential=ak, SignedHeaders=x-mq-date-time, Signature=F362C6EEE72C80EF5F7B762C1B09229C3C8E8747";
    let url = format!("http://{}", cluster.address(&cluster.brokers()[0]));
    let channel = Endpoint::from_shared(url).expect("a URL").connect_lazy();
    for authorization in ["Basic YWs6c2VjcmV0", signed] {
        eventually(authorization, async || {
            let mut request = Request::new(WhoAmIRequest {});
            let headers = request.metadata_mut();
            headers.insert("authorization", authorization.parse().expect("ASCII"));
            headers.insert("x-mq-date-time", "20260101T000000Z".parse().expect("ASCII"));
            let me = AccessClient::new(channel.clone()).who_am_i(request).await.ok()?;
            (me.into_inner().principal == "user:ak").then_some(())
        })
        .await;
    }
}

/// Publishes these lines.
async fn produce(cluster: &Cluster, topic: &str, lines: Range<u32>) {
    let mut command = geminga();
    command.args(["produce", topic, "--server", &cluster.servers()]).stdin(Stdio::piped());
    let text: String = lines.map(|line| format!("{line}\n")).collect();
    let run = move || {
        let mut child = command.stdout(Stdio::null()).spawn().expect("it starts");
        child.stdin.take().expect("piped").write_all(text.as_bytes()).expect("it reads");
        child.wait().expect("it ends")
    };
    let status = tokio::task::spawn_blocking(run).await.expect("no panic");
    assert!(status.success());
}

/// The messages that a subscription gets, up to `count`.
async fn consume(cluster: &Cluster, topic: &str, count: usize) -> Vec<u32> {
    let count = count.to_string();
    let args = [
        "consume",
        topic,
        "-s",
        "billing",
        "--from",
        "earliest",
        "--count",
        &count,
        "--idle-timeout",
        "30s",
    ];
    let output = cluster.cli_output(&args).await;
    let text = String::from_utf8(output.stdout).expect("text");
    let value = |line: &str| {
        let found: Value = serde_json::from_str(line).expect("JSON");
        found["value"].to_string().trim_matches('"').parse().expect("a number")
    };
    text.lines().map(value).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_etcd_and_any_old_bookie_what_was_offloaded_is_back() {
    let cold = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", cold.path().display());
    let files = tempfile::tempdir().expect("a temporary directory");
    let [key, secret] = ["key", "secret"].map(|name| files.path().join(name).display().to_string());
    std::fs::write(&key, "k".repeat(32)).expect("written");
    std::fs::write(&secret, "secret").expect("written");
    let spec = ClusterSpec {
        settings: vec![
            ("tier-url", url.clone()),
            ("backup-interval-ms", "2000".into()),
            ("auth-encryption-key-file", key),
        ],
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::start(spec).await;
    cluster.cli(&["topic", "create", "orders"]).await;
    cluster.cli(&["sub", "create", "orders", "billing", "--from", "earliest"]).await;
    assert_eq!(schema_id(&cluster, "int").await, 1);
    cluster
        .cli(&["user", "set", "ak", "--password-file", &secret, "--secret-key-file", &secret])
        .await;
    cluster.on_store(&url, &["backup", "now"]).await.expect("written");
    produce(&cluster, "orders", 0..200).await;
    assert_eq!(consume(&cluster, "orders", 50).await.len(), 50);
    cluster.cli(&["tier", "offload", "orders", "--roll"]).await;
    eventually("the cursors and the schema are copied", async || {
        let (mut folders, mut has_cursors, mut has_schema) =
            (vec![cold.path().to_owned()], false, false);
        while let Some(folder) = folders.pop() {
            for found in std::fs::read_dir(folder).ok()?.flatten() {
                let path = found.path();
                has_cursors |= found.file_name() == "cursors";
                // The copy of a log of one entry.
                has_schema |= path.is_file()
                    && path.iter().any(|part| part == "schemas")
                    && path.ends_with("0000000000000001");
                if path.is_dir() {
                    folders.push(path);
                }
            }
        }
        (has_cursors && has_schema).then_some(())
    })
    .await;
    produce(&cluster, "orders", 200..210).await; // nobody will see these again
    for member in cluster.bookies().into_iter().chain(cluster.brokers()) {
        cluster.kill(&member);
    }
    cluster.etcd.wipe().await;
    for bookie in cluster.bookies() {
        std::fs::remove_dir_all(cluster.data(&bookie)).expect("it was there");
    }
    // Everything starts as if it were the first time.
    let members: Vec<String> = cluster.bookies().into_iter().chain(cluster.brokers()).collect();
    members.iter().for_each(|member| cluster.start_member(member));
    for member in &members {
        cluster.ready(member).await;
    }
    let tier = format!("--tier-url={url}");
    // The new bookies need longer than this to start, and must not be given up like the old ones.
    let args = ["restore", "latest", "--accept-loss", "--wait", "0s", &tier];
    let report = cluster.on_store(&url, &args).await.expect("restored");
    assert_eq!(report["problems"], Value::Array(Vec::new()), "{report}");
    for member in &members {
        cluster.ready(member).await;
    }
    produce(&cluster, "orders", 300..301).await;
    let mut found = consume(&cluster, "orders", 151).await;
    found.sort_unstable();
    assert_eq!(found, (50..200).chain([300]).collect::<Vec<_>>());
    assert_eq!(
        (schema_id(&cluster, "long").await, schema_id(&cluster, "int").await),
        (1_000_002, 1)
    );
    check_logins(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_on_an_older_copy_of_etcd_waits_for_the_restore_and_nothing_is_lost() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", directory.path().display());
    let mut cluster = Cluster::start(ClusterSpec::default()).await;
    cluster.cli(&["topic", "create", "orders"]).await;
    produce(&cluster, "orders", 0..20).await;
    let copy = directory.path().join("copy");
    cluster.etcd.stop_all();
    cluster.etcd.copy_to(&copy);
    cluster.etcd.start_all().await;
    // Ledgers that the copy does not know.
    for broker in cluster.brokers() {
        cluster.kill(&broker);
        cluster.start_member(&broker);
        cluster.ready(&broker).await;
    }
    produce(&cluster, "orders", 20..60).await;
    cluster.etcd.stop_all();
    cluster.etcd.put_back(&copy);
    cluster.etcd.start_all().await;
    let brokers = cluster.brokers();
    for broker in &brokers {
        cluster.kill(broker);
        cluster.start_member(broker);
        cluster.process(broker).wrote("came back older").await;
    }
    cluster.on_store(&url, &["restore", "--in-place"]).await.expect("restored");
    for broker in &brokers {
        cluster.ready(broker).await;
    }
    assert_eq!(consume(&cluster, "orders", 60).await, (0..60).collect::<Vec<_>>());
}

/// The change count that a bookie has saved in its directory.
fn saved_count(cluster: &Cluster, bookie: &str) -> u64 {
    let saved = std::fs::read(cluster.data(bookie).join("store-changes")).unwrap_or_default();
    saved.first_chunk().map_or(0, |count| u64::from_le_bytes(*count))
}

/// etcd is rolled back to a copy, and its revision is higher than ever before any member sees it.
async fn roll_back_with_a_higher_revision(members_restart: bool) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", directory.path().display());
    let settings = vec![("ledger-roll-bytes", "1KiB".into())];
    let mut cluster = Cluster::start(ClusterSpec { settings, ..ClusterSpec::default() }).await;
    cluster.cli(&["topic", "create", "orders"]).await;
    produce(&cluster, "orders", 0..1).await;
    let copy = directory.path().join("copy");
    cluster.etcd.stop_all();
    cluster.etcd.copy_to(&copy);
    let bookie = cluster.bookies().remove(0);
    let in_copy_at_most = saved_count(&cluster, &bookie) + 1;
    cluster.etcd.start_all().await;
    let sent = std::cell::Cell::new(1);
    eventually("ledgers are made and counted", async || {
        let first = sent.replace(sent.get() + 200);
        produce(&cluster, "orders", first..first + 200).await;
        (saved_count(&cluster, &bookie) > in_copy_at_most + 1).then_some(())
    })
    .await;
    let revision = cluster.cli(&["cluster", "status"]).await["revision"].as_u64();

    let members: Vec<String> = cluster.bookies().into_iter().chain(cluster.brokers()).collect();
    for member in &members {
        match members_restart {
            true => cluster.kill(member),
            false => cluster.process(member).signal(Signal::STOP),
        }
    }
    cluster.etcd.stop_all();
    cluster.etcd.put_back(&copy);
    cluster.etcd.start_all().await;
    cluster.etcd.write_as_neighbour(revision.expect("a number") + 100).await;
    for member in &members {
        match members_restart {
            true => cluster.start_member(member),
            false => cluster.process(member).signal(Signal::CONT),
        }
    }
    for member in &members {
        cluster.process(member).wrote("came back older").await;
    }
    let report = cluster.on_store(&url, &["restore", "--in-place"]).await.expect("restored");
    assert_eq!((&report["messages_lost"], &report["more_may_be_lost"]), (&0.into(), &false.into()));
    for broker in cluster.brokers() {
        if !members_restart {
            cluster.process(&broker).wrote("this process starts again").await;
        }
        cluster.ready(&broker).await;
    }
    let mut found = consume(&cluster, "orders", sent.get() as usize).await;
    found.sort_unstable();
    assert_eq!(found, (0..sent.get()).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn running_members_refuse_an_etcd_snapshot_with_a_higher_revision_and_nothing_is_lost() {
    roll_back_with_a_higher_revision(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_members_refuse_an_etcd_snapshot_with_a_higher_revision_and_nothing_is_lost() {
    roll_back_with_a_higher_revision(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sound_cluster_is_restored_in_place_only_when_one_insists() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}", directory.path().display());
    let cluster = Cluster::start(ClusterSpec::default()).await;
    let generation = async || {
        cluster.on_store(&url, &["restore", "status"]).await.expect("reported")["generation"]
            .clone()
    };
    let refused = cluster.on_store(&url, &["restore", "--in-place"]).await.expect_err("sound");
    assert!(
        refused.contains("no bookie has seen a newer state") && refused.contains("--yes"),
        "{refused}"
    );
    assert_eq!(generation().await, 0);
    cluster.on_store(&url, &["restore", "--in-place", "--yes"]).await.expect("restored");
    assert_eq!(generation().await, 1);
}
