//! Applies AMQP's resources through the admin API.

use geminga_client::{Admin, Error, Reason};
use geminga_proto::{admin::v1 as pb, names::NamespaceName};
use geminga_runtime::boxed;

use crate::{
    server_amqp::AmqpResource,
    server_resource::{Compared, Found},
};

pub(super) async fn find(admin: &Admin, resource: &AmqpResource) -> Result<Option<Found>, Error> {
    match declare(admin, resource, true).await {
        Err(Error::Refused(refused)) if refused.reason == Reason::AlreadyExists => {
            let why = format!(
                "{}. It is left unchanged: make the spec equal to adopt it, or change it with an AmqpPolicy",
                refused.message
            );
            Ok(Some(Found::Amqp { compared: Compared::Conflict(why), ignored: Vec::new() }))
        }
        found => found,
    }
}

/// Returns what existed before.
#[boxed]
pub(super) async fn declare(
    admin: &Admin,
    resource: &AmqpResource,
    validate_only: bool,
) -> Result<Option<Found>, Error> {
    let is_new = match resource.clone() {
        AmqpResource::Exchange(it) => {
            admin.declare_exchange(pb::DeclareExchangeRequest { validate_only, ..it }).await?
        }
        AmqpResource::Queue(it) => {
            admin.declare_queue(pb::DeclareQueueRequest { validate_only, ..it }).await?
        }
        AmqpResource::Binding(it) => {
            admin.declare_binding(pb::DeclareBindingRequest { validate_only, ..it }).await?
        }
        AmqpResource::Policy(it) => {
            let set =
                admin.set_amqp_policy(pb::SetAmqpPolicyRequest { validate_only, ..it }).await?;
            let compared = if set.changed { Compared::Changed } else { Compared::Same };
            return Ok(
                (!set.created).then_some(Found::Amqp { compared, ignored: set.ignored_keys })
            );
        }
    };
    Ok((!is_new).then_some(Found::Amqp { compared: Compared::Same, ignored: Vec::new() }))
}

#[boxed]
pub(super) async fn delete(admin: &Admin, resource: &AmqpResource) -> Result<bool, Error> {
    match resource.clone() {
        AmqpResource::Exchange(pb::DeclareExchangeRequest { namespace, name, .. }) => {
            let request = pb::DeleteExchangeRequest { namespace, name, if_unused: false };
            admin.delete_exchange(request).await
        }
        AmqpResource::Queue(pb::DeclareQueueRequest { namespace, name, .. }) => {
            let request = pb::DeleteQueueRequest { namespace, name, ..Default::default() };
            admin.delete_queue(request).await
        }
        AmqpResource::Binding(it) => {
            let request = pb::DeleteBindingRequest {
                namespace: it.namespace,
                source: it.source,
                destination: it.destination,
                to_exchange: it.to_exchange,
                routing_key: it.routing_key,
                arguments: it.arguments,
            };
            admin.delete_binding(request).await
        }
        AmqpResource::Policy(pb::SetAmqpPolicyRequest {
            namespace, name, operator_policy, ..
        }) => {
            let request = pb::DeleteAmqpPolicyRequest { namespace, name, operator_policy };
            admin.delete_amqp_policy(request).await
        }
    }
}

/// Keeps the virtual host's other settings.
#[boxed]
pub(super) async fn set_default_queue_type(
    admin: &Admin,
    namespace: &NamespaceName,
    wanted: Option<String>,
) -> Result<(), Error> {
    let Some(default_queue_type) = wanted else { return Ok(()) };
    let others = admin.virtual_host_settings(namespace).await?;
    let settings = pb::VirtualHostSettings { default_queue_type, ..others };
    admin.set_virtual_host_settings(namespace, settings).await
}
