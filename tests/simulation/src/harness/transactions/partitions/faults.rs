//! The faults that last: one broker is cut off, a service is down for everybody, or the metadata store ends all leases.

use std::time::Duration;

use geminga_proto::ids::Incarnation;
use geminga_runtime::random::Random;
use tokio::time::sleep;

use super::{ROLES, Role};
use crate::harness::{
    coverage::Seen,
    network::Cut,
    transactions::{CLIENTS_FROM, Scene, cluster::BOOKIES, one_of},
};

/// The number of times that all leases end in one fault.
const LEASE_ENDS: u32 = 4;

const KINDS: [Seen; 9] = [
    Seen::CutFromStore,
    Seen::CutFromBookies,
    Seen::CutFromBrokers,
    Seen::CutFromCluster,
    Seen::CutFromAll,
    Seen::CutFromProducers,
    Seen::StoreDown,
    Seen::BookiesDown,
    Seen::LeasesEnded,
];

#[derive(Debug)]
pub(super) struct Fault {
    kind: Seen,
    /// The broker at which most clients start.
    pub(super) broker: u64,
    /// The brokers and clients that it is cut off from.
    others: Vec<u64>,
    /// The cut stops what the broker sends, what is sent to it, or both.
    stops: (bool, bool),
    without_store: Vec<u64>,
    /// These brokers are cut off from so many bookies.
    without_bookies: (Vec<u64>, u32),
    /// One of these may step aside.
    pub(super) may_leave: Vec<u64>,
    pub(super) lasts_ms: u64,
}

impl Fault {
    pub(super) fn draw(random: &Random, brokers: u64) -> Self {
        let (kind, broker) = (one_of(random, &KINDS), random.below(brokers));
        let mut others: Vec<u64> = (0..brokers).filter(|other| *other != broker).collect();
        random.shuffle(&mut others);
        let mut fault = Self {
            kind,
            broker,
            others: Vec::new(),
            stops: one_of(random, &[(true, true), (true, true), (true, false), (false, true)]),
            without_store: Vec::new(),
            without_bookies: (Vec::new(), BOOKIES),
            may_leave: vec![broker],
            lasts_ms: 30_000 + random.below(15_000),
        };
        let clients = (CLIENTS_FROM + 1..).zip(ROLES);
        match kind {
            Seen::CutFromStore => fault.without_store.push(broker),
            Seen::CutFromBookies => {
                fault.without_bookies = (vec![broker], one_of(random, &[1, 2, BOOKIES, BOOKIES]));
            }
            Seen::CutFromBrokers => {
                others.truncate(1 + random.below(brokers - 1) as usize);
                // Of one broken link, either end may yield.
                fault.may_leave.extend(others.iter().filter(|_| others.len() == 1));
                fault.others = others;
            }
            Seen::CutFromCluster | Seen::CutFromAll => {
                others
                    .extend(clients.map(|(client, _)| client).filter(|_| kind == Seen::CutFromAll));
                (fault.without_store, fault.without_bookies.0) = (vec![broker], vec![broker]);
                fault.others = others;
            }
            // No broker is absent, so only transactions are safe from late requests (TX18).
            Seen::CutFromProducers => {
                let producers = clients.filter(|(_, role)| *role == Role::Transactional);
                fault.others = producers.map(|(client, _)| client).collect();
                fault.may_leave.clear();
            }
            _ => {
                fault.may_leave.clear();
                match kind {
                    Seen::StoreDown => fault.without_store.extend(0..brokers),
                    Seen::BookiesDown => fault.without_bookies.0.extend(0..brokers),
                    _ => {}
                }
            }
        }
        fault
    }

    /// Whether no broker can work while it lasts.
    pub(super) fn is_outage(&self) -> bool {
        matches!(self.kind, Seen::StoreDown | Seen::BookiesDown)
    }

    /// Causes the fault, and heals it after its time.
    pub(super) async fn cause(&self, scene: &Scene) {
        let Scene { cluster, history, world, .. } = scene;
        let (broker, (stops_out, stops_in)) = (self.broker, self.stops);
        history.saw(self.kind);
        history.saw_if(!self.others.is_empty() && stops_out != stops_in, Seen::CutOneWay);
        history.note(format!("{self:?}"));
        let others = || self.others.iter().copied();
        cluster.calls.cuts.cut(others().filter(|_| stops_out).map(|other| (broker, other)));
        cluster.calls.cuts.cut(others().filter(|_| stops_in).map(|other| (other, broker)));
        self.without_store.iter().for_each(|number| cluster.partition(*number, true));
        for (number, bookie) in self.bookie_links() {
            world.network.cut(number, bookie, if stops_out { Cut::Held } else { Cut::Answers });
        }
        for _ in 0..LEASE_ENDS {
            if self.kind == Seen::LeasesEnded {
                cluster.end_leases().await;
            }
            sleep(Duration::from_millis(self.lasts_ms) / LEASE_ENDS).await;
        }
        history.note("healing");
        cluster.calls.cuts.heal();
        self.without_store.iter().for_each(|number| cluster.partition(*number, false));
        self.bookie_links().for_each(|(number, bookie)| world.network.join(number, bookie));
    }

    fn bookie_links(&self) -> impl Iterator<Item = (u32, Incarnation)> {
        let (brokers, bookies) = (&self.without_bookies.0, self.without_bookies.1);
        brokers
            .iter()
            .flat_map(move |number| (1..=bookies).map(move |at| (*number as u32, Incarnation(at))))
    }
}
