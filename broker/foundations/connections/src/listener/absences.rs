//! Keeps stale requests from taking effect (O9).
//!
//! A client that gets no answer gives up, repeats its request elsewhere, and goes on. The first copy may still wait in a socket or a
//! task of a broker that was paused or cut off. Nothing in it shows its age, so no connection outlives such an absence: it is closed
//! unread, and its work is dropped. The same holds for the connections from another broker that was absent.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures::FutureExt;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The broker notes that it runs this many times within the shortest pause that counts. A pause seems longer by up to two such intervals.
const NOTES_PER_PAUSE: u32 = 32;
/// Another broker's absence is remembered for longer than TCP retransmits.
const REMEMBERED: Duration = Duration::from_secs(30 * 60);

/// The absences of this broker, and those of the brokers that call it.
#[derive(Debug)]
pub struct BrokerAbsences {
    /// The shortest pause that counts; none if clients have no other broker to go to.
    pause_min: Option<Duration>,
    /// The shortest pause that is enough for a failover (O5), at which a client may leave before its timeout.
    failover_pause: Duration,
    started: Instant,
    /// The last time at which this process was seen to run, in milliseconds since `started`.
    awake_ms: AtomicU64,
    /// The end of the last pause that was long enough for a failover.
    woke_at: Mutex<Option<Instant>>,
    period: Mutex<PresencePeriod>,
    peers: Mutex<BTreeMap<String, Peer>>,
    connections: AtomicU64,
    count: Counter,
}

/// The time between two absences.
#[derive(Clone, Debug)]
pub struct PresencePeriod {
    pub began: Instant,
    /// The parent of its connections.
    pub ended: CancellationToken,
}

impl PresencePeriod {
    fn new() -> Self {
        Self { began: Instant::now(), ended: CancellationToken::new() }
    }
}

#[derive(Debug, Default)]
struct Peer {
    absent_at: Option<Instant>,
    connections: Vec<CancellationToken>,
}

/// The time for which one connection's requests may take effect.
#[derive(Debug)]
pub struct ConnectionLifetime {
    absences: Arc<BrokerAbsences>,
    /// Unique in this run of the broker.
    pub number: u64,
    pub began: Instant,
    pub closed: CancellationToken,
    /// The client has closed its end, or the connection has failed.
    pub hung_up: CancellationToken,
}

impl BrokerAbsences {
    pub fn new(pause_min: Option<Duration>, failover_pause: Duration, count: Counter) -> Arc<Self> {
        Arc::new(Self {
            pause_min,
            failover_pause,
            started: Instant::now(),
            awake_ms: AtomicU64::new(0),
            woke_at: Mutex::default(),
            period: Mutex::new(PresencePeriod::new()),
            peers: Mutex::default(),
            connections: AtomicU64::new(0),
            count,
        })
    }

    /// Tells an idle broker from a paused one.
    pub async fn stay_awake(self: Arc<Self>) {
        while let Some(pause_min) = self.pause_min {
            sleep(pause_min / NOTES_PER_PAUSE).await;
            self.notice_pause();
        }
    }

    /// After a pause any task may run first, so each one that handles requests calls this itself.
    fn notice_pause(&self) {
        let Some(pause_min) = self.pause_min else { return };
        let now_ms = self.started.elapsed().as_millis() as u64;
        let pause =
            || Duration::from_millis(now_ms.saturating_sub(self.awake_ms.load(Ordering::Acquire)));
        if pause() < pause_min / NOTES_PER_PAUSE {
            return;
        }
        let mut period = self.period.lock();
        if pause() >= self.failover_pause {
            *self.woke_at.lock() = Some(Instant::now());
        }
        if pause() >= pause_min {
            tracing::warn!(pause = ?pause(), "the broker was paused: closing its connections, whose requests may be stale");
            self.end(&mut period);
        }
        self.awake_ms.fetch_max(now_ms, Ordering::Release);
    }

    /// Whether a pause that was long enough for a failover has ended within this time.
    pub fn woke_within(&self, time: Duration) -> bool {
        self.notice_pause();
        self.woke_at.lock().is_some_and(|at| at.elapsed() < time)
    }

    pub fn close_all(&self) {
        self.end(&mut self.period.lock());
    }

    fn end(&self, period: &mut PresencePeriod) {
        std::mem::replace(period, PresencePeriod::new()).ended.cancel();
        self.count.inc();
    }

    pub fn period(&self) -> PresencePeriod {
        self.notice_pause();
        self.period.lock().clone()
    }

