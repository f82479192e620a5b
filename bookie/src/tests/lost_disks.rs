//! A bookie continues without one of its disks (D17). Of two disks, the first stores ledgers 2 and 4, and the second 1 and 3.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use geminga_ledger::bookie_rpc::{AddAnswer, EntryAnswer, Unknown};
use geminga_metadata::keys;
use geminga_proto::storage::v1 as wire;
use geminga_runtime::{
    disk::{Disk, Fault, Faults, FaultyDisk, MemoryDisk, SharedDisk},
    io::Io,
};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use super::{
    cluster::{Cluster, append, eventually, pass, texts},
    harness::*,
};
use crate::{
    Bookie, BookieMetrics, BookieParts, CookieError, Ended, Place, StartError, VolumeSet, Volumes,
    crash_points::{CrashHook, CrashPoint, CrashPoints},
};

/// The bookie with two volumes.
const SICK: u32 = 3;
const SUBSTITUTE: Place = Place { volume: 0, substitute_for: Some(1) };

/// Two volumes in memory.
struct Machine {
    world: Mutex<World>,
    directories: Mutex<BTreeMap<Place, MemoryDisk>>,
    faults: [Faults; 2],
    metrics: [BookieMetrics; 2],
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Machine")
    }
}

impl Volumes for Machine {
    fn count(&self) -> usize {
        2
    }

    fn exists(&self, place: Place) -> bool {
        self.directories.lock().contains_key(&place)
    }

    fn open(&self, place: Place) -> io::Result<SharedDisk> {
        let faults = self.faults[place.volume].clone();
        Ok(Arc::new(FaultyDisk::over_memory(self.directory(place), faults)))
    }

    fn parts(&self, disk: usize, directory: SharedDisk) -> io::Result<BookieParts> {
        let (metrics, journal_io) = (self.metrics[disk].clone(), Io::lockstep(1));
        Ok(BookieParts { disk: directory, journal_io, metrics, ..self.world.lock().parts() })
    }
}

impl Machine {
    fn new(cluster: &Cluster, number: u32) -> Arc<Self> {
        let mut world = World::new(u64::from(number));
        (world.store, world.config.id) = (cluster.store.clone(), format!("b{number}"));
        Arc::new(Self {
            faults: [(); 2].map(|()| Faults::none(world.random.fork())),
            world: Mutex::new(world),
            directories: Mutex::default(),
            metrics: Default::default(),
        })
    }

    fn directory(&self, place: Place) -> MemoryDisk {
        let new = || MemoryDisk::new(64 << 20, self.world.lock().random.fork());
        self.directories.lock().entry(place).or_insert_with(new).clone()
    }

    fn unmount(&self, place: Place) -> MemoryDisk {
        self.directories.lock().remove(&place).expect("it exists")
    }

    fn mount(&self, place: Place, directory: MemoryDisk) {
        self.directories.lock().insert(place, directory);
    }

    /// As a new process.
    fn process(self: &Arc<Self>, cluster: &Cluster) -> VolumeSet {
        let (threads, config) =
            (vec![Io::lockstep(1), Io::lockstep(1)], self.world.lock().config.clone());
        let (store, peers) = (Arc::new(cluster.store.clone()), Arc::new(cluster.loopback.clone()));
        VolumeSet::new(self.clone(), threads, store, peers, config)
    }
}

/// Tries to start for so many seconds, as the executable does.
async fn start_within(set: &mut VolumeSet, seconds: u64) -> Result<Bookie, StartError> {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        match set.start().await {
            Err(StartError::WaitsForDisk(_)) if Instant::now() < deadline => {
                sleep(Duration::from_millis(500)).await;
            }
            started => return started,
        }
    }
}

async fn serve(cluster: &mut Cluster, number: u32, set: &mut VolumeSet, seconds: u64) -> Bookie {
    let bookie = start_within(set, seconds).await.expect("it starts");
    let mut world = World::new(0);
    world.config.id = format!("b{number}");
    cluster.attach(number, world, bookie.clone());
    bookie
}

