//! The Secrets of Principals, on a secure release with every listener. `logins.py` logs in with them.

use std::{collections::BTreeMap, process::Command};

use geminga_client::Admin;
use geminga_operator::crd::{AUDIENCE, CLUSTER_ACCOUNT};
use geminga_proto::{access::Principal, admin::v1 as pb};
use k8s_openapi::api::core::v1::{Event, Secret};
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};

use crate::{
    access::grant, apiserver::NAMESPACE, applications::objects_under, certificates::published,
    command::ran, harness::eventually, secure::Release,
};

pub(crate) type Entries = BTreeMap<String, String>;

pub(crate) const ALL: &str = "amqp kafka management pulsar rocketmq token";
const PULSAR_KEY: &str = "a key of thirty-two bytes or more";

fn user(name: &str, secret: &Value) -> Value {
    json!({"clusterRef": {"name": "demo"}, "name": name, "secret": secret})
}

impl Release {
    async fn secret(&self, name: &str) -> Entries {
        let secrets = self.kubernetes.api::<Secret>();
        let data = eventually(name, async || secrets.get(name).await.ok()?.data).await;
        data.into_iter().map(|(key, it)| (key, String::from_utf8(it.0).expect("text"))).collect()
    }

    /// Creates or changes a Secret with the entry `value`.
    async fn offer(&self, name: &str, value: &str, reader: &str) {
        let annotations = json!({"geminga.io/principal": reader});
        let metadata = json!({"name": name, "namespace": NAMESPACE, "annotations": annotations});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"value": value}});
        self.kubernetes.make(&secret).await;
    }

    /// The ways of logging in that accept this Secret.
    pub(crate) async fn logins(&self, secret: &Entries) -> String {
        let input = json!({
            "secret": secret, "ca": published(&self.kubernetes, "demo").await,
            "ports": {"grpc": self.port, "kafka": self.kafka, "pulsar": self.pulsar, "amqp": self.amqp, "management": self.management},
        });
        let mut python = Command::new("python3");
        python
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kube/logins.py"))
            .arg(input.to_string());
        ran(python).await.exits(0).out.trim().to_owned()
    }

    pub(crate) async fn admin_as(&self, token: &str) -> Admin {
        self.client().await.token(token).build().await.expect("a client").admin()
    }

    /// Waits until the Secret has another value in this entry.
    async fn renewed(&self, name: &str, key: &str, old: &Entries) -> Entries {
        eventually(key, async || Some(self.secret(name).await).filter(|new| new[key] != old[key]))
            .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_protocol_accepts_a_users_secret_until_it_is_replaced_or_its_object_deleted() {
    let mut release = Release::new().await;
    release.offer("pulsar", PULSAR_KEY, "").await;
    let values = [
        "secure=true,tls.hosts={127.0.0.1}",
        "listeners.kafka.enabled=true,listeners.pulsar.enabled=true,listeners.amqp.enabled=true",
        "auth.pulsarSecretKeys[0].name=pulsar,auth.pulsarSecretKeys[0].key=value",
    ];
    release.set(&values.join(",")).await;
    release.roll().await;
    release.start_bookies().await;
    release.kubernetes.settles("GemingaCluster", "demo", "True", "AsSpecified").await;

    let mut secrets = Box::pin(rotation_and_drift(&release)).await;
    secrets.push(Box::pin(secrets_of_others(&release)).await);
    Box::pin(a_tenants_own_user(&release)).await;

    let (kubernetes, all) = (&release.kubernetes, ListParams::default());
    let events = kubernetes.api::<Event>().list(&all).await.expect("listed").items;
    let principals = kubernetes.ours("Principal").list(&all).await.expect("listed").items;
    let shown = json!([events, principals, release.logs()]).to_string();
    assert!(shown.contains("revoke the replaced credentials") && shown.contains("SetUser"));
    for key in ["password", "secret-key", "token"] {
        assert!(secrets.iter().all(|secret| !shown.contains(&secret[key])), "{key}");
    }
}

async fn rotation_and_drift(release: &Release) -> Vec<Entries> {
    const SECRET: &str = "billing-geminga";
    let objects = objects_under("Users");
    for object in &objects {
        let [kind, name] =
            [&object["kind"], &object["metadata"]["name"]].map(|it| it.as_str().expect("text"));
        release.ready(kind, name, object["spec"].clone()).await;
    }
    let first = release.secret(SECRET).await;
    assert_eq!(release.logins(&first).await, ALL);
    assert_eq!(first["ca.crt"], published(&release.kubernetes, "demo").await);
    assert_eq!(first["bootstrap.servers"], "demo-kafka.messaging.svc:9092");
    let me = release.admin_as(&first["token"]).await.who_am_i().await.expect("known");
    assert_eq!(
        (me.home_namespace.as_str(), me.grants.len()),
        ("public/default", objects.len() - 1)
    );
    let mut with_key = first.clone();
    with_key.insert("pulsar-key".into(), PULSAR_KEY.into());
    assert_eq!(release.logins(&with_key).await, format!("{ALL} jwt"));

    let mut spec = objects[0]["spec"].clone();
    spec["secret"]["rotation"] = json!(1);
    release.ready("Principal", "billing", spec.clone()).await;
    let second = release.secret(SECRET).await;
    assert_eq!([release.logins(&first).await, release.logins(&second).await], [ALL, ALL]);
    let noted = async || {
        release.kubernetes.get("Principal", "billing").await.expect("there")["status"]["secret"]
            .clone()
    };
    let before = noted().await;
    release.offer(SECRET, "added by another tool", "").await;
    let after = eventually("the edit is seen", async || {
        Some(noted().await).filter(|now| now["version"] != before["version"])
    })
    .await;
    assert_eq!(after["changedAtMs"], before["changedAtMs"]);
    let second = release.secret(SECRET).await;
    spec["secret"]["graceMs"] = json!(0);
    release.ready("Principal", "billing", spec).await;
    assert_eq!([release.logins(&second).await, release.logins(&first).await], [ALL, ""]);

    let twin = user("user:billing", &json!({"name": "twin"}));
    release.fails("Principal", "twin", twin, "the Principal billing has").await;
    release.delete("Principal", "twin").await;
    assert_eq!(release.secret(SECRET).await, second);

    let admin =
        release.admin_as(&release.kubernetes.token(CLUSTER_ACCOUNT, Some(AUDIENCE)).await).await;
    let name = Principal::parse("user:billing").expect("a name");
    let stored =
        async || admin.principals(Some(&name)).await.expect("listed").pop().unwrap_or_default();
    let remove_credentials = stored().await.credentials.into_iter().map(|it| it.id).collect();
    let removal =
        pb::SetUserRequest { name: name.to_string(), remove_credentials, ..Default::default() };
    admin.set_user(removal).await.expect("removed");
    eventually("drift is corrected", async || stored().await.credentials.pop()).await;
    assert_eq!(release.logins(&second).await, ALL);

    let void = pb::UpdatePrincipalRequest {
        name: name.to_string(),
        void_tokens: true,
        ..Default::default()
    };
    admin.update_principal(void).await.expect("void");
    let third = release.renewed(SECRET, "password", &second).await;
    let secrets = release.kubernetes.api::<Secret>();
    secrets.delete(SECRET, &DeleteParams::default()).await.expect("there");
    let fourth = release.renewed(SECRET, "password", &third).await;
    assert_eq!(release.logins(&fourth).await, ALL);

    release.delete("Principal", "billing").await;
    let left = stored().await;
    assert_eq!([left.credentials.len(), left.tokens.len(), left.home_namespace.len()], [0; 3]);
    vec![first, second, third, fourth]
}

async fn secrets_of_others(release: &Release) -> Entries {
    release.offer("legacy", "first-password", "another").await;
    let before = release.secret("legacy").await;
    let from = json!({"name": "legacy", "key": "value"});
    let reads = user("user:old", &json!({"name": "old", "passwordFrom": from}));
    release.fails("Principal", "old", reads.clone(), "geminga.io/principal=old").await;
    assert!(release.kubernetes.api::<Secret>().get_opt("old").await.expect("read").is_none());
    let writes = user("user:old", &json!({"name": "legacy"}));
    release.fails("Principal", "old", writes, "was not generated for this object").await;
    assert_eq!(release.secret("legacy").await, before);

    release.offer("legacy", "first-password", "old").await;
    release.ready("Grant", "old", grant("user:old", "publish", "public/default")).await;
    release.ready("Principal", "old", reads).await;
    let first = release.secret("old").await;
    release.offer("legacy", "second-password", "old").await;
    let second = release.renewed("old", "password", &first).await;
    assert_eq!([&first["password"], &second["password"]], ["first-password", "second-password"]);
    assert_eq!([release.logins(&first).await, release.logins(&second).await], [ALL, ALL]);
    let takes = user("user:another", &json!({"name": "old"}));
    release.fails("Principal", "another", takes, "was not generated for this object").await;
    second
}

async fn a_tenants_own_user(release: &Release) {
    let connection =
        json!({"servers": [release.address()], "caConfigMap": "demo-ca", "serviceAccount": "team"});
    release.ready("Grant", "team", grant("k8s:messaging:team", "admin", "public")).await;
    release.ready("GemingaConnection", "out", connection).await;
    let through = |name: &str, home: &str| {
        let mut spec = user(name, &json!({"name": "app", "rocketmq": false}));
        spec["clusterRef"] = json!({"kind": "GemingaConnection", "name": "out"});
        spec["homeNamespace"] = json!(home);
        spec
    };
    release
        .fails("Principal", "foreign", through("user:old", "public/a"), "PERMISSION_DENIED")
        .await;
    release.delete("Principal", "foreign").await;
    for home in ["public/a", "public/b"] {
        release.ready("Principal", "app", through("user:public/app", home)).await;
        let secret = release.secret("app").await;
        assert_eq!((secret["username"].as_str(), secret.get("secret-key")), ("public/app", None));
        assert!(secret["uri"] == release.address() && secret.contains_key("ca.crt"));
        let me = release.admin_as(&secret["token"]).await.who_am_i().await.expect("known");
        assert_eq!(me.home_namespace, home);
    }
}
