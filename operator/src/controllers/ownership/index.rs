//! Decides which object owns a resource, and what a deletion must spare. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::declaration::{CLUSTER, ClusterIdentity, Declaration, ObjectId};
use crate::crd::{Reason, StatusReport};

/// An object's part in its resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Ownership {
    /// It owns the resource, or will once the server accepts its spec.
    #[default]
    Owner,
    /// The server does not let it change the resource, so it keeps no other object from owning that.
    NotPermitted,
    /// The object with this kind and name owns it.
    Other(String),
}

impl Ownership {
    /// The report of an object that must change nothing.
    #[must_use]
    pub fn conflict(&self) -> Option<StatusReport> {
        let Self::Other(owner) = self else { return None };
        let why = format!(
            "the {owner} owns this resource, so this object changes nothing: delete one of them. This one takes over when the owner is gone"
        );
        Some(StatusReport::stalled(false, Reason::Conflict, why))
    }
}

/// Why a resource must not be deleted. Each has the kind and name of an object.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Spared {
    /// The object declares the same resource.
    Declared(String),
    /// It declares something that would be deleted too, or it may be on the same server.
    Needed(String),
}

type ByName = BTreeMap<String, BTreeSet<ObjectId>>;

/// All declarations, by the names of resources, so that a decision reads only the objects that it concerns.
#[derive(Clone, Debug, Default)]
pub struct Index {
    objects: BTreeMap<ObjectId, Declaration>,
    by_resource: ByName,
    by_container: ByName,
    clusters: BTreeMap<ObjectId, ClusterIdentity>,
}

impl Index {
    /// Adds or replaces a declaration. Returns the other objects whose decisions may change with it.
    pub fn put(&mut self, new: Declaration) -> Vec<ObjectId> {
        if self.objects.get(&new.id) == Some(&new) {
            return Vec::new();
        }
        let mut concerned = self.remove(&new.id);
        concerned.extend(self.concerned(&new));
        self.by_resource.entry(new.resource.clone()).or_default().insert(new.id.clone());
        for container in &new.within {
            self.by_container.entry(container.clone()).or_default().insert(new.id.clone());
        }
        self.objects.insert(new.id.clone(), new);
        concerned
    }

    /// Removes an object of any kind. Returns what [`Self::put`] does.
    pub fn remove(&mut self, id: &ObjectId) -> Vec<ObjectId> {
        self.clusters.remove(id);
        let Some(old) = self.objects.remove(id) else { return Vec::new() };
        unlist(&mut self.by_resource, &old.resource, id);
        for container in &old.within {
            unlist(&mut self.by_container, container, id);
        }
        self.concerned(&old)
    }

    /// Adds or replaces a cluster or a connection. It keeps a known id for as long as it keeps its addresses.
    pub fn put_cluster(&mut self, id: ObjectId, mut new: ClusterIdentity) {
        if let Some(old) = self.clusters.remove(&id).filter(|old| old.addresses == new.addresses) {
            new.id = new.id.or(old.id);
            new.is_settled |= new.id.is_some();
        }
        self.clusters.insert(id, new);
    }

    pub(super) fn is_settled(&self, cluster: &ObjectId) -> bool {
        self.clusters.get(cluster).is_some_and(|known| known.is_settled)
    }

    /// Notes the id that a server has answered with, before a status has it.
    pub(super) fn learn(&mut self, cluster: &ObjectId, id: String) {
        if let Some(known) = self.clusters.get_mut(cluster) {
            (known.id, known.is_settled) = (Some(id), true);
        }
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &ObjectId> {
        self.objects.keys().chain(self.clusters.keys())
    }

    /// The other objects that contend for this resource, on what is known to be the same server.
    pub fn rivals<'a>(&'a self, me: &'a Declaration) -> impl Iterator<Item = &'a Declaration> {
        let others = self.others(&self.by_resource, &me.resource, me);
        others.filter(move |other| {
            me.contends_with(other) && self.is_same_server(me, other) == Some(true)
        })
    }

    /// The names of the settings that other owners give this object's subject.
    pub(super) fn settings_of_others(&self, me: &Declaration) -> BTreeSet<String> {
        let owners = self
            .others(&self.by_resource, &me.resource, me)
            .filter(|other| self.has_claim(other) && self.is_same_server(me, other) == Some(true));
        owners
            .filter_map(|other| other.settings.as_ref())
            .flat_map(BTreeMap::keys)
            .cloned()
            .collect()
    }

    /// The other object that owns this one's resource.
    #[must_use]
    pub fn owner(&self, me: &Declaration) -> Option<ObjectId> {
        self.owner_among(me, self.rivals(me))
    }

    /// An owner stays the owner. If several objects say that they are, it is the oldest, and then the first by namespace and name.
    pub(super) fn owner_among<'a>(
        &self,
        me: &'a Declaration,
        rivals: impl Iterator<Item = &'a Declaration>,
    ) -> Option<ObjectId> {
        let contenders = rivals.filter(|rival| me.contends_with(rival)).chain([me]);
        let owners = contenders.filter(|one| self.has_claim(one));
        let owner = owners.min_by_key(|&one| (one.created_s, &one.id))?;
        (owner.id != me.id).then(|| owner.id.clone())
    }

