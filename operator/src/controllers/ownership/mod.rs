//! One owning object for each resource on a server, across namespaces and connections.
//!
//! An object owns its resource from the reconciliation in which the server first accepts it, until it is deleted or loses its
//! rights there. Its status records that. So an owner that is paused, invalid or cut off stays the owner, and an object that never
//! worked blocks nobody. Reconciliations of one resource take turns ([`turn_name`]), so two objects cannot claim it at once.
//!
//! The status also records that cluster's id, and holds only there. An object that reaches another cluster ([`moved`]) first drops
//! its status and its finalizer, and then is a new object there.
//!
//! Schemas share their subject, since each adds its own version. They are rivals only if they give a setting different values.
//!
//! `declaration.rs` and `index.rs` decide, `watched.rs` reads Kubernetes, and this file asks the server.

mod declaration;
mod index;
#[cfg(test)]
mod tests;
mod watched;

use std::{collections::BTreeSet, time::Duration};

use geminga_proto::access::{Action, Scope};
use geminga_runtime::boxed;
use kube::{Api, Resource, api::DynamicObject};
use serde::Serialize;

pub(crate) use self::watched::Declarations;
pub use self::{
    declaration::{ClusterIdentity, Declaration, ObjectId},
    index::{Index, Ownership, Spared},
};
use super::{
    context::{Context, Error, Reached},
    marks::Marks,
};
use crate::{
    crd::{ClusterKind, ClusterRef, Reason, StatusReport},
    server::{Server, ServerError},
};

/// The declaration of an object whose kind stands for a resource.
pub(super) fn declaration<K: Resource<DynamicType = ()> + Serialize>(object: &K) -> Declaration {
    let fields = serde_json::to_value(object).expect("an object is JSON");
    Declaration::of(&K::kind(&()), object.meta(), &fields).expect("its kind stands for a resource")
}

/// The name under which the reconciliations of this object's resource take turns.
pub(super) fn turn_name<K: Resource<DynamicType = ()> + Serialize>(object: &K) -> String {
    declaration(object).resource
}

/// The part of an object that is not being deleted. It needs one of `rights` on the server, unless there are none.
#[boxed]
pub(super) async fn ownership(
    me: &Declaration,
    cluster: &ClusterRef,
    rights: &[(Action, Scope)],
    is_idle: bool,
    context: &Context,
) -> Result<Ownership, Error> {
    let declarations = context.turns.declarations();
    let index = declarations.index(&me.id.namespace, context).await?;
    let other = |owner: ObjectId| Ownership::Other(owner.to_string());
    if let Some(owner) = index.lock().owner(me) {
        return Ok(other(owner));
    }
    let is_contested = index.lock().rivals(me).next().is_some();
    // An owner's rights matter only to a rival, and a paused or invalid object claims nothing.
    if (me.is_owner && !is_contested) || (!me.is_owner && is_idle) {
        return Ok(Ownership::Owner);
    }
    let server = match context.reach(&me.id.namespace, cluster).await? {
        Reached::Gone => return Ok(Ownership::Owner),
        Reached::Silent(_) if me.is_owner => return Ok(Ownership::Owner),
        reached => reached.server()?,
    };
    let is_permitted = match has_any(&*server, rights).await {
        Err(_) if me.is_owner => true,
        answer => answer?,
    };
    let part = if is_permitted { Ownership::Owner } else { Ownership::NotPermitted };
    if me.is_owner {
        return Ok(part);
    }
    let is_settled = index.lock().is_settled(&me.cluster);
    if !is_settled && let Ok(facts) = server.cluster().await {
        index.lock().learn(&me.cluster, facts.id);
    }
    if !declarations.is_watched() {
        // A preview writes no status, so the index tells the next object of its file.
        let mut index = index.lock();
        let owner = index.owner(me);
        index.put(Declaration { is_owner: is_permitted && owner.is_none(), ..me.clone() });
        return Ok(owner.map_or(part, other));
    }
    // The watch may not have the status that the last turn has written.
    let rivals: Vec<ObjectId> = index.lock().rivals(me).map(|rival| rival.id.clone()).collect();
    for rival in rivals {
        let rival = read(&rival, context).await?;
        if let Some(owner) = index.lock().owner_among(me, rival.iter()) {
            return Ok(other(owner));
        }
    }
    Ok(part)
}

