//! The operator's metrics. Their cardinality is bounded by the kinds, states, reasons, bookie pools and stalled objects.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use geminga_runtime::metrics::Counted;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
};

/// A one-word summary of an object's conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Ready, and nothing is under way.
    Ready,
    /// Under way, or waiting for something that should come by itself.
    Working,
    /// Does not go on without help.
    Stalled,
    /// Not known: its server does not answer.
    Unknown,
    /// Paused or dry-run.
    Idle,
}

impl State {
    /// The value of the label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Working => "working",
            Self::Stalled => "stalled",
            Self::Unknown => "unknown",
            Self::Idle => "idle",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    kind: String,
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Kind {
    kind: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindState {
    kind: String,
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Code {
    code: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Pool {
    namespace: String,
    pool: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
struct Name {
    kind: String,
    namespace: String,
    name: String,
}

geminga_runtime::metrics! {
    /// Handles to the metrics; clones share them.
    pub struct Metrics {
        /// `outcome`: a [`State`], or `failed`.
        reconciles: Family<Outcome, Counter> = "geminga_operator_reconciles", "Reconciliations, by kind and by resulting state";
        duration: Histogram = "geminga_operator_reconcile_duration" in Seconds, "Duration of a reconciliation, including its actions",
            Histogram::new(exponential_buckets(0.001, 2.0, 16)); // 1 ms to 33 s
        actions: Family<Kind, Counter> = "geminga_operator_actions", "Actions taken, by the kind of the reconciled object";
        objects: Family<KindState, Gauge> = "geminga_operator_objects", "Objects, by kind and state; reported only by the leader";
        /// Other objects have no series.
        stalled: Family<Name, Gauge> = "geminga_operator_stalled", "1 for each stalled object, by kind, namespace and name; reported only by the leader";
        /// The state in which each object is counted.
        known: Arc<Mutex<BTreeMap<Name, State>>>;
        busy: Family<Kind, Gauge> = "geminga_operator_workers_busy", "Objects being reconciled now, by kind";
        api_requests: Family<Code, Counter> = "geminga_operator_api_requests",
            "Kubernetes API requests, by status code; none if there was no response";
        server_calls_failed: Family<Reason, Counter> = "geminga_operator_server_calls_failed",
            "Failed calls to Geminga servers, by reason; UNREACHABLE if no server answered";
        /// A pool without a drain has no series.
        drain_bytes_left: Family<Pool, Gauge> = "geminga_operator_drain_bytes_left", "Bytes still to be moved off draining bookies, by pool";
        leader: Gauge = "geminga_operator_leader", "1 while this process holds the lease and its controllers run";
    }
}

impl Metrics {
    pub(crate) fn on_reconcile(&self, kind: &str, outcome: &'static str, took: Duration) {
        self.reconciles.get_or_create(&Outcome { kind: kind.to_owned(), outcome }).inc();
        self.duration.observe(took.as_secs_f64());
    }

    pub(crate) fn on_action(&self, kind: &str) {
        self.actions.get_or_create(&Kind { kind: kind.to_owned() }).inc();
    }

    /// Counts an object in this state, and no longer in the one before; none: it is gone.
    pub(crate) fn on_state(&self, kind: &str, namespace: &str, name: &str, state: Option<State>) {
        let count = |state: State| {
            let label = KindState { kind: kind.to_owned(), state: state.as_str() };
            self.objects.get_or_create_owned(&label)
        };
        let object =
            Name { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() };
        let mut known = self.known.lock();
        if state == Some(State::Stalled) {
            self.stalled.get_or_create(&object).set(1);
        } else if known.get(&object) == Some(&State::Stalled) {
            self.stalled.remove(&object);
        }
        let before = match state {
            Some(state) => known.insert(object, state),
            None => known.remove(&object),
        };
        if before == state {
            return;
        }
        if let Some(before) = before {
            count(before).dec();
        }
        if let Some(state) = state {
            count(state).inc();
        }
    }

    /// One more object is being worked on, until the guard goes.
    pub(crate) fn busy(&self, kind: &str) -> Counted {
        Counted::new(&self.busy.get_or_create_owned(&Kind { kind: kind.to_owned() }))
    }

    /// Gives every metric a value, because metrics without one are not exported. Used to generate the page that lists them all.
    pub fn fill(&self) {
        let kind = "GemingaCluster";
        self.on_reconcile(kind, State::Ready.as_str(), Duration::ZERO);
        self.on_action(kind);
        self.on_state(kind, "namespace", "name", Some(State::Ready));
        self.on_state(kind, "namespace", "other", Some(State::Stalled));
        drop(self.busy(kind));
        self.on_api_answer(Some(200));
        self.on_server_call_failed("UNREACHABLE");
        self.on_drain("namespace", "pool", Some(0));
    }

    /// An answer of the Kubernetes API; none: there was none.
    pub fn on_api_answer(&self, code: Option<u16>) {
        let code = code.map_or_else(|| "none".to_owned(), |code| code.to_string());
        self.api_requests.get_or_create(&Code { code }).inc();
    }

    /// A call to a server failed.
    pub fn on_server_call_failed(&self, reason: &'static str) {
        self.server_calls_failed.get_or_create(&Reason { reason }).inc();
    }

    /// Records the bytes left in a pool's drains; `None` if the pool has no drain, or is gone.
    pub fn on_drain(&self, namespace: &str, pool: &str, bytes_left: Option<i64>) {
        let label = Pool { namespace: namespace.to_owned(), pool: pool.to_owned() };
        match bytes_left {
            Some(bytes) => drop(self.drain_bytes_left.get_or_create(&label).set(bytes)),
            None => drop(self.drain_bytes_left.remove(&label)),
        }
    }

    /// An operator that does not lead counts no objects.
    pub(crate) fn set_leader(&self, leads: bool) {
        self.leader.set(i64::from(leads));
        if !leads {
            self.known.lock().clear();
            self.objects.clear();
            self.stalled.clear();
            self.drain_bytes_left.clear();
        }
    }

    #[cfg(test)]
    pub(crate) fn leads(&self) -> bool {
        self.leader.get() == 1
    }
}

#[cfg(test)]
mod tests {
    use geminga_runtime::telemetry::MetricsRegistry;

    use super::*;

    #[test]
    fn an_object_is_counted_in_one_state_until_it_is_gone_or_somebody_else_leads() {
        let registry = MetricsRegistry::new();
        let metrics = registry.with(Metrics::register);
        let line = |state: &str, n: u32| {
            format!("geminga_operator_objects{{kind=\"Topic\",state=\"{state}\"}} {n}\n")
        };
        metrics.on_state("Topic", "a", "one", Some(State::Working));
        metrics.on_state("Topic", "b", "one", Some(State::Ready));
        metrics.on_state("Topic", "a", "one", Some(State::Ready));
        metrics.on_state("Topic", "a", "one", Some(State::Ready));
        let page = registry.encode();
        assert!(page.contains(&line("ready", 2)) && page.contains(&line("working", 0)), "{page}");
        metrics.on_state("Topic", "b", "one", None);
        metrics.on_state("Topic", "b", "one", None);
        assert!(registry.encode().contains(&line("ready", 1)));
        metrics.on_drain("a", "main", Some(5));
        assert!(registry.encode().contains("drain_bytes_left{namespace=\"a\",pool=\"main\"} 5\n"));
        metrics.set_leader(false);
        let page = registry.encode();
        assert!(!page.contains("kind=\"Topic\"") && !page.contains("pool=\"main\""), "{page}");
        metrics.on_state("Topic", "a", "one", Some(State::Stalled));
        assert!(registry.encode().contains(&line("stalled", 1)));
    }

    #[test]
    fn an_object_is_named_only_while_it_is_stalled() {
        let registry = MetricsRegistry::new();
        let metrics = registry.with(Metrics::register);
        let line = "geminga_operator_stalled{kind=\"Topic\",namespace=\"a\",name=\"one\"} 1\n";
        for next in [Some(State::Ready), None] {
            metrics.on_state("Topic", "a", "one", Some(State::Stalled));
            assert!(registry.encode().contains(line), "{}", registry.encode());
            metrics.on_state("Topic", "a", "one", next);
            assert!(!registry.encode().contains("name=\"one\""));
        }
    }

    #[test]
    fn a_worker_is_busy_until_its_turn_ends_in_any_way() {
        let metrics = Metrics::default();
        let kind = Kind { kind: "Topic".into() };
        let busy = metrics.busy("Topic");
        assert_eq!(metrics.busy.get_or_create(&kind).get(), 1);
        drop(busy);
        assert_eq!(metrics.busy.get_or_create(&kind).get(), 0);
    }
}