async fn refusal(set: &mut VolumeSet, seconds: u64) -> String {
    start_within(set, seconds).await.map(drop).expect_err("it does not start").to_string()
}

/// Three bookies with four closed ledgers of 20 entries.
async fn three() -> (Cluster, Arc<Machine>, VolumeSet, Bookie) {
    let mut cluster = Cluster::new(2).await;
    let machine = Machine::new(&cluster, SICK);
    let mut set = machine.process(&cluster);
    let bookie = serve(&mut cluster, SICK, &mut set, 0).await;
    for ledger in 1..=4 {
        cluster.ledger(ledger, 20).await;
    }
    pass(70).await;
    (cluster, machine, set, bookie)
}

/// Asserts that all copies are back, and that only the second disk's ledgers were copied for it.
async fn assert_refilled(cluster: &Cluster, machine: &Machine) {
    for ledger in 1..=4 {
        eventually!(180, cluster.is_whole(ledger).await);
        assert!(cluster.holders(ledger).await.contains(&SICK));
    }
    assert_eq!([0, 1].map(|disk| machine.metrics[disk].adds.get()), [40, 80]);
    assert_eq!([0, 1].map(|disk| machine.metrics[disk].disk_lost.get()), [0, 1]);
}

/// A bookie that serves without its second disk, which is returned.
async fn with_substitute() -> (Cluster, Arc<Machine>, MemoryDisk) {
    let (mut cluster, machine, ..) = three().await;
    cluster.kill(SICK);
    let old = machine.unmount(Place::own(1));
    let mut set = machine.process(&cluster);
    serve(&mut cluster, SICK, &mut set, 130).await;
    assert_refilled(&cluster, &machine).await;
    (cluster, machine, old)
}