/// The report of an object that reaches another cluster than the one that accepted it.
#[boxed]
pub(super) async fn moved(
    me: &Declaration,
    marks: &Marks,
    context: &Context,
) -> Result<Option<StatusReport>, Error> {
    if me.accepted_by.is_none() {
        return Ok(None);
    }
    let index = context.turns.declarations().index(&me.id.namespace, context).await?;
    let has_moved = index.lock().has_moved(me);
    Ok(has_moved.then(|| if marks.paused { StatusReport::paused() } else { other_cluster() }))
}

/// The report of an object whose steps were planned for another cluster than the one that answers. The index may lag behind a
/// connection's spec, so the server is asked before anything is changed on it.
#[boxed]
pub(super) async fn misdirected(
    me: &Declaration,
    cluster: &ClusterRef,
    context: &Context,
) -> Result<Option<StatusReport>, Error> {
    if cluster.kind != ClusterKind::GemingaConnection {
        return Ok(None);
    }
    let Reached::Server(server) = context.reach(&me.id.namespace, cluster).await? else {
        return Ok(None);
    };
    // Not every account may read the id.
    let Ok(facts) = server.cluster().await else { return Ok(None) };
    let index = context.turns.declarations().index(&me.id.namespace, context).await?;
    let mut index = index.lock();
    index.learn(&me.cluster, facts.id);
    let is_taken = !me.is_deleting && index.owner(me).is_some();
    Ok((is_taken || index.has_moved(me)).then(other_cluster))
}

fn other_cluster() -> StatusReport {
    let why = "spec.clusterRef now leads to another cluster, where this object begins as a new one";
    StatusReport::working(false, Reason::ClusterNotFound, why)
}

/// The `clusterId` of the next status. A recorded one stays, also without a claim, since the recorded policies belong to it too.
#[boxed]
pub(super) async fn accepted_by(
    me: &Declaration,
    has_claim: bool,
    context: &Context,
) -> Result<Option<String>, Error> {
    if me.accepted_by.is_some() || !has_claim {
        return Ok(me.accepted_by.clone());
    }
    let index = context.turns.declarations().index(&me.id.namespace, context).await?;
    Ok(index.lock().reached_id(me).cloned())
}

/// The names of the settings that other objects give this one's subject.
#[boxed]
pub(super) async fn settings_of_others(
    me: &Declaration,
    context: &Context,
) -> Result<BTreeSet<String>, Error> {
    let index = context.turns.declarations().index(&me.id.namespace, context).await?;
    Ok(index.lock().settings_of_others(me))
}

/// The object that keeps the resource of one that is being deleted. `overdue`: the time since its grace period has ended.
#[boxed]
pub(super) async fn spared(
    me: &Declaration,
    overdue: Option<Duration>,
    context: &Context,
) -> Result<Option<Spared>, Error> {
    let declarations = context.turns.declarations();
    let index = declarations.index(&me.id.namespace, context).await?;
    if let Some(spared) = index.lock().spares(me) {
        return Ok(Some(spared));
    }
    let index = declarations.index_for_deletion(&me.id, overdue, context).await?;
    Ok(index.lock().spares(me))
}

async fn has_any(server: &dyn Server, rights: &[(Action, Scope)]) -> Result<bool, ServerError> {
    for (action, scope) in rights {
        if server.may(*action, scope).await? {
            return Ok(true);
        }
    }
    Ok(rights.is_empty())
}

async fn read(id: &ObjectId, context: &Context) -> kube::Result<Option<Declaration>> {
    let Some(kind) = watched::kinds().into_iter().find(|kind| kind.kind == id.kind) else {
        return Ok(None);
    };
    let api = Api::<DynamicObject>::namespaced_with(context.client.clone(), &id.namespace, &kind);
    let found = api.get_opt(&id.name).await?;
    Ok(found.and_then(|object| Declaration::of(&id.kind, &object.metadata, &object.data)))
}
