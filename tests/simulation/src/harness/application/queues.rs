//! Draws filters, priorities, TTLs and length limits on top of an application's plan, independently of its other features.

use geminga_proto::v1::{ExpiredAction, Overflow, QueueSettings, SubscriptionType};
use geminga_runtime::random::Random;

use super::{
    events::{Marks, Rules},
    plan::{Plan, pick},
};
use crate::harness::coverage::Seen;

impl Plan {
    pub(super) fn add_queue_features(&mut self, random: &Random) {
        let (urgent, brief) = (pick(random, &[0.0, 0.1, 0.6]), pick(random, &[0.0, 0.0, 0.2]));
        for message in self.sends.iter_mut().flat_map(|(_, batch)| batch) {
            message.marks = Marks {
                priority: if random.chance(urgent) { pick(random, &[1, 2, 9, 31]) } else { 0 },
                ttl_ms: random.chance(brief).then(|| pick(random, &[0, 500, 5_000, 30_000])),
            };
        }
        for subscription in self.subscriptions.iter_mut().skip(1) {
            let is_shared = subscription.kind == SubscriptionType::Shared;
            subscription.rules = Rules {
                without_region: random.chance(0.5).then(|| random.below(3)),
                priority_max: if is_shared { pick(random, &[0, 2, 31]) } else { 0 },
                ttl_ms: random.chance(0.4).then(|| pick(random, &[0, 1_000, 8_000, 30_000])),
                dead_letters: random.chance(0.5),
                length_max: random.chance(0.35).then(|| pick(random, &[1, 20, 150])),
                refuses: random.chance(0.3),
            };
        }
    }
}

impl Rules {
    pub(super) fn features(self) -> impl Iterator<Item = Seen> {
        let features = [
            (Seen::AppFilter, self.without_region.is_some()),
            (Seen::AppPriorities, self.priority_max > 0),
            (Seen::AppSubscriptionTtl, self.ttl_ms.is_some()),
            (Seen::AppLengthLimit, self.length_max.is_some()),
        ];
        features.into_iter().filter(|(_, drawn)| *drawn).map(|(feature, _)| feature)
    }

    pub(super) fn settings(self) -> QueueSettings {
        let filter = self.without_region.map(|region| format!("region <> {region}"));
        let expired =
            if self.dead_letters { ExpiredAction::DeadLetter } else { ExpiredAction::Unspecified };
        let overflow = if self.refuses { Overflow::Reject } else { Overflow::Unspecified };
        QueueSettings {
            filter: filter.unwrap_or_default(),
            priority_max: self.priority_max,
            ttl_ms: self.ttl_ms,
            expired: expired.into(),
            backlog_max_messages: self.length_max,
            overflow: overflow.into(),
            ..QueueSettings::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_queue_feature_meets_every_type_and_every_other_feature() {
        let mut met = BTreeSet::new();
        for seed in 0..300 {
            let random = Random::from_seed(seed);
            let mut plan = Plan::draw(&random);
            plan.add_queue_features(&random);
            for (number, subscription) in plan.subscriptions.iter().enumerate() {
                for new in subscription.rules.features() {
                    met.extend(plan.features(number).into_iter().map(|old| (new, old)));
                }
            }
        }
        assert_eq!(met.len(), 4 * (4 + 8) - 3, "only the type shared has priorities");
    }
}
