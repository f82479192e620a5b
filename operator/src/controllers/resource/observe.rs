//! Reads what the plan of a resource needs: the other objects, and the server.

use std::time::Duration;

use geminga_client::Reason;
use geminga_proto::names::TopicName;
use geminga_runtime::boxed;

use super::plan::{Observed, Target, is_field, kafka_names};
use crate::{
    controllers::{
        context::{Context, Error, Reached},
        marks::Marks,
        ownership::{self, Declaration, Ownership},
    },
    crd::{ClusterRef, ResourceStatus},
    server::{Inspected, Server, ServerError},
    server_resource::{ServerResource, Wish},
};

/// For an object that is not being deleted. No `wish`: its spec is invalid.
#[boxed]
pub(super) async fn observe(
    me: &Declaration,
    cluster: &ClusterRef,
    wish: Option<&Wish>,
    marks: &Marks,
    before: &ResourceStatus,
    context: &Context,
) -> Result<Observed, Error> {
    let rights = wish.map(|wish| wish.resource.rights()).unwrap_or_default();
    let is_idle = marks.paused || wish.is_none();
    let ownership = match ownership::ownership(me, cluster, &rights, is_idle, context).await {
        Err(Error::Server(ServerError::Unreachable(why))) => {
            return Ok(Observed::nothing(Target::Silent(why)));
        }
        ownership => ownership?,
    };
    let Some(wish) = wish.filter(|_| !marks.paused && !matches!(ownership, Ownership::Other(_)))
    else {
        return Ok(Observed { ownership, ..Observed::nothing(Target::Answers) });
    };
    let observed = match context.reach(&me.id.namespace, cluster).await? {
        Reached::Gone => Observed::nothing(Target::Gone),
        Reached::Silent(why) => Observed::nothing(Target::Silent(why)),
        Reached::Server(server) => match read(&*server, wish, &before.managed_policies).await {
            Err(ServerError::Unreachable(why)) => Observed::nothing(Target::Silent(why)),
            observed => observed?,
        },
    };
    Ok(Observed { ownership, ..observed })
}

/// For an object whose deletion deletes its resource. `overdue`: the time since its grace period has ended.
#[boxed]
pub(super) async fn observe_deleted(
    me: &Declaration,
    cluster: &ClusterRef,
    wish: &Wish,
    overdue: Option<Duration>,
    context: &Context,
) -> Result<Observed, Error> {
    let found = match context.reach(&me.id.namespace, cluster).await? {
        Reached::Gone => return Ok(Observed::nothing(Target::Gone)),
        Reached::Silent(why) => return Ok(Observed::nothing(Target::Silent(why))),
        Reached::Server(server) => server.find(&wish.resource).await,
    };
    Ok(match found {
        // A server that refuses even reads must not block the object's deletion forever.
        Err(error) => Observed::nothing(Target::Silent(error.to_string())),
        Ok(None) => Observed::nothing(Target::Answers),
        Ok(found) => {
            let spared = ownership::spared(me, overdue, context).await?;
            Observed { found, spared, ..Observed::nothing(Target::Answers) }
        }
    })
}

async fn read(
    server: &dyn Server,
    wish: &Wish,
    managed: &[String],
) -> Result<Observed, ServerError> {
    let Inspected { found, custom_key_placement } = server.inspect(&wish.resource).await?;
    let missing = missing_reference(server, &wish.resource).await?;
    let mut observed =
        Observed { found, custom_key_placement, missing, ..Observed::nothing(Target::Answers) };
    let Some(scope) = wish.resource.policy_scope() else { return Ok(observed) };
    let (set, mut unset) = (&wish.kafka_config, Vec::new());
    if observed.found.is_some() {
        if !wish.policies.is_empty() || !set.is_empty() || !managed.iter().all(|it| is_field(it)) {
            observed.own_policies = server.policies(&scope).await?;
        }
        unset = kafka_names(managed);
        unset.retain(|name| !set.contains_key(name));
    }
    if !set.is_empty() || !unset.is_empty() {
        match server.configure_kafka(&scope, set, &unset, true).await {
            // A server without this call has nothing of ours to un-set.
            Err(ServerError::Refused { reason: Reason::InvalidRequest, .. }) if set.is_empty() => {}
            // The configuration is valid. A server older than 0.5.0 has not checked it, and refuses it after the creation.
            Err(ServerError::Refused { reason: Reason::TopicNotFound, .. })
                if observed.found.is_none() => {}
            changes => observed.kafka_changes = changes?,
        }
    }
    Ok(observed)
}

/// The server creates a dead-letter topic when it needs one, but not its namespace.
async fn missing_reference(
    server: &dyn Server,
    resource: &ServerResource,
) -> Result<Option<String>, ServerError> {
    let ServerResource::Subscription { settings, .. } = resource else { return Ok(None) };
    let Ok(topic) = TopicName::parse(&settings.dead_letter_topic) else { return Ok(None) };
    let name = topic.namespace();
    let namespace = ServerResource::Namespace {
        name: name.clone(),
        auto_create_topics: None,
        default_queue_type: None,
    };
    match server.find(&namespace).await {
        Ok(None) => Ok(Some(format!(
            "the namespace {name} of the dead-letter topic {topic} does not exist, so dead letters stay in the backlog: create it, and its tenant {} if that is missing too",
            name.tenant()
        ))),
        // A grant on the topic alone does not show its namespace.
        Ok(Some(_)) | Err(ServerError::Refused { reason: Reason::PermissionDenied, .. }) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