    /// The lifetime of a connection that began in this period.
    pub fn lifetime(self: &Arc<Self>, period: &PresencePeriod) -> ConnectionLifetime {
        ConnectionLifetime {
            absences: Arc::clone(self),
            number: self.connections.fetch_add(1, Ordering::Relaxed),
            began: Instant::now(),
            closed: period.ended.child_token(),
            hung_up: CancellationToken::new(),
        }
    }

    /// Runs `work` within this period. None if that ends first.
    pub async fn within<F: Future + Unpin>(
        &self,
        period: &PresencePeriod,
        work: F,
    ) -> Option<F::Output> {
        poll_unless(|| self.has_ended(&period.ended), work).await
    }

    fn has_ended(&self, time: &CancellationToken) -> bool {
        self.notice_pause();
        time.is_cancelled()
    }

    /// Closes the connections that another broker has opened so far, also those that have not named it yet.
    pub fn close_those_of(&self, broker: &str) {
        let mut peers = self.peers.lock();
        let peer = peers.entry(broker.to_owned()).or_default();
        peer.absent_at = Some(Instant::now());
        peer.connections.drain(..).for_each(|connection| connection.cancel());
        peers.retain(|_, peer| {
            peer.connections.iter().any(|connection| !connection.is_cancelled())
                || peer.absent_at.is_some_and(|at| at.elapsed() < REMEMBERED)
        });
    }
}

/// Runs `work`, and checks `is_over` before each poll. It asks for no wake-up of its own.
pub(super) fn poll_unless<F: Future + Unpin>(
    is_over: impl Fn() -> bool,
    mut work: F,
) -> impl Future<Output = Option<F::Output>> {
    poll_fn(move |context| match is_over() {
        true => Poll::Ready(None),
        false => work.poll_unpin(context).map(Some),
    })
}

impl ConnectionLifetime {
    /// A number that no connection has, and no earlier call has returned.
    pub(super) fn unused_number(&self) -> u64 {
        self.absences.connections.fetch_add(1, Ordering::Relaxed)
    }

    pub fn is_over(&self) -> bool {
        self.absences.has_ended(&self.closed)
    }

    /// Records that the connection comes from this broker.
    pub(crate) fn depend_on(&self, broker: &str) {
        let mut peers = self.absences.peers.lock();
        let peer = peers.entry(broker.to_owned()).or_default();
        if peer.absent_at.is_some_and(|at| self.began < at) {
            self.closed.cancel();
        }
        peer.connections.push(self.closed.clone());
        peer.connections.retain(|connection| !connection.is_cancelled());
    }
}

impl Drop for ConnectionLifetime {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PAUSE: Duration = Duration::from_secs(4);
    const FAILOVER: Duration = Duration::from_secs(1);

    fn connect(absences: &Arc<BrokerAbsences>) -> ConnectionLifetime {
        absences.lifetime(&absences.period())
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_outlives_idle_time_and_a_short_pause_but_no_long_one() {
        let absences = BrokerAbsences::new(Some(PAUSE), FAILOVER, Counter::default());
        let older = connect(&absences);
        let _idles = tokio::time::timeout(10 * PAUSE, Arc::clone(&absences).stay_awake()).await;
        advance(PAUSE / 2).await;
        assert!(!older.is_over());
        advance(PAUSE).await;
        let newer = connect(&absences);
        assert_eq!([older.is_over(), newer.is_over()], [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_since_the_last_note_does_not_turn_a_short_stall_into_a_pause() {
        let absences = BrokerAbsences::new(Some(PAUSE), FAILOVER, Counter::default());
        for idle in (1..=10).map(|steps| steps * Duration::from_millis(49)) {
            let _idles = tokio::time::timeout(idle, Arc::clone(&absences).stay_awake()).await;
            advance(Duration::from_millis(700)).await;
            assert!(!absences.woke_within(PAUSE), "after {idle:?}");
        }
        advance(FAILOVER).await;
        assert!(absences.woke_within(PAUSE));
    }

    #[tokio::test(start_paused = true)]
    async fn another_broker_s_absence_closes_only_its_older_connections() {
        let absences = BrokerAbsences::new(None, FAILOVER, Counter::default());
        let [named, unnamed, of_another] = [(); 3].map(|()| connect(&absences));
        named.depend_on("absent");
        of_another.depend_on("present");
        advance(PAUSE).await;
        absences.close_those_of("absent");
        let newer = connect(&absences);
        [&unnamed, &newer].iter().for_each(|one| one.depend_on("absent"));
        let over = [named, unnamed, of_another, newer].map(|one| one.is_over());
        assert_eq!(over, [true, true, false, false]);
    }
}
