//! Virtual hosts, which are namespaces.

use std::collections::BTreeSet;

use geminga_admin::{AmqpPermissionsEdit, ManagementRoute};
use geminga_core::{Refusal, config::AMQP};
use geminga_http::all_pages;
use geminga_proto::{
    access::{Action, Scope},
    admin::v1 as pb,
    names::NamespaceName,
    reason::Reason,
};
use geminga_runtime::boxed;
use serde_json::{Value, json};

use super::{
    Answer, ApiRequest, Failure, done, failure::if_found, found, if_set, listing::Listing,
    permissions, request::must_be, server, stored,
};

/// A virtual host that exists.
pub(super) struct Vhost {
    /// As tools write it.
    pub(super) name: String,
    namespace: NamespaceName,
}

impl Vhost {
    /// The virtual host that the caller's AMQP connection would get.
    #[boxed]
    pub(super) async fn open(api: &ApiRequest<'_>, name: &str) -> Result<Self, Failure> {
        if name.is_empty() {
            return Err(Failure::missing("vhost", name));
        }
        let host = api.exchanges.virtual_host(api.session, name).await?;
        Ok(Self { name: name.to_owned(), namespace: host.namespace().clone() })
    }

    /// The virtual host that has this name as its own, not as another spelling.
    pub(super) async fn named(api: &ApiRequest<'_>, name: &str) -> Result<Self, Failure> {
        let host = Self::open(api, name).await?;
        let is_own = api.admin.virtual_host_name(&host.namespace).await? == name
            || own_namespace(api, name).await.is_ok_and(|own| own == host.namespace());
        if is_own { Ok(host) } else { Err(Failure::missing("vhost", name)) }
    }

    /// The one with this name; without a name, all that the caller may list.
    #[boxed]
    pub(super) async fn select(
        api: &ApiRequest<'_>,
        name: Option<&str>,
    ) -> Result<Vec<Self>, Failure> {
        if let Some(name) = name {
            return Ok(vec![Self::open(api, name).await?]);
        }
        let (mut tenants, mut namespaces) = (BTreeSet::new(), BTreeSet::new());
        for scope in api.session.scopes(Action::List) {
            match scope {
                Scope::Cluster => {
                    let request = pb::ListTenantsRequest::default();
                    let all =
                        all_pages!(api.services.admin, list_tenants(api.session; request).tenants);
                    tenants.extend(all.into_iter().map(|tenant| tenant.name));
                }
                Scope::Tenant(tenant) => tenants.extend([tenant.to_string()]),
                Scope::Namespace(namespace) => namespaces.extend([namespace.to_string()]),
                _ => {}
            }
        }
        // A grant may name a tenant or a namespace that does not exist.
        for tenant in tenants {
            namespaces.extend(if_found(namespaces_of(api, tenant).await)?.unwrap_or_default());
        }
        let mut hosts = Vec::new();
        for namespace in namespaces {
            hosts.extend(if_found(Self::of_namespace(api, namespace).await)?);
        }
        Ok(hosts)
    }

    async fn of_namespace(api: &ApiRequest<'_>, name: String) -> Result<Self, Failure> {
        let namespace = NamespaceName::parse(&name).map_err(Refusal::from)?;
        let name = api.admin.virtual_host_name(&namespace).await?;
        Ok(Self { name, namespace })
    }

    pub(super) fn namespace(&self) -> String {
        self.namespace.to_string()
    }

    async fn settings(&self, api: &ApiRequest<'_>) -> Result<pb::VirtualHostSettings, Refusal> {
        let request = pb::GetVirtualHostSettingsRequest { namespace: self.namespace() };
        api.admin.get_virtual_host_settings(request).await
    }
}

async fn namespaces_of(api: &ApiRequest<'_>, tenant: String) -> Result<Vec<String>, Failure> {
    let request = pb::ListNamespacesRequest { tenant, ..Default::default() };
    let all = all_pages!(api.services.admin, list_namespaces(api.session; request).namespaces);
    Ok(all.into_iter().map(|namespace| namespace.name).collect())
}

/// The namespace that is this name's alone, or will be once it is created.
async fn own_namespace(api: &ApiRequest<'_>, name: &str) -> Result<String, Refusal> {
    let request =
        pb::DescribeVirtualHostRequest { name: name.to_owned(), own: true, ..Default::default() };
    Ok(api.admin.describe_virtual_host(request).await?.namespace)
}

#[boxed]
pub(super) async fn serve(api: &ApiRequest<'_>, path: &[&str]) -> Answer {
    match (api.method, path) {
        ("GET", ["vhosts"]) => {
            let mut listing = Listing::new(api)?;
            for host in Vhost::select(api, None).await? {
                let shown = show(api, &host).await?;
                listing.add(shown).await?;
            }
            listing.answer()
        }
        ("GET", ["vhosts", name]) => {
            let host = Vhost::open(api, name).await?;
            found(show(api, &host).await?)
        }
        ("PUT", ["vhosts", name]) if !name.is_empty() => put(api, name).await,
        ("DELETE", ["vhosts", name]) => delete(api, &Vhost::open(api, name).await?).await,
        _ => Err(Failure::not_served(path)),
    }
}

