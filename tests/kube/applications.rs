//! GemingaAccess as the manual shows it, with an operator that watches only its own namespace.

use async_trait::async_trait;
use geminga_client::{Admin, Client, Error, Message, Reason};
use geminga_operator::{
    crd::{AUDIENCE, CLUSTER_ACCOUNT},
    server::{ServerError, Users},
};
use geminga_proto::{
    access::{Grant, Principal},
    admin::v1 as pb,
};
use k8s_openapi::api::{
    core::v1::{ConfigMap, Event, Namespace, Secret},
    rbac::v1::RoleBinding,
};
use kube::{
    Api,
    api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};

use crate::{
    apiserver::{NAMESPACE, condition},
    certificates::published,
    harness::{eventually, eventually_ok},
    helm::documents,
    scripted::Scripted,
    secure::Release,
    users::{ALL, Entries},
};

const PAGE: &str = include_str!("../../docs/operate/kubernetes-applications.md");
const TOPIC: &str = "acme/shop/orders";
const SECURE: &str = "secure=true,tls.hosts={127.0.0.1},listeners.kafka.enabled=true,listeners.pulsar.enabled=true,listeners.amqp.enabled=true";
const BINDING: &str = "geminga:messaging:demo";

#[async_trait]
impl Users for Scripted {
    async fn principals(&self) -> Result<Vec<pb::Principal>, ServerError> {
        Ok(Vec::new())
    }

    async fn grants(&self, _: Option<&Principal>) -> Result<Vec<Grant>, ServerError> {
        Ok(Vec::new())
    }

    async fn delete_user(&self, _: &Principal) -> Result<(), ServerError> {
        Err(ServerError::Unreachable("not scripted".into()))
    }
}

/// Every object in one section of the page.
pub(crate) fn objects_under(heading: &str) -> Vec<Value> {
    let section = PAGE.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let blocks = section.expect(heading).split("```yaml").skip(1);
    blocks.flat_map(|block| documents(block.split_once("```").expect("its end").0)).collect()
}

fn examples() -> Vec<Value> {
    objects_under("Connect an application")
}

fn example(kind: &str) -> Value {
    examples().into_iter().find(|object| object["kind"] == kind).expect(kind)
}

/// The value that the page's `helm upgrade` sets.
fn allowance() -> &'static str {
    PAGE.split("--set '").nth(1).and_then(|rest| rest.split('\'').next()).expect("a value")
}

/// The page's GemingaAccess under another name.
fn access(namespace: &str, name: &str) -> Value {
    let mut object = example("GemingaAccess");
    object["metadata"] = json!({"name": name, "namespace": namespace});
    object
}

/// One Kubernetes namespace.
struct Team<'a> {
    release: &'a Release,
    namespace: &'static str,
}

impl Team<'_> {
    fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        Api::namespaced(self.release.kubernetes.client.clone(), self.namespace)
    }

    fn accesses(&self) -> Api<DynamicObject> {
        let kind = ApiResource::erase::<geminga_operator::crd::GemingaAccess>(&());
        Api::namespaced_with(self.release.kubernetes.client.clone(), self.namespace, &kind)
    }

    /// Applies an object, waits for this reason, and returns its message.
    async fn declares(&self, object: &Value, reason: &str) -> String {
        self.release.kubernetes.make(object).await;
        let name = object["metadata"]["name"].as_str().expect("a name");
        eventually_ok(async || {
            let object = json!(self.accesses().get(name).await.expect("there"));
            let ready = condition(&object, "Ready");
            let fits = ready["observedGeneration"] == object["metadata"]["generation"]
                && ready["reason"] == reason;
            fits.then(|| ready["message"].to_string()).ok_or_else(|| format!("{name}: {ready}"))
        })
        .await
    }

    /// Waits until the Secret is as described.
    async fn secret(&self, name: &str, fits: impl Fn(&Entries) -> bool) -> Entries {
        eventually(&format!("the Secret {name} fits"), async || {
            let data = self.api::<Secret>().get(name).await.ok()?.data?.into_iter();
            let entries = data.map(|(key, it)| (key, String::from_utf8(it.0).expect("text")));
            Some(entries.collect()).filter(&fits)
        })
        .await
    }

    /// Declares the page's access under this name, and returns its Secret.
    async fn joins(&self, name: &str) -> Entries {
        self.declares(&access(self.namespace, name), "AsSpecified").await;
        self.secret(name, |secret| secret.contains_key("token")).await
    }
}