#[tokio::test(start_paused = true)]
async fn a_failed_disk_costs_only_its_own_ledgers_which_are_copied_again() {
    let (mut cluster, machine, mut set, before) = three().await;
    machine.faults[1].set_probability(Fault::Sync, 1.0);
    assert!(
        matches!(set.ended(&before).await, Ended::DiskFailed(why) if why.starts_with("disk 1"))
    );
    cluster.kill(SICK);
    assert!(refusal(&mut set, 110).await.contains("bookie.disk_lost_after_ms"));
    let bookie = serve(&mut cluster, SICK, &mut set, 20).await;
    assert_eq!(bookie.incarnation(), before.incarnation());
    assert_refilled(&cluster, &machine).await;
    for ledger in 5..=8 {
        cluster.ledger(ledger, 5).await;
        assert!(cluster.holders(ledger).await.contains(&SICK));
    }
    let registration = cluster.registration(SICK).await.expect("registered");
    assert_eq!((registration.writable, registration.disk_total_bytes), (true, 64 << 20));
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_stays_hung_is_given_up_before_its_bookie_counts_as_lost() {
    let (mut cluster, machine, mut set, before) = three().await;
    let hung = Instant::now();
    machine.faults[1].set_sync_delay(Duration::MAX);
    assert!(matches!(set.ended(&before).await, Ended::DiskFailed(_)));
    cluster.kill(SICK);
    let bookie = serve(&mut cluster, SICK, &mut set, 0).await;
    assert!((120..180).contains(&hung.elapsed().as_secs()), "{:?}", hung.elapsed());
    assert_eq!((bookie.fault(), machine.metrics[1].disk_stalled.get()), (None, 0));
    assert_refilled(&cluster, &machine).await;
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_fails_once_is_kept_and_one_that_fails_in_every_run_is_not() {
    let (mut cluster, machine, mut set, mut bookie) = three().await;
    for pause in [200, 200, 50, 50, 50] {
        assert!(!machine.exists(SUBSTITUTE));
        let fail = async {
            pass(pause).await;
            machine.faults[1].plan(Fault::Sync, 0);
        };
        assert!(matches!(tokio::join!(set.ended(&bookie), fail).0, Ended::DiskFailed(_)));
        cluster.kill(SICK);
        bookie = serve(&mut cluster, SICK, &mut set, 5).await;
    }
    assert!(machine.exists(SUBSTITUTE));
}

#[tokio::test(start_paused = true)]
async fn a_substitute_denies_no_entry_and_forgets_no_fence() {
    let (cluster, machine, _, before) = three().await;
    let writer = cluster.open(6).await; // on the second disk
    append(&writer, 0..5).await;
    fence(&before, 6).await;
    cluster.put(keys::auto_recovery_pause(), Vec::new()).await;
    cluster.kill(SICK);
    machine.unmount(Place::own(1));
    let mut set = machine.process(&cluster);
    assert!(refusal(&mut set, 130).await.ends_with("auto-recovery is paused"));
    cluster.delete(keys::auto_recovery_pause()).await;
    for _start in 0..2 {
        let bookie = start_within(&mut set, 130).await.expect("it starts");
        assert_eq!(bookie.disk_number(geminga_proto::ids::LedgerId(6)), 1);
        assert_eq!(read(&bookie, 1, 0).await, EntryAnswer::Unknown(Unknown::Limbo));
        assert_eq!(add(&bookie, 6, 5).await, AddAnswer::ReadOnly);
        bookie.kill();
        machine.directory(SUBSTITUTE).crash();
    }
}

#[tokio::test(start_paused = true)]
async fn a_disk_with_the_last_copy_of_an_entry_is_kept() {
    let (mut cluster, machine, mut set, bookie) = three().await;
    cluster.kill(1);
    cluster.kill(2);
    machine.faults[1].set_sync_delay(Duration::MAX);
    assert!(timeout(Duration::from_secs(300), set.ended(&bookie)).await.is_err());
    assert_eq!(cluster.read_all(1).await, texts(20));
    machine.faults[1].set_sync_delay(Duration::ZERO);
    cluster.kill(SICK);
    let disk = machine.unmount(Place::own(1));
    assert!(refusal(&mut set, 300).await.contains("no working bookie shows all its entries"));
    machine.mount(Place::own(1), disk);
    serve(&mut cluster, SICK, &mut set, 0).await;
    assert_eq!((cluster.read_all(1).await, machine.exists(SUBSTITUTE)), (texts(20), false));
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_was_kept_and_came_back_does_not_prolong_the_next_wait() {
    let (mut cluster, machine, mut set, _) = three().await;
    cluster.put(keys::auto_recovery_pause(), Vec::new()).await;
    cluster.kill(SICK);
    let disk = machine.unmount(Place::own(1));
    assert!(refusal(&mut set, 130).await.ends_with("auto-recovery is paused"));
    machine.mount(Place::own(1), disk);
    serve(&mut cluster, SICK, &mut set, 0).await;
    cluster.delete(keys::auto_recovery_pause()).await;
    cluster.kill(SICK);
    machine.unmount(Place::own(1));
    serve(&mut cluster, SICK, &mut set, 130).await;
    assert_refilled(&cluster, &machine).await;
}

#[tokio::test(start_paused = true)]
async fn bookies_that_all_miss_a_volume_give_up_nothing() {
    let mut cluster = Cluster::new(0).await;
    let machines = [1, 2, 3].map(|number| Machine::new(&cluster, number));
    let mut sets = machines.each_ref().map(|machine| machine.process(&cluster));
    for (number, set) in (1..).zip(&mut sets) {
        serve(&mut cluster, number, set, 0).await;
    }
    cluster.ledger(1, 20).await;
    let mut volumes: Vec<MemoryDisk> = Vec::new();
    for (number, machine) in (1..).zip(&machines) {
        cluster.kill(number);
        volumes.push(machine.unmount(Place::own(1)));
    }
    futures::future::join_all(sets.iter_mut().map(|set| refusal(set, 300))).await;
    // The operator mounts it on one machine after the other.
    machines[0].mount(Place::own(1), volumes.swap_remove(0));
    serve(&mut cluster, 1, &mut sets[0], 0).await;
    assert!(refusal(&mut sets[1], 110).await.ends_with("have only just come back"));
    assert!(machines.iter().all(|machine| !machine.exists(SUBSTITUTE)));
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_was_given_up_never_serves_again() {
    let (mut cluster, machine, old) = with_substitute().await;
    cluster.ledger(6, 5).await;
    cluster.kill(SICK);
    machine.mount(Place::own(1), old.clone());
    let mut set = machine.process(&cluster);
    serve(&mut cluster, SICK, &mut set, 0).await;
    assert!(cluster.is_whole(6).await, "the substitute serves");
    cluster.kill(SICK);
    machine.unmount(SUBSTITUTE);
    assert!(refusal(&mut set, 0).await.contains("it was given up"));
    let own =
        [0, 1].map(|disk| machine.open(Place::own(disk)).and_then(|at| machine.parts(disk, at)));
    let direct = Bookie::start_on_disks(own.into_iter().flatten().collect()).await.map(drop);
    assert!(matches!(direct, Err(StartError::Cookie(CookieError::DiskLost { disk: 1, .. }))));
    assert!(old.list().expect("listed").iter().any(|name| name.starts_with("journal-")));
}

#[tokio::test(start_paused = true)]
async fn a_store_from_before_the_loss_learns_of_the_substitute() {
    let (mut cluster, machine, old) = with_substitute().await;
    cluster.ledger(6, 5).await;
    cluster.kill(SICK);
    let stored = async |cluster: &Cluster| {
        wire::Cookie::decode(cluster.value(&keys::cookie("b3")).await.expect("there"))
            .expect("valid")
    };
    let cookie = stored(&cluster).await;
    let earlier = wire::Cookie { disk_epochs: Vec::new(), ..cookie.clone() };
    cluster.put(keys::cookie("b3"), earlier.encode_to_vec()).await;
    machine.mount(Place::own(1), old);
    let mut set = machine.process(&cluster);
    serve(&mut cluster, SICK, &mut set, 0).await;
    assert!(cluster.is_whole(6).await);
    assert_eq!(stored(&cluster).await, cookie);
}

#[tokio::test(start_paused = true)]
async fn a_substitute_can_be_moved_to_a_new_disk_but_not_copied() {
    let (mut cluster, machine, _) = with_substitute().await;
    cluster.kill(SICK);
    let copy = machine.directory(SUBSTITUTE).copy(cluster.random.fork());
    machine.mount(Place { volume: 1, ..SUBSTITUTE }, copy);
    let mut set = machine.process(&cluster);
    assert!(refusal(&mut set, 0).await.starts_with("two directories have the data of disk 1"));
    machine.unmount(SUBSTITUTE);
    serve(&mut cluster, SICK, &mut set, 0).await;
    assert!(cluster.is_whole(1).await);
    assert_eq!(machine.metrics[1].disk_lost.get(), 0);
    assert_eq!(cluster.registration(SICK).await.expect("registered").disk_total_bytes, 128 << 20);
}

#[tokio::test(start_paused = true)]
async fn giving_up_a_disk_is_resumed_after_a_power_cut() {
    use CrashPoint::{CookieProvisional, CookieRenamed, FormatCheckpointDone, StartGroupWritten};
    for point in [CookieProvisional, FormatCheckpointDone, CookieRenamed, StartGroupWritten] {
        let (mut cluster, machine, ..) = three().await;
        machine.world.lock().config.disk_lost_after = Duration::from_secs(1);
        cluster.kill(SICK);
        machine.unmount(Place::own(1));
        let cut = CutAt::new(&machine.directory(SUBSTITUTE), point, 0);
        machine.world.lock().crash_points = CrashPoints::new(cut.clone());
        let _cut_or_repeated =
            start_within(&mut machine.process(&cluster), 2).await.map(|it| it.kill());
        assert!(cut.seen.lock().contains(&point));
        machine.world.lock().crash_points = CrashPoints::default();
        let mut set = machine.process(&cluster);
        serve(&mut cluster, SICK, &mut set, 130).await;
        assert_refilled(&cluster, &machine).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_disk_is_given_up_below_the_feature_level_or_if_that_is_turned_off() {
    let (cluster, machine, ..) = three().await;
    cluster.kill(SICK);
    machine.unmount(Place::own(1));
    for (level, after) in [(17, 120), (18, 0)] {
        cluster.nodes[&1].world.at_level(level).await;
        machine.world.lock().config.disk_lost_after = Duration::from_secs(after);
        let refused = machine.process(&cluster).start().await.map(drop);
        assert!(matches!(refused, Err(StartError::Cookie(CookieError::DiskLost { disk: 1, .. }))));
    }
}

#[tokio::test(start_paused = true)]
async fn other_bookies_take_the_copies_that_do_not_fit_on_the_remaining_disk() {
    let (mut cluster, machine, ..) = three().await;
    cluster.add(4).await;
    cluster.kill(SICK);
    machine.unmount(Place::own(1));
    let first = machine.directory(Place::own(0));
    let space = first.space().expect("known");
    first.set_capacity((space.total - space.free) * 100 / 93);
    let mut set = machine.process(&cluster);
    serve(&mut cluster, SICK, &mut set, 130).await;
    for ledger in 1..=4 {
        eventually!(180, cluster.is_whole(ledger).await);
        assert_eq!(cluster.holders(ledger).await.contains(&SICK), ledger % 2 == 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_bookie_that_is_only_registered_does_not_count_as_a_copy_of_an_open_ledger() {
    let mut cluster = Cluster::new(2).await;
    let machine = Machine::new(&cluster, SICK);
    machine.world.lock().config.disk_lost_after = Duration::from_secs(1);
    let mut set = machine.process(&cluster);
    serve(&mut cluster, SICK, &mut set, 0).await;
    let writer = cluster.open(1).await;
    append(&writer, 0..5).await;
    cluster.kill(1);
    cluster.kill(SICK);
    machine.unmount(Place::own(1));
    assert!(refusal(&mut set, 2).await.ends_with("its entries of ledger 1"));
    assert!(cluster.registration(1).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_new_incarnation_is_taken_once_and_in_the_configured_directories() {
    let (mut cluster, machine, _) = with_substitute().await;
    let old = cluster.incarnation(SICK);
    cluster.kill(SICK);
    let first = machine.directory(Place::own(0));
    let names = first.list().expect("listed");
    for name in names.iter().filter(|name| name.starts_with("checkpoint-")) {
        first.remove(name).expect("removed");
    }
    machine.world.lock().config.take_new_incarnation = true;
    pass(10).await;
    let mut set = machine.process(&cluster);
    let new = serve(&mut cluster, SICK, &mut set, 0).await.incarnation();
    assert!(new > old);
    cluster.kill(SICK);
    assert_eq!(serve(&mut cluster, SICK, &mut set, 0).await.incarnation(), new);
    cluster.kill(SICK);
    machine.unmount(Place::own(1));
    assert!(refusal(&mut set, 0).await.contains("bookie.disk_lost_after_ms"));
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_hangs_only_during_the_replay_is_given_up() {
    let (mut cluster, machine, mut set, _) = three().await;
    cluster.kill(SICK);
    machine.world.lock().crash_points =
        CrashPoints::new(Arc::new(Hangs(machine.faults[1].clone())));
    serve(&mut cluster, SICK, &mut set, 400).await;
    assert_refilled(&cluster, &machine).await;
}

/// Makes a disk hang from the first group of a start on.
struct Hangs(Faults);

impl CrashHook for Hangs {
    fn reached(&self, point: CrashPoint) -> io::Result<()> {
        if point == CrashPoint::StartGroupWritten {
            self.0.set_sync_delay(Duration::MAX);
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn the_limbo_of_a_lost_disk_is_not_settled_while_copies_are_missing() {
    let (mut cluster, machine, mut set, _) = three().await;
    cluster.kill(SICK);
    machine.unmount(Place::own(1));
    serve(&mut cluster, SICK, &mut set, 130).await;
    cluster.kill(1);
    cluster.kill(2);
    pass(200).await;
    assert!(!cluster.registration(SICK).await.expect("registered").limbo_settled);
    for bookie in [1, 2] {
        cluster.restart(bookie).await.expect("it starts");
    }
    eventually!(200, cluster.registration(SICK).await.expect("registered").limbo_settled);
    assert!(cluster.is_whole(1).await);
}
