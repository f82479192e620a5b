//! The admin API for policies and for the settings of a virtual host.

use geminga_core::{BoxedCall, Refusal, extension::ExtensionCaller};
use geminga_proto::{
    access::{Action, Scope},
    admin::v1::{self as pb, DeleteResponse},
    storage::v1::{AmqpHost, AmqpStoredPolicy},
};
use geminga_runtime::boxed;
use prost::Message;

use super::{ExchangesAdmin, VirtualHost, admin::page_of};
use crate::{
    arguments::ARGUMENTS_BYTES_MAX,
    enforce,
    plans::Plan,
    policy::{Policy, key_of},
    topology::{FORMAT, Topology},
};

/// A policy can move the messages of any queue to any other, and delete queues, so its author must be allowed all that (S1). An
/// operator policy binds those who manage the namespace, and so belongs to its tenant.
pub(super) fn needs(host: &VirtualHost, is_operator: bool) -> Vec<(Action, Scope)> {
    let scope = match is_operator {
        true => Scope::Tenant(host.namespace().tenant().clone()),
        false => Scope::Namespace(host.namespace().clone()),
    };
    let actions = [Action::Configure, Action::Delete, Action::Consume, Action::Publish];
    actions.into_iter().map(|action| (action, scope.clone())).collect()
}

impl VirtualHost {
    /// As [`Self::change`], and returns when the queues follow the policies.
    #[boxed]
    async fn change_policies(
        &self,
        change: String,
        is_operator: bool,
        plan: &(dyn Fn(&Topology) -> Plan + Sync),
    ) -> Result<bool, Refusal> {
        let (shared, namespace) = (&self.0.shared, self.namespace());
        let before = enforce::policies_of(shared, namespace).await?;
        let has_changed = self.change(change, needs(self, is_operator), plan).await?;
        shared.counted(enforce::after_change(shared, namespace, &before).await)?;
        Ok(has_changed)
    }
}

impl ExchangesAdmin {
    /// A policy acts under nobody's name, so no DENY entry may keep its author from any queue.
    fn check_denials(&self, host: &VirtualHost) -> Result<(), Refusal> {
        let caller = ExtensionCaller::of(&self.session);
        for (action, _) in needs(host, false) {
            self.shared.core.check_denials_in(caller, action, host.namespace())?;
        }
        Ok(())
    }