impl Release {
    /// A client that has only the Secret. The broker's port on loopback stands for its Service.
    async fn application(&self, secret: &Entries) -> Client {
        let service = format!("{}:{}", secret["host"], secret["port"]);
        let server = secret["uri"].replace(&service, &format!("127.0.0.1:{}", self.port));
        assert!(server.starts_with("https://127.0.0.1:"), "{server}");
        let builder = Client::builder().server(server).server_name(&secret["host"]);
        builder.ca_pem(&secret["ca.crt"]).token(&secret["token"]).build().await.expect("a client")
    }

    async fn publish(&self, secret: &Entries) -> Result<(), Option<Reason>> {
        let client = self.application(secret).await;
        let sent: Result<(), Error> = Box::pin(async {
            let producer = client.producer(TOPIC).build().await?;
            producer.send(Message::new("paid")).await?.await?;
            producer.close().await
        })
        .await;
        sent.map_err(|error| error.reason())
    }

    async fn is_revoked(&self, secret: &Entries) {
        let admin = self.application(secret).await.admin();
        eventually("the token is refused", async || {
            let refusal = admin.who_am_i().await.err()?;
            (refusal.reason() == Some(Reason::Unauthenticated)).then_some(())
        })
        .await;
    }

    async fn administrator(&self) -> Admin {
        self.admin_as(&self.kubernetes.token(CLUSTER_ACCOUNT, Some(AUDIENCE)).await).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_object_gives_an_application_its_secret_for_as_long_as_its_namespace_is_allowed() {
    let mut release = Release::new().await;
    let namespaces = Api::<Namespace>::all(release.kubernetes.client.clone());
    for name in ["shop", "stock"] {
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        let (params, patch) = (PatchParams::apply("test"), Patch::Apply(&object));
        namespaces.patch(name, &params, &patch).await.expect("created");
    }
    Box::pin(without_auth_the_secret_has_the_addresses(&release)).await;
    let both = format!("{SECURE},{},clientNamespaces.stock.scopes={{acme}}", allowance());
    release.set(&both).await;
    release.roll().await;
    release.start_bookies().await;

    let shop = Team { release: &release, namespace: "shop" };
    let stock = Team { release: &release, namespace: "stock" };
    let orders = Box::pin(the_secret_is_all_that_a_client_needs(&shop)).await;
    Box::pin(refusals_change_nothing(&shop, &orders)).await;
    Box::pin(a_copied_user_is_adopted_with_its_token(&shop, &orders)).await;
    Box::pin(a_deletion_revokes_and_a_failed_list_does_not(&stock)).await;

    let (all, client) = (ListParams::default(), release.kubernetes.client.clone());
    let events = Api::<Event>::all(client).list(&all).await.expect("listed").items;
    let objects = shop.accesses().list(&all).await.expect("listed").items;
    let shown = json!([events, objects, release.logs()]).to_string();
    assert!(shown.contains("create user:k8s.shop.orders"));
    for key in ["password", "secret-key", "token"] {
        assert!(!shown.contains(&orders[key]), "{key}");
    }

    Box::pin(a_cluster_on_hold_revokes_nothing(&shop, &orders)).await;

    // A team cannot keep a grant by pausing its object.
    let mut paused = example("GemingaAccess");
    paused["metadata"]["annotations"] = json!({"geminga.io/paused": "true"});
    shop.declares(&paused, "Paused").await;
    release.set(&format!("{SECURE},{},clientNamespaces.shop.roles={{declare}}", allowance())).await;
    let admin = release.application(&orders).await.admin();
    eventually("only declare is left", async || {
        (admin.who_am_i().await.expect("known").grants.len() == 1).then_some(())
    })
    .await;
    assert_eq!(release.publish(&orders).await, Err(Some(Reason::PermissionDenied)));
    release.set(SECURE).await;
    assert!(shop.api::<RoleBinding>().get_opt(BINDING).await.expect("read").is_none());
    release.is_revoked(&orders).await;
}

async fn without_auth_the_secret_has_the_addresses(release: &Release) {
    let shop = Team { release, namespace: "shop" };
    // A stopped cluster is secured without stages.
    release.set(&format!("stopped=true,{}", allowance())).await;
    for object in examples() {
        release.kubernetes.make(&object).await;
    }
    shop.declares(&example("GemingaAccess"), "AsSpecified").await;
    let pod = &example("Deployment")["spec"]["template"]["spec"];
    let used = &pod["containers"][0]["env"][0]["valueFrom"]["secretKeyRef"];
    assert_eq!(used["name"], pod["volumes"][0]["secret"]["secretName"]);
    let [name, key] = ["name", "key"].map(|field| used[field].as_str().expect(field));
    let secret = shop.secret(name, |_| true).await;
    assert_eq!(secret[key], "http://demo-broker.messaging.svc:8650");
    assert!(["token", "ca.crt", "amqp-uri"].iter().all(|key| !secret.contains_key(*key)));
}

async fn the_secret_is_all_that_a_client_needs(shop: &Team<'_>) -> Entries {
    let release = shop.release;
    release.kubernetes.settles("TopicNamespace", "shop", "True", "AsSpecified").await;
    release.kubernetes.settles("Topic", "orders", "True", "AsSpecified").await;
    let secret = shop.secret("orders", |secret| secret.contains_key("token")).await;
    assert_eq!(release.publish(&secret).await, Ok(()));
    assert_eq!(release.logins(&secret).await, ALL);
    let login = format!("k8s.shop.orders:{}", secret["password"]);
    let uri = format!("amqps://{login}@demo-amqp.messaging.svc:5672/acme%2Fshop");
    assert_eq!(secret["amqp-uri"], uri);

    let ca = format!("{}{}", published(&release.kubernetes, "demo").await, release.kubernetes.ca);
    let patch = Patch::Merge(json!({"data": {"ca.crt": ca}}));
    let maps = release.kubernetes.api::<ConfigMap>();
    maps.patch("demo-ca", &PatchParams::default(), &patch).await.expect("patched");
    let followed = shop.secret("orders", |secret| secret["ca.crt"] == ca).await;
    assert_eq!(followed["token"], secret["token"]);

    let mut rotated = example("GemingaAccess");
    rotated["spec"]["secret"] = json!({"rotation": 1, "graceMs": 0, "labels": {"team": "shop"}});
    shop.declares(&rotated, "AsSpecified").await;
    release.is_revoked(&secret).await;
    let labels = shop.api::<Secret>().get("orders").await.expect("there").metadata.labels;
    assert_eq!(json!(labels), json!({"team": "shop"}));
    shop.declares(&example("GemingaAccess"), "AsSpecified").await;
    shop.secret("orders", |_| true).await
}

async fn refusals_change_nothing(shop: &Team<'_>, orders: &Entries) {
    let release = shop.release;
    let own = Team { release, namespace: NAMESPACE };
    let said = own.declares(&access(NAMESPACE, "orders"), "NotAllowed").await;
    assert!(said.contains("set clientNamespaces.messaging.scopes"), "{said}");

    let more = [("consume", TOPIC), ("publish", "acme/shop2")];
    for name in ["greedy", "orders"] {
        let mut greedy = access("shop", name);
        let grants = greedy["spec"]["grants"].as_array_mut().expect("grants");
        grants.extend(more.map(|(role, scope)| json!({"role": role, "scope": scope})));
        let said = shop.declares(&greedy, "NotAllowed").await;
        assert!(said.contains("add acme/shop2 to clientNamespaces.shop.scopes"), "{said}");
    }
    let me = release.application(orders).await.admin().who_am_i().await.expect("known");
    assert_eq!((me.grants.len(), release.publish(orders).await), (2, Ok(())));
    shop.declares(&example("GemingaAccess"), "AsSpecified").await;

    let (cluster, user) = (json!({"name": "demo"}), "user:k8s.shop.orders");
    let grant = json!({"clusterRef": cluster, "principal": user, "role": "view", "scope": "acme"});
    let principal = json!({"clusterRef": cluster, "name": user, "homeNamespace": "acme/other"});
    for (kind, spec) in [("Grant", grant), ("Principal", principal)] {
        release.kubernetes.apply(kind, "rival", spec).await.expect("sound");
        release.kubernetes.settles(kind, "rival", "False", "Conflict").await;
    }

    let metadata = json!({"name": "taken", "namespace": "shop"});
    let foreign = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"a": "b"}});
    release.kubernetes.make(&foreign).await;
    shop.declares(&access("shop", "taken"), "Conflict").await;
    assert_eq!(shop.secret("taken", |_| true).await.len(), 1);
    let users = release.administrator().await.principals(None).await.expect("listed");
    assert_eq!(users.iter().map(|user| &user.name).collect::<Vec<_>>(), ["user:k8s.shop.orders"]);
}