#[boxed]
async fn show(api: &ApiRequest<'_>, host: &Vhost) -> Result<Value, Refusal> {
    let settings = host.settings(api).await?;
    let shares_spellings = api.admin.shares_spellings(&host.namespace).await?;
    let metadata = json!({
        "description": settings.description,
        "tags": settings.tags,
        "default_queue_type": if_set(&settings.default_queue_type).unwrap_or("classic"),
    });
    let mut shown = metadata.clone();
    shown["name"] = json!(host.name);
    shown["tracing"] = json!(false);
    shown["metadata"] = metadata;
    if shares_spellings {
        shown["shares_spellings"] = json!(true);
    }
    // Every registered broker serves every virtual host.
    let brokers = api.amqp.core.brokers(AMQP).list().into_iter();
    shown["cluster_state"] = brokers.map(|broker| (broker.id, "running")).collect();
    Ok(shown)
}

async fn put(api: &ApiRequest<'_>, name: &str) -> Answer {
    for field in ["tracing", "protected_from_deletion"] {
        if api.flag(field)? {
            return Err(must_be(field, "false: Geminga's virtual hosts have no such option"));
        }
    }
    let settings = Some(pb::VirtualHostSettings {
        default_queue_type: match api.text_or("default_queue_type", "")?.as_str() {
            "undefined" => String::new(),
            kind @ ("" | "classic" | "quorum") => kind.to_owned(),
            _ => return Err(must_be("default_queue_type", "classic or quorum")),
        },
        name: name.to_owned(),
        description: api.text_or("description", "")?,
        tags: api.tags()?,
    });
    // Of two spellings that are created at once, one finds its namespace taken.
    let (namespace, is_new) = match store(api, name, settings.clone()).await {
        Err(refusal) if refusal.reason == Reason::AlreadyExists => store(api, name, settings).await,
        result => result,
    }?;
    // RabbitMQ gives every permission to the creator.
    let access = &api.services.access;
    if is_new && access.has_rabbitmq_tag(api.session, ManagementRoute::Administrator.tags()) {
        let [configure, write, read] = [".*"; 3].map(str::to_owned);
        let (creator, edit) = (
            api.session.principal().to_string(),
            AmqpPermissionsEdit::Set { configure, write, read },
        );
        access.edit_amqp_permissions(api.session, creator, namespace, edit).await?;
    }
    stored(is_new)
}

/// Returns the namespace, and whether it is new.
#[boxed]
async fn store(
    api: &ApiRequest<'_>,
    name: &str,
    settings: Option<pb::VirtualHostSettings>,
) -> Result<(String, bool), Refusal> {
    let namespace = own_namespace(api, name).await?;
    let request = pb::SetVirtualHostSettingsRequest { namespace: namespace.clone(), settings };
    match api.admin.set_virtual_host_settings(request.clone()).await {
        Err(refusal) if refusal.reason == Reason::NamespaceNotFound => {}
        set => return set.map(|_| (namespace, false)),
    }
    let new = pb::CreateNamespaceRequest { name: namespace.clone(), auto_create_topics: None };
    api.services.admin.create_namespace(api.session, new).await?;
    api.admin.set_virtual_host_settings(request).await?;
    Ok((namespace, true))
}

/// On RabbitMQ another spelling is another virtual host. So it never deletes `/`, nor the messages of a host with a different name.
#[boxed]
async fn check_spelling(api: &ApiRequest<'_>, host: &Vhost) -> Result<(), Failure> {
    let listed = api.admin.virtual_host_name(&host.namespace).await?;
    if listed == host.name {
        return Ok(());
    }
    if listed == "/" {
        return Err(Failure::missing("vhost", &host.name));
    }
    if if_found(Vhost::named(api, &host.name).await)?.is_some() {
        return Ok(());
    }
    let queues = server::queues_of(api, host).await?;
    if queues.iter().all(|queue| queue.ready == Some(0) && queue.unacked == 0) {
        return Ok(());
    }
    Err(Failure::bad_request(format!(
        "'{}' is another spelling of the virtual host '{listed}', which has messages: delete it under that name",
        host.name
    )))
}

/// Deletes its queues and permissions too. It checks first what would stop it halfway, and never deletes a topic that is no queue.
async fn delete(api: &ApiRequest<'_>, host: &Vhost) -> Answer {
    let (session, namespace, tenant) = (api.session, host.namespace(), host.namespace.tenant());
    if !session.may(Action::Grant, &Scope::Tenant(tenant.clone())) {
        let message = format!("deleting a virtual host needs the role admin on tenant {tenant}");
        return Err(Refusal::new(Reason::PermissionDenied, message).into());
    }
    check_spelling(api, host).await?;
    let queues = api.admin.queue_names(&namespace).await?;
    let of_queues: BTreeSet<&str> = queues.iter().filter_map(|it| it.topic.as_deref()).collect();
    let delay_topics = api.admin.delay_topics(&namespace).await?;
    let request = pb::ListTopicsRequest { namespace: host.namespace(), ..Default::default() };
    for pb::Topic { name, .. } in
        all_pages!(api.services.admin, list_topics(session; request).topics)
    {
        if !of_queues.contains(name.as_str()) && !delay_topics.contains(&name) {
            return Err(Failure::bad_request(format!(
                "namespace {namespace} has a topic that is no queue: run `geminga topic delete {name}` first"
            )));
        }
    }
    for queue in &queues {
        if queue.topic.is_none() {
            continue;
        }
        let request = pb::DeleteQueueRequest {
            namespace: host.namespace(),
            name: queue.name.clone(),
            ..Default::default()
        };
        api.admin.delete_queue(request).await?;
    }
    for name in delay_topics {
        api.services.admin.delete_topic(session, pb::DeleteTopicRequest { name }).await?;
    }
    permissions::delete_all(api, host).await?;
    api.services
        .admin
        .delete_namespace(session, pb::DeleteNamespaceRequest { name: namespace })
        .await?;
    done()
}
