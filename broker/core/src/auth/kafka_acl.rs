//! The numbers and names in stored Kafka ACL entries that both the core and Kafka's listener read.

use geminga_proto::access::Principal;

/// A resource type.
pub const TRANSACTIONAL_ID: i8 = 5;
/// A pattern type.
pub const PREFIXED: i8 = 4;
/// The operation that includes all others.
pub const ALL: i8 = 2;
/// An operation.
pub const WRITE: i8 = 4;
/// The principal of a client without credentials.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// A principal as Kafka's ACL entries name it.
#[must_use]
pub fn kafka_principal(principal: &Principal) -> String {
    match principal.as_str() {
        _ if principal.is_anonymous() => ANONYMOUS.to_owned(),
        name => format!("User:{}", name.strip_prefix("user:").unwrap_or(name)),
    }
}