    /// Whether the object is known to reach another cluster than the one that accepted it.
    pub(super) fn has_moved(&self, one: &Declaration) -> bool {
        let ids = one.accepted_by.as_ref().zip(self.reached_id(one));
        ids.is_some_and(|(accepted, reached)| accepted != reached)
    }

    /// The id of the cluster that the object reaches now.
    pub(super) fn reached_id(&self, one: &Declaration) -> Option<&String> {
        self.id_of(self.clusters.get(&one.cluster)?)
    }

    fn has_claim(&self, one: &Declaration) -> bool {
        one.is_owner && !self.has_moved(one)
    }

    /// The object that keeps this one's resource from being deleted. Any declaration counts, whether or not it owns anything.
    #[must_use]
    pub fn spares(&self, me: &Declaration) -> Option<Spared> {
        if let Some(rival) = self.rivals(me).next() {
            return Some(Spared::Declared(rival.id.to_string()));
        }
        for name in std::iter::once(&me.resource).chain(&me.takes) {
            let mut others = self.others(&self.by_resource, name, me).chain(self.others(
                &self.by_container,
                name,
                me,
            ));
            if let Some(other) = others.find(|other| self.is_same_server(me, other) != Some(false))
            {
                return Some(Spared::Needed(other.id.to_string()));
            }
        }
        None
    }

    /// Without those that are being deleted.
    fn others<'a>(
        &'a self,
        by: &'a ByName,
        name: &'a str,
        me: &'a Declaration,
    ) -> impl Iterator<Item = &'a Declaration> {
        self.named(by, name).filter(move |other| other.id != me.id && !other.is_deleting)
    }

    fn named<'a>(&'a self, by: &'a ByName, name: &'a str) -> impl Iterator<Item = &'a Declaration> {
        by.get(name).into_iter().flatten().filter_map(move |id| self.objects.get(id))
    }

    /// The rivals of an owner, the owner of a rival, and the deletions that may wait for it.
    fn concerned(&self, changed: &Declaration) -> Vec<ObjectId> {
        let rivals = self.rivals(changed).filter(|other| changed.is_owner || other.is_owner);
        let names = changed.within.iter().chain([&changed.resource]);
        let waiting = names.flat_map(|name| self.named(&self.by_resource, name));
        rivals.chain(waiting.filter(|other| other.is_deleting)).map(|it| it.id.clone()).collect()
    }

    /// None: it is not known.
    fn is_same_server(&self, one: &Declaration, other: &Declaration) -> Option<bool> {
        if one.cluster == other.cluster {
            return Some(true);
        }
        let (ours, theirs) = (self.reached_id(one), self.reached_id(other));
        if let (Some(ours), Some(theirs)) = (ours, theirs) {
            return Some(ours == theirs);
        }
        // An object that is cut off is still on the cluster that accepted it.
        let ids = ours.or(one.accepted_by.as_ref()).zip(theirs.or(other.accepted_by.as_ref()));
        let clusters = self.clusters.get(&one.cluster).zip(self.clusters.get(&other.cluster));
        if ids.is_some_and(|(ours, theirs)| ours == theirs)
            || clusters.is_some_and(|(ours, theirs)| share_address(ours, theirs))
        {
            return Some(true);
        }
        (one.cluster.kind == CLUSTER && other.cluster.kind == CLUSTER).then_some(false)
    }

    /// Its own id, or else the one that another object has got from the same address.
    fn id_of<'a>(&'a self, cluster: &'a ClusterIdentity) -> Option<&'a String> {
        let mut same = self.clusters.values().filter(|other| share_address(cluster, other));
        cluster.id.as_ref().or_else(|| same.find_map(|other| other.id.as_ref()))
    }
}

fn share_address(one: &ClusterIdentity, other: &ClusterIdentity) -> bool {
    one.addresses.iter().any(|address| other.addresses.contains(address))
}

fn unlist(by: &mut ByName, name: &str, id: &ObjectId) {
    if let Some(ids) = by.get_mut(name) {
        ids.remove(id);
        if ids.is_empty() {
            by.remove(name);
        }
    }
}
