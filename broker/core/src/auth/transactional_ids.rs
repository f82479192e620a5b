//! Kafka ACL entries that reserve transactional ids, for every protocol. An id that no entry reserves is open to all publishers of
//! its namespace.

use geminga_proto::{
    access::{Action, Scope},
    names::NamespaceName,
    reason::Reason,
    storage::v1::KafkaAcl,
};

use super::{
    Authorizer, Caller, Pass,
    kafka_acl::{ALL, PREFIXED, TRANSACTIONAL_ID, WRITE, kafka_principal},
};
use crate::{config::Mode, errors::Refusal};

fn allows_writing(acl: &KafkaAcl) -> bool {
    acl.resource_type == i32::from(TRANSACTIONAL_ID)
        && [ALL, WRITE].map(i32::from).contains(&acl.operation)
}

/// Such an entry lets its principal use every id, and reserves none.
fn is_wildcard(acl: &KafkaAcl) -> bool {
    acl.pattern_type != i32::from(PREFIXED) && acl.resource_name == "*"
}

/// Whether an entry would reserve an id if it were added again.
pub(crate) fn is_unenforced(acl: &KafkaAcl) -> bool {
    allows_writing(acl) && !is_wildcard(acl) && !acl.is_enforced
}

/// Whether an enforced entry names the id or a prefix of it, and no entry lets one of these principals use it.
fn excludes(acls: &[KafkaAcl], id: &str, principals: impl FnOnce() -> Vec<String>) -> bool {
    let mut matching = acls.iter().filter(|acl| {
        allows_writing(acl)
            && if acl.pattern_type == i32::from(PREFIXED) {
                id.starts_with(&acl.resource_name)
            } else {
                id == acl.resource_name || is_wildcard(acl)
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
        const LITERAL: i8 = 3;
        let acls = [
            ("User:a", TRANSACTIONAL_ID, WRITE, LITERAL, "pay"),
            ("User:b", TRANSACTIONAL_ID, ALL, PREFIXED, "job-"),
            ("User:e", TRANSACTIONAL_ID, WRITE, PREFIXED, "pay"),
            ("User:c", TRANSACTIONAL_ID, WRITE, LITERAL, "*"),
            ("User:d", TRANSACTIONAL_ID, 8, PREFIXED, "pay"), // DESCRIBE
            ("User:d", 3, ALL, PREFIXED, "pay"),              // a group
        ]
        .map(|(principal, resource_type, operation, pattern_type, name)| KafkaAcl {
            resource_type: resource_type.into(),
            resource_name: name.to_owned(),
            pattern_type: pattern_type.into(),
            principal: principal.to_owned(),
            operation: operation.into(),
            is_enforced: principal != "User:e",
        });
        for (id, allowed) in [("pay", "ace"), ("job-1", "bc"), ("pay-1", "abcde"), ("*", "abcde")] {
            let may = |user: &char| !excludes(&acls, id, || vec![format!("User:{user}")]);
            assert_eq!("abcde".chars().filter(may).collect::<String>(), allowed, "{id}");
        }
    }
}
