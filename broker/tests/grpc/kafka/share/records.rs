//! The records that members get: their forms, leases and dead letters, and the tiers that they are read from.

use geminga_managed_ledger::ColdStorage;
use geminga_proto::{
    admin::v1::{SegmentTier, SetPoliciesRequest, TierStatusRequest},
    v1::Policies,
};
use tokio::time::Instant;

use super::*;
use crate::{
    harness::Settings,
    kafka::{across::edited, compaction::compact},
    read_counts::{Backlog, cases},
    replay::{replay, replaying},
    types::TOPIC,
};

#[tokio::test]
async fn a_backlog_is_read_once_for_fetches_and_for_a_share_group() {
    for (shape, window) in cases() {
        let backlog = Backlog::new(shape, listens).await;
        let (mut wire, mut next) = (Wire::to(backlog.cluster.broker()).await, 0);
        while next < backlog.messages as i64 {
            let mut request = fetch("t", &[(0, next)], 0);
            request.topics[0].partitions[0].partition_max_bytes = window as i32 * 300;
            next += values(&wire.ask(request).await.responses[0].partitions[0]).len() as i64;
        }
        backlog.check("Kafka fetch", window);

        let backlog = Backlog::new(shape, listens).await;
        let mut wire = Wire::to(backlog.cluster.broker()).await;
        assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
        let (mut member, mut got) = (Member::join(backlog.cluster.broker(), "m").await, 0);
        while got < backlog.messages {
            let records = member.some(window as i32).await;
            assert_eq!(member.acknowledge(&records, &[ACCEPT]).await, Code::NONE);
            got += records.len() as u64;
        }
        backlog.check("share group", window);
    }
}

#[tokio::test]
async fn a_group_begins_at_the_end_and_its_members_get_different_records_as_they_were_stored() {
    let cluster = Cluster::start_with(listens).await;
    let mut wire = Wire::to(cluster.broker()).await;
    wire.create("t", 1, &[]).await;
    wire.produce("t", 0, plain(&["old"])).await;
    let mut first = Member::join(cluster.broker(), "first").await;
    let mut second = Member::join(cluster.broker(), "second").await;
    let waiting = ShareFetchRequest { max_wait_ms: 60_000, ..first.fetching(10) };
    first.wire.send(&waiting).await;
    let stored = batch(None, &["a", "b"], Compression::Gzip);
    wire.produce("t", 0, stored.clone()).await;
    let answer = first.wire.receive::<ShareFetchRequest>().await.expect("answered");
    let whole = &answer.responses[0].partitions[0];
    assert_eq!(whole.records.0.concat()[16..], stored[16..]);
    assert_eq!(answer.acquisition_lock_timeout_ms, 30_000);

    wire.produce("t", 0, batch(None, &["c", "d", "e"], Compression::Gzip)).await;
    assert_eq!(counts(&second.take(1).await), [("c", 1)]);
    let with_acknowledgements = first.acknowledging(&got(whole), &[ACCEPT]);
    first.epoch -= 1;
    let request = ShareFetchRequest { topics: with_acknowledgements.topics, ..first.fetching(10) };
    let both = first.wire.ask(request).await.responses.remove(0).partitions.remove(0);
    assert_eq!(both.acknowledge_error_code, Code::NONE);
    assert_eq!(counts(&got(&both)), [("d", 1), ("e", 1)]);
    assert_eq!(wire.share_offsets().await, [(3, 3)]);
}

#[tokio::test]
async fn a_member_passes_open_transactions_and_gets_only_the_committed_one() {
    let (cluster, mut wire) = filled(&["first"], &[]).await;
    let client = cluster.client().await;
    let (aborted, committed) = (client.begin().await, client.begin().await);
    let mut producer = client.producer(TOPIC).await;
    producer.publish_in(&aborted, 1, "aborted").await;
    producer.publish_in(&committed, 1, "committed").await;
    wire.produce("t", 0, plain(&["behind"])).await;
    let mut member = Member::join(cluster.broker(), "one").await;
    assert_eq!(counts(&member.take(2).await), [("first", 1), ("behind", 1)]);
    client.abort(&aborted).await;
    client.commit(&committed).await;
    assert_eq!(counts(&member.take(1).await), [("committed", 1)]);
}

