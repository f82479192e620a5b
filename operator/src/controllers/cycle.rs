//! One reconciliation (a turn), the same for every kind: re-read the object, observe, plan, apply, write the status.

use std::{fmt::Display, future::Future, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::FutureExt;
use geminga_runtime::clock::Timestamp;
use kube::{
    ResourceExt,
    core::object::HasStatus,
    runtime::{controller::Action, events::EventType},
};
use serde::Serialize;
use tokio::time::{Instant, timeout};

use super::{
    context::{Context, Error, RETRY, SOON},
    marks::Marks,
};
use crate::{
    crd::{Condition, ConditionStatus, ConditionType, Reason, StatusReport},
    kubernetes::{Namespace, Ours},
    metrics::State,
};

/// The timeout of a reconciliation, so that a silent connection to Kubernetes cannot block a worker forever. Completed steps stay
/// done, and the next reconciliation continues from them.
const TURN_MAX: Duration = Duration::from_secs(120);

/// The result of planning one reconciliation.
#[derive(Clone, Debug, PartialEq)]
pub struct Planned<A, S> {
    /// In order; each is only taken when those before it succeeded.
    pub actions: Vec<A>,
    /// The status when all of them succeeded, without conditions and plan.
    pub status: S,
    /// The basis for the conditions.
    pub report: StatusReport,
}

/// A status with the parts that every kind has.
pub(crate) trait Status: Serialize + Clone + Default + PartialEq + Send + Sync {
    fn conditions(&self) -> &[Condition];
    fn finish(&mut self, generation: i64, conditions: Vec<Condition>, plan: Vec<String>);
}

/// A kind.
pub(crate) trait Controlled: Ours + HasStatus<Status: Status> {
    type Action: Display + Send + Sync;

    /// Whether it waits for something outside that sends no event: then it looks less and less often.
    const WAITS: bool = false;

    /// The longest time between two turns, if the resync interval is longer.
    const RESYNC_MAX: Duration = Duration::MAX;

    /// The name of something at which only one turn may work at a time, of any controller; none: there is no such thing.
    fn alone(&self) -> Option<String> {
        None
    }

    /// The time until its plan changes without any event.
    fn due_in(&self, _marks: &Marks, _now: Timestamp) -> Option<Duration> {
        None
    }

    /// For a step whose failure stops no other step: the reason under which the plan reports it. The failure replaces only a report
    /// with that reason.
    fn optional(_action: &Self::Action) -> Option<Reason> {
        None
    }

    /// Copies into the planned status what only the steps could know.
    fn learn(_status: &mut Self::Status, _so_far: &Self::Status) {}

    /// The last written status.
    fn before(&self) -> Self::Status {
        self.status().cloned().unwrap_or_default()
    }

    /// Reads only, then decides.
    fn plan(
        &self,
        marks: &Marks,
        context: &Context,
    ) -> impl Future<Output = Result<Planned<Self::Action, Self::Status>, Error>> + Send;

    /// Takes one step. `so_far` is the status that holds at this moment; a step may write a part of it ahead.
    fn apply(
        &self,
        action: &Self::Action,
        so_far: &mut Self::Status,
        context: &Context,
    ) -> impl Future<Output = Result<(), Error>> + Send;
}

/// One turn. An object that is gone is no error; a turn that panics or does not end is tried again and hurts no other one.
pub(crate) async fn turn<K: Controlled + Send + Sync>(
    object: Arc<K>,
    context: Arc<Context>,
) -> Result<Action, Error> {
    let kind = K::kind(&());
    let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
    // Not counted as busy while it waits: others of its cluster are.
    let _alone = match object.alone() {
        Some(what) => Some(context.turns.begin(&what).await),
        None => None,
    };
    let busy = context.metrics.busy(&kind);
    let start = Instant::now();
    let whole = AssertUnwindSafe(whole_turn(&*object, &context)).catch_unwind();
    let done = timeout(TURN_MAX, whole).await;
    drop(busy);
    let (outcome, next) = match done {
        Ok(Ok(Ok(Some(turned)))) => {
            let state = state(&turned.report);
            context.metrics.on_state(&kind, &namespace, &name, Some(state));
            (state.as_str(), Ok(Action::requeue(pause::<K>(&turned, &context).min(turned.due_in))))
        }
        Ok(Ok(Ok(None))) => {
            context.metrics.on_state(&kind, &namespace, &name, None);
            (State::Idle.as_str(), Ok(Action::await_change()))
        }
        Ok(Ok(Err(error))) => {
            tracing::warn!(%error, %kind, namespace, name, "reconciliation failed");
            ("failed", Err(error))
        }
        Ok(Err(_)) => {
            tracing::error!(%kind, namespace, name, "reconciliation panicked");
            ("failed", Ok(Action::requeue(RETRY)))
        }
        Err(_) => {
            tracing::error!(%kind, namespace, name, "reconciliation timed out");
            ("failed", Ok(Action::requeue(RETRY)))
        }
    };
    context.metrics.on_reconcile(&kind, outcome, start.elapsed());
    next
}

/// The outcome of a reconciliation.
struct Turned {
    report: StatusReport,
    /// The time for which the object has been reconciling, or not reconciling.
    for_so_long: Duration,
    /// See [`Controlled::due_in`].
    due_in: Duration,
}

/// The requeue delay without an event: short while work is in progress, otherwise the resync interval, reduced by up to a fifth to
/// spread objects out. The longer an object waits for others, the less often it polls, so that a thousand objects waiting for one
/// server do not flood it.
fn pause<K: Controlled>(turned: &Turned, context: &Context) -> Duration {
    let soon = SOON.min(context.resync);
    if turned.report.reconciling {
        let longest = if K::WAITS { context.resync } else { soon };
        return turned.for_so_long.clamp(soon, longest);
    }
    let resync = context.resync.min(K::RESYNC_MAX);
    let resync_ms = u64::try_from(resync.as_millis()).unwrap_or(u64::MAX);
    resync - Duration::from_millis(context.random.below(resync_ms / 5))
}

fn state(report: &StatusReport) -> State {
    match report {
        StatusReport { stalled: true, .. } => State::Stalled,
        StatusReport { ready: ConditionStatus::Unknown, reconciling: true, .. } => State::Unknown,
        StatusReport { reconciling: true, .. } => State::Working,
        StatusReport { ready: ConditionStatus::True, .. } => State::Ready,
        _ => State::Idle,
    }
}

async fn whole_turn<K: Controlled + Send + Sync>(
    stored: &K,
    context: &Context,
) -> Result<Option<Turned>, Error> {
    let (namespace, name) = (stored.namespace().unwrap_or_default(), stored.name_any());
    let kubernetes = Namespace::new(&context.client, &namespace);
    // The controller's copy may be older than our last status, which has the notes that keep data safe.
    let Some(object) = kubernetes.get::<K>(&name).await? else { return Ok(None) };
    let marks = Marks::of(object.meta());
    let before = object.before();
    // Before the plan, so that a time that passes during this turn is not missed.
    let due_in = object.due_in(&marks, context.clock.now()).unwrap_or(Duration::MAX);
    let Planned { actions, mut status, mut report } = match object.plan(&marks, context).await {
        Ok(planned) => planned,
        Err(error) => {
            Planned { actions: Vec::new(), status: before.clone(), report: error.report() }
        }
    };
    let mut shown = Vec::new();
    if marks.dry_run && marks.deleting_since_ms.is_none() {
        shown = actions.iter().map(ToString::to_string).collect();
        let would = format!("geminga.io/dry-run is set: {} steps would be taken", shown.len());
        // A conflict does not come from a step.
        if report.reason != Reason::Conflict {
            report = StatusReport::idle(Reason::DryRun, would);
        }
        // Nothing happens: what was noted stays noted.
        status = before.clone();
    } else {
        let mut so_far = before.clone();
        let about = object.object_ref(&());
        let kind = K::kind(&());
        for action in &actions {
            match object.apply(action, &mut so_far, context).await {
                Ok(()) => {
                    K::learn(&mut status, &so_far);
                    tracing::info!(%kind, namespace, name, %action, "step taken");
                    context.metrics.on_action(&kind);
                    let note = action.to_string();
                    context.tell(&about, EventType::Normal, report.reason, note).await;
                }
                Err(error) => {
                    tracing::warn!(%kind, namespace, name, %action, %error, "step failed");
                    let mut failed = error.report();
                    failed.message = format!("{action}: {}", failed.message);
                    let Some(reason) = K::optional(action) else {
                        (report, status) = (failed, so_far);
                        break;
                    };
                    if report.reason == reason {
                        report = StatusReport { ready: report.ready, ..failed };
                    }
                }
            }
        }
    }
    let now = context.clock.now();
    let conditions = report.conditions(before.conditions(), marks.generation, now);
    let news = news(before.conditions(), &conditions);
    let reconciling = conditions.iter().find(|c| c.type_ == ConditionType::Reconciling);
    let for_so_long = reconciling.map(|c| c.lasted(now)).unwrap_or_default();
    status.finish(marks.generation, conditions, shown);
    if status != before {
        match kubernetes.write_status::<K>(&name, &status).await {
            Err(kube::Error::Api(answer)) if answer.is_not_found() => return Ok(None), // let go
            done => done?,
        }
    }
    if news && (report.stalled || report.reason.warns()) {
        let about = object.object_ref(&());
        context.tell(&about, EventType::Warning, report.reason, report.message.clone()).await;
    }
    Ok(Some(Turned { report, for_so_long, due_in }))
}

/// Whether it is stalled, or warned of, for another reason than before.
fn news(before: &[Condition], now: &[Condition]) -> bool {
    let stalled = |conditions: &[Condition]| {
        let found = conditions.iter().find(|c| c.type_ == ConditionType::Stalled);
        found.map(|c| (c.status, c.reason))
    };
    stalled(before) != stalled(now)
}

macro_rules! status {
    ($($name:ty),*) => {$(
        impl Status for $name {
            fn conditions(&self) -> &[Condition] {
                &self.conditions
            }

            fn finish(&mut self, generation: i64, conditions: Vec<Condition>, plan: Vec<String>) {
                self.observed_generation = generation;
                self.conditions = conditions;
                self.plan = plan;
            }
        }
    )*};
}

status!(
    crate::crd::AccessStatus,
    crate::crd::MirrorStatus,
    crate::crd::ResourceStatus,
    crate::crd::SchemaStatus,
    crate::crd::GemingaClusterStatus,
    crate::crd::BookiePoolStatus
);

impl Status for crate::crd::GemingaConnectionStatus {
    fn conditions(&self) -> &[Condition] {
        &self.conditions
    }

    // Nothing is ever done to a connection, so there is never a plan.
    fn finish(&mut self, generation: i64, conditions: Vec<Condition>, _plan: Vec<String>) {
        self.observed_generation = generation;
        self.conditions = conditions;
    }
}
