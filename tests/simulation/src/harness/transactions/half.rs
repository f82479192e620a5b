//! The layer "half messages": producers prepare and decide messages or vanish, while checkers race them and contradict them.
//!
//! It uses the whole brokers, the network and the faults of the layer "transactions".

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use geminga_proto::{
    admin::v1::{CreateTopicRequest, admin_client::AdminClient},
    reason::Reason,
    v1::{
        CheckHalfRequest, CommitHalfRequest, HalfMessage, ListHalfRequest, Message, PeekRequest,
        PrepareHalfRequest, ReadFrom, RollbackHalfRequest,
        half_messages_client::HalfMessagesClient, read_from, subscriber_client::SubscriberClient,
    },
};
use geminga_runtime::tasks::Tasks;

use super::{
    AfterChurn, CHURN_MS, LATE_MS_MAX, Scene,
    client::{Client, ask},
    events::INPUT,
    full_name, judge, one_of,
    operator::{CALM, disturb_broker, insist, new_operator, stop},
};
use crate::harness::{
    application::stream,
    checks::half::{HalfChecks, Position},
    coverage::Seen,
};

const SEGMENTS: u32 = 2;
/// The time for which a broker works on a call.
const CALL_MS_MAX: u64 = 30_000;

/// The state that the clients of this layer share.
#[derive(Default)]
struct Run {
    checks: Mutex<HalfChecks>,
    last_message: AtomicU64,
    /// The messages whose ids a producer has got.
    prepared: Mutex<BTreeMap<u64, String>>,
}

impl Run {
    fn checks(&self) -> MutexGuard<'_, HalfChecks> {
        self.checks.lock().expect("no panic in here")
    }

    fn prepared(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.prepared.lock().expect("no panic in here")
    }

    /// One call. True if its answer has the outcome.
    async fn decide(&self, client: &mut Client, message: u64, id: &str, commit: bool) -> bool {
        let (topic, id) = (full_name(INPUT), id.to_owned());
        let answer = if commit {
            self.checks().committing(message);
            let request = CommitHalfRequest { topic, id };
            let answer = ask!(client, HalfMessagesClient.commit(request)).await;
            answer.map(|at| Some((at.segment, at.offset)))
        } else {
            let request = RollbackHalfRequest { topic, id };
            ask!(client, HalfMessagesClient.rollback(request)).await.map(|_| None)
        };
        let history = &client.scene.history;
        let outcome = match answer {
            Ok(outcome) => outcome,
            Err(Reason::HalfRolledBack) => {
                history.saw(Seen::HalfCommitRefused);
                None
            }
            Err(Reason::HalfCommitted) => {
                self.checks().rollback_refused(message);
                return true;
            }
            Err(Reason::HalfUnknown) => {
                history.fail("I27", format!("message {message} is unknown"));
                return true;
            }
            Err(_) => return false,
        };
        history.saw_if(outcome.is_some(), Seen::HalfCommitted);
        history.note(format!("half message {message} has the outcome {outcome:?}"));
        let verdict = self.checks().reported(message, outcome);
        judge(&client.scene, verdict);
        true
    }
}

/// A listing has no values, so the key has the message's number too.
fn number_of(half: &HalfMessage) -> u64 {
    let key = half.message.as_ref().and_then(|message| message.key.as_deref());
    u64::from_be_bytes(key.and_then(|key| key.try_into().ok()).expect("the key is a number"))
}

pub(super) async fn operate(scene: &Arc<Scene>, clients: &Tasks) {
    let (mut operator, run) = (new_operator(scene), Arc::new(Run::default()));
    let request = CreateTopicRequest { name: full_name(INPUT), segments: SEGMENTS, partitioner: 0 };
    insist!(operator, AdminClient.create_topic(request.clone()));
    let mut backup = scene.cluster.back_up().await;
    scene.cluster.calls.set_weather(scene.plan.weather);
    let churning = clients.child("churn");
    for slot in 1..=3 {
        churning.spawn("producer", produce(Client::new(scene, slot), Arc::clone(&run)));
    }
    for slot in 4..=5 {
        churning.spawn("checker", check(Client::new(scene, slot), Arc::clone(&run)));
    }
    while scene.now_ms() < CHURN_MS {
        operator.pause(2_000 + operator.random.below(6_000)).await;
        Box::pin(disturb_broker(&mut operator)).await;
        if operator.random.chance(0.2) {
            backup = scene.cluster.back_up().await;
        }
    }
    scene.cluster.calls.set_weather(CALM);
    stop(scene, &churning);
    scene.is_calm.store(true, Ordering::Relaxed);
    if scene.plan.after_churn != AfterChurn::Nothing {
        scene.cluster.kill_all();
        if scene.plan.after_churn == AfterChurn::Restore
            && let Err(what) = Box::pin(scene.cluster.restore(&backup)).await
        {
            return scene.history.fail("G5", what);
        }
        Box::pin(scene.cluster.start_all(&scene.plan)).await;
    }
    operator.pause(2 * LATE_MS_MAX + CALL_MS_MAX).await;
    Box::pin(resolve_all(&mut operator, &run)).await;
    let topic = Box::pin(read_topic(&mut operator)).await;
    let verdict = run.checks().check_topic(&topic);
    judge(scene, verdict);
}

