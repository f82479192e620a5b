//! Reads and writes the Secret of a Principal or a GemingaAccess, and its credentials on the server.

use std::sync::Arc;

use geminga_proto::{
    access::{Principal, TokenHash},
    admin::v1::{CredentialKind, SetUserRequest},
};
use geminga_runtime::boxed;
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::OwnerReference};
use kube::{ResourceExt, api::ApiResource};

use super::{
    addresses::Addresses,
    plan::Action,
    secret::{
        PASSWORD, SECRET_KEY, Seen, TOKEN, claim, has_same_credentials, ids, offered,
        remove_credentials, set, text,
    },
};
use crate::{
    access_rule::{Rule, Ruling},
    controllers::context::{Context, Error},
    crd::{
        self, AccessStatus, ClusterKind, ClusterRef, GemingaAccess, GemingaCluster,
        GemingaConnection, Reason, SecretSpec, SecretStatus, StatusReport,
    },
    kubernetes::{Namespace, Ours, random_text},
    server::{Server, ServerError},
};

/// The user of a Principal or a GemingaAccess.
pub(crate) struct User {
    name: String,
    home: Option<String>,
    /// The namespace of the object and its Secret.
    namespace: String,
    cluster_namespace: String,
    cluster: ClusterRef,
    owner: OwnerReference,
    owner_kind: ApiResource,
}

impl User {
    pub(super) fn of(object: &impl Ruling) -> Self {
        let namespace = object.namespace().unwrap_or_default();
        let cluster = object.cluster_ref().clone();
        Self::new(object, object.principal(), object.home(), namespace, cluster)
    }

    pub(crate) fn of_access(object: &GemingaAccess, name: &Principal) -> Self {
        let (home, cluster) = (object.spec.home_namespace.as_deref(), &object.spec.cluster_ref);
        Self::new(object, name.as_str(), home, cluster.namespace.clone(), cluster.local())
    }

    fn new<K: Ours>(
        object: &K,
        name: &str,
        home: Option<&str>,
        cluster_namespace: String,
        cluster: ClusterRef,
    ) -> Self {
        // Blocking the owner's deletion would need another permission.
        let owner = OwnerReference {
            name: object.name_any(),
            block_owner_deletion: None,
            ..object.controller_owner_ref(&()).unwrap_or_default()
        };
        Self {
            name: name.to_owned(),
            home: home.map(str::to_owned),
            namespace: object.namespace().unwrap_or_default(),
            cluster_namespace,
            cluster,
            owner,
            owner_kind: ApiResource::erase::<K>(&()),
        }
    }

    /// As [`Self::plan`], unless another Principal has this user's Secret.
    #[boxed]
    pub(super) async fn plan_if_sole(
        &self,
        spec: &SecretSpec,
        noted: Option<&SecretStatus>,
        context: &Context,
    ) -> Result<(Option<Action>, StatusReport), Error> {
        if noted.is_none() {
            let kubernetes = Namespace::new(&context.client, &self.namespace);
            let all = kubernetes.list::<crd::Principal>("").await?;
            if let Some(other) = all.iter().find(|it| {
                it.holds_secret()
                    && it.spec.name == self.name
                    && it.spec.cluster_ref == self.cluster
            }) {
                let why = format!(
                    "the Principal {} has this user's Secret: remove spec.secret from one of them",
                    other.name_any()
                );
                return Ok((None, StatusReport::stalled(false, Reason::Conflict, why)));
            }
        }
        self.plan(spec, noted, context).await
    }

    /// Reads only.
    #[boxed]
    pub(crate) async fn plan(
        &self,
        spec: &SecretSpec,
        noted: Option<&SecretStatus>,
        context: &Context,
    ) -> Result<(Option<Action>, StatusReport), Error> {
        Ok(self.observe(spec, context).await?.next(spec, noted, context.clock.now()))
    }

