//! AMQP's exchanges, queues, bindings and policies, independent of Kubernetes.

use geminga_proto::admin::v1 as pb;
use kube::ResourceExt;
use serde_json::Value;

use crate::{
    crd::{
        AmqpBinding, AmqpExchange, AmqpPolicy, AmqpQueue, ClusterRef, DeletionPolicy, Fields,
        PolicyValues,
    },
    server_resource::{Described, InvalidSpec, KafkaConfig, ServerResource, Wish},
};

/// The request that declares a resource. The server checks it, and knows which declarations are equivalent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AmqpResource {
    Exchange(pb::DeclareExchangeRequest),
    Queue(pb::DeclareQueueRequest),
    Binding(pb::DeclareBindingRequest),
    Policy(pb::SetAmqpPolicyRequest),
}

impl AmqpResource {
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Exchange(_) => "exchange",
            Self::Queue(_) => "queue",
            Self::Binding(binding) if binding.to_exchange => "exchange binding",
            Self::Binding(_) => "binding",
            Self::Policy(policy) if policy.operator_policy => "operator policy",
            Self::Policy(_) => "policy",
        }
    }

    pub(crate) fn full_name(&self) -> String {
        match self {
            Self::Exchange(pb::DeclareExchangeRequest { namespace, name, .. })
            | Self::Queue(pb::DeclareQueueRequest { namespace, name, .. })
            | Self::Policy(pb::SetAmqpPolicyRequest { namespace, name, .. }) => {
                format!("{namespace} {name}")
            }
            Self::Binding(it) => format!(
                "{} {} to {} by {:?}{}",
                it.namespace, it.source, it.destination, it.routing_key, it.arguments
            ),
        }
    }

    fn wish(self, deletion: DeletionPolicy) -> Wish {
        let resource = ServerResource::Amqp(self);
        Wish { resource, policies: PolicyValues::new(), kafka_config: KafkaConfig::new(), deletion }
    }
}

fn json(fields: Fields) -> String {
    if fields.is_empty() { String::new() } else { Value::Object(fields.0).to_string() }
}

impl Described for AmqpExchange {
    fn wish(&self) -> Result<Wish, InvalidSpec> {
        let spec = self.spec.clone();
        let request = pb::DeclareExchangeRequest {
            namespace: spec.namespace,
            name: spec.name.unwrap_or_else(|| self.name_any()),
            r#type: spec.type_,
            internal: spec.internal,
            durable: spec.durable,
            auto_delete: spec.auto_delete,
            arguments: json(spec.arguments),
            ..Default::default()
        };
        Ok(AmqpResource::Exchange(request).wish(spec.deletion_policy))
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }
}

impl Described for AmqpQueue {
    fn wish(&self) -> Result<Wish, InvalidSpec> {
        let spec = self.spec.clone();
        let request = pb::DeclareQueueRequest {
            namespace: spec.namespace,
            name: spec.name.unwrap_or_else(|| self.name_any()),
            durable: spec.durable,
            auto_delete: spec.auto_delete,
            arguments: json(spec.arguments),
            ..Default::default()
        };
        Ok(AmqpResource::Queue(request).wish(spec.deletion_policy))
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }
}

impl Described for AmqpBinding {
    fn wish(&self) -> Result<Wish, InvalidSpec> {
        let spec = self.spec.clone();
        let to_exchange = match spec.destination_type.as_str() {
            "queue" => false,
            "exchange" => true,
            _ => return Err("destinationType must be queue or exchange".into()),
        };
        let request = pb::DeclareBindingRequest {
            namespace: spec.namespace,
            source: spec.source,
            destination: spec.destination,
            to_exchange,
            routing_key: spec.routing_key,
            arguments: json(spec.arguments),
            validate_only: false,
        };
        Ok(AmqpResource::Binding(request).wish(spec.deletion_policy))
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }
}

impl Described for AmqpPolicy {
    fn wish(&self) -> Result<Wish, InvalidSpec> {
        let spec = self.spec.clone();
        let widest = if spec.operator_policy { "queues" } else { "all" };
        let request = pb::SetAmqpPolicyRequest {
            namespace: spec.namespace,
            name: spec.name.unwrap_or_else(|| self.name_any()),
            operator_policy: spec.operator_policy,
            pattern: spec.pattern,
            apply_to: spec.apply_to.unwrap_or_else(|| widest.to_owned()),
            priority: spec.priority,
            definition: json(spec.definition),
            validate_only: false,
        };
        Ok(AmqpResource::Policy(request).wish(spec.deletion_policy))
    }

    fn cluster_ref(&self) -> &ClusterRef {
        &self.spec.cluster_ref
    }
}