async fn a_deletion_revokes_and_a_failed_list_does_not(stock: &Team<'_>) {
    let (release, now) = (stock.release, DeleteParams::default());
    let (first, second) = (stock.joins("first").await, stock.joins("second").await);
    stock.accesses().delete("first", &now).await.expect("there");
    assert!(stock.accesses().get_opt("first").await.expect("read").is_none());
    release.is_revoked(&first).await;

    // The deletion of a namespace may begin with this.
    stock.api::<RoleBinding>().delete(BINDING, &now).await.expect("there");
    eventually("a second check has warned, so the first has ended", async || {
        let events = release.kubernetes.api::<Event>().list(&ListParams::default()).await.ok()?;
        let says =
            |event: &Event| json!(event.message).to_string().contains("stock cannot be read");
        events.items.into_iter().find(says)?.series
    })
    .await;
    assert_eq!(release.publish(&second).await, Ok(()));
    let namespaces = Api::<Namespace>::all(release.kubernetes.client.clone());
    namespaces.delete("stock", &now).await.expect("there");
    release.is_revoked(&second).await;
}

/// The user is as a mirror leaves it on a promoted standby.
async fn a_copied_user_is_adopted_with_its_token(shop: &Team<'_>, orders: &Entries) {
    let (release, admin) = (shop.release, shop.release.administrator().await);
    let user = Principal::parse("user:k8s.shop.copied").expect("a name");
    let tags = Some(pb::UserTags { tags: vec!["geminga.io/access=source/object/".into()] });
    let request = pb::SetUserRequest { name: user.to_string(), tags, ..Default::default() };
    admin.set_user(request).await.expect("created");
    let mut source = orders.clone();
    source.insert("token".into(), admin.create_token(&user, None).await.expect("a token").token);
    let beyond = Grant::parse(user.as_str(), "view", "public").expect("a grant");
    admin.add_grant(&beyond).await.expect("granted");
    let application = release.application(&source).await.admin();
    eventually("the allowance binds it", async || {
        application.who_am_i().await.ok()?.grants.is_empty().then_some(())
    })
    .await;

    let own = shop.joins("copied").await;
    assert_eq!((release.publish(&source).await, release.publish(&own).await), (Ok(()), Ok(())));
    let mut ended = access("shop", "copied");
    ended["spec"]["secret"] = json!({"graceMs": 0});
    shop.declares(&ended, "AsSpecified").await;
    release.is_revoked(&source).await;
    assert_eq!(release.publish(&own).await, Ok(()));
}