    /// The Secret without credentials, for a cluster that takes none; none if the live one is the same. Reads only.
    #[boxed]
    pub(crate) async fn changed_addresses(
        &self,
        spec: &SecretSpec,
        context: &Context,
    ) -> Result<Option<Secret>, Error> {
        let live = context.secret(&self.namespace, &spec.name).await?;
        let (live, mut wanted) = claim(&self.owner, spec, live).map_err(Error::Secret)?;
        remove_credentials(&mut wanted);
        self.addresses(context).await?.write(&mut wanted, self.home.as_deref());
        Ok((wanted != live).then_some(wanted))
    }

    /// Writes that Secret.
    #[boxed]
    pub(crate) async fn write_addresses(
        &self,
        spec: &SecretSpec,
        context: &Context,
    ) -> Result<(), Error> {
        if let Some(secret) = self.changed_addresses(spec, context).await? {
            Namespace::new(&context.client, &self.namespace).write_secret(&secret, false).await?;
        }
        Ok(())
    }

    /// Takes the step that is due. It reads the Secrets again, so that no plan holds a credential.
    #[boxed]
    pub(crate) async fn update(
        &self,
        spec: &SecretSpec,
        status: &mut AccessStatus,
        context: &Context,
    ) -> Result<(), Error> {
        let seen = self.observe(spec, context).await?;
        match seen.next(spec, status.secret.as_ref(), context.clock.now()).0 {
            Some(Action::Retire) => {
                self.retire(&seen, status.secret.get_or_insert_default(), context).await
            }
            Some(_) => self.issue(seen, spec, status, context).await,
            None => Ok(()),
        }
    }

    #[boxed]
    pub(super) async fn revoke(
        &self,
        status: &mut AccessStatus,
        context: &Context,
    ) -> Result<(), Error> {
        let (server, name) = self.reach(context).await?;
        let tokens = status.secret.clone().unwrap_or_default().token_hashes;
        remove(&*server, &name, ids(&server.user(&name).await?), &tokens).await?;
        status.secret = None;
        Ok(())
    }

    #[boxed]
    async fn reach(&self, context: &Context) -> Result<(Arc<dyn Server>, Principal), Error> {
        let name = Principal::parse(&self.name).map_err(|error| {
            Error::Secret(StatusReport::stalled(false, Reason::InvalidSpec, error.to_string()))
        })?;
        Ok((context.reach(&self.cluster_namespace, &self.cluster).await?.server()?, name))
    }

    #[boxed]
    async fn addresses(&self, context: &Context) -> Result<Addresses, Error> {
        let (namespace, name) = (&self.cluster_namespace, &self.cluster.name);
        let kubernetes = Namespace::new(&context.client, namespace);
        let gone = || ServerError::Unreachable("there is no such cluster".into());
        match self.cluster.kind {
            ClusterKind::GemingaCluster => {
                let cluster = kubernetes.get::<GemingaCluster>(name).await?.ok_or_else(gone)?;
                let map = cluster.tls_for_clients().map(|tls| tls.ca_config_map.as_str());
                Ok(Addresses::of_cluster(&cluster, ca(namespace, map, context).await?))
            }
            ClusterKind::GemingaConnection => {
                let spec = kubernetes.get::<GemingaConnection>(name).await?.ok_or_else(gone)?.spec;
                let ca = ca(namespace, spec.ca_config_map.as_deref(), context).await?;
                Ok(Addresses::of_servers(&spec.servers, ca))
            }
        }
    }

    #[boxed]
    async fn observe(&self, spec: &SecretSpec, context: &Context) -> Result<Seen, Error> {
        let (server, name) = self.reach(context).await?;
        let (live, user) =
            (context.secret(&self.namespace, &spec.name).await?, server.user(&name).await?);
        let mut seen = Seen::new(&self.owner, spec, live, user).map_err(Error::Secret)?;
        let mut entries = vec![(PASSWORD, &spec.password_from)];
        entries.extend(spec.rocketmq.then_some((SECRET_KEY, &spec.secret_key_from)));
        for (key, from) in entries {
            let value = match from {
                Some(from) => {
                    let source = context.secret(&self.namespace, &from.name).await?;
                    offered(source, from, &self.owner.name).map_err(Error::Secret)?
                }
                None => text(&seen.wanted, key).map_or_else(random_text, str::to_owned),
            };
            set(&mut seen.wanted, key, Some(&value));
        }
        seen.name_user(self.name.strip_prefix("user:").unwrap_or(&self.name));
        self.addresses(context).await?.write(&mut seen.wanted, self.home.as_deref());
        Ok(seen)
    }

