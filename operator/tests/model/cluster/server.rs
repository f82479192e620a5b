//! The processes in the pods: cookies, registrations, data on volumes, and drains with their evidence (D7, DC1).

use std::collections::BTreeMap;

use geminga_operator::server::{BookieFacts, ClusterFacts, DrainFacts};

use super::{
    kubernetes::{Kubernetes, Pod, State, Volume},
    user::MISSING_IMAGE,
};
use crate::run::Run;

pub(super) const ENSEMBLE: usize = 3;
pub(super) const ACK_QUORUM: usize = 2;
pub(super) const NO_IMAGE: &str = "ImagePullBackOff";
pub(super) const DRAINED: &str = "CrashLoopBackOff: it was decommissioned";
pub(super) const TOO_FEW: &str = "too few writable bookies would be left";
/// The ticks of a drain: copying, and then two scans.
const DRAIN_TICKS: u32 = 5;
const SCANS: u32 = 2;

/// The contents of etcd. It outlives an uninstall.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Server {
    cookies: BTreeMap<String, Cookie>,
    /// The drain requests, the oldest first, with the ticks that each still needs.
    drains: Vec<(String, u32)>,
    /// As images before 0.5.0 do.
    pub(super) stays_ready_without_etcd: bool,
}

#[derive(Clone, PartialEq)]
struct Cookie {
    volume: String,
    /// It was away, and lacks copies.
    is_behind: bool,
}

impl Kubernetes {
    pub(super) fn reaches_etcd(&self, pod: &Pod) -> bool {
        let url = &pod.template.etcd;
        !url.contains("demo-etcd")
            || self.etcd_urls.contains(&url.replace("demo-etcd.ns.svc", "0.0.0.0"))
    }

    pub(super) fn is_registered(&self, bookie: &str) -> bool {
        self.pods.get(bookie).is_some_and(Pod::serves)
    }
}

impl Server {
    pub(super) fn tick(&mut self, kubernetes: &mut Kubernetes, run: &mut Run) {
        for name in Vec::from_iter(kubernetes.pods.keys().cloned()) {
            let pod = &kubernetes.pods[&name];
            if pod.is_terminating || !run.is_due() {
                continue;
            }
            let state = if pod.template.image == MISSING_IMAGE {
                State::Failing(NO_IMAGE)
            } else if pod.state == State::Pending || !kubernetes.reaches_etcd(pod) {
                if pod.is_ready() && self.stays_ready_without_etcd {
                    State::CutOff
                } else {
                    State::Waiting
                }
            } else {
                kubernetes.volumes.get_mut(&name).map_or(State::Serving, |it| self.join(&name, it))
            };
            kubernetes.pods.get_mut(&name).expect("it was listed").state = state;
        }
        let writes = kubernetes.pods_of(None).any(|(_, broker)| broker.serves());
        for name in self.writable(kubernetes) {
            kubernetes.volumes.get_mut(&name).expect("its pod protects it").has_data |= writes;
        }
        for (name, cookie) in &mut self.cookies {
            let has_data = kubernetes.volumes.get(name).is_some_and(|volume| volume.has_data);
            cookie.is_behind = match kubernetes.is_registered(name) {
                true => cookie.is_behind && !run.is_due(),
                false => has_data && (cookie.is_behind || writes),
            };
        }
        if run.is_due() {
            self.advance_drain(kubernetes, run);
        }
    }

    fn join(&mut self, name: &str, volume: &mut Volume) -> State {
        match self.cookies.get(name) {
            Some(cookie) if cookie.volume == volume.uid => State::Serving,
            Some(_) => State::Failing("CrashLoopBackOff: its cookie is of another volume"),
            None if volume.is_formatted => State::Failing(DRAINED),
            None => {
                volume.is_formatted = true;
                let cookie = Cookie { volume: volume.uid.clone(), is_behind: false };
                self.cookies.insert(name.to_owned(), cookie);
                self.drains.retain(|(bookie, _)| bookie != name);
                State::Serving
            }
        }
    }

    fn ticks_left(&self, name: &str) -> Option<u32> {
        self.drains.iter().find(|(bookie, _)| bookie == name).map(|(_, left)| *left)
    }

