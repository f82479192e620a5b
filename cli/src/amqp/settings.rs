//! `geminga amqp set-policy` and `geminga amqp vhost`.

use geminga_proto::admin::v1::SetAmqpPolicyRequest;
use serde_json::json;

use super::{Failure, Global, Host, output};

#[derive(Debug, clap::Args)]
pub struct PolicyArgs {
    /// The policy's name.
    name: String,
    /// A regular expression for the names of queues and exchanges, such as '^orders'.
    pattern: String,
    /// A JSON object with RabbitMQ's keys, such as '{"max-length": 1000}'.
    definition: String,
    /// The objects that it can match.
    #[arg(long, default_value = "all", value_name = "KIND", value_parser = ["all", "exchanges", "queues", "classic_queues", "quorum_queues"])]
    apply_to: String,
    /// Of the policies that match an object, only the one with the highest priority applies.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true, value_name = "N")]
    priority: i32,
    /// Set an operator policy, whose limits apply beside those of a queue's policy.
    #[arg(long)]
    operator: bool,
    #[command(flatten)]
    host: Host,
}

#[derive(Debug, clap::Args)]
pub struct VhostArgs {
    /// Set the type of later durable queues that name none.
    #[arg(long, value_name = "TYPE", value_parser = ["classic", "quorum"])]
    default_queue_type: Option<String>,
    #[command(flatten)]
    host: Host,
}

pub(super) async fn set_policy(args: PolicyArgs, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    let namespace = admin.virtual_host(&args.host.virtual_host).await?;
    let request = SetAmqpPolicyRequest {
        namespace: namespace.to_string(),
        name: args.name.clone(),
        operator_policy: args.operator,
        pattern: args.pattern,
        apply_to: args.apply_to,
        priority: args.priority,
        definition: args.definition,
        validate_only: false,
    };
    let ignored = admin.set_amqp_policy(request).await?.ignored_keys;
    output::note(&format!("the policy {} in {namespace} is set", args.name));
    if !ignored.is_empty() {
        output::note(&format!("these keys have no effect: {}", ignored.join(", ")));
    }
    Ok(())
}

pub(super) async fn vhost(args: VhostArgs, global: &Global) -> Result<(), Failure> {
    let admin = global.client().await?.admin();
    let namespace = admin.virtual_host(&args.host.virtual_host).await?;
    let mut settings = admin.virtual_host_settings(&namespace).await?;
    if let Some(kind) = args.default_queue_type {
        settings.default_queue_type = kind;
        admin.set_virtual_host_settings(&namespace, settings.clone()).await?;
    }
    let kind = match settings.default_queue_type.as_str() {
        "" => "classic",
        kind => kind,
    };
    let shown = json!({
        "namespace": namespace.to_string(),
        "default_queue_type": kind,
        "description": settings.description,
        "tags": settings.tags,
    });
    output::object(global.output, &shown)
}
