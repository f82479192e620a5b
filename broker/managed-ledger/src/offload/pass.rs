//! Consolidates many ledgers of a broker in one pass, so that a staging object is read once for all of them (DL7).
//!
//! Each member is an upload with its own task, memory and outcome. The pass only resolves references, and a member that gets no
//! answer resolves its own. So nothing that happens here can fail an upload.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use geminga_proto::ids::SegmentId;
use geminga_runtime::budget::{ByteBudget, Permit};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until, timeout},
};

use super::merge::{fitting, next_round};
use crate::{
    resources::{
        Resources,
        passes::{Applicant, Payloads, Request, WantedPayloads},
    },
    staging::{Purpose, Reference, SharedStaging},
};

/// A member that has delayed its pass for this long in total goes on alone. Members that are busy together share the delay.
const DELAY_MAX: Duration = Duration::from_secs(30);
/// A pass that has half of its memory waits this long for the rest, which a slow upload may hold.
const MEMORY_WAIT: Duration = Duration::from_secs(30);

/// An upload's part in a pass. Dropping it leaves the pass.
#[derive(Debug)]
pub(crate) struct Membership(mpsc::Sender<Request>);

/// A member as its pass sees it.
struct Member {
    requests: mpsc::Receiver<Request>,
    /// None while it is busy with its ledger or its objects.
    request: Option<Request>,
    delay_left: Duration,
}

/// Waits for the next pass, which gives the upload its memory. None if the broker stops.
pub(crate) async fn join(
    resources: &Arc<Resources>,
    staging: &SharedStaging,
    segment: SegmentId,
    memory_bytes: u64,
) -> Option<(Permit, Membership)> {
    let (admit, admitted) = oneshot::channel();
    let is_first = {
        let mut queue = resources.passes.lock();
        let is_first = queue.is_none();
        let applicant = Applicant { segment, memory_bytes, since: Instant::now(), admit };
        queue.get_or_insert_default().push(applicant);
        is_first
    };
    if is_first {
        let runner = Runner { resources: Arc::clone(resources), is_finished: false };
        resources.tasks.spawn("consolidation", runner.run(Arc::clone(staging)));
    }
    admitted.await.ok().map(|(permit, requests)| (permit, Membership(requests)))
}

impl Membership {
    /// Some of the wanted payloads. None: the member must resolve them itself.
    pub(crate) async fn resolve(&self, wanted: WantedPayloads) -> Option<Payloads> {
        let (answer, answered) = oneshot::channel();
        self.0.send(Request { wanted, answer }).await.ok()?;
        answered.await.ok()
    }
}

/// Runs one pass after the other while uploads wait.
struct Runner {
    resources: Arc<Resources>,
    is_finished: bool,
}

impl Drop for Runner {
    /// After an abort or a panic, nobody may wait for this task.
    fn drop(&mut self) {
        if !self.is_finished {
            self.resources.passes.lock().take();
        }
    }
}

impl Runner {
    async fn run(mut self, staging: SharedStaging) {
        let config = &self.resources.config;
        // Ledgers close on a common beat, but each at its own segment's tick.
        let gathering = (config.tick * 3 / 2).min(config.staged_ledger_age / 2);
        while let Some(since) = self.oldest_or_finish() {
            sleep_until(since + gathering).await;
            let waiting = self.resources.passes.lock().replace(Vec::new());
            let mut waiting = waiting.unwrap_or_default();
            // A staging object is sorted by segment, so neighbours need a short range of it.
            waiting.sort_by_key(|applicant| applicant.segment);
            while let Some(members) = admit(&self.resources.offload_bytes, &mut waiting).await {
                run_pass(&staging, members).await;
            }
        }
    }

    fn oldest_or_finish(&mut self) -> Option<Instant> {
        let mut queue = self.resources.passes.lock();
        self.is_finished = queue.take_if(|waiting| waiting.is_empty()).is_some();
        Some(queue.as_ref()?.first()?.since)
    }
}

/// Starts as many leading applicants as the budget allows; none if no applicant is left.
async fn admit(budget: &ByteBudget, waiting: &mut Vec<Applicant>) -> Option<Vec<Member>> {
    waiting.retain(|applicant| !applicant.admit.is_closed());
    let first = waiting.first()?.memory_bytes;
    let needs: Vec<u64> = waiting.iter().map(|applicant| applicant.memory_bytes).collect();
    let all: u64 = needs[..fitting(needs.iter().copied(), budget.total())].iter().sum();
    let mut permit = budget.acquire(first.max(all / 2)).await;
    let rest = all.min(budget.total()).saturating_sub(permit.bytes());
    if rest > 0
        && let Ok(rest) = timeout(MEMORY_WAIT, budget.acquire(rest)).await
    {
        permit.merge(rest);
    }
    let members = waiting.drain(..fitting(needs, permit.bytes())).map(|applicant| {
        let (sender, requests) = mpsc::channel(1);
        drop(applicant.admit.send((permit.split(applicant.memory_bytes), sender)));
        Member { requests, request: None, delay_left: DELAY_MAX }
    });
    Some(members.collect())
}

async fn run_pass(staging: &SharedStaging, mut members: Vec<Member>) {
    while !members.is_empty() {
        wait_for_requests(&mut members).await;
        let requests = members.iter().filter_map(|member| member.request.as_ref());
        let round = next_round(&requests.map(|request| &request.wanted).collect::<Vec<_>>());
        let served: Vec<(Request, Vec<usize>)> = (members.iter_mut().zip(round))
            .filter(|(_, positions)| !positions.is_empty())
            .filter_map(|(member, positions)| Some((member.request.take()?, positions)))
            .collect();
        let mut references: Vec<Reference> = Vec::new();
        for (request, positions) in &served {
            references.extend(positions.iter().map(|at| request.wanted.references[*at]));
        }
        if references.is_empty() {
            continue;
        }
        // After an error each member tries alone, so that a damaged object fails only the ledgers that refer to it.
        let Ok(payloads) = staging.resolve(&references, Purpose::Offload).await else { continue };
        let mut payloads = payloads.into_iter();
        for (request, positions) in served {
            drop(request.answer.send(positions.into_iter().zip(&mut payloads).collect()));
        }
    }
}

/// Returns when every member that remains has a request. Members that have ended or are too slow are removed.
async fn wait_for_requests(members: &mut Vec<Member>) {
    loop {
        members.retain(|member| match &member.request {
            Some(request) => !request.answer.is_closed(),
            None => !member.delay_left.is_zero(),
        });
        let is_busy = |member: &&Member| member.request.is_none();
        let least = members.iter().filter(is_busy).map(|member| member.delay_left).min();
        let Some(least) = least else { return };
        let (busy, began) = (members.iter().filter(is_busy).count() as u32, Instant::now());
        let next = poll_fn(|context| {
            for (at, member) in members.iter_mut().enumerate() {
                if member.request.is_none()
                    && let Poll::Ready(request) = member.requests.poll_recv(context)
                {
                    return Poll::Ready((at, request));
                }
            }
            Poll::Pending
        });
        let next = timeout(least * busy, next).await;
        let delay = began.elapsed() / busy;
        for member in members.iter_mut().filter(|member| member.request.is_none()) {
            member.delay_left = member.delay_left.saturating_sub(delay);
        }
        match next {
            Ok((at, None)) => drop(members.remove(at)),
            Ok((at, request)) => members[at].request = request,
            Err(_) => {}
        }
    }
}
