//! Metrics of identity, permission and fair shares.

use std::{collections::BTreeSet, sync::Arc};

use geminga_proto::access::{Action, Principal};
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// Principals that are counted by name.
const NAMED_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Refused {
    principal: String,
    action: &'static str,
    verdict: &'static str,
}

#[derive(Clone, Debug, Default)]
pub struct AuthMetrics {
    refusals: Family<Refused, Counter>,
    named: Arc<Mutex<BTreeSet<Principal>>>,
    pub failed_proofs: Counter,
    pub plain_requests: Counter,
    pub key_fetch_failures: Counter,
    pub audit_lost: Counter,
    pub shares_reached: Counter,
    pub rights_age: Gauge,
}

impl AuthMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Requests without a grant, by principal (the first 200), action and verdict (refused, observed)";
        registry.register("geminga_broker_auth_refusals", help, self.refusals.clone());
        let help = "Time since the metadata store confirmed the grants in use";
        registry.register("geminga_broker_auth_rights_age_seconds", help, self.rights_age.clone());
        for (name, help, counter) in [
            (
                "auth_failed_proofs",
                "Failed authentications: invalid tokens, certificates and TLS handshakes",
                &self.failed_proofs,
            ),
            (
                "auth_key_fetch_failures",
                "Failed fetches of an issuer's keys",
                &self.key_fetch_failures,
            ),
            ("plain_requests", "Calls and streams that came without TLS", &self.plain_requests),
            ("audit_lost", "Audit log lines that could not be written", &self.audit_lost),
            (
                "shares_reached",
                "Times that a tenant was refused or had to wait at its fair share",
                &self.shares_reached,
            ),
        ] {
            registry.register(format!("geminga_broker_{name}"), help, counter.clone());
        }
    }

    pub fn refuse(&self, principal: &Principal, action: Action, verdict: &'static str) {
        let mut named = self.named.lock();
        if named.len() < NAMED_MAX {
            named.insert(principal.clone());
        }
        let principal = named.get(principal).map_or("others", Principal::as_str).to_owned();
        self.refusals.get_or_create(&Refused { principal, action: action.as_str(), verdict }).inc();
    }
}
