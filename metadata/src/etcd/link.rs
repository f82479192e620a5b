//! A connection to one member of etcd, and its monitor, which probes the member for as long as a call or a watch may use it.
//!
//! A member is *well* if it answers, has a leader, and has the revision that this process has seen. It is given up when another member
//! is well and it is not. A timeout alone gives up nothing: overload slows all members down, and new watches would add to it.
//!
//! ```text
//! probe ─► not well for 400 ms ─► probe the others ─► one is well ─► 200 ms ─► calls and watches end, and go there
//! ```
//! The probes also show a change of the leader. That ends the calls in flight, since etcd waits 7 s for an answer of the old leader.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, future::select_all};
use geminga_runtime::{boxed, tasks::Tasks, watch};
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::DropGuard;
use tonic::transport::Channel;

use super::{
    addresses::Resolver,
    api::StatusRequest,
    client::Client,
    config::{EtcdConfig, EtcdConfigError},
    fate::{Fate, fate},
};

/// The pause between probes while no call waits.
const IDLE_PAUSE: Duration = Duration::from_millis(400);
/// The same while a call waits, or the member is not well. In a long outage it grows to the maximum.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The other members are probed when this one has not been well for this long.
const SUSPECT_AFTER: Duration = Duration::from_millis(400);
/// The time that a member has to be well after another one was, as at the end of an election.
const GRACE: Duration = Duration::from_millis(200);

/// The values that all links of a store share.
pub(super) struct LinkParts {
    pub(super) config: EtcdConfig,
    pub(super) resolver: Resolver,
    /// The revision of the latest answer. It is not the highest one, because a restore can lower it.
    pub(super) revision: AtomicI64,
    pub(super) tasks: Tasks,
}

/// A monitored connection. The monitor ends when this is dropped.
pub(super) struct Link {
    member: Arc<Member>,
    _monitor: DropGuard,
}

struct Member {
    parts: Arc<LinkParts>,
    index: usize,
    channel: Channel,
    logged_in: OnceCell<Client>,
    /// Each call in flight has a receiver.
    leader: watch::Sender<Leader>,
    /// The index of the endpoint for which this one was given up.
    successor: watch::Sender<Option<usize>>,
}

/// The leader that a member follows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leader {
    /// The member has not answered yet, or names its leader only to a user who has logged in.
    Unknown,
    Id(u64),
    NoneSince(Instant),
}

impl Link {
    /// Starts the monitor, whose first probe connects.
    pub(super) fn open(parts: &Arc<LinkParts>, index: usize) -> Result<Self, EtcdConfigError> {
        let (member, stop) =
            (Arc::new(Member::new(parts, index)?), parts.tasks.token().child_token());
        let monitor = stop.clone().run_until_cancelled_owned(Arc::clone(&member).monitor());
        parts.tasks.spawn("etcd monitor", monitor.map(drop));
        Ok(Self { member, _monitor: stop.drop_guard() })
    }

    /// The first caller logs in for all.
    #[boxed]
    pub(super) async fn client(&self) -> Result<Client, Fate> {
        let Member { parts, channel, logged_in, .. } = &*self.member;
        let log_in = || Client::connect(channel.clone(), parts.config.user.as_ref());
        logged_in.get_or_try_init(log_in).await.cloned().map_err(|error| fate(&error))
    }

    /// The index of the endpoint that takes this one's place, once it is given up.
    pub(super) fn successor(&self) -> Option<usize> {
        *self.member.successor.borrow()
    }

    /// Resolves when the member is given up. Cancel-safe.
    pub(super) async fn given_up(&self) {
        self.member.successor.subscribe().wait_for(Option::is_some).map(drop).await;
    }

    /// Resolves when a call that is sent now should no longer wait for its answer.
    #[boxed]
    pub(super) async fn interruption(&self) -> Fate {
        let mut leader = self.member.leader.subscribe();
        let changed = async {
            let first =
                leader.wait_for(|now| matches!(now, Leader::Id(_))).await.ok().map(|now| *now);
            leader.wait_for(|now| Some(*now) != first && *now != Leader::Unknown).map(drop).await;
        };
        tokio::select! {
            biased;
            () = self.given_up() => Fate::Unsure("the etcd member was given up for another".to_owned()),
            () = changed => Fate::LeaderChanged,
        }
    }

