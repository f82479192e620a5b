//! Watches the layout and owners of a topic, and the topics of a namespace; once, then at every change.

use std::{pin::pin, sync::Arc, time::Duration};

use geminga_auth::AuthenticatedCaller;
use geminga_base::errors::Refusal;
use geminga_catalog::{AnnouncedTopics, Topic};
use geminga_connections::{
    limits::ResourcePool,
    listener::{Connection, StreamOutbox},
};
use geminga_metadata::Revision;
use geminga_proto::{
    Feature,
    access::{Action, Scope},
    names::{NamespaceName, TopicName},
    reason::Reason,
    v1::{TopicRef, WatchReply, WatchRequest, WatchTopicsReply, WatchTopicsRequest},
};
use geminga_runtime::watch;
use tokio::{sync::Notify, time::sleep};

use crate::{
    context::{SharedContext, shutting_down},
    lifecycle,
};

/// The longest name of a zone that a client may give.
const ZONE_BYTES_MAX: usize = 255;
/// Pause between two checks of a namespace, so that many changes go into one frame.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) async fn open(
    shared: &SharedContext,
    connection: &Connection,
    request: &WatchRequest,
) -> Result<Topic, Refusal> {
    shared.admit(connection, request)?;
    if request.zone.len() > ZONE_BYTES_MAX {
        return Err(Refusal::request(format!("zone is longer than {ZONE_BYTES_MAX} bytes")));
    }
    let name = TopicName::parse(&request.topic)?;
    lifecycle::topic_for(shared, connection, &name, request.create_if_missing).await
}

/// Sends the topic's changes until the client leaves, the topic is deleted, the stream is old, or the broker stops.
pub(crate) async fn follow(
    shared: &SharedContext,
    mut topic: Topic,
    named_zone: &str,
    outbox: &StreamOutbox<WatchReply>,
) -> Result<(), Refusal> {
    // A change of another topic, or of another bundle's owner, does not wake this stream.
    let news = Arc::new(Notify::new());
    let _topic = shared.metadata_cache.follow_topic(topic.id, &news);
    let mut owners = (topic.layout_epoch, shared.ownership.follow(topic.segment_ids(), &news));
    let mut announced: Option<WatchReply> = None;
    let mut old = pin!(shared.grown_old());
    // The cache may lag behind the topic just read (or created), so it is used only once it has caught up.
    let read_at = topic.revision;
    let mut policies = shared.policies.version.subscribe();
    loop {
        match shared.metadata_cache.topic(topic.id) {
            Some(seen) if seen.revision >= read_at => topic = seen,
            Some(_) => {}
            None if announced.is_some() && gone(shared, &topic).await? => topic.deleting = true,
            None => {}
        }
        if topic.deleting {
            return Err(Refusal::new(
                Reason::TopicNotFound,
                format!("topic {} was deleted", topic.name),
            ));
        }
        if owners.0 != topic.layout_epoch {
            owners = (topic.layout_epoch, shared.ownership.follow(topic.segment_ids(), &news));
        }
        let is_diskless = shared.is_diskless(&topic);
        let reply = reply(shared, &topic, is_diskless.then(|| shared.zone_of_client(named_zone)));
        if announced.as_ref() != Some(&reply) && outbox.is_open() {
            outbox.push(reply.clone(), 100 * topic.segments.len());
            announced = Some(reply);
        }
        tokio::select! {
            biased;
            // The stream has nothing half done, so the broker's stop need not wait for it.
            () = shared.draining.started() => return Err(shutting_down()),
            () = &mut old => return Ok(()),
            () = outbox.changed() => {
                if outbox.is_gone() {
                    return Ok(());
                }
            }
            () = news.notified() => {}
            () = flipped(shared, &mut policies, &topic, is_diskless) => {}
        }
    }
}

/// Resolves when a level above the topic has changed whether it is diskless. Cancel-safe.
async fn flipped(
    shared: &SharedContext,
    policies: &mut watch::Receiver<u64>,
    topic: &Topic,
    was_diskless: bool,
) {
    // The context has the sender, so the channel stays open.
    while shared.is_diskless(topic) == was_diskless && policies.changed().await.is_ok() {}
}

/// Whether a topic that is missing from the cache is really deleted.
async fn gone(shared: &SharedContext, topic: &Topic) -> Result<bool, Refusal> {
    Ok(shared.catalog.topic_by_id(topic.id).await?.is_none())
}

