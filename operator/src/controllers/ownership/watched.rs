//! Fills the index: from the controllers' watches, or from lists where there are none or their delay could cost data.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::{
    StreamExt,
    future::try_join_all,
    stream::{self, BoxStream},
};
use geminga_runtime::boxed;
use kube::{
    Api,
    api::{ApiResource, DynamicObject, ListParams},
    runtime::watcher::{self, Event},
};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use super::{
    declaration::{CLUSTER, CONNECTION, ClusterIdentity, Declaration, ObjectId},
    index::Index,
};
use crate::{
    controllers::context::Context,
    crd::{
        AmqpBinding, AmqpExchange, AmqpPolicy, AmqpQueue, GemingaCluster, GemingaConnection,
        Mirror, Schema, Subscription, Tenant, Topic, TopicNamespace,
    },
};

/// The time for which a listing serves the deletions that were requested before it began.
const LISTING_KEPT: Duration = Duration::from_secs(2);

pub(super) type SharedIndex = Arc<Mutex<Index>>;

/// The kinds in the index.
pub(super) fn kinds() -> [ApiResource; 12] {
    [
        ApiResource::erase::<GemingaCluster>(&()),
        ApiResource::erase::<GemingaConnection>(&()),
        ApiResource::erase::<Tenant>(&()),
        ApiResource::erase::<TopicNamespace>(&()),
        ApiResource::erase::<Topic>(&()),
        ApiResource::erase::<Subscription>(&()),
        ApiResource::erase::<Schema>(&()),
        ApiResource::erase::<Mirror>(&()),
        ApiResource::erase::<AmqpExchange>(&()),
        ApiResource::erase::<AmqpQueue>(&()),
        ApiResource::erase::<AmqpBinding>(&()),
        ApiResource::erase::<AmqpPolicy>(&()),
    ]
}

/// The declarations of all objects.
#[derive(Debug, Default)]
pub(crate) struct Declarations {
    index: SharedIndex,
    state: Mutex<State>,
    filled: Notify,
    /// By the only namespace that the caller may list; under the empty name if it may list all.
    listings: tokio::sync::Mutex<BTreeMap<String, Listing>>,
}

#[derive(Debug, Default)]
struct State {
    is_watched: bool,
    /// The namespace of the watches; none: all.
    namespace: Option<String>,
    /// A namespace that is being deleted with all its objects.
    ending: Option<String>,
    /// The kinds whose first list has not arrived.
    unfilled: BTreeSet<String>,
    /// By kind, the objects of a list that is arriving.
    arriving: BTreeMap<String, BTreeSet<ObjectId>>,
    /// When each deletion was first seen.
    deleting: BTreeMap<ObjectId, Instant>,
    due: BTreeMap<String, Arc<Due>>,
}

/// The objects of a kind that need a reconciliation.
#[derive(Debug, Default)]
struct Due {
    objects: Mutex<BTreeSet<ObjectId>>,
    added: Notify,
}

#[derive(Debug)]
struct Listing {
    began: Instant,
    ended: Instant,
    index: SharedIndex,
}

impl Declarations {
    /// From now on decisions wait until [`Self::on_event`] has had a list of every kind.
    pub(crate) fn expect_watches(&self, namespace: Option<&str>) {
        let mut state = self.state.lock();
        (state.is_watched, state.namespace) = (true, namespace.map(str::to_owned));
        state.unfilled = kinds().into_iter().map(|kind| kind.kind).collect();
    }

    /// From now on the objects of this namespace count as being deleted.
    pub(crate) fn end_namespace(&self, namespace: &str) {
        self.state.lock().ending = Some(namespace.to_owned());
    }

    pub(super) fn is_watched(&self) -> bool {
        self.state.lock().is_watched
    }

