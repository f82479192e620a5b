//! Access to a secure release: tokens of the real API server, Grants, Principals and connections.

use std::{fs, io::Read};

use geminga_client::{Reason, topic_name};
use geminga_operator::crd::{AUDIENCE, CLUSTER_ACCOUNT};
use geminga_proto::access::{TokenHash, token_of};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::{
    apiserver::condition,
    command::{NOT_READY, kube, ran},
    harness::{eventually, eventually_ok},
    kubelet::Container,
    secure::Release,
};

const TOPIC: &str = "public/default/orders";
const ORDERS: &str = "k8s:messaging:orders";
const DENIED: Result<(), Option<Reason>> = Err(Some(Reason::PermissionDenied));
const UNKNOWN: Result<(), Option<Reason>> = Err(Some(Reason::Unauthenticated));

pub(crate) fn grant(principal: &str, role: &str, scope: &str) -> Value {
    json!({"clusterRef": {"name": "demo"}, "principal": principal, "role": role, "scope": scope})
}

impl Release {
    /// Asks about the topic with this token.
    async fn ask(&self, token: &str) -> Result<(), Option<Reason>> {
        let client = self.client().await.token(token).build().await.expect("a client");
        let found = client.admin().topic(&topic_name(TOPIC).expect("a name")).await;
        found.map(drop).map_err(|error| error.reason())
    }

    pub(crate) async fn ready(&self, kind: &str, name: &str, spec: Value) {
        self.kubernetes.apply(kind, name, spec).await.expect("sound");
        self.kubernetes.settles(kind, name, "True", "AsSpecified").await;
    }

    /// Applies an object, and waits until it is not Ready with these words.
    pub(crate) async fn fails(&self, kind: &str, name: &str, spec: Value, words: &str) {
        self.kubernetes.apply(kind, name, spec).await.expect("sound");
        eventually_ok(async || {
            let ready = condition(&self.kubernetes.get(kind, name).await.expect("there"), "Ready");
            let fits = ready["status"] != "True" && ready["message"].to_string().contains(words);
            fits.then_some(()).ok_or_else(|| format!("{kind} {name} says {words:?}, not {ready}"))
        })
        .await;
    }

