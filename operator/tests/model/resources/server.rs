//! A server's catalog: resources by their paths, with their policies and messages.

use std::collections::BTreeMap;

use geminga_operator::{
    crd::{Partitioner, PolicyValues, Reason, StatusReport},
    server_resource::{Found, ServerResource},
};

#[derive(Clone, PartialEq)]
pub(super) struct Server {
    pub(super) resources: BTreeMap<String, Stored>,
    pub(super) is_down: bool,
}

#[derive(Clone, PartialEq)]
pub(super) struct Stored {
    pub(super) found: Found,
    pub(super) policies: PolicyValues,
    pub(super) messages: u64,
}

const NAMESPACE: Found = Found::Namespace { auto_create_topics: false, default_queue_type: None };

pub(super) fn path(resource: &ServerResource) -> String {
    resource.full_name().replace(' ', "/")
}

fn stored(found: Found) -> Stored {
    Stored { found, policies: PolicyValues::new(), messages: 0 }
}

impl Server {
    pub(super) fn new() -> Self {
        let built_in = [("public", Found::Tenant), ("public/default", NAMESPACE)];
        let resources = built_in.map(|(path, found)| (path.to_owned(), stored(found))).into();
        Self { resources, is_down: false }
    }

    pub(super) fn publish(&mut self) {
        for resource in self.resources.values_mut() {
            resource.messages += u64::from(matches!(resource.found, Found::Topic { .. }));
        }
    }

    /// The parent of this path, if it does not exist.
    pub(super) fn missing_parent<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (parent, _) = path.rsplit_once('/')?;
        (!self.resources.contains_key(parent)).then_some(parent)
    }

    /// Creates or updates.
    pub(super) fn put(&mut self, resource: &ServerResource) -> Result<(), StatusReport> {
        let path = path(resource);
        if let Some(parent) = self.missing_parent(&path) {
            let why = format!("{parent} does not exist");
            return Err(StatusReport::working(false, Reason::ParentNotFound, why));
        }
        let found = match resource {
            ServerResource::Tenant { .. } => Found::Tenant,
            ServerResource::Namespace { .. } => NAMESPACE,
            ServerResource::Topic { segments, .. } => Found::Topic {
                segments: segments.unwrap_or(1),
                partitioner: Partitioner::Ranges,
                strict_publish: false,
            },
            ServerResource::Subscription { settings, .. } => Found::Subscription(settings.stored()),
            ServerResource::Amqp(_) => panic!("no object of the model declares {resource}"),
        };
        self.resources.entry(path).or_insert_with(|| stored(Found::Tenant)).found = found;
        Ok(())
    }

    /// Returns what was deleted. A topic takes its subscriptions along, but a tenant or a namespace must be empty.
    pub(super) fn delete(
        &mut self,
        resource: &ServerResource,
    ) -> Result<Vec<(String, Stored)>, StatusReport> {
        let (own, inside) = (path(resource), format!("{}/", path(resource)));
        let is_empty = !self.resources.keys().any(|path| path.starts_with(&inside));
        if !is_empty && !matches!(resource, ServerResource::Topic { .. }) {
            return Err(StatusReport::stalled(
                false,
                Reason::NotEmpty,
                format!("{own} is not empty"),
            ));
        }
        let all = std::mem::take(&mut self.resources).into_iter();
        let (deleted, kept): (Vec<_>, _) =
            all.partition(|(path, _)| *path == own || path.starts_with(&inside));
        self.resources.extend::<Vec<_>>(kept);
        Ok(deleted)
    }
}
