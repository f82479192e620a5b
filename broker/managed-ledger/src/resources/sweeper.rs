//! One timer for all sleeping segments of a broker. It runs a short check for each, without waking its task.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use geminga_runtime::tasks::Tasks;
use parking_lot::Mutex;
use tokio::{task::coop::consume_budget, time::sleep};

/// This many checks take one unit of the task's budget.
const CHECKS_PER_UNIT: usize = 8;

pub(crate) type Check = dyn Fn() + Send + Sync;

/// None while no task sweeps.
type Checks = Option<Vec<Weak<Check>>>;

/// Clones share the checks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sweeper(Arc<Mutex<Checks>>);

impl Sweeper {
    /// Runs the check at each interval, until it is dropped.
    pub(crate) fn add(&self, check: &Arc<Check>, interval: Duration, tasks: &Tasks) {
        let mut checks = self.0.lock();
        let is_first = checks.is_none();
        checks.get_or_insert_with(Vec::new).push(Arc::downgrade(check));
        drop(checks);
        if is_first {
            let (sweeps, token) = (self.clone().sweep(interval), tasks.token());
            tasks.spawn("sleeping segments", async move {
                let _or_stopped = token.run_until_cancelled(sweeps).await;
            });
        }
    }

    async fn sweep(self, interval: Duration) {
        loop {
            sleep(interval).await;
            let Some(count) = self.prune() else { return };
            for at in 0_usize..count {
                self.run(at);
                if at.is_multiple_of(CHECKS_PER_UNIT) {
                    consume_budget().await;
                }
            }
        }
    }

    /// Forgets the dropped checks, and counts the others. Without any, the task must end.
    fn prune(&self) -> Option<usize> {
        let mut checks = self.0.lock();
        checks.as_mut()?.retain(|check| check.strong_count() > 0);
        checks.take_if(|checks| checks.is_empty());
        checks.as_ref().map(Vec::len)
    }

    fn run(&self, at: usize) {
        let check = self.0.lock().as_ref().and_then(|checks| checks[at].upgrade());
        if let Some(check) = check {
            check();
        }
    }
}
