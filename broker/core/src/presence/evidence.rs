//! Decides whether a broker may revoke another broker's lease (O5). Pure.
//!
//! A wrong revocation loses no data (O1), but interrupts the topics of a healthy broker. And a firewall can refuse connections just
//! like a host whose process has died.

use geminga_proto::storage::v1::Broker;

/// A revocation is remembered for this many lease lengths, by the revoked broker and by the others.
pub(super) const WARY_LEASES: u32 = 10;

/// The result of two dials to an address at which an instance had answered until just before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    Refused,
    /// Another instance answers.
    Replaced,
}

/// The facts from which a failure detector decides.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case<'a> {
    pub(super) evidence: Evidence,
    pub(super) accused: &'a Broker,
    pub(super) failure_detector: &'a Broker,
    /// The detecting broker has renewed its own lease in time.
    pub(super) punctual: bool,
    /// The brokers to which the detecting broker is connected, including itself.
    pub(super) in_touch: usize,
    /// Brokers that are registered, or were revoked lately.
    pub(super) brokers: usize,
}

impl Case<'_> {
    /// The reason to let the lease expire instead; none means that it is revoked.
    pub(super) fn objection(&self) -> Option<&'static str> {
        if !self.punctual || self.failure_detector.revoked {
            Some("this broker's own lease was renewed late, or was revoked")
        } else if self.evidence == Evidence::Replaced {
            None
        } else if self.accused.survived || self.failure_detector.survived {
            Some("one of the two brokers recently had its lease revoked")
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
            failure_detector: plain,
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
        assert_eq!(holds(Case { failure_detector: survived, ..case }), [false, true]);
        assert_eq!(holds(Case { brokers: 3, ..case }), [false, true]);
        assert_eq!(holds(Case { failure_detector: revoked, ..case }), [false, false]);
        assert_eq!(holds(Case { punctual: false, ..case }), [false, false]);
    }
}
