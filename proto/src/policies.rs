//! The fields of [`Policies`] as a table: their names on the wire and on the command line, and their bounds.

use crate::v1::{BacklogAction, Policies, SchemaValidation};

/// Ten years, milliseconds: a longer time is a mistake of units. As the age in a policy it means for ever.
pub const TIME_MAX_MS: u64 = 10 * 366 * 24 * 3_600 * 1_000;
/// 1 EiB.
pub const BYTES_MAX: u64 = 1 << 60;
/// The largest count, of messages or of anything else.
const COUNT_MAX: u64 = 1_000_000_000_000;

/// The part of the broker's work that a policy governs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The messages that a topic stores and keeps. A segment's stored summary has a hash of these policies.
    Data,
    /// The rates and counts of a topic or a namespace.
    Limit,
    /// The limits of a tenant as a whole.
    Total,
}

/// A field of [`Policies`].
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// As requests and answers name it.
    pub name: &'static str,
    /// The part of the work that it governs.
    pub kind: Kind,
    /// The largest value that is accepted.
    pub value_max: u64,
    /// The field's value, if it is set; an action as its number on the wire.
    pub get: fn(&Policies) -> Option<u64>,
    /// Sets the field; none leaves it to the level above.
    pub set: fn(&mut Policies, Option<u64>),
}

macro_rules! fields {
    ($($kind:ident $name:ident <= $max:expr;)*) => {
        /// Every field.
        pub const FIELDS: &[Field] = &[
            $(Field {
                name: stringify!($name),
                kind: Kind::$kind,
                value_max: $max,
                get: |policies| policies.$name,
                set: |policies, value| policies.$name = value,
            },)*
            Field {
                name: "backlog_action",
                kind: Kind::Data,
                value_max: BacklogAction::EvictOldest as u64,
                // A number below zero is no action either: cast, it is above every action.
                get: |policies| policies.backlog_action.map(|action| u64::from(action.cast_unsigned())),
                set: |policies, value| {
                    let number = value.and_then(|value| u32::try_from(value).ok());
                    policies.backlog_action = number.map(u32::cast_signed);
                },
            },
            Field {
                name: "schema_validation",
                kind: Kind::Data,
                value_max: SchemaValidation::Payload as u64,
                get: |policies| policies.schema_validation.map(|mode| u64::from(mode.cast_unsigned())),
                set: |policies, value| {
                    let number = value.and_then(|value| u32::try_from(value).ok());
                    policies.schema_validation = number.map(u32::cast_signed);
                },
            },
        ];
    };
}

fields! {
    Data  offload_after_ms <= TIME_MAX_MS;
    Data  offload_above_bytes <= BYTES_MAX;
    Data  delete_lag_ms <= TIME_MAX_MS;
    Data  retention_ms <= TIME_MAX_MS;
    Data  retention_bytes <= BYTES_MAX;
    Data  ttl_ms <= TIME_MAX_MS;
    Data  backlog_quota_bytes <= BYTES_MAX;
    Data  backlog_quota_ms <= TIME_MAX_MS;
    Limit publish_messages_per_s <= COUNT_MAX;
    Limit publish_bytes_per_s <= BYTES_MAX;
    Limit deliver_messages_per_s <= COUNT_MAX;
    Limit deliver_bytes_per_s <= BYTES_MAX;
    Limit publish_rates_per_segment <= 1;
    Limit deliver_rates_per_segment <= 1;
    Limit producers_max <= COUNT_MAX;
    Limit consumers_max <= COUNT_MAX;
    Limit subscriptions_max <= COUNT_MAX;
    Limit topics_max <= COUNT_MAX;
    Data  compact_after_bytes <= BYTES_MAX;
    Limit transaction_timeout_ms_max <= 24 * 3_600 * 1_000;
    Limit transactions_max <= COUNT_MAX;
    Data  deduplication <= 1;
    Data  validation_needs_schema <= 1;
    Data  delete_acknowledged <= 1;
    Data  retention_expires_groups <= 1;
    Data  diskless <= 1;
    Total tenant_stored_bytes_max <= BYTES_MAX;
    Total tenant_segments_max <= COUNT_MAX;
    Total tenant_namespaces_max <= COUNT_MAX;
    Total tenant_connections_max <= COUNT_MAX;
    Total tenant_publish_messages_per_s <= COUNT_MAX;
    Total tenant_publish_bytes_per_s <= BYTES_MAX;
    Total tenant_deliver_messages_per_s <= COUNT_MAX;
    Total tenant_deliver_bytes_per_s <= BYTES_MAX;
}

/// The fields that limit a tenant as a whole.
pub fn totals() -> impl Iterator<Item = &'static Field> {
    FIELDS.iter().filter(|field| field.kind == Kind::Total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_is_no_action_is_past_the_bound_and_stays_what_it_is() {
        let field = FIELDS.iter().find(|field| field.name == "backlog_action").expect("there");
        for unknown in [-3, i32::MIN, 4] {
            let policies = Policies { backlog_action: Some(unknown), ..Policies::default() };
            let number = (field.get)(&policies).expect("set");
            assert!(number > field.value_max, "{unknown}");
            let mut copied = Policies::default();
            (field.set)(&mut copied, Some(number));
            assert_eq!(copied, policies);
        }
    }

    #[test]
    fn every_field_is_read_back_as_it_was_set_and_no_two_share_a_place() {
        let mut policies = Policies::default();
        for (n, field) in (1..).zip(FIELDS) {
            (field.set)(&mut policies, Some(n));
        }
        for (n, field) in (1..).zip(FIELDS) {
            assert_eq!((field.get)(&policies), Some(n), "{}", field.name);
        }
        // A field that is missing in the table would be set by no step here.
        let text = format!("{policies:?}");
        assert!(!text.contains("None"), "{text}");
    }
}
