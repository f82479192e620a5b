//! Reads and writes the Secret of a Principal, and its credentials on the server.

use std::sync::Arc;

use geminga_proto::{
    access::{Principal, TokenHash},
    admin::v1::{CredentialKind, SetUserRequest},
};
use geminga_runtime::boxed;
use k8s_openapi::{api::core::v1::Secret, apimachinery::pkg::apis::meta::v1::OwnerReference};
use kube::ResourceExt;

use super::{
    plan::Action,
    secret::{PASSWORD, SECRET_KEY, Seen, TOKEN, ids, offered, set, text},
};
use crate::{
    access_rule::{Rule, Ruling},
    controllers::context::{Context, Error},
    crd::{self, AccessStatus, ClusterRef, Reason, SecretSpec, SecretStatus, StatusReport},
    kubernetes::{Namespace, random_text},
    server::Server,
};

/// The user of a Principal.
pub(super) struct User {
    name: String,
    namespace: String,
    cluster: ClusterRef,
    owner: OwnerReference,
}

impl User {
    pub(super) fn of(object: &impl Ruling) -> Self {
        // Blocking the owner's deletion would need another permission.
        let owner = OwnerReference {
            name: object.name_any(),
            block_owner_deletion: None,
            ..object.controller_owner_ref(&()).unwrap_or_default()
        };
        Self {
            name: object.principal().to_owned(),
            namespace: object.namespace().unwrap_or_default(),
            cluster: object.cluster_ref().clone(),
            owner,
        }
    }

    /// Reads only.
    #[boxed]
    pub(super) async fn plan(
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
        Ok(self.observe(spec, context).await?.next(spec, noted, context.clock.now()))
    }

    /// Takes the step that is due. It reads the Secrets again, so that no plan holds a credential.
    #[boxed]
    pub(super) async fn update(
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
        Ok((context.reach(&self.namespace, &self.cluster).await?.server()?, name))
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
            // An edit of the Secret's metadata must not extend the grace period.
            if noted.credentials != ids(&user) || seen.live.data != secret.data {
                noted.changed_at_ms = context.clock.now().0.cast_signed();
            }
            noted.credentials = ids(&user);
            noted.version.clear();
            kubernetes.write_status::<crd::Principal>(&self.owner.name, &*status).await?;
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
