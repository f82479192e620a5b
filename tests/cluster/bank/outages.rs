//! The bank in three zones with three etcd members, through our transactions and Kafka's, while power or the network fails.
//!
//! Each fault lasts until transfers of every input have completed in spite of it. Further rounds cut in other directions.

use std::slice::from_ref;

use geminga_client::Error;
use rustix::process::Signal;
use tokio::time::Instant;

use super::{BOOKS, Bank, kafka_worker::work, rounds};
use crate::{
    faults::ABSENCES,
    harness::{Cluster, Cut, Network, eventually, eventually_ok},
    kafka::enter_network,
};

/// A fault of the broker that owns the first segment of the books, or of a zone.
#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerLoss { with_etcd_leader: bool },
    Freeze,
    AllLeasesRevoked,
    CutFromEtcd(Cut),
    CutFromBookies(Cut),
    CutFromBrokers(Cut),
    CutFromOneBroker(Cut),
    CutWithZone(Cut),
}

#[tokio::test(flavor = "multi_thread")]
async fn transfers_stay_whole_through_lost_zones_a_freeze_and_the_end_of_all_leases()
-> Result<(), Error> {
    let round = [
        Fault::PowerLoss { with_etcd_leader: false },
        Fault::PowerLoss { with_etcd_leader: true },
        Fault::Freeze,
        Fault::AllLeasesRevoked,
    ];
    Box::pin(survive(round.repeat(rounds()))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_cut_off_steps_aside_and_transfers_go_on_while_the_cut_lasts()
-> Result<(), Error> {
    let round = |round: usize| {
        let cut = |first: usize| [Cut::Both, Cut::Requests, Cut::Answers][(first + round) % 3];
        [
            Fault::CutFromEtcd(cut(2)),
            Fault::CutFromBookies(cut(0)),
            Fault::CutFromBrokers(cut(1)),
            Fault::CutFromOneBroker(cut(0)),
            Fault::CutWithZone(cut(0)),
        ]
    };
    Box::pin(survive((0..rounds()).flat_map(round).collect())).await
}

async fn survive(faults: Vec<Fault>) -> Result<(), Error> {
    let Some(network) = enter_network() else { return Ok(()) };
    let mut cluster = Cluster::start_in_zones(network).await;
    let bank = Bank::open(&cluster).await?;
    let (_workers, seeds) = (bank.workers(&cluster), cluster.listeners.seeds("kafka"));
    let faults = async {
        for fault in faults {
            let begun = Instant::now();
            Box::pin(suffer(&bank, &mut cluster, fault)).await;
            let lasted = begun.elapsed();
            for id in [cluster.bookies(), cluster.brokers()].concat() {
                cluster.ready(&id).await;
            }
            bank.goes_on(&format!("after {fault:?}")).await;
            eprintln!("{fault:?} lasted {lasted:.1?}; all was well after {:.1?}", begun.elapsed());
        }
    };
    tokio::select! {
        never = Box::pin(work(0, &seeds, &bank.outcomes)) => match never {},
        never = Box::pin(work(1, &seeds, &bank.outcomes)) => match never {},
        closed = Box::pin(bank.run(Box::pin(faults))) => closed,
    }
}

/// Causes the fault, waits for transfers, and ends it.
async fn suffer(bank: &Bank, cluster: &mut Cluster, fault: Fault) {
    let (owner, during) = (cluster.owner(BOOKS).await, format!("during {fault:?}"));
    let (brokers, all) = (cluster.brokers(), cluster.network().servers());
    let zone = brokers.iter().position(|broker| *broker == owner).expect("it is a broker");
    // Of two that do not reach each other, the one that cannot be called steps aside, or else the later name.
    let victim =
        if matches!(fault, Fault::CutFromOneBroker(_)) { &brokers[zone.max(1)] } else { &owner };
    let (others, cut, cause) = match fault {
        Fault::PowerLoss { with_etcd_leader } => {
            let leader = cluster.etcd.leader().await;
            let without = if zone == leader { (zone + 1) % 3 } else { zone };
            let zone = if with_etcd_leader { leader } else { without };
            return lose_power(bank, cluster, zone, &during).await;
        }
        Fault::Freeze => {
            cluster.process(victim).signal(Signal::STOP);
            bank.goes_on(&during).await;
            return cluster.process(victim).signal(Signal::CONT);
        }
        Fault::AllLeasesRevoked => return lose_leases(bank, cluster, &during).await,
        Fault::CutFromEtcd(cut) => {
            ((0..3).map(|zone| format!("etcd-{zone}")).collect(), cut, "the metadata store")
        }
        Fault::CutFromBookies(cut) => (cluster.bookies(), cut, "the bookies"),
        Fault::CutFromBrokers(cut) => (brokers.clone(), cut, "other brokers"),
        Fault::CutFromOneBroker(cut) => (vec![brokers[0].clone()], cut, "other brokers"),
        Fault::CutWithZone(cut) => {
            cluster.network().cut(&hosts_of(zone), &all, cut);
            // In one direction its etcd member may stay in touch, which changes the cause.
            let cause = if cut == Cut::Both { "the rest of the cluster" } else { "" };
            has_stepped_aside(cluster, victim, cause).await;
            bank.goes_on(&during).await;
            return cluster.network().heal();
        }
    };
    match fault {
        Fault::CutFromOneBroker(_) => cluster.network().cut(&others, from_ref(victim), cut),
        _ => cluster.network().cut(from_ref(victim), &others, cut),
    }
    has_stepped_aside(cluster, victim, cause).await;
    let another = brokers.iter().rfind(|broker| *broker != victim).expect("there are three");
    reports(cluster, another, victim, cause).await;
    let both = [victim, another].map(|id| format!("http://{}", cluster.address(id))).join(",");
    eventually("the status counts two brokers", async || {
        (cluster.cli(&["cluster", "status", "--server", &both]).await["brokers"] == 2).then_some(())
    })
    .await;
    bank.goes_on(&during).await;
    let aside = cluster.sum_of_brokers("geminga_broker_stepped_aside").await;
    assert_eq!(aside, 1.0, "only {victim} has stepped aside {during}");
    cluster.network().heal();
}

fn hosts_of(zone: usize) -> [String; 3] {
    ["etcd", "bookie", "broker"].map(|role| format!("{role}-{zone}"))
}

/// The zone's processes end, and nobody is notified.
async fn lose_power(bank: &Bank, cluster: &mut Cluster, zone: usize, during: &str) {
    let (hosts, mut all) = (hosts_of(zone), cluster.network().servers());
    all.push(Network::CLIENTS.to_owned());
    cluster.network().cut(&hosts, &all, Cut::Both);
    cluster.etcd.kill_member(zone);
    hosts[1..].iter().for_each(|id| cluster.kill(id));
    bank.goes_on(during).await;
    cluster.network().heal();
    cluster.etcd.start_all().await;
    hosts[1..].iter().for_each(|id| cluster.start_member(id));
}

/// Every broker registers again, and keeps its connections.
async fn lose_leases(bank: &Bank, cluster: &Cluster, during: &str) {
    let absences = cluster.sum_of_brokers(ABSENCES).await;
    assert!(cluster.etcd.revoke_all_leases().await >= 6, "every broker and bookie has one");
    eventually("every broker is registered again", async || {
        (bank.client.admin().brokers().await.ok()?.len() == 3).then_some(())
    })
    .await;
    bank.goes_on(during).await;
    assert_eq!(cluster.sum_of_brokers(ABSENCES).await, absences);
}

async fn has_stepped_aside(cluster: &Cluster, broker: &str, cause: &str) {
    eventually(&format!("{broker} steps aside, and is not ready"), async || {
        let is_aside = cluster.metric(broker, "geminga_broker_stepped_aside").await? == 1.0;
        (is_aside && !cluster.is_ready(broker).await?).then_some(())
    })
    .await;
    reports(cluster, broker, broker, cause).await;
}

/// Waits until `cluster status` at one broker says that this one has stepped aside, and why.
async fn reports(cluster: &Cluster, at: &str, broker: &str, cause: &str) {
    let server = format!("http://{}", cluster.address(at));
    let expected = format!("broker {broker} has stepped aside, because it is cut off from {cause}");
    eventually_ok(async || {
        let output = cluster.cli_output(&["cluster", "status", "--server", &server]).await;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let missing = || format!("{at} does not say that {expected}: {text}");
        text.contains(&expected).then_some(()).ok_or_else(missing)
    })
    .await;
}
