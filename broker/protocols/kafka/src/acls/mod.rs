//! DescribeAcls, CreateAcls and DeleteAcls, on the grants and entries that the client may administer.

mod mapping;

use std::collections::BTreeMap;

use geminga_core::{
    Refusal,
    config::BrokerAuthMode,
    kafka_acl::{ALTER, DENY, DESCRIBE, KafkaResource, StoredKafkaAcl, kafka_principal},
};
use geminga_kafka_protocol::{
    Code,
    messages::{
        AclCreation, AclDescription, AclFilter, AclResource, CreateAclsRequest, CreateAclsResponse,
        CreatedAcl, DeleteAclsRequest, DeleteAclsResponse, DeletedAcl, DeletedAcls,
        DescribeAclsRequest, DescribeAclsResponse,
    },
};
use geminga_proto::{
    access::{Action, Principal, Scope},
    reason::Reason,
};

use super::{client::Client, failure::Failure};

/// Each filter is compared with every entry.
const FILTERS_MAX: usize = 1_000;

pub(super) async fn describe(
    client: &Client,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let client = &*client.lent(KafkaResource::Cluster, DESCRIBE);
    let filter = AclFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter.map(|name| by_login_name(client, name)),
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    };
    let entries = match entries(client).await {
        Ok(entries) => entries,
        Err(failure) => {
            let (error_code, error_message) = client.tell(failure);
            return DescribeAclsResponse { error_code, error_message, ..Default::default() };
        }
    };
    let mut by_resource = BTreeMap::<_, Vec<_>>::new();
    for (acl, _) in entries.into_iter().filter(|(acl, _)| mapping::matches(&filter, acl)) {
        let AclCreation { principal, host, operation, permission_type, .. } = acl;
        by_resource
            .entry((acl.resource_type, acl.resource_name, acl.resource_pattern_type))
            .or_default()
            .push(AclDescription { principal, host, operation, permission_type });
    }
    let resources =
        by_resource.into_iter().map(|((resource_type, resource_name, pattern_type), acls)| {
            AclResource { resource_type, resource_name, pattern_type, acls }
        });
    DescribeAclsResponse { resources: resources.collect(), ..Default::default() }
}

/// The DENY entries come first, so that no ALLOW entry ever applies without them.
pub(super) async fn create(client: &Client, request: CreateAclsRequest) -> CreateAclsResponse {
    let client = &*client.lent(KafkaResource::Cluster, ALTER);
    let mut results = vec![CreatedAcl::default(); request.creations.len()];
    let mut creations = Vec::from_iter(request.creations.into_iter().enumerate());
    creations.sort_by_key(|(_, acl)| acl.permission_type != DENY);
    for (place, mut acl) in creations {
        if let Some(user) = user_of(client, &acl.principal) {
            acl.principal = kafka_principal(&user);
        }
        let created = async {
            check_admin(client)?;
            let stored = mapping::to_stored(&acl, &client.namespace)
                .map_err(|why| Failure::new(Code::INVALID_REQUEST, why))?;
            let access = &client.kafka.services.access;
            access.set_acl(&client.session, &client.namespace, &stored, true).await.map_err(failure)
        };
        let (error_code, error_message) = client.outcome(created.await);
        results[place] = CreatedAcl { error_code, error_message };
    }
    CreateAclsResponse { results, ..Default::default() }
}

/// An entry that several filters match is reported with the first of them.
pub(super) async fn delete(client: &Client, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let client = &*client.lent(KafkaResource::Cluster, ALTER);
    let mut entries = match request.filters.len() {
        ..=FILTERS_MAX => entries(client).await,
        _ => Err(Failure::new(
            Code::INVALID_REQUEST,
            format!("a request may have at most {FILTERS_MAX} filters"),
        )),
    };
    let mut filter_results = Vec::with_capacity(request.filters.len());
    for mut filter in request.filters {
        filter.principal_filter = filter.principal_filter.map(|name| by_login_name(client, name));
        let mut result = DeletedAcls::default();
        let matching = match &mut entries {
            Ok(all) => all.extract_if(.., |(acl, _)| mapping::matches(&filter, acl)).collect(),
            Err(failure) => {
                (result.error_code, result.error_message) = client.tell(failure.clone());
                Vec::new()
            }
        };
        for (acl, stored) in matching {
            let access = &client.kafka.services.access;
            let (error_code, error_message) = client.outcome(
                access
                    .set_acl(&client.session, &client.namespace, &stored, false)
                    .await
                    .map_err(failure),
            );
            result.matching_acls.push(DeletedAcl {
                error_code,
                error_message,
                resource_type: acl.resource_type,
                resource_name: acl.resource_name,
                pattern_type: acl.resource_pattern_type,
                principal: acl.principal,
                host: acl.host,
                operation: acl.operation,
                permission_type: acl.permission_type,
            });
        }
        filter_results.push(result);
        tokio::task::yield_now().await;
    }
    DeleteAclsResponse { filter_results, ..Default::default() }
}

/// Refuses a client that is not an admin of any scope, and every client while access control is off.
fn check_admin(client: &Client) -> Result<(), Failure> {
    if client.session.config().auth.mode == BrokerAuthMode::Open {
        let message = "access control is off: start the brokers with auth.mode = on";
        return Err(Failure::new(Code::SECURITY_DISABLED, message));
    }
    if client.session.may_somewhere(Action::Grant) {
        return Ok(());
    }
    client
        .session
        .authorize(Action::Grant, Scope::Namespace(client.namespace.clone()))
        .map_err(failure)
}

/// All entries that the client may administer. The DENY entries come last, so a filter deletes them after those that they limit.
async fn entries(client: &Client) -> Result<Vec<(AclCreation, StoredKafkaAcl)>, Failure> {
    check_admin(client)?;
    let namespace = &client.namespace;
    let access = &client.kafka.services.access;
    let all = access.administered_acls(&client.session, namespace).await.map_err(failure)?;
    let entry = |stored: StoredKafkaAcl| {
        let mut acl = mapping::to_acl(&stored, namespace)?;
        acl.principal = by_login_name(client, acl.principal);
        Some((acl, stored))
    };
    Ok(all.into_iter().filter_map(entry).collect())
}

/// In `User:NAME`, the name is the one that a client logs in with.
fn user_of(client: &Client, principal: &str) -> Option<Principal> {
    client
        .kafka
        .services
        .access
        .user_named_for(&client.session, principal.strip_prefix("User:")?)
        .ok()
}

fn by_login_name(client: &Client, principal: String) -> String {
    let login = user_of(client, &principal)
        .and_then(|user| client.kafka.services.access.login_name_of(&user));
    login.map_or(principal, |login| format!("User:{login}"))
}

fn failure(refusal: Refusal) -> Failure {
    match refusal.reason {
        Reason::PermissionDenied | Reason::Unauthenticated => {
            Failure::new(Code::CLUSTER_AUTHORIZATION_FAILED, refusal.message)
        }
        _ => Failure::from(refusal).of_admin(),
    }
}