    pub fn list_amqp_policies(
        &self,
        request: pb::ListAmqpPoliciesRequest,
    ) -> BoxedCall<'_, pb::ListAmqpPoliciesResponse> {
        Box::pin(async move {
            let size = self.shared.core.page_size(request.page_size);
            let list = |topology: &Topology| {
                page_of(&topology.policies.0, size, &request.page_token, |_, policy| {
                    let stored = policy.stored.clone();
                    Some(pb::AmqpPolicy {
                        name: stored.name,
                        operator_policy: stored.operator_policy,
                        pattern: stored.pattern,
                        apply_to: stored.apply_to,
                        priority: stored.priority,
                        definition: stored.definition,
                        ignored_keys: policy.ignored_keys(),
                    })
                })
            };
            let (policies, next_page_token) = self.list_in(&request.namespace, list).await?;
            Ok(pb::ListAmqpPoliciesResponse { policies, next_page_token })
        })
    }

    pub fn set_amqp_policy(
        &self,
        request: pb::SetAmqpPolicyRequest,
    ) -> BoxedCall<'_, pb::SetAmqpPolicyResponse> {
        Box::pin(async move {
            let (host, is_operator) = (self.host_of(&request.namespace)?, request.operator_policy);
            self.admit_to(&host, needs(&host, is_operator), !request.validate_only).await?;
            self.shared.counted(self.check_denials(&host))?;
            self.shared.services.queues.require_policies().await?;
            let key = key_of(&request.name, is_operator);
            let policy = Policy::new(AmqpStoredPolicy {
                format: FORMAT,
                name: request.name,
                operator_policy: is_operator,
                pattern: request.pattern,
                apply_to: if request.apply_to.is_empty() { "all".into() } else { request.apply_to },
                priority: request.priority,
                definition: request.definition,
            });
            let policy = self.shared.counted(policy.and_then(|it| it.check().map(|()| it)))?;
            let (ignored_keys, stored) = (policy.ignored_keys(), policy.stored);
            let plan = |topology: &Topology| topology.set_policy(&stored, &request.namespace);
            let validate = |topology: &Topology| {
                let is_new = !topology.policies.0.contains_key(&key);
                plan(topology).map(|edits| (is_new, !edits.is_empty()))
            };
            let (created, changed) = host.read(validate).await?;
            if !request.validate_only {
                host.change_policies(format!("set {stored:?}"), is_operator, &plan).await?;
            }
            Ok(pb::SetAmqpPolicyResponse { created, changed, ignored_keys })
        })
    }

    pub fn delete_amqp_policy(
        &self,
        request: pb::DeleteAmqpPolicyRequest,
    ) -> BoxedCall<'_, DeleteResponse> {
        Box::pin(async move {
            let (host, is_operator) = (self.host_of(&request.namespace)?, request.operator_policy);
            self.admit_to(&host, needs(&host, is_operator), true).await?;
            let key = key_of(&request.name, is_operator);
            let plan = |topology: &Topology| -> Plan { Ok(topology.delete_policy(&key)) };
            let change = format!("delete policy {key:?}");
            Ok(DeleteResponse { deleted: host.change_policies(change, is_operator, &plan).await? })
        })
    }

    pub fn get_virtual_host_settings(
        &self,
        request: pb::GetVirtualHostSettingsRequest,
    ) -> BoxedCall<'_, pb::VirtualHostSettings> {
        Box::pin(async move {
            let stored = self.list_in(&request.namespace, |topology| Ok(topology.host.clone()));
            let AmqpHost { default_queue_type, name, description, tags, .. } =
                stored.await?.unwrap_or_default();
            Ok(pb::VirtualHostSettings { default_queue_type, name, description, tags })
        })
    }

    pub fn set_virtual_host_settings(
        &self,
        request: pb::SetVirtualHostSettingsRequest,
    ) -> BoxedCall<'_, pb::VirtualHostSettings> {
        Box::pin(async move {
            let host = self.host_of(&request.namespace)?;
            self.admit_to(&host, needs(&host, false), true).await?;
            self.shared.services.queues.require_policies().await?;
            let settings = request.settings.unwrap_or_default();
            if !["", "classic", "quorum"].contains(&settings.default_queue_type.as_str()) {
                return Err(Refusal::request("default_queue_type must be classic or quorum"));
            }
            if settings.encoded_len() > ARGUMENTS_BYTES_MAX {
                return Err(Refusal::request(format!(
                    "the settings have more than {ARGUMENTS_BYTES_MAX} bytes: shorten the description or the tags"
                )));
            }
            let (names, namespace) = (self.names(), host.namespace());
            let is_shared = names.is_shared(&settings.name, namespace).await?;
            let changed = |topology: &Topology| -> Result<AmqpHost, Refusal> {
                let old = topology.host.clone().unwrap_or_default();
                let pb::VirtualHostSettings { default_queue_type, name, description, tags } =
                    settings.clone();
                let name = match names.name_after(&name, namespace, &old.name) {
                    Err(_) if is_shared => old.name.clone(),
                    name => name?,
                };
                Ok(AmqpHost { default_queue_type, name, description, tags, ..old })
            };
            let name = self.shared.counted(host.read(changed).await)?.name;
            self.separate(&host, &settings.name).await?;
            let plan = |topology: &Topology| -> Plan { Ok(topology.set_host(&changed(topology)?)) };
            host.change_policies(format!("set {settings:?}"), false, &plan).await?;
            Ok(pb::VirtualHostSettings { name, ..settings.clone() })
        })
    }
}