    /// The server accepts a credential, and the status records it, before any client can read it.
    #[boxed]
    async fn issue(
        &self,
        seen: Seen,
        spec: &SecretSpec,
        status: &mut AccessStatus,
        context: &Context,
    ) -> Result<(), Error> {
        let (server, name) = self.reach(context).await?;
        let kubernetes = Namespace::new(&context.client, &self.namespace);
        kubernetes.write_secret(&seen.wanted, true).await?;
        let user = server.set_user(seen.issue_request(&self.name, spec.grace_ms)).await?;
        let (mut secret, mut new_tokens) = (seen.wanted, Vec::new());
        let done: Result<(), Error> = Box::pin(async {
            if text(&secret, TOKEN).is_none() {
                set(&mut secret, TOKEN, Some(server.create_token(&name).await?.reveal()));
                new_tokens.push(token_hash(&secret));
            }
            let (noted, hash) = (status.secret.get_or_insert_default(), token_hash(&secret));
            noted
                .token_hashes
                .retain(|old| *old != hash && user.tokens.iter().any(|it| it.hash == *old));
            noted.token_hashes.push(hash);
            // A change of the Secret's metadata or addresses must not extend the grace period.
            if noted.credentials != ids(&user) || !has_same_credentials(&seen.live, &secret) {
                noted.changed_at_ms = context.clock.now().0.cast_signed();
            }
            noted.credentials = ids(&user);
            noted.version.clear();
            kubernetes.write_status_of(&self.owner_kind, &self.owner.name, &*status).await?;
            let version = kubernetes.write_secret(&secret, false).await?;
            status.secret.get_or_insert_default().version = version;
            Ok(())
        })
        .await;
        if done.is_err() {
            // A user may have only a few credentials, and each attempt generates new ones.
            let (old, mut new) = (ids(&seen.user), ids(&user));
            new.retain(|id| !old.contains(id));
            remove(&*server, &name, new, &new_tokens).await?;
        }
        done
    }

    #[boxed]
    async fn retire(
        &self,
        seen: &Seen,
        noted: &mut SecretStatus,
        context: &Context,
    ) -> Result<(), Error> {
        let (server, name) = self.reach(context).await?;
        let mut request = SetUserRequest {
            name: self.name.clone(),
            credentials: seen.credentials(),
            ..Default::default()
        };
        if text(&seen.wanted, SECRET_KEY).is_none() {
            let keys =
                seen.user.credentials.iter().filter(|it| it.kind() == CredentialKind::SecretKey);
            request.remove_credentials = keys.map(|key| key.id.clone()).collect();
        }
        noted.credentials = ids(&server.set_user(request).await?);
        let (current, mut old) = (token_hash(&seen.wanted), noted.token_hashes.clone());
        old.retain(|hash| *hash != current);
        remove(&*server, &name, Vec::new(), &old).await?;
        noted.token_hashes = vec![current];
        Ok(())
    }
}

async fn ca(
    namespace: &str,
    map: Option<&str>,
    context: &Context,
) -> Result<Option<String>, Error> {
    let Some(map) = map else { return Ok(None) };
    Ok(Some(context.ca(namespace, map).await?))
}

fn token_hash(secret: &Secret) -> String {
    TokenHash::of(text(secret, TOKEN).unwrap_or_default()).as_str().to_owned()
}

async fn remove(
    server: &dyn Server,
    user: &Principal,
    remove_credentials: Vec<String>,
    token_hashes: &[String],
) -> Result<(), Error> {
    if !remove_credentials.is_empty() {
        let name = user.to_string();
        server.set_user(SetUserRequest { name, remove_credentials, ..Default::default() }).await?;
    }
    for hash in token_hashes {
        let Ok(hash) = TokenHash::parse(hash) else { continue };
        server.set_rule(&Rule::Token(user.clone(), hash), false).await?;
    }
    Ok(())
}