    pub(crate) async fn delete(&self, kind: &str, name: &str) {
        self.kubernetes.ours(kind).delete(name, &DeleteParams::default()).await.expect("there");
        eventually(&format!("{kind} {name} goes"), async || {
            self.kubernetes.get(kind, name).await.is_none().then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secure_release_serves_and_lets_in_only_whom_its_objects_name() {
    let mut release = Release::new().await;
    // The issuer is never used, and on loopback: it shows that the broker reads the setting.
    let issuer = format!("auth.issuers[0].url=https://127.0.0.1:{}/corp", release.kubernetes.port);
    let values = [
        "secure=true,tls.hosts={127.0.0.1},tls.clientCaSecret=demo-ca,auth.weights.acme=4",
        "auth.issuers[0].name=corp,auth.issuers[0].caConfigMap=kube-root-ca.crt",
        &issuer,
    ];
    release.set(&values.join(",")).await;
    let broker = release.roll().await;
    release.start_bookies().await;
    release.kubernetes.settles("GemingaCluster", "demo", "True", "AsSpecified").await;
    release.check().await;
    ran(broker.exec(&["topic", "create", TOPIC])).await.exits(0);

    a_grant_lets_in_one_account_until_it_is_edited_or_its_last_object_deleted(&release, &broker)
        .await;
    a_principal_has_its_tokens_until_they_leave_it_or_it_is_disabled(&release).await;
    a_connection_acts_only_as_its_account(&release).await;
    the_command_line_sees_a_secure_cluster_and_shows_no_secret(&release, &broker).await;
}

async fn a_grant_lets_in_one_account_until_it_is_edited_or_its_last_object_deleted(
    release: &Release,
    broker: &Container,
) {
    let kubernetes = &release.kubernetes;
    let orders = kubernetes.token("orders", Some(AUDIENCE)).await;
    let other = kubernetes.token("other", Some(AUDIENCE)).await;
    assert_eq!(release.ask(&orders).await, DENIED);
    release.ready("Grant", "one", grant("k8s:messaging:other", "consume", TOPIC)).await;
    assert_eq!([release.ask(&orders).await, release.ask(&other).await], [DENIED, Ok(())]);
    release.ready("Grant", "one", grant(ORDERS, "consume", TOPIC)).await;
    assert_eq!([release.ask(&orders).await, release.ask(&other).await], [Ok(()), DENIED]);
    for audience in [None, Some("another")] {
        assert_eq!(release.ask(&kubernetes.token("orders", audience).await).await, UNKNOWN);
    }
    let operator = kubernetes.token("geminga-operator", Some(AUDIENCE)).await;
    assert_eq!(release.ask(&operator).await, DENIED, "no account is admin of all clusters");

    ran(broker.exec(&["grant", "rm", ORDERS, "consume", TOPIC])).await.exits(0);
    eventually("drift is corrected", async || release.ask(&orders).await.ok()).await;

    // The twin is paused, so that it cannot mend what it must not lose.
    let twin = grant(ORDERS, "consume", TOPIC);
    release.ready("Grant", "two", twin.clone()).await;
    let paused = json!({"geminga.io/paused": "true"});
    kubernetes.apply_with("Grant", "two", twin.clone(), paused).await.expect("sound");
    release.delete("Grant", "one").await;
    assert_eq!(release.ask(&orders).await, Ok(()));
    release.ready("Grant", "two", twin).await;
    release.delete("Grant", "two").await;
    assert_eq!(release.ask(&orders).await, DENIED);
}

async fn a_principal_has_its_tokens_until_they_leave_it_or_it_is_disabled(release: &Release) {
    let (old, new) = (token_of([1; 32]), token_of([2; 32]));
    let principal = |tokens: &[&str], disabled: bool| {
        let hashes: Vec<_> =
            tokens.iter().map(|token| TokenHash::of(token).as_str().to_owned()).collect();
        json!({"clusterRef": {"name": "demo"}, "name": "user:billing", "tokenHashes": hashes, "disabled": disabled})
    };
    release.ready("Grant", "billing", grant("user:billing", "view", "public")).await;
    release.ready("Principal", "billing", principal(&[&old, &new], false)).await;
    assert_eq!([release.ask(&old).await, release.ask(&new).await], [Ok(()), Ok(())]);
    release.ready("Principal", "billing", principal(&[&new], true)).await;
    assert!([DENIED, UNKNOWN].contains(&release.ask(&new).await));
    release.ready("Principal", "billing", principal(&[&new], false)).await;
    assert_eq!([release.ask(&old).await, release.ask(&new).await], [UNKNOWN, Ok(())]);
    release.delete("Principal", "billing").await;
    assert_eq!(release.ask(&new).await, UNKNOWN);

    let mut mistaken = principal(&[], false);
    mistaken["tokenHashes"] = json!([new]);
    release
        .kubernetes
        .apply("Principal", "billing", mistaken)
        .await
        .expect_err("a token is no hash");
}

async fn a_connection_acts_only_as_its_account(release: &Release) {
    const KIND: &str = "GemingaConnection";
    let servers = [release.address()];
    let by = |account: &str| json!({"servers": servers, "caConfigMap": "demo-ca", "serviceAccount": account});
    let through = |mut spec: Value| {
        spec["clusterRef"] = json!({"kind": KIND, "name": "out"});
        spec
    };
    release
        .fails(
            KIND,
            "out",
            json!({"servers": servers, "caConfigMap": "demo-ca"}),
            "UNAUTHENTICATED",
        )
        .await;
    release.fails(KIND, "out", by("geminga-operator"), "connectionAccounts").await;
    release.fails(KIND, "out", by(CLUSTER_ACCOUNT), "never sent through a connection").await;
    let plain = json!({"servers": [format!("http://127.0.0.1:{}", release.port)], "serviceAccount": "team"});
    let refusal = release.kubernetes.apply(KIND, "out", plain).await.expect_err("no TLS");
    assert!(refusal.contains("only to servers with https"), "{refusal}");

    release.ready(KIND, "out", by("team")).await;
    release.fails("Topic", "ours", through(json!({})), "k8s:messaging:team").await;
    release.ready("Grant", "team", grant("k8s:messaging:team", "admin", "public")).await;
    release.ready("Topic", "ours", through(json!({}))).await;
    let orders = release.kubernetes.token("orders", Some(AUDIENCE)).await;
    release.ready("Grant", "passed-on", through(grant(ORDERS, "view", TOPIC))).await;
    assert_eq!(release.ask(&orders).await, Ok(()));
    release
        .fails("Grant", "passed-on", through(grant(ORDERS, "admin", "/")), "PERMISSION_DENIED")
        .await;
    assert_eq!(release.ask(&orders).await, DENIED);
    release.delete("Grant", "passed-on").await;
}

async fn the_command_line_sees_a_secure_cluster_and_shows_no_secret(
    release: &Release,
    broker: &Container,
) {
    let kubernetes = &release.kubernetes;
    release.fails("Grant", "mistaken", grant(ORDERS, "view", "public/*"), "TENANT/NS").await;
    let status = ran(kube(kubernetes, &["status"])).await.exits(NOT_READY);
    assert!(status.out.contains("mistaken"), "{}", status.out);

    // The broker's variables name a server, a CA and a token, as a user's would.
    let mut plan = broker.exec(&["kube", "plan", "-o", "json"]);
    plan.env("KUBECONFIG", kubernetes.kubeconfig());
    let plan = ran(plan).await.exits(0);
    let rows = plan.json();
    let reason = |name: &str| {
        &rows.as_array().expect("rows").iter().find(|row| row["name"] == name).expect(name)["reason"]
    };
    assert_eq!(
        ["demo", "team", "out"].map(reason),
        ["AsSpecified", "AsSpecified", "ServerUnreachable"]
    );

    let file = kubernetes.directory().join("report.tar.gz");
    ran(kube(kubernetes, &["report", "--out", file.to_str().expect("a path")])).await.exits(0);
    let mut shown = status.out + &plan.out + &plan.err;
    let mut report = flate2::read::GzDecoder::new(fs::File::open(file).expect("there"));
    report.read_to_string(&mut shown).expect("text");
    assert!(shown.contains("grant k8s:messaging:team admin public"));
    // The prefixes of a static token, a JWT, a key, and PEM in a Secret.
    for secret in ["gmt_", "eyJhbGci", "PRIVATE KEY", "LS0tLS1CRUdJTi"] {
        assert!(!shown.contains(secret), "{secret}");
    }
}