    pub(super) fn knows(&self, name: &str) -> bool {
        self.cookies.contains_key(name)
    }

    pub(super) fn takes_ledgers(&self, name: &str) -> bool {
        self.ticks_left(name).is_none()
    }

    fn writable(&self, kubernetes: &Kubernetes) -> Vec<String> {
        let takes = |name: &&String| kubernetes.is_registered(name) && self.takes_ledgers(name);
        self.cookies.keys().filter(takes).cloned().collect()
    }

    pub(super) fn is_draining(&self) -> bool {
        self.drains.iter().any(|(_, left)| *left > 0)
    }

    /// Why a drain waits. Bookies whose own drains wait still take ledgers.
    fn blocked(&self, name: &str, kubernetes: &Kubernetes) -> Option<String> {
        let (first, _) = self.drains.iter().find(|(_, left)| *left > 0)?;
        if first != name {
            return Some(format!("bookie {first} is drained first"));
        }
        let stay = self.cookies.keys().filter(|it| *it != name && kubernetes.is_registered(it));
        (stay.count() < ENSEMBLE).then(|| TOO_FEW.to_owned())
    }

    fn advance_drain(&mut self, kubernetes: &mut Kubernetes, run: &mut Run) {
        let Some(at) = self.drains.iter().position(|(_, left)| *left > 0) else { return };
        if self.blocked(&self.drains[at].0, kubernetes).is_some() {
            return;
        }
        let (name, left) = &mut self.drains[at];
        *left -= 1;
        if let Some(volume) = kubernetes.volumes.get_mut(name) {
            volume.has_data &= *left > SCANS;
        }
        if *left == 0 {
            self.cookies.remove(name);
            run.reach("a drain is confirmed");
            run.log(format!("  the drain of {name} is confirmed"));
        }
    }

    /// A drained bookie has no cookie, and is listed until it has noticed that.
    fn listed<'a>(&'a self, kubernetes: &'a Kubernetes) -> impl Iterator<Item = &'a String> {
        let is_listed =
            |id: &&String| self.cookies.contains_key(*id) || kubernetes.is_registered(id);
        let drained = self.drains.iter().filter(|(_, left)| *left == 0).map(|(name, _)| name);
        self.cookies.keys().chain(drained.filter(is_listed))
    }

    /// The admin API's `DrainBookie`.
    pub(super) fn drain(
        &mut self,
        name: &str,
        cancel: bool,
        kubernetes: &Kubernetes,
    ) -> Result<(), String> {
        if !self.listed(kubernetes).any(|id| id == name) {
            return Err(format!("no bookie {name} is known"));
        }
        if cancel {
            // A confirmed drain stays confirmed.
            self.drains.retain(|(bookie, left)| bookie != name || *left == 0);
        } else if self.ticks_left(name).is_none() {
            if self.writable(kubernetes).iter().filter(|id| *id != name).count() < ENSEMBLE {
                return Err(TOO_FEW.to_owned());
            }
            self.drains.push((name.to_owned(), DRAIN_TICKS));
        }
        Ok(())
    }

    pub(super) fn facts(&self, kubernetes: &Kubernetes) -> ClusterFacts {
        let bookies = self.listed(kubernetes).map(|id| BookieFacts {
            id: id.clone(),
            node: kubernetes.volumes.get(id).map(|it| format!("n{}", it.node)).unwrap_or_default(),
            registered: kubernetes.is_registered(id),
            draining: self.ticks_left(id).is_some(),
            drain: self.ticks_left(id).map(|left| DrainFacts {
                bytes_left: u64::from(left.saturating_sub(SCANS)),
                ledgers_left: u64::from(left.saturating_sub(SCANS)),
                blocked: self.blocked(id, kubernetes).filter(|_| left > 0).unwrap_or_default(),
                proven: left == 0,
            }),
            ..BookieFacts::default()
        });
        // Missing copies are counted when their bookie is back.
        let behind =
            self.cookies.iter().filter(|(id, it)| it.is_behind && kubernetes.is_registered(id));
        ClusterFacts {
            id: "c1".into(),
            under_replicated: behind.count() as u64,
            feature_level: 17,
            bookies: bookies.collect(),
            ..ClusterFacts::default()
        }
    }
}
