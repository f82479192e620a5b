//! Maps `diskless.enable` (KIP-1150) onto the policy `diskless`. The policy decides, and can be changed at any time. Pure.

use geminga_proto::v1::Policies;

use super::{
    kept::Kept,
    table::{DISKLESS, invalid},
};
use crate::failure::Failure;

fn policy_of(kept: Kept<'_>) -> Option<u64> {
    kept.text(DISKLESS).map(|flag| u64::from(flag == "true"))
}

/// Applies a change of the config. Its deletion leaves a policy that was changed natively since.
pub(super) fn apply(was: Kept<'_>, now: Kept<'_>, own: &mut Policies) {
    if policy_of(now).is_some() || own.diskless == policy_of(was) {
        own.diskless = policy_of(now);
    }
}

/// The value in force. Apache Kafka does not list the name, so it is shown only where something sets it.
pub(super) fn shown(kept: Kept<'_>, own: &Policies, above: &Policies) -> Option<String> {
    let policy = own.diskless.or(above.diskless);
    policy.or(policy_of(kept)).map(|_| (policy == Some(1)).to_string())
}

/// Refuses to turn the policy on where it would have no effect.
pub(crate) fn check_store(
    has_object_store: bool,
    before: &Policies,
    after: &Policies,
) -> Result<(), Failure> {
    if has_object_store || after.diskless != Some(1) || before.diskless == Some(1) {
        return Ok(());
    }
    Err(invalid(format!(
        "{DISKLESS} needs object storage: start every broker with the same tier.url"
    )))
}

#[cfg(test)]
mod tests {
    use geminga_kafka_protocol::Code;

    use super::*;

    #[test]
    fn only_turning_diskless_on_needs_an_object_store() {
        let with = |diskless| Policies { diskless, ..Policies::default() };
        for before in [None, Some(0), Some(1)] {
            for after in [None, Some(0), Some(1)] {
                let code = |has_store| {
                    check_store(has_store, &with(before), &with(after)).err().map(|why| why.code)
                };
                let turns_on = after == Some(1) && before != after;
                assert_eq!(code(false), turns_on.then_some(Code::INVALID_CONFIG));
                assert_eq!(code(true), None);
            }
        }
    }
}
