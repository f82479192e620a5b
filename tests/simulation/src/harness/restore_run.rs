//! The layer "restores": the metadata store is lost, and restored from a backup that was made some time before, while owners that know the
//! old one go on with the ledgers that they have open.

pub(crate) mod disaster;
mod site;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use geminga_managed_ledger::salvage::{Salvage, SalvageParts};
use geminga_metadata::{
    BUNDLES, Backup, BackupReader, Cluster, FaultPlan, Key, MemoryStore, Op, SharedStore, Txn,
    ensure_cluster,
    keys::{self, ParsedKey},
};
use geminga_proto::{ids::Incarnation, storage::v1 as wire};
use geminga_runtime::{clock::Clock as _, random::Random};
use prost::Message;
use tokio::time::{Instant, sleep};

use super::{
    coverage::Seen,
    network::Cut,
    nodes::Nodes,
    segment_run::Segment,
    world::{ClientNode, World},
};

/// The generation after the restore.
const GENERATION: u8 = 1;

/// The process that restores.
const SALVAGER: u32 = 70;
/// Tries, with pauses, after which all bookies must be certain.
const TRIES: u32 = 5;

/// Makes the cluster's record, which a backup begins with.
pub(crate) async fn begin(world: &World) {
    let random = world.random.fork();
    let made = ensure_cluster(&world.observed, &random, world.clock.now(), BUNDLES).await;
    made.expect("the store below its faults works");
}

/// A backup of some moment of the run.
pub(crate) async fn back_up(world: Arc<World>, random: Random, until: Instant) -> Backup {
    let left = until.saturating_duration_since(Instant::now());
    sleep(Duration::from_millis(random.below(left.as_millis() as u64 + 1))).await;
    let backup = read_backup(&world.observed).await;
    world.history.note(format!("backup of revision {}", backup.revision.0));
    backup
}

pub(crate) async fn read_backup(store: &SharedStore) -> Backup {
    let reader = BackupReader::new(store.clone(), 0).await;
    let mut reader = reader.expect("the store below its faults works");
    let mut bytes = Vec::new();
    while let Some(next) = reader.next().await.expect("the store below its faults works") {
        bytes.extend(next);
    }
    Backup::decode(&bytes.into()).expect("it is whole")
}

/// Restores the backup into a new store, onto the bookies that are there. Returns a process and the segment over that store.
pub(crate) async fn restore(
    world: &Arc<World>,
    nodes: &Nodes,
    segment: &Segment,
    backup: &Backup,
) -> Option<(ClientNode, Arc<Segment>)> {
    let random = world.random.fork();
    let store: SharedStore = Arc::new(MemoryStore::new());
    let cluster = Cluster {
        generation: GENERATION,
        restore: random.uuid(),
        restoring: true,
        ..backup.cluster.clone()
    };
    put(&store, cluster.replace(None)).await;
    // The harness has its claim without a lease.
    let is_claim = |key: &Key| matches!(keys::parse(key), Some(ParsedKey::Owner(_)));
    for (key, value) in backup.keys.iter().filter(|(key, _)| !is_claim(key)) {
        put(&store, Txn::new().then(Op::put(key.clone(), value.clone()))).await;
    }
    let there: Vec<usize> = (0..nodes.count()).filter(|node| nodes.is_up(*node)).collect();
    let incarnations: BTreeSet<u32> = there.iter().map(|node| nodes.incarnation(*node).0).collect();
    let lost = world.history.with_checks(|checks| checks.lost.clone());
    let mut away = lost.iter().filter(|at| !incarnations.contains(at)).count();
    // As many bookies may stay out of reach as the acknowledged messages can do without.
    let quorum = segment.plan.config.quorum;
    let needed = quorum.ensemble() - quorum.vacant_max();
    let spare = quorum.ack().saturating_sub(1 + lost.len());
    let spare = spare.min(there.len().saturating_sub(needed));
    let out = random.below(spare as u64 + 1) as usize;
    away += out;
    world.history.saw_if(out > 0, Seen::RestoredWithout);
    for node in &there[out.min(there.len())..] {
        nodes.join(*node, GENERATION);
        sleep(Duration::from_millis(random.below(500))).await;
        let value = wire::Available {
            format: 1,
            incarnation: nodes.incarnation(*node).0,
            address: node.to_string(),
            writable: true,
            disk_free_bytes: 1 << 30,
            disk_total_bytes: 1 << 31,
            generation: GENERATION.into(),
            ..Default::default()
        };
        let key = keys::available(&format!("bookie-{node}"));
        put(&store, Txn::new().then(Op::put(key, value.encode_to_vec()))).await;
    }
    world.history.note(format!("restored onto {} bookies, {away} away", there.len() - out));
    let parts = SalvageParts {
        store: store.clone(),
        bookies: world.network.view(SALVAGER),
        away,
        generation: GENERATION,
        accept_loss: false,
        quorum,
        cold: None,
        random,
        now_ms: 0,
    };
    let attempt = async |cuts: bool| {
        let salvage = Salvage::begin(parts.clone()).await?;
        let (unlisted, _) = salvage.unlisted().await?;
        let unlisted = unlisted.get(&segment.id()).cloned().unwrap_or_default();
        for at in incarnations.iter().filter(|_| cuts && world.random.chance(0.6)) {
            let (network, at) = (world.network.clone(), Incarnation(*at));
            network.cut(SALVAGER, at, Cut::Both);
            let mended_after = Duration::from_secs(world.random.below(100));
            world.ether.spawn("mend", async move {
                sleep(mended_after).await;
                network.join(SALVAGER, at);
            });
        }
        salvage.segment(segment.id(), &unlisted).await
    };
    let mut done = attempt(world.random.chance(0.5)).await;
    for _ in 0..TRIES {
        let Err(error) = &done else { break };
        world.history.saw(Seen::SalvageUnsure);
        world.history.note(format!("not brought back yet: {error}"));
        sleep(Duration::from_secs(30)).await;
        done = attempt(false).await;
    }
    match done {
        Err(error) => {
            world.history.fail("G5", format!("the segment is not brought back: {error}"));
            return None;
        }
        Ok(done) if done.lost_messages > 0 => {
            world.history.fail("G5", format!("messages are lost: {done:?}"));
            return None;
        }
        Ok(done) => world.history.saw_if(done.ledgers > 1, Seen::Salvaged),
    };
    let served = Cluster { restoring: false, ..cluster };
    let found = store.get(&keys::cluster()).await.expect("it answers").1;
    put(&store, served.replace(found.as_ref())).await;
    let segment = segment.restored(&store, GENERATION).await;
    Some((world.client_of(31, store, FaultPlan::default()), segment))
}

async fn put(store: &SharedStore, txn: Txn) {
    store.txn(txn).await.expect("a store in memory works");
}