#[tokio::test]
async fn a_rejected_record_and_one_released_too_often_are_dead_letters_that_can_be_replayed() {
    let (cluster, _) = filled(&["good", "again", "bad"], &[(LIMIT, "2")]).await;
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(3).await;
    assert_eq!(member.acknowledge(&all, &[ACCEPT, RELEASE, REJECT]).await, Code::NONE);
    assert_eq!(member.acknowledge(&all[..1], &[REJECT]).await, Code::INVALID_RECORD_STATE);
    let again = member.take(1).await;
    assert_eq!(counts(&again), [("again", 2)]);
    assert_eq!(member.acknowledge(&again, &[RELEASE]).await, Code::NONE);
    assert_eq!(letters(cluster.broker()).await, ["bad", "again"]);

    assert_eq!(replay(&cluster.client().await, replaying()).await, (2, 0));
    assert_eq!(counts(&member.take(2).await), [("bad", 1), ("again", 1)]);
}

#[tokio::test]
async fn a_member_gets_the_chunks_of_a_message_as_one_record() {
    let (cluster, _client) = chunks::started().await;
    let [first, last] = chunks::chunks("a", ["wh", "ole"]);
    chunks::publish(&cluster, &[&first, &last]).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(1).await;
    assert_eq!((all[0].offset, counts(&all)), (1, vec![("whole", 1)]));
    assert_eq!(member.acknowledge(&all, &[ACCEPT]).await, Code::NONE);
    let offsets = async || Wire::to(cluster.broker()).await.share_offsets().await;
    eventually("both chunks are settled", async || offsets().await == [(2, 0)]).await;
}

#[tokio::test]
async fn a_member_gets_no_converted_message_beyond_the_budget_and_loses_no_attempt_by_that() {
    let sizes = [conversions::HUGE_BYTES, 1 << 20, 1 << 20];
    let (cluster, _client) = conversions::with_messages(&sizes, Duration::from_secs(3_600)).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    let mut member = Member::join(cluster.broker(), "m").await;
    let stalled = conversions::stalled(&cluster).await;
    assert_eq!(member.fetch(3).await.iter().flat_map(got).count(), 0);
    drop(stalled);
    let mut all = Vec::new();
    while all.len() < sizes.len() {
        let some = member.some(3).await;
        assert_eq!(some.len(), 1, "each needs the whole budget");
        all.extend(some.iter().map(|got| (got.offset, got.value.len(), got.count)));
    }
    all.sort_unstable();
    assert_eq!(all, [(0, sizes[0], 1), (1, sizes[1], 1), (2, sizes[2], 1)]);
}

#[tokio::test]
async fn a_member_gets_no_encrypted_message() {
    let (cluster, _client) = chunks::started().await;
    let frames = [crate::pulsar::client::encrypted(), crate::pulsar::client::single("plain")];
    chunks::publish(&cluster, &[&frames[0], &frames[1]]).await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(1).await;
    assert_eq!((all[0].offset, counts(&all)), (1, vec![("plain", 1)]));
    assert_eq!(member.acknowledge(&all, &[ACCEPT]).await, Code::NONE);
    let offsets = async || Wire::to(cluster.broker()).await.share_offsets().await;
    eventually("both are settled", async || offsets().await == [(2, 0)]).await;
    assert_eq!(wire.fetch("t~s~dlq", 0, 0).await.high_watermark, 1);
}

