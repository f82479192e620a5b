//! When a broker may end the lease of another one (O5). Pure.
//!
//! A wrong revocation loses nothing (O1), but stops the topics of a healthy broker; and a firewall refuses just as a host without the
//! process does.

use geminga_proto::storage::v1::Broker;

/// For so many lease lengths a revocation is remembered, by its victim and by the others.
pub(super) const WARY_LEASES: u32 = 10;

/// What two dials found at an address where an instance had answered until a moment before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    Refused,
    /// Another instance answers.
    Replaced,
}

/// What a witness knows when it decides.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case<'a> {
    pub(super) evidence: Evidence,
    pub(super) accused: &'a Broker,
    pub(super) witness: &'a Broker,
    /// The witness has renewed its own lease in time.
    pub(super) punctual: bool,
    /// Brokers to which the witness has a line, and itself.
    pub(super) in_touch: usize,
    /// Brokers that are registered, or were revoked lately.
    pub(super) brokers: usize,
}

impl Case<'_> {
    /// Why the lease is left to run out; none: it is revoked.
    pub(super) fn objection(&self) -> Option<&'static str> {
        if !self.punctual || self.witness.revoked {
            Some("this broker is not sure of its own lease")
        } else if self.evidence == Evidence::Replaced {
            None
        } else if self.accused.survived || self.witness.survived {
            Some("one of the two was taken for dead a short while ago")
        } else if self.in_touch * 2 < self.brokers {
            Some("this broker reaches less than half of the cluster")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_counts_only_where_nothing_points_to_the_network() {
        let plain = &Broker::default();
        let survived = &Broker { survived: true, ..Broker::default() };
        let revoked = &Broker { revoked: true, ..Broker::default() };
        let evidence = Evidence::Refused;
        let case = Case {
            evidence,
            accused: plain,
            witness: plain,
            punctual: true,
            in_touch: 1,
            brokers: 2,
        };
        let holds = |case: Case<'_>| {
            [case, Case { evidence: Evidence::Replaced, ..case }]
                .map(|case| case.objection().is_none())
        };
        assert_eq!(holds(case), [true, true]);
        assert_eq!(holds(Case { accused: survived, ..case }), [false, true]);
        assert_eq!(holds(Case { witness: survived, ..case }), [false, true]);
        assert_eq!(holds(Case { brokers: 3, ..case }), [false, true]);
        assert_eq!(holds(Case { witness: revoked, ..case }), [false, false]);
        assert_eq!(holds(Case { punctual: false, ..case }), [false, false]);
    }
}
