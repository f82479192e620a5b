//! Fetches the half messages that are due, asks the application about each, and carries out its answer.

use std::{collections::BTreeSet, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use geminga_proto::{
    reason::Reason,
    v1::{self, CheckHalfRequest},
};
use geminga_runtime::watch;
use tokio::time::{sleep, timeout};

use super::{Decision, HalfMessage, calls::Calls};
use crate::{backoff::Backoff, request::received};

const CHECKS_AT_ONCE: usize = 16;
const WAIT_MS: u64 = 10_000;
/// After an empty answer, which a broker that is stopping gives at once.
const IDLE_PAUSE: Duration = Duration::from_millis(100);

type Check = Box<dyn Fn(HalfMessage) -> BoxFuture<'static, Result<Decision, String>> + Send + Sync>;

pub(super) struct Checker {
    calls: Calls,
    check: Check,
    timeout: Duration,
    /// The ids that are being checked. A slow check takes one place, however often its message is due.
    running: watch::Sender<BTreeSet<String>>,
}

impl Checker {
    pub(super) fn new(calls: Calls, check: Check, timeout: Duration) -> Arc<Self> {
        Arc::new(Self { calls, check, timeout, running: watch::Sender::new(BTreeSet::new()) })
    }

    /// Runs until its task is aborted.
    pub(super) async fn run(self: Arc<Self>, request: CheckHalfRequest) {
        let (mut backoff, mut is_failing) = (Backoff::new(self.calls.parts.random.clone()), false);
        let mut running = self.running.subscribe();
        loop {
            // Each message that is fetched uses up a check, so none is fetched without a free place.
            let _ = running.wait_for(|ids| ids.len() < CHECKS_AT_ONCE).await;
            let messages_max = (CHECKS_AT_ONCE - running.borrow().len()) as u32;
            let request = CheckHalfRequest { messages_max, wait_ms: WAIT_MS, ..request.clone() };
            let due = match self.calls.due(request).await {
                Ok(due) => due,
                Err(error) => {
                    // The first prepare creates the topic.
                    if !is_failing && error.reason() != Some(Reason::TopicNotFound) {
                        tracing::warn!(topic = %self.calls.topic, %error, "the checker cannot fetch half messages, and keeps trying");
                        is_failing = true;
                    }
                    sleep(backoff.pause(error.retry_after())).await;
                    continue;
                }
            };
            backoff.reset();
            is_failing = false;
            if due.is_empty() {
                sleep(IDLE_PAUSE).await;
            }
            for message in due {
                if self.running.send_if_modified(|ids| ids.insert(message.id.clone())) {
                    self.calls.parts.tasks.spawn("check", Arc::clone(&self).resolve(message));
                }
            }
        }
    }

    async fn resolve(self: Arc<Self>, message: v1::HalfMessage) {
        let id = message.id.clone();
        let carried_out = match self.ask(message).await {
            Ok(Decision::Commit) => self.calls.commit(&id).await.map(drop),
            Ok(Decision::Rollback) => self.calls.rollback(&id).await,
            Ok(Decision::Unknown) => Ok(()),
            Err(error) => {
                tracing::warn!(topic = %self.calls.topic, %id, %error, "a check failed, and counts as unknown");
                Ok(())
            }
        };
        if let Err(error) = carried_out {
            tracing::warn!(topic = %self.calls.topic, %id, %error, "the decision of a check was not carried out");
        }
        self.running.send_if_modified(|ids| ids.remove(&id));
    }

    async fn ask(&self, message: v1::HalfMessage) -> Result<Decision, String> {
        let v1::HalfMessage { id, message, prepared_at_ms, principal, checks, .. } = message;
        let record = received(message.unwrap_or_default());
        let message = HalfMessage { id, record, prepared_at_ms, principal, checks };
        let answer = AssertUnwindSafe(async move { (self.check)(message).await }).catch_unwind();
        match timeout(self.timeout, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err("it panicked".to_owned()),
            Err(_) => Err(format!("no answer within {:?}", self.timeout)),
        }
    }
}
