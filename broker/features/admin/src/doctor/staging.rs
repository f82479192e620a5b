//! The incidents of diskless topics: ledgers that keep staging objects from being deleted.

use std::cmp::Reverse;

use geminga_core::context::BrokerContext;
use geminga_proto::{
    admin::v1::Problem,
    ids::TopicId,
    internal::v1::{
        ReportReply,
        report_reply::{DamagedStaging, OldPin},
    },
};

use super::problems::problem;

/// The topics with damage that are listed one by one. One staging object has payloads of many.
const TOPICS_MAX: usize = 10;

/// The damage that uploads have met in this broker's segments.
pub(super) fn damaged(context: &BrokerContext) -> Vec<DamagedStaging> {
    let mut all = Vec::new();
    for segment in context.ownership.served() {
        if let Some(row) = segment.ledger().ledger_with_damaged_staging() {
            all.push(DamagedStaging {
                topic: segment.id().topic.0,
                segment: segment.id().segment,
                ledger: row.id.0,
                last_publish_ms: row.counts.last_publish_ms,
            });
        }
    }
    all
}

pub(super) fn old_pin(context: &BrokerContext) -> Option<OldPin> {
    let pin = context.ownership.managed().staging()?.old_pin()?;
    Some(OldPin {
        topic: pin.segment.topic.0,
        segment: pin.segment.segment,
        ledger: pin.ledger.0,
        age_ms: u64::try_from(pin.age.as_millis()).unwrap_or(u64::MAX),
    })
}

/// One problem for each topic with damage, about its newest such ledger, and one for an old pin. Pure.
pub(super) fn problems(
    found: &ReportReply,
    now_ms: u64,
    name_of: impl Fn(TopicId) -> Option<String>,
) -> Vec<Problem> {
    let named = found.damaged_staging.iter().map(|one| (name_of(TopicId(one.topic)), one));
    let mut damaged = Vec::from_iter(named.filter_map(|(name, one)| Some((name?, one))));
    damaged.sort_by_cached_key(|(name, one)| (name.clone(), Reverse(one.last_publish_ms)));
    damaged.dedup_by(|later, first| later.0 == first.0);
    let listed = damaged.iter().take(TOPICS_MAX);
    let mut all = Vec::from_iter(listed.map(|(topic, one)| of_damage(topic, one, now_ms)));
    if let more @ 1.. = damaged.len().saturating_sub(TOPICS_MAX) {
        let summary = format!("Further topics with a missing or damaged staging object: {more}.");
        let fix = "They are listed once those above are repaired.";
        all.push(problem("staging-object-damaged", summary, fix));
    }
    all.extend(found.old_pin.as_ref().map(|pin| of_pin(name_of(TopicId(pin.topic)), pin)));
    all
}

fn of_damage(topic: &str, damaged: &DamagedStaging, now_ms: u64) -> Problem {
    let DamagedStaging { segment, ledger, last_publish_ms, .. } = *damaged;
    let age_s = (now_ms.saturating_sub(last_publish_ms) / 1_000).max(1);
    let summary = format!(
        "{topic}: a staging object of ledger {ledger} in segment {segment} is missing or damaged. Consumers wait there, and later \
         staging objects of all topics are not deleted."
    );
    let fix = format!(
        "Restore the object that `geminga tier verify {topic}` names. If it is lost for good, skip its messages with `geminga sub seek`, \
         and let the retention delete the ledger: `geminga policy set {topic} --retention-ms {age_s}s --dry-run` shows what goes with \
         it. See docs/operate/diskless.md."
    );
    problem("staging-object-damaged", summary, &fix)
}

fn of_pin(topic: Option<String>, pin: &OldPin) -> Problem {
    let (segment, ledger, minutes) = (pin.segment, pin.ledger, pin.age_ms / 60_000);
    let backup = "A deleted ledger keeps them until the next backup: check `geminga backup ls`.";
    let fix = match &topic {
        Some(topic) => {
            format!("`geminga tier status {topic}` says why it is still on bookies. {backup}")
        }
        None => backup.to_owned(),
    };
    let topic = topic.unwrap_or_else(|| "A deleted topic".to_owned());
    let summary = format!(
        "{topic}: ledger {ledger} of segment {segment} has kept the staging objects of all topics for {minutes} min."
    );
    problem("staging-objects-held", summary, &fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(report: &ReportReply) -> Vec<Problem> {
        problems(report, 100_000, |id| (id.0 > 0).then(|| format!("a/b/t{}", id.0)))
    }

    #[test]
    fn a_topic_with_damage_gets_the_longest_retention_that_deletes_all_its_damaged_ledgers() {
        let damaged = |topic, last_publish_ms| DamagedStaging {
            topic,
            last_publish_ms,
            ..DamagedStaging::default()
        };
        let damaged_staging = vec![damaged(1, 10_000), damaged(0, 0), damaged(1, 40_000)];
        let all = found(&ReportReply { damaged_staging, ..ReportReply::default() });
        assert_eq!(all.len(), 1, "{all:?}");
        assert!(all[0].fix.contains("policy set a/b/t1 --retention-ms 60s --dry-run"), "{all:?}");

        let damaged_staging = (1..100).map(|topic| damaged(topic, 0)).collect();
        let all = found(&ReportReply { damaged_staging, ..ReportReply::default() });
        assert_eq!(all.len(), TOPICS_MAX + 1);
    }

    #[test]
    fn an_old_pin_is_a_problem_also_after_its_topic_was_deleted() {
        assert!(found(&ReportReply::default()).is_empty());
        for (topic, step) in [(1, "geminga tier status a/b/t1"), (0, "geminga backup ls")] {
            let old_pin = Some(OldPin { topic, age_ms: 3_600_000, ..OldPin::default() });
            let all = found(&ReportReply { old_pin, ..ReportReply::default() });
            assert!(all[0].summary.contains("60 min") && all[0].fix.contains(step), "{all:?}");
        }
    }
}
