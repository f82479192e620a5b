//! A cluster under full load, on a machine whose cores also run busy loops (`SOAK_LOOPS_PER_CORE`). Nothing fails, so every revoked
//! lease is a false alarm. One may happen. Two within a minute, or two brokers that close their connections, are a cascade.

#![allow(clippy::print_stdout, reason = "the report of a test")]

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    thread,
    time::Duration,
};

use geminga_client::topic_name;
use tokio::time::{Instant, sleep};

use crate::harness::{Cluster, ClusterSpec, Load, client, eventually};

const REVOKED: &str = "geminga_broker_leases_revoked_total";
const ABSENCES: &str = "geminga_broker_absences_total";
const STEPPED_ASIDE: &str = "geminga_broker_stepped_aside";
/// Events this close together are taken for cause and effect.
const CASCADE: Duration = Duration::from_secs(60);
/// A topic is then judged and deleted, which bounds the history and the disks.
const ROUND: Duration = Duration::from_secs(30);
/// Between two messages of a producer: less than it can keep up with.
const INTERVAL: Duration = Duration::from_micros(100);

/// The rises of the brokers' metrics.
#[derive(Default)]
struct Events {
    last: BTreeMap<(String, &'static str), u64>,
    all: Vec<(Instant, String, &'static str)>,
}

impl Events {
    /// A broker stays aside for 5 s at least, so a sample a second sees that.
    async fn watch(&mut self, cluster: &Cluster) -> Infallible {
        loop {
            self.sample(cluster).await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn sample(&mut self, cluster: &Cluster) {
        for broker in cluster.brokers() {
            for name in [REVOKED, ABSENCES, STEPPED_ASIDE] {
                let value = eventually(name, async || cluster.metric(&broker, name).await).await;
                let before = self.last.insert((broker.clone(), name), value as u64);
                for _ in before.unwrap_or(0)..value as u64 {
                    println!("soak: {name} of {broker} has risen");
                    self.all.push((Instant::now(), broker.clone(), name));
                }
            }
        }
        let recent = || self.all.iter().filter(|(at, ..)| at.elapsed() < CASCADE);
        let revoked = recent().filter(|(.., name)| *name == REVOKED).count();
        let absent: BTreeSet<_> =
            recent().filter(|(.., name)| *name == ABSENCES).map(|(_, broker, _)| broker).collect();
        assert!(
            revoked < 2 && absent.len() < 2,
            "a cascade within {CASCADE:?}: {revoked} leases were revoked, and {absent:?} closed their connections"
        );
    }

    fn count(&self, of: &str) -> usize {
        self.all.iter().filter(|(.., name)| *name == of).count()
    }
}

pub(crate) async fn run(minutes: u64, loops_per_core: u64) {
    let spec = ClusterSpec { etcd_members: 3, brokers: 3, ..ClusterSpec::default() };
    let cluster = Cluster::start_direct(spec).await;
    let loops = loops_per_core * thread::available_parallelism().expect("it is known").get() as u64;
    println!("soak: {loops} busy loops and full load for {minutes} minutes");
    let is_busy = Arc::new(());
    for _ in 0..loops {
        let is_busy = Arc::downgrade(&is_busy);
        thread::spawn(move || {
            while is_busy.strong_count() > 0 {
                std::hint::spin_loop();
            }
        });
    }
    let mut events = Events::default();
    tokio::select! {
        never = Box::pin(events.watch(&cluster)) => match never {},
        () = Box::pin(load(&cluster, Duration::from_secs(minutes * 60))) => {}
    }
    drop(is_busy);
    events.sample(&cluster).await;
    let [revoked, absences, aside] = [REVOKED, ABSENCES, STEPPED_ASIDE].map(|of| events.count(of));
    let expired = cluster.etcd.metric("etcd_debugging_server_lease_expired_total").await;
    println!(
        "soak: no cascade; {revoked} leases revoked, {expired} expired, {absences} absences, {aside} steps aside"
    );
}

async fn load(cluster: &Cluster, time: Duration) {
    let (end, client) = (Instant::now() + time, client(cluster).await);
    let (mut rounds, mut acknowledged, mut failed, mut pause) = (0, 0, 0, Duration::ZERO);
    while Instant::now() < end {
        rounds += 1;
        let topic = format!("round-{rounds}");
        let load = Load::with_interval(client.clone(), &topic, 8, INTERVAL).await;
        sleep(ROUND.min(end - Instant::now())).await;
        load.goes_on(&topic).await;
        (failed, pause) = (failed + load.failed(), pause.max(load.longest_pause()));
        acknowledged += load.finish(cluster).await;
        let name = topic_name(&topic).expect("a name");
        if let Err(error) = client.admin().delete_topic(&name).await {
            println!("soak: {topic} may not be deleted: {error}");
        }
    }
    println!(
        "soak: {acknowledged} messages acknowledged and none lost; {failed} not acknowledged; the longest pause was {pause:.1?}"
    );
}
