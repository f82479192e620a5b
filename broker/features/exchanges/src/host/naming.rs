//! Finds the namespace of a virtual host by the stored names. `host_names` has the rules.

use geminga_core::{
    BoxedCall, Refusal, Session,
    extension::{ExtensionCaller, Needs},
};
use geminga_proto::{
    access::Action, admin::v1 as pb, names::NamespaceName, reason::Reason, storage::v1::AmqpHost,
};
use geminga_runtime::boxed;

use super::{ExchangesAdmin, VirtualHost, policies};
use crate::{
    context::{self, SharedContext},
    host_names::{self, is_root},
    plans::Plan,
    topology::Topology,
};

/// The names of virtual hosts, as one caller means them.
pub(super) struct HostNames<'a> {
    shared: &'a SharedContext,
    session: &'a Session,
    /// A user's home namespace takes the place of `amqp.namespace`.
    default: NamespaceName,
}

fn taken(namespace: &NamespaceName, name: &str) -> Refusal {
    let message = format!(
        "namespace {namespace} belongs to another virtual host than '{name}': repeat the request, or choose another name"
    );
    Refusal::new(Reason::AlreadyExists, message)
}

impl<'a> HostNames<'a> {
    pub(super) fn of(shared: &'a SharedContext, session: &'a Session) -> Self {
        let home = shared.services.access.home_namespace(session);
        let default = home.unwrap_or_else(|| session.config().amqp.namespace.clone());
        Self { shared, session, default }
    }

    /// The name to store in a namespace that has `stored`.
    pub(super) fn name_after(
        &self,
        given: &str,
        namespace: &NamespaceName,
        stored: &str,
    ) -> Result<String, Refusal> {
        let name = host_names::name_after(given, namespace, stored, &self.default);
        name.ok_or_else(|| taken(namespace, given))
    }
}

impl HostNames<'_> {
    /// Whether `name` spells a namespace whose spellings are all one virtual host.
    pub(super) async fn is_shared(
        &self,
        name: &str,
        namespace: &NamespaceName,
    ) -> Result<bool, Refusal> {
        Ok(host_names::plain(name, &self.default).as_ref() == Some(namespace)
            && self.shared.core.shares_spellings(namespace).await?)
    }

    async fn stored(&self, namespace: &NamespaceName) -> Result<AmqpHost, Refusal> {
        if !self.shared.services.queues.allows_policies() {
            return Ok(AmqpHost::default());
        }
        let host = |topology: &Topology| Ok(topology.host.clone().unwrap_or_default());
        context::read(self.shared, namespace, host).await
    }

    /// The reason why a namespace is missing, if it is. Another tenant does not exist for a caller without a right there.
    async fn missing(&self, namespace: &NamespaceName) -> Result<Option<Reason>, Refusal> {
        let (core, caller) = (&self.shared.core, ExtensionCaller::of(self.session));
        let (action, scope) = core.any_within(caller, namespace, &[Action::Lookup]);
        if namespace.tenant() != self.default.tenant() && !self.session.may(action, &scope) {
            return Ok(Some(Reason::TenantNotFound));
        }
        match core.check_namespace(namespace).await {
            Err(refusal)
                if matches!(refusal.reason, Reason::TenantNotFound | Reason::NamespaceNotFound) =>
            {
                Ok(Some(refusal.reason))
            }
            checked => checked.map(|()| None),
        }
    }

    /// The namespace that a client gets for this name. It need not exist. No tenant can take the name of another one's namespace.
    #[boxed]
    pub(super) async fn resolve(&self, name: &str) -> Result<NamespaceName, Refusal> {
        if is_root(name) {
            return Ok(self.default.clone());
        }
        let escaped = host_names::escaped(name, &self.default);
        let Some(plain) = host_names::plain(name, &self.default) else { return Ok(escaped) };
        let is_separate = self.stored(&plain).await?.separate_names.iter().any(|it| it == name)
            || (self.stored(&escaped).await?.name == name
                && (plain.tenant() == escaped.tenant() || self.missing(&plain).await?.is_some()));
        Ok(if is_separate { escaped } else { plain })
    }

    /// The namespace that is this name's alone, or will be once it is created and named; or the one that it shares.
    #[boxed]
    async fn own(&self, name: &str, reserved: &[String]) -> Result<NamespaceName, Refusal> {
        let (found, escaped) =
            (self.resolve(name).await?, host_names::escaped(name, &self.default));
        if is_root(name) {
            return Ok(found);
        }
        if found != escaped && !reserved.contains(&found.to_string()) {
            let is_free = match self.missing(&found).await? {
                None => {
                    let stored = self.stored(&found).await?.name;
                    host_names::is_own(name, &found, &stored, &self.default)
                        || self.is_shared(name, &found).await?
                }
                Some(Reason::TenantNotFound) if found.tenant() != self.default.tenant() => false,
                Some(_) => found != self.default && !name.contains('~'),
            };
            if is_free {
                return Ok(found);
            }
        }
        self.shared.core.require_host_names().await?;
        self.name_after(name, &escaped, &self.stored(&escaped).await?.name)?;
        Ok(escaped)
    }
}