async fn produce(mut client: Client, run: Arc<Run>) {
    loop {
        client.pause_up_to(1_500).await;
        let number = run.last_message.fetch_add(1, Ordering::Relaxed);
        let bytes = || Some(number.to_be_bytes().to_vec().into());
        let request = PrepareHalfRequest {
            topic: full_name(INPUT),
            message: Some(Message { key: bytes(), value: bytes(), ..Message::default() }),
            check_after_ms: one_of(&client.random, &[1, 1, 3_000]),
        };
        let Ok(half) = ask!(client, HalfMessagesClient.prepare(request)).await else { continue };
        run.prepared().insert(number, half.id.clone());
        client.dawdle().await;
        // It vanishes, decides once, or repeats itself.
        let commit = client.random.chance(0.7);
        for _ in 0..one_of(&client.random, &[0, 1, 1, 2]) {
            run.decide(&mut client, number, &half.id, commit).await;
        }
    }
}

/// Decides at random, whatever the producer does, and often does not know.
async fn check(mut client: Client, run: Arc<Run>) {
    loop {
        client.pause(100).await;
        let request = CheckHalfRequest {
            topic: full_name(INPUT),
            messages_max: 4,
            wait_ms: 2_000,
            check_interval_ms: 1_000,
            checks_max: 2,
        };
        let Ok(due) = ask!(client, HalfMessagesClient.check(request)).await else { continue };
        for half in due.messages {
            if let Some(commit) = one_of(&client.random, &[Some(true), Some(false), None, None]) {
                run.decide(&mut client, number_of(&half), &half.id, commit).await;
            }
        }
    }
}

async fn list(operator: &mut Client) -> Vec<HalfMessage> {
    let mut request = ListHalfRequest { topic: full_name(INPUT), ..ListHalfRequest::default() };
    let mut all = Vec::new();
    loop {
        let page = insist!(operator, HalfMessagesClient.list(request.clone()));
        all.extend(page.messages);
        if page.next_page_token.is_empty() {
            return all;
        }
        request.page_token = page.next_page_token;
    }
}

/// Commits every listed message, and then rolls back every known one, which tells its outcome. A message that was neither decided
/// nor listed is a violation.
async fn resolve_all(operator: &mut Client, run: &Run) {
    let scene = Arc::clone(&operator.scene);
    let mut listed = list(operator).await;
    while !listed.is_empty() {
        for half in listed {
            scene.history.saw_if(half.dead_letter, Seen::HalfDeadLettered);
            run.decide(operator, number_of(&half), &half.id, true).await;
        }
        operator.pause(2_000).await;
        listed = list(operator).await;
    }
    let prepared = run.prepared().clone();
    for (message, id) in prepared {
        while !run.decide(operator, message, &id, false).await {
            operator.pause(2_000).await;
        }
    }
}

/// The committed messages, once no transaction is open.
async fn read_topic(operator: &mut Client) -> Vec<(u64, Position)> {
    let mut found = Vec::new();
    for segment in 0..SEGMENTS {
        let mut next = 0;
        loop {
            let request = PeekRequest {
                topic: full_name(INPUT),
                segment,
                from: Some(ReadFrom { from: Some(read_from::From::Offset(next)) }),
                messages_max: 1_000,
                ..PeekRequest::default()
            };
            let peeked = insist!(operator, SubscriberClient.peek(request.clone()));
            let messages = peeked.deliveries.iter().flat_map(stream::messages);
            found.extend(messages.map(|(offset, message)| (message, (segment, offset))));
            next = peeked.resume_offset();
            if next >= peeked.next_offset {
                break;
            }
            operator.pause(1_000).await;
        }
    }
    found
}