async fn a_cluster_on_hold_revokes_nothing(shop: &Team<'_>, orders: &Entries) {
    let release = shop.release;
    let annotate = async |dry_run: Value, paused: Value| {
        let annotations = json!({"geminga.io/dry-run": dry_run, "geminga.io/paused": paused});
        let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
        let clusters = release.kubernetes.ours("GemingaCluster");
        clusters.patch("demo", &PatchParams::default(), &patch).await.expect("patched");
    };
    annotate(json!("true"), Value::Null).await;
    release.set(&format!("{SECURE},{},clientNamespaces.shop.roles={{declare}}", allowance())).await;
    shop.declares(&example("GemingaAccess"), "DryRun").await;
    eventually("an event has the step", async || {
        let events = release.kubernetes.api::<Event>().list(&ListParams::default()).await.ok()?;
        let step = "would remove grant user:k8s.shop.orders publish";
        json!(events.items).to_string().contains(step).then_some(())
    })
    .await;
    annotate(Value::Null, json!("true")).await;
    shop.declares(&example("GemingaAccess"), "Paused").await;
    assert_eq!(release.publish(orders).await, Ok(()));
    release.set(&format!("{SECURE},{}", allowance())).await;
    annotate(Value::Null, Value::Null).await;
    shop.declares(&example("GemingaAccess"), "AsSpecified").await;
}