#[tokio::test]
async fn a_lease_ends_unless_it_is_renewed_and_a_late_acknowledgement_settles_nothing() {
    // A run in which the machine stalls for a whole lease proves nothing, and is repeated with a longer one.
    for lease in [1, 4, 16].map(Duration::from_secs) {
        let configs = [(LEASE, &*lease.as_millis().to_string()), (LIMIT, "0")];
        let (cluster, mut wire) = filled(&["slow", "renewed"], &configs).await;
        let mut first = Member::join(cluster.broker(), "first").await;
        let mut second = Member::join(cluster.broker(), "second").await;
        let mut leased = Instant::now();
        let held = first.take(2).await;
        let (mut taken, mut renewals, mut longest) = (Vec::new(), Vec::new(), Duration::ZERO);
        while taken.is_empty() {
            let before = std::mem::replace(&mut leased, Instant::now());
            renewals.push(first.acknowledge(&held[1..], &[RENEW]).await);
            longest = longest.max(before.elapsed());
            taken = second.fetch(10).await.iter().flat_map(got).collect();
        }
        let late = first.acknowledge(&held, &[ACCEPT]).await;
        if longest.max(leased.elapsed()) >= lease {
            continue;
        }
        assert_eq!((counts(&taken), late), (vec![("slow", 2)], Code::INVALID_RECORD_STATE));
        assert!(renewals.iter().all(|code| *code == Code::NONE), "{renewals:?}");
        assert_eq!(wire.share_offsets().await, [(0, 1)], "the renewed one counts");
        return;
    }
    panic!("every run stalled for a whole lease");
}

#[tokio::test]
async fn a_record_that_ends_its_members_is_the_only_dead_letter() {
    let records = ["0", "1", "poison", "3", "4", "5"];
    let (cluster, _) = filled(&records, &[(LEASE, "3600000"), (LIMIT, "2")]).await;
    let mut accepted = Vec::new();
    for life in 0..3 {
        let mut member = Member::join(cluster.broker(), &life.to_string()).await;
        loop {
            let some = member.some(500).await;
            if some.iter().any(|got| got.value == "poison") {
                break; // its connection ends
            }
            assert_eq!(member.acknowledge(&some, &[ACCEPT]).await, Code::NONE);
            accepted.extend(some);
        }
    }
    let mut last = Member::join(cluster.broker(), "last").await;
    while accepted.len() < 5 {
        let some = last.some(500).await;
        assert_eq!(last.acknowledge(&some, &[ACCEPT]).await, Code::NONE);
        accepted.extend(some);
    }
    accepted.sort_unstable();
    assert_eq!(counts(&accepted), ["0", "1", "3", "4", "5"].map(|value| (value, 1)));
    assert_eq!(letters(cluster.broker()).await, ["poison"]);
}

/// Twelve records with different keys, in several ledgers. The group will read from the first.
async fn in_ledgers(
    configs: &[(&str, &str)],
    change: impl FnOnce(&mut Settings),
) -> (Cluster, Wire) {
    let cluster = Cluster::start_as(|settings| {
        listens(&mut settings.broker);
        (settings.managed.roll_bytes, settings.managed.dedup_snapshot_bytes) = (1_000, 500);
        change(settings);
    })
    .await;
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(wire.create("t", 1, configs).await, Code::NONE);
    let random = geminga_runtime::random::Random::from_seed(1);
    for n in 0..12 {
        let key: Bytes = (0..25).flat_map(|_| random.uuid()).collect();
        let keyed = edited(plain(&[&n.to_string()]), |_, record| record.key = Some(key.clone()));
        assert_eq!(wire.produce("t", 0, keyed).await.0, Code::NONE);
    }
    assert_eq!(wire.configure_share_group(&[EARLIEST]).await, Code::NONE);
    (cluster, wire)
}

/// Sets policies of the topic, and waits for their effect.
async fn until_tier(cluster: &Cluster, policies: Policies, holds: impl Fn(&SegmentTier) -> bool) {
    let client = cluster.client().await;
    let request =
        SetPoliciesRequest { scope: TOPIC.into(), policies: Some(policies), ..Default::default() };
    client.admin().set_policies(request).await.expect("set");
    eventually("the policies take effect", async || {
        let answered = client.admin().tier_status(TierStatusRequest { topic: TOPIC.into() }).await;
        holds(&answered.expect("reported").into_inner().segments[0])
    })
    .await;
}

