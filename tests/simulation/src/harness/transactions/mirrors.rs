//! The layer "mirrors": a namespace changes sides between two clusters of whole brokers, while clients use both.
//!
//! ```text
//! users, audit --> East: brokers <-- link --> West: brokers <-- users, audit
//!                        store                      store
//! ```
//! `script` is the operator. Each cluster is a scene of the layer "transactions". In a trace, `#n` is the fact that sent message n.

mod audit;
mod link;
mod script;
mod store;
mod users;

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU32},
    },
    time::Duration,
};

use geminga_broker::config::PeerTransport;
use geminga_metadata::SharedStore;
use geminga_runtime::tasks::Tasks;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use self::{link::Link, script::Script};
use super::{Plan, Scene, calls::Peer, cluster::Cluster, full_name};
use crate::harness::{
    checks::{
        Verdict,
        mirrors::{Fact, Group, MirrorChecks, Moment, Side, Topic},
    },
    history::History,
    world::World,
};

const TOPICS: [Topic; 3] = [Topic::Input, Topic::Output, Topic::DeadLetters];

/// A defect that the link or the store imitates, so that it needs no other build of the product.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutant {
    /// The end of a stuck segment is older than the round's cursors (SB5).
    SwappedRound,
    /// After a restart the store does not say that the namespace is on standby (SB1, SB2).
    StandbyInMemory,
    /// A late cancel passes for a new one (SB7).
    LateCancel,
    /// The standby learns of a split without its cut (SB4).
    EarlyChild,
}

/// A short script without random faults that exposes a mutant, if that is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trial {
    pub(crate) mutant: Mutant,
    pub(crate) is_on: bool,
}

fn name_of(topic: Topic) -> String {
    full_name(["input", "output", "dead-letters"][topic as usize])
}

fn subscription_of(group: Group) -> String {
    format!("{group:?}").to_lowercase()
}

/// Hears of all that clients, stores and the link see.
#[derive(Debug)]
struct Observer {
    history: History,
    checks: Mutex<MirrorChecks>,
    /// The number of the mirror's steps until the next fault.
    countdown: Mutex<Option<(u64, oneshot::Sender<()>)>>,
}

impl Observer {
    fn checks(&self) -> MutexGuard<'_, MirrorChecks> {
        self.checks.lock().expect("no panic in here")
    }

    fn now(&self) -> Moment {
        self.checks().now()
    }

    fn writer(&self) -> Option<Side> {
        self.checks().writer()
    }

    fn tell(&self, fact: Fact) -> Moment {
        let now = self.now();
        self.history.note(format!("#{now} {fact:?}"));
        self.judge(|checks| checks.observe(fact));
        now
    }

    fn judge(&self, check: impl FnOnce(&mut MirrorChecks) -> Verdict) {
        if let Err(violation) = check(&mut self.checks()) {
            self.history.fail(violation.invariant, violation.what);
        }
    }

    fn set_countdown(&self, countdown: Option<(u64, oneshot::Sender<()>)>) {
        *self.countdown.lock().expect("no panic in here") = countdown;
    }

    /// Counts a call between the clusters, or a change in a store. A fault that is due strikes before its answer.
    async fn step(&self) {
        let due = self.countdown.lock().expect("no panic in here").take_if(|(steps, _)| {
            *steps -= 1;
            *steps == 0
        });
        if due.is_some_and(|(_, fault)| fault.send(()).is_ok()) {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Makes a cluster one of two.
pub(super) struct Region {
    pub(super) side: Side,
    link: Arc<Link>,
}

impl Region {
    pub(super) fn store(&self, inner: SharedStore) -> SharedStore {
        let observer = Arc::clone(&self.link.observer);
        Arc::new(store::Watched { inner, side: self.side, observer })
    }

    pub(super) fn transport(&self, peer: Peer) -> Arc<dyn PeerTransport> {
        Arc::new(link::Transport { link: Arc::clone(&self.link), side: self.side, peer })
    }
}

/// The state that the clients of this layer share.
struct Run {
    observer: Arc<Observer>,
    link: Arc<Link>,
    scenes: Vec<Arc<Scene>>,
    /// The input's number of segments at the last audit.
    segments: AtomicU32,
}

impl Run {
    fn scene(&self, side: Side) -> &Arc<Scene> {
        &self.scenes[side as usize]
    }
}

pub(crate) async fn run(world: &Arc<World>, trial: Option<Trial>) {
    let (history, random, start) = (&world.history, world.random.fork(), Instant::now());
    let script = trial.map_or_else(|| Script::draw(&random), |it| Script::exposing(it.mutant));
    history.note(format!("{script:?}"));
    let (checks, countdown) = Default::default();
    let observer = Arc::new(Observer { history: history.clone(), checks, countdown });
    let link = Link::new(world, &observer, trial.filter(|it| it.is_on).map(|it| it.mutant));
    let mut scenes = Vec::new();
    for side in Side::BOTH {
        let plan = Plan::for_mirrors(&random);
        history.note(format!("{side:?}: {plan:?}"));
        let region = Some(Region { side, link: Arc::clone(&link) });
        let cluster = Box::pin(Cluster::start(world, &plan, region, None)).await;
        link.state().clusters.insert(side, Arc::clone(&cluster.calls));
        let (world, history) = (Arc::clone(world), history.clone());
        let is_calm = AtomicBool::new(trial.is_some());
        scenes.push(Arc::new(Scene { world, history, plan, start, cluster, is_calm }));
    }
    let run = Arc::new(Run { observer, link, scenes, segments: AtomicU32::new(1) });
    let clients = Tasks::new("clients");
    // The run ends with its first violation, so that the last events show the cause.
    let violated = async {
        while history.violation().is_none() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        biased;
        () = violated => {}
        () = Box::pin(script.play(&run, &clients)) => {}
    }
    clients.abort();
    run.scenes.iter().for_each(|scene| scene.cluster.kill_all());
    if clients.panicked() + world.ether.panicked() > 0 {
        history.fail("panic", "a client or a call panicked");
    }
}