/// With a `zone` it names brokers there in place of the owners.
fn reply(shared: &SharedContext, topic: &Topic, zone: Option<&str>) -> WatchReply {
    let owner = |id| match zone {
        Some(zone) => shared.hint_in_zone(id, topic.layout_epoch, zone),
        None => shared.hint_for_clients(id, topic.layout_epoch),
    };
    let owners_name_it = shared.feature_level.get() >= Feature::ClusterHeader.level();
    WatchReply {
        topic_id: topic.id.0,
        layout: Some(topic.layout()),
        owners: topic.segment_ids().map(owner).collect(),
        cluster: if owners_name_it {
            shared.authorizer.cluster().to_owned()
        } else {
            String::new()
        },
    }
}

/// A namespace that is watched.
#[derive(Debug)]
pub(crate) struct Watched {
    namespace: NamespaceName,
    prefix: String,
    /// Topics created before this revision must be sent before the list is reported as complete.
    created_at: Revision,
    caller: AuthenticatedCaller,
}

pub(crate) async fn open_topics(
    shared: &SharedContext,
    connection: &Connection,
    request: &WatchTopicsRequest,
) -> Result<Watched, Refusal> {
    shared.admit(connection, request)?;
    let namespace = NamespaceName::parse(&request.namespace)?;
    let prefix = request.prefix.clone();
    let _turn = connection.tenant().take(ResourcePool::Lookups, 1).await;
    let read = async {
        shared.catalog.namespace(&namespace).await?;
        shared.catalog.topics_created_at().await
    };
    let created_at = match read.await {
        // The store is unavailable: the cache answers, if it has topics of the namespace.
        Err(refusal) if refusal.reason == Reason::MetadataUnavailable => {
            let seen = shared.metadata_cache.topics_in(&namespace).filter(|topics| *topics > 0);
            seen.map(|_| Revision(0)).ok_or(refusal)?
        }
        created_at => created_at?,
    };
    Ok(Watched { namespace, prefix, created_at, caller: connection.pass().caller.clone() })
}

/// Removes the topics that a DENY entry hides from the caller.
fn drop_denied(shared: &SharedContext, caller: &AuthenticatedCaller, reply: &mut WatchTopicsReply) {
    if !shared.authorizer.rights().kafka.has_denials() {
        return;
    }
    let is_shown = |topic: &TopicRef| {
        let is_hidden = |name| shared.authorizer.hides(caller, Action::Lookup, &Scope::Topic(name));
        !TopicName::parse(&topic.name).is_ok_and(is_hidden)
    };
    reply.come.retain(is_shown);
    reply.gone.retain(is_shown);
}

/// Sends changes of the topics until the client leaves, the stream is old, or the broker stops.
pub(crate) async fn follow_topics(
    shared: &SharedContext,
    watched: Watched,
    outbox: &StreamOutbox<WatchTopicsReply>,
) -> Result<(), Refusal> {
    let news = Arc::new(Notify::new());
    let _topics = shared.metadata_cache.follow_namespace(&watched.namespace, &news);
    // Until the cache has caught up, a change of any topic may be the one that completes it.
    let mut version = shared.metadata_cache.version();
    let (mut announced, mut synced, mut after) = (AnnouncedTopics::new(), false, None);
    // The namespace's version, and whether it had caught up, when the current pass began; none between passes.
    let mut pass: Option<(u64, bool)> = None;
    let mut done: Option<u64> = None;
    let mut old = pin!(shared.grown_old());
    loop {
        version.borrow_and_update();
        let (complete, now) = (
            shared.metadata_cache.has_seen(watched.created_at),
            shared.metadata_cache.namespace_version(&watched.namespace),
        );
        if pass.is_none() && (done != Some(now) || complete != synced) {
            (pass, after) = (Some((now, complete)), None);
        }
        let mut more = false;
        if let Some((of, complete)) = pass
            && outbox.is_open()
        {
            let (namespace, prefix) = (&watched.namespace, &watched.prefix);
            let step =
                shared.metadata_cache.topics_step(namespace, prefix, &announced, after.as_deref());
            after.clone_from(&step.next);
            more = after.is_some();
            let news = !more && complete && !synced;
            if !more {
                (pass, done, synced) = (None, Some(of), synced || complete);
            }
            if !step.is_empty() || news {
                let mut reply = step.tell(&mut announced, synced);
                drop_denied(shared, &watched.caller, &mut reply);
                let bytes = prost::Message::encoded_len(&reply);
                outbox.push(reply, bytes);
            }
        }
        tokio::select! {
            biased;
            () = shared.draining.started() => return Err(shutting_down()),
            () = &mut old => return Ok(()),
            () = outbox.changed() => {
                if outbox.is_gone() {
                    return Ok(());
                }
            }
            () = std::future::ready(()), if more => {}
            Ok(()) = version.changed(), if !synced => {}
            () = news.notified(), if pass.is_none() => if synced {
                sleep(PAUSE).await;
            },
        }
    }
}
