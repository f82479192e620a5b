//! Kafka ACL entries that reserve transactional ids, for every protocol. An id that no entry reserves is open to all publishers of
//! its namespace.

use geminga_proto::{
    access::{Action, Principal, Scope},
    names::NamespaceName,
    reason::Reason,
    storage::v1::KafkaAcl,
};

use super::{Authorizer, Caller, Pass};
use crate::{config::Mode, errors::Refusal};

/// Kafka's numbers for the resource type, the pattern type and the operations.
const TRANSACTIONAL_ID: i32 = 5;
const PREFIXED: i32 = 4;
const ALL: i32 = 2;
const WRITE: i32 = 4;

/// A principal as Kafka's ACL entries name it.
#[must_use]
pub fn kafka_principal(principal: &Principal) -> String {
    match principal.as_str() {
        _ if principal.is_anonymous() => "User:ANONYMOUS".to_owned(),
        name => format!("User:{}", name.strip_prefix("user:").unwrap_or(name)),
    }
}

fn allows_writing(acl: &KafkaAcl) -> bool {
    acl.resource_type == TRANSACTIONAL_ID && [ALL, WRITE].contains(&acl.operation)
}

/// Such an entry lets its principal use every id, and reserves none.
fn is_wildcard(acl: &KafkaAcl) -> bool {
    acl.pattern_type != PREFIXED && acl.resource_name == "*"
}

/// Whether an entry would reserve an id if it were added again.
pub(crate) fn is_unenforced(acl: &KafkaAcl) -> bool {
    allows_writing(acl) && !is_wildcard(acl) && !acl.is_enforced
}

/// Whether an enforced entry names the id or a prefix of it, and no entry lets one of these principals use it.
fn excludes(acls: &[KafkaAcl], id: &str, principals: impl FnOnce() -> Vec<String>) -> bool {
    let mut matching = acls.iter().filter(|acl| {
        allows_writing(acl)
            && match acl.pattern_type {
                PREFIXED => id.starts_with(&acl.resource_name),
                _ => id == acl.resource_name || is_wildcard(acl),
            }
    });
    if !matching.clone().any(|acl| acl.is_enforced && !is_wildcard(acl)) {
        return false;
    }
    let principals = principals();
    !matching.any(|acl| principals.contains(&acl.principal))
}

impl Authorizer {
    /// Whether a transactional id is reserved for other principals. It never is for an admin of its namespace, who could add an entry.
    pub(crate) fn is_reserved_for_others(
        &self,
        caller: &Caller,
        (namespace, id): (&NamespaceName, &str),
        acls: &[KafkaAcl],
    ) -> bool {
        let principals = || {
            let rights = self.rights();
            caller.names().filter(|name| !rights.is_disabled(name)).map(kafka_principal).collect()
        };
        excludes(acls, id, principals)
            && self.decide(caller, Action::Grant, &Scope::Namespace(namespace.clone())).is_err()
    }

    /// # Errors
    /// PERMISSION_DENIED, which is counted and audited, for an id that is reserved for other principals.
    pub(crate) fn check_transactional_id(
        &self,
        pass: &Pass,
        (namespace, id): (&NamespaceName, &str),
        acls: &[KafkaAcl],
    ) -> Result<(), Refusal> {
        let (name, scope) = (&pass.caller.principal, Scope::Namespace(namespace.clone()));
        if !self.is_reserved_for_others(&pass.caller, (namespace, id), acls) {
            return Ok(());
        }
        let message = format!(
            "{name} may not use the transactional id {id:?} of {namespace}, which a Kafka ACL reserves for others: use another id, or allow {} to WRITE this one",
            kafka_principal(name)
        );
        let refusal = Refusal::new(Reason::PermissionDenied, message).with("principal", name);
        let is_enforced = self.mode() == Mode::On;
        let refusal = self.refuse(pass, (Action::Publish, &scope), refusal, is_enforced);
        if is_enforced { Err(refusal) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_to_write_reserves_its_id_or_prefix_unless_it_is_old_or_the_wildcard() {
        const LITERAL: i32 = 3;
        let acls = [
            ("User:a", TRANSACTIONAL_ID, WRITE, LITERAL, "pay"),
            ("User:b", TRANSACTIONAL_ID, ALL, PREFIXED, "job-"),
            ("User:e", TRANSACTIONAL_ID, WRITE, PREFIXED, "pay"),
            ("User:c", TRANSACTIONAL_ID, WRITE, LITERAL, "*"),
            ("User:d", TRANSACTIONAL_ID, 8, PREFIXED, "pay"), // DESCRIBE
            ("User:d", 3, ALL, PREFIXED, "pay"),              // a group
        ]
        .map(|(principal, resource_type, operation, pattern_type, name)| KafkaAcl {
            resource_type,
            resource_name: name.to_owned(),
            pattern_type,
            principal: principal.to_owned(),
            operation,
            is_enforced: principal != "User:e",
        });
        for (id, allowed) in [("pay", "ace"), ("job-1", "bc"), ("pay-1", "abcde"), ("*", "abcde")] {
            let may = |user: &char| !excludes(&acls, id, || vec![format!("User:{user}")]);
            assert_eq!("abcde".chars().filter(may).collect::<String>(), allowed, "{id}");
        }
    }
}