    /// The objects of a kind that have changed, or whose decisions may have.
    pub(crate) fn due(&self, kind: &str) -> BoxStream<'static, ObjectId> {
        let due = Arc::clone(self.state.lock().due.entry(kind.to_owned()).or_default());
        let batches = stream::unfold(due, |due| async move {
            due.added.notified().await;
            let objects = std::mem::take(&mut *due.objects.lock());
            Some((stream::iter(objects), due))
        });
        batches.flatten().boxed()
    }

    /// Takes an item of a kind's watch.
    pub(crate) fn on_event(
        &self,
        kind: &str,
        event: &watcher::Result<Event<DynamicObject>>,
        context: &Context,
    ) {
        let (mut state, mut index) = (self.state.lock(), self.index.lock());
        let (mut due, mut gone, mut is_filled) = (Vec::new(), Vec::new(), false);
        match event {
            Ok(Event::Init) => drop(state.arriving.remove(kind)),
            Ok(Event::InitApply(object) | Event::Apply(object)) => {
                let id = ObjectId::of(kind, &object.metadata);
                due = put(&mut index, kind, object, context);
                if object.metadata.deletion_timestamp.is_some() {
                    state.deleting.entry(id.clone()).or_insert_with(Instant::now);
                } else {
                    state.deleting.remove(&id);
                }
                if matches!(event, Ok(Event::Apply(_))) {
                    due.push(id);
                } else {
                    // The controller's store has the object only at the end of the list.
                    state.arriving.entry(kind.to_owned()).or_default().insert(id);
                }
            }
            Ok(Event::Delete(object)) => gone.push(ObjectId::of(kind, &object.metadata)),
            Ok(Event::InitDone) => {
                let listed = state.arriving.remove(kind).unwrap_or_default();
                let missing = index.ids().filter(|id| id.kind == kind && !listed.contains(*id));
                gone.extend(missing.cloned());
                due.extend(listed);
                is_filled = true;
            }
            Err(watcher::Error::InitialListFailed(error)) => is_filled = is_hidden(error),
            Err(_) => {}
        }
        for id in gone {
            state.deleting.remove(&id);
            due.extend(index.remove(&id));
            due.push(id);
        }
        if is_filled && state.unfilled.remove(kind) {
            self.filled.notify_waiters();
        }
        for id in due {
            // A controller whose store is not filled would take the object for a deleted one.
            if let Some(due) =
                state.due.get(&id.kind).filter(|_| !state.unfilled.contains(&id.kind))
            {
                due.objects.lock().insert(id);
                due.added.notify_one();
            }
        }
    }

    /// The index of the watches, once they have filled it. Without watches it is listed, once.
    #[boxed]
    pub(super) async fn index(
        &self,
        namespace: &str,
        context: &Context,
    ) -> kube::Result<SharedIndex> {
        if !self.is_watched() {
            return self.listing(namespace, None, context).await;
        }
        loop {
            let filled = self.filled.notified();
            if self.state.lock().unfilled.is_empty() {
                return Ok(Arc::clone(&self.index));
            }
            filled.await;
        }
    }

    /// An index with every object that existed when this one's deletion was requested, or when its grace period ended, `overdue`
    /// ago. A late watch may not have them.
    #[boxed]
    pub(super) async fn index_for_deletion(
        &self,
        id: &ObjectId,
        overdue: Option<Duration>,
        context: &Context,
    ) -> kube::Result<SharedIndex> {
        if !self.is_watched() {
            return self.listing(&id.namespace, None, context).await;
        }
        let since = self.state.lock().deleting.get(id).copied().unwrap_or_else(Instant::now);
        let ended = overdue.and_then(|overdue| Instant::now().checked_sub(overdue));
        self.listing("", Some(since).max(ended), context).await
    }

    /// Deletions that wait here share the next listing, so that their number does not multiply the lists.
    #[boxed]
    async fn listing(
        &self,
        namespace: &str,
        since: Option<Instant>,
        context: &Context,
    ) -> kube::Result<SharedIndex> {
        let mut listings = self.listings.lock().await;
        if let Some(kept) = listings.get("").or(listings.get(namespace))
            && since.is_none_or(|since| kept.began >= since && kept.ended.elapsed() < LISTING_KEPT)
        {
            return Ok(Arc::clone(&kept.index));
        }
        let (watched, ending) = {
            let state = self.state.lock();
            (state.namespace.clone(), state.ending.clone())
        };
        let (began, kinds) = (Instant::now(), kinds());
        let own = Some(namespace).filter(|namespace| !namespace.is_empty());
        let mut lists = Vec::new();
        for kind in &kinds {
            lists.push(list(kind, watched.as_deref(), own, context));
        }
        let lists = try_join_all(lists).await?;
        let serves = if lists.iter().any(|(_, is_narrowed)| *is_narrowed) { namespace } else { "" };
        let mut index = Index::default();
        for (kind, (objects, _)) in kinds.iter().zip(lists) {
            for object in objects {
                if is_cluster(&kind.kind) || object.metadata.namespace != ending {
                    put(&mut index, &kind.kind, &object, context);
                }
            }
        }
        let index = Arc::new(Mutex::new(index));
        let listing = Listing { began, ended: Instant::now(), index: Arc::clone(&index) };
        listings.insert(serves.to_owned(), listing);
        Ok(index)
    }
}

/// The objects in `watched`; if those are hidden from the caller, the ones in `own`, and true.
#[boxed]
async fn list(
    kind: &ApiResource,
    watched: Option<&str>,
    own: Option<&str>,
    context: &Context,
) -> kube::Result<(Vec<DynamicObject>, bool)> {
    let mut is_narrowed = false;
    for namespace in [Some(watched), own.map(Some)].into_iter().flatten() {
        let api: Api<DynamicObject> = match namespace {
            Some(namespace) => Api::namespaced_with(context.client.clone(), namespace, kind),
            None => Api::all_with(context.client.clone(), kind),
        };
        match api.list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => break,
            Err(error) if is_hidden(&error) => is_narrowed = true,
            listed => return Ok((listed?.items, is_narrowed)),
        }
    }
    Ok((Vec::new(), is_narrowed))
}

/// The definitions or the Role are older than the operator, so it manages no object of the kind.
fn is_hidden(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if matches!(status.code, 403 | 404))
}

fn is_cluster(kind: &str) -> bool {
    kind == CLUSTER || kind == CONNECTION
}

fn put(index: &mut Index, kind: &str, object: &DynamicObject, context: &Context) -> Vec<ObjectId> {
    if is_cluster(kind) {
        let id = ObjectId::of(kind, &object.metadata);
        let identity = if kind == CLUSTER {
            let brokers = (context.address)(&id.namespace, &id.name);
            ClusterIdentity::of(&object.data, Some(&brokers))
        } else {
            ClusterIdentity::of_connection(&object.metadata, &object.data)
        };
        index.put_cluster(id, identity);
        return Vec::new();
    }
    let declaration = Declaration::of(kind, &object.metadata, &object.data);
    declaration.map(|declaration| index.put(declaration)).unwrap_or_default()
}