    /// For a call that was refused for lack of a leader: waits until the member has one, or is given up. False at the deadline, and
    /// at once if the member has had no leader for as long as a call may take.
    #[boxed]
    pub(super) async fn await_election(&self, deadline: Instant) -> bool {
        self.member.note(Leader::NoneSince(Instant::now()));
        let mut leader = self.member.leader.subscribe();
        let known = *leader.borrow();
        let Leader::NoneSince(since) = known else { return true };
        let over = async {
            tokio::select! {
                biased;
                () = self.given_up() => {}
                () = leader.wait_for(|now| *now != known).map(drop) => {}
            }
        };
        let deadline = deadline.min(since + self.member.parts.config.request_deadline);
        timeout_at(deadline, over).await.is_ok()
    }
}

impl Member {
    fn new(parts: &Arc<LinkParts>, index: usize) -> Result<Self, EtcdConfigError> {
        Ok(Self {
            parts: Arc::clone(parts),
            index,
            channel: parts.config.channel(index, &parts.resolver)?,
            logged_in: OnceCell::new(),
            leader: watch::Sender::new(Leader::Unknown),
            successor: watch::Sender::new(None),
        })
    }

    async fn monitor(self: Arc<Self>) {
        loop {
            let revision = self.parts.revision.load(Ordering::Relaxed);
            // The first probe stays in flight, so a member that is only slow has all of this time for it.
            let replaced = async {
                sleep(SUSPECT_AFTER).await;
                let other = self.well_other(revision).await;
                timeout(GRACE, self.until_well(revision)).await.is_err().then_some(other)
            };
            let successor = tokio::select! {
                biased;
                () = self.until_well(revision) => None,
                other = replaced => other,
            };
            if let Some(other) = successor {
                let endpoints = &self.parts.config.endpoints;
                let (endpoint, next) = (&endpoints[self.index], &endpoints[other]);
                tracing::warn!(
                    endpoint,
                    next,
                    "etcd member is silent, cut off or behind; using another"
                );
                self.successor.send_replace(successor);
                return;
            }
            sleep(BUSY_PAUSE).await;
            if self.leader.receiver_count() == 0 {
                sleep(IDLE_PAUSE - BUSY_PAUSE).await;
            }
        }
    }

    /// The first other endpoint that is well. A single one may be a load balancer, so it is tried on a new connection.
    async fn well_other(&self, revision: i64) -> usize {
        let (count, mut probes) = (self.parts.config.endpoints.len(), Vec::new());
        for index in (1..count.max(2)).map(|step| (self.index + step) % count) {
            let other = Self::new(&self.parts, index);
            probes.push(Box::pin(async move {
                match other {
                    Ok(other) => other.until_well(revision).await,
                    Err(_) => pending().await,
                }
                index
            }));
        }
        select_all(probes).await.0
    }

    #[boxed]
    async fn until_well(&self, revision: i64) {
        let since = Instant::now();
        while !self.is_well(revision).await {
            sleep((since.elapsed() / 16).clamp(BUSY_PAUSE, OUTAGE_PAUSE_MAX)).await;
        }
    }

    /// One probe. A member answers it from its own state, without the leader.
    async fn is_well(&self, revision: i64) -> bool {
        let client = self.logged_in.get().cloned();
        let client = client.unwrap_or_else(|| Client::anonymous(self.channel.clone()));
        let answer = client.maintenance().status(StatusRequest {}).await;
        match answer.map(tonic::Response::into_inner).map_err(|error| fate(&error)) {
            Ok(status) if status.leader != 0 => {
                self.note(Leader::Id(status.leader));
                status.header.is_some_and(|header| header.revision >= revision)
            }
            Ok(_) | Err(Fate::NoLeader) => {
                self.note(Leader::NoneSince(Instant::now()));
                false
            }
            // etcd checks that it has a leader before it checks the user.
            Err(Fate::Refused(_) | Fate::LoggedOut(_)) => {
                self.note(Leader::Unknown);
                true
            }
            Err(_) => false,
        }
    }

    fn note(&self, leader: Leader) {
        self.leader.send_if_modified(|known| match (*known, leader) {
            (Leader::NoneSince(_), Leader::NoneSince(_)) => false,
            _ => std::mem::replace(known, leader) != leader,
        });
    }
}