impl ExchangesAdmin {
    pub(super) fn names(&self) -> HostNames<'_> {
        HostNames::of(&self.shared, &self.session)
    }

    pub fn describe_virtual_host(
        &self,
        request: pb::DescribeVirtualHostRequest,
    ) -> BoxedCall<'_, pb::VirtualHost> {
        self.session.administer(&Needs(Vec::new()), async move {
            let names = self.names();
            let namespace = match request.own {
                true => names.own(&request.name, &request.taken_namespaces).await?,
                false => names.resolve(&request.name).await?,
            };
            Ok(pb::VirtualHost { namespace: namespace.to_string() })
        })
    }

    /// The name under which a namespace is listed as a virtual host. The caller must be allowed to list it.
    pub fn virtual_host_name<'a>(&'a self, namespace: &'a NamespaceName) -> BoxedCall<'a, String> {
        Box::pin(async move {
            let (names, full) = (self.names(), namespace.to_string());
            let host = |topology: &Topology| Ok(topology.host.clone().unwrap_or_default());
            let stored: AmqpHost = self.list_in(&full, host).await?;
            let name = host_names::listed(namespace, &stored.name, &names.default);
            Ok(if names.resolve(&name).await? == *namespace { name } else { full })
        })
    }

    /// Whether all spellings of a namespace's name are one virtual host. It checks no permission: the caller must have read the
    /// settings of that virtual host.
    pub fn shares_spellings<'a>(&'a self, namespace: &'a NamespaceName) -> BoxedCall<'a, bool> {
        Box::pin(self.shared.core.shares_spellings(namespace))
    }

    /// Before `name` is given to its escaped namespace, records in its plain one that it leads there no more. So the clients of a
    /// deleted virtual host do not end up in another one.
    #[boxed]
    pub(super) async fn separate(&self, host: &VirtualHost, name: &str) -> Result<(), Refusal> {
        let names = self.names();
        if is_root(name) || host_names::escaped(name, &names.default) != *host.namespace() {
            return Ok(());
        }
        self.shared.core.require_host_names().await?;
        let Some(plain) = host_names::plain(name, &names.default) else { return Ok(()) };
        if names.stored(host.namespace()).await?.name == name
            || names.missing(&plain).await?.is_some()
        {
            return Ok(());
        }
        let plan = |topology: &Topology| -> Plan {
            let mut stored = topology.host.clone().unwrap_or_default();
            if stored.separate_names.iter().all(|it| it != name) {
                stored.separate_names.push(name.to_owned());
            }
            Ok(topology.set_host(&stored))
        };
        let other = self.host_of(&plain.to_string())?;
        let change = format!("separate virtual host {name:?}");
        other.change(change, policies::needs(&other, false), plan).await.map(drop)
    }
}