#[tokio::test]
async fn a_member_gets_records_that_only_object_storage_has() {
    let cold = ColdStorage::in_memory();
    let (mut cluster, _) = in_ledgers(&[], |settings| settings.cold = Some(cold.clone())).await;
    let eager =
        Policies { offload_after_ms: Some(0), delete_lag_ms: Some(0), ..Policies::default() };
    until_tier(&cluster, eager, |tier| tier.ledgers_object_only >= 2).await;
    // The next broker has nothing in its cache.
    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(5)).await;
    let again = |settings: &mut Settings| {
        listens(&mut settings.broker);
        settings.cold = Some(cold);
    };
    cluster.start_broker(again).await;
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(12).await;
    assert!(all.iter().map(|got| got.value.clone()).eq((0..12).map(|n| n.to_string())), "{all:?}");
    assert_eq!(member.acknowledge(&all[..1], &[REJECT]).await, Code::NONE);
    assert_eq!(member.acknowledge(&all[1..], &[ACCEPT]).await, Code::NONE);
    assert_eq!(letters(cluster.broker()).await, ["0"]);
}

/// The twelve records of [`in_ledgers`], then batches whose records mostly replace each other. All are compacted, and the log has
/// lost the offsets below 19.
pub(crate) async fn only_in_view() -> (Cluster, Wire) {
    let (cluster, mut wire) = in_ledgers(&[("cleanup.policy", "compact")], |_| ()).await;
    let batches = [&["a1", "b1", "c1"][..], &["b2"], &["b3", "d1", "b4"], &["e1"; 300], &["f1"]];
    for batch in batches {
        let keyed = edited(plain(batch), |_, record| {
            record.key = record.value.as_ref().map(|value| value.slice(..1));
        });
        assert_eq!(wire.produce("t", 0, keyed).await.0, Code::NONE);
    }
    compact(&cluster).await;
    let brief = Policies { retention_ms: Some(1), ..Policies::default() };
    until_tier(&cluster, brief, |tier| tier.first_offset >= 19).await;
    (cluster, wire)
}

#[tokio::test]
async fn a_group_gets_each_key_that_only_the_compacted_view_has_also_across_a_restart() {
    let (mut cluster, mut wire) = only_in_view().await;
    let kept = values(&wire.fetch("t", 0, 0).await);
    let latest = ["a1", "c1", "d1", "b4", "e1", "f1"];
    assert!(kept[12..].iter().map(|(_, value)| value).eq(latest), "{kept:?}");
    let pairs = |all: &[Got]| Vec::from_iter(all.iter().map(|got| (got.offset, got.value.clone())));
    let mut member = Member::join(cluster.broker(), "m").await;
    let all = member.take(18).await;
    assert_eq!(pairs(&all), kept);
    assert_eq!(member.acknowledge(&all[..13], &[ACCEPT]).await, Code::NONE);
    assert_eq!(member.acknowledge(&all[13..14], &[REJECT]).await, Code::NONE);
    assert_eq!(member.acknowledge(&all[15..16], &[RELEASE]).await, Code::NONE);
    assert_eq!(counts(&member.take(1).await), [("b4", 2)]);

    cluster.broker.take().expect("it runs").shutdown(Duration::from_secs(5)).await;
    cluster.start_broker(|settings| listens(&mut settings.broker)).await;
    let mut member = Member::join(cluster.broker(), "n").await;
    let mut rest = member.take(4).await;
    rest.sort();
    assert_eq!(pairs(&rest), kept[14..]);
    assert_eq!(member.acknowledge(&rest, &[ACCEPT]).await, Code::NONE);
    assert_eq!(letters(cluster.broker()).await, ["c1"]);
    let mut wire = Wire::to(cluster.broker()).await;
    assert_eq!(
        wire.share_offsets().await,
        [(320, 0)],
        "the offsets between the keys are settled too"
    );
}

#[tokio::test]
async fn a_group_can_begin_at_an_offset_or_a_time_that_only_the_compacted_view_has() {
    let (cluster, mut wire) = only_in_view().await;
    assert_eq!(wire.start_share_group_at(13).await, Code::NONE);
    assert_eq!(wire.share_offsets().await[0].0, 13);
    assert_eq!(wire.delete_share_group().await, Code::NONE);
    let start = [(EARLIEST.0, "by_duration:P3650D")];
    assert_eq!(wire.configure_share_group(&start).await, Code::NONE);
    let all = Member::join(cluster.broker(), "m").await.take(18).await;
    assert_eq!((all[0].offset, &*all[17].value), (0, "f1"));
}
