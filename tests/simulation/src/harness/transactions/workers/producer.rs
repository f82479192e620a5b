//! A producer as in the Java and TypeScript SDKs: named `Send` calls that follow the layout.

use std::collections::BTreeSet;

use geminga_proto::{
    admin::v1::{UpdateTopicRequest, admin_client::AdminClient},
    records,
    v1::{
        Codec, CompressedMessages, Message, MessageList, SendRequest, SubscriptionType,
        messages_client::MessagesClient,
    },
};

use super::{super::kafka::Link, Client, INPUT, Round, Run, ask, full_name, insist, judge, one_of};
use crate::harness::{
    checks::workers::{Effect, JOBS_MAX, JobPlan},
    coverage::Seen,
};

const CALLS_IN_ROUND: u64 = 4;

pub(super) struct Producer {
    client: Client,
    sequence: u64,
    layout_epoch: u64,
}

impl Producer {
    pub(super) fn new(client: Client) -> Self {
        Self { client, sequence: 1, layout_epoch: 1 }
    }

    /// Returns when all jobs of the round are stored.
    pub(super) async fn send_round(&mut self, run: &Run, round: Round) {
        if let Some(plans) = laid_out(round, run.workers) {
            for call in plans.chunks(if round == Round::Trickle { 1 } else { plans.len() }) {
                self.send(run, call.to_vec(), round).await;
                self.client.pause(250).await;
            }
            return;
        }
        let random = self.client.random.fork();
        let (keys, hot) = (one_of(&random, &[3, 40]), one_of(&random, &[0.0, 0.7]));
        let (brief, failing) = (one_of(&random, &[0.0, 0.2]), one_of(&random, &[0.0, 0.03]));
        let draw = || JobPlan {
            key: if random.chance(hot) { 0 } else { random.below(keys) },
            priority: u32::from(run.kind == SubscriptionType::Shared && random.chance(0.1)),
            ttl_ms: random.chance(brief).then(|| 1 + random.below(3_000)),
            effect: if random.chance(0.03) {
                Effect::Slow
            } else if round != Round::WorkerKills && random.chance(failing) {
                Effect::FailsOnce
            } else {
                Effect::Usual
            },
        };
        for call in 0..CALLS_IN_ROUND {
            let count = 1 + random.below(JOBS_MAX / CALLS_IN_ROUND);
            let mut plans: Vec<JobPlan> = (0..count).map(|_| draw()).collect();
            if round == Round::Poison && call == 1 {
                let effect = one_of(&random, &[Effect::Fails, Effect::Crashes, Effect::Crashes]);
                plans[random.below(count) as usize] = JobPlan { effect, ttl_ms: None, ..draw() };
            }
            self.send(run, plans, round).await;
            self.client.pause_up_to(2_000).await;
        }
    }

    async fn send(&mut self, run: &Run, plans: Vec<JobPlan>, round: Round) {
        let now_ms = self.client.scene.now_ms();
        let numbered =
            plans.into_iter().map(|plan| (run.state().checks.sending(now_ms, plan), plan));
        let mut jobs: Vec<(u64, JobPlan)> = numbered.collect();
        while !jobs.is_empty() {
            let stored = self.call(run, &jobs, round).await;
            jobs.retain(|(number, _)| !stored.contains(number));
            self.client.scene.history.saw_if(!jobs.is_empty(), Seen::WorkResent);
        }
    }

    /// Repeats one call until no outcome is open, and returns the stored messages.
    async fn call(&mut self, run: &Run, jobs: &[(u64, JobPlan)], round: Round) -> BTreeSet<u64> {
        let list = MessageList { messages: jobs.iter().map(message).collect() };
        let compressed = if self.sequence.is_multiple_of(2) { compress(&list) } else { None };
        let request = SendRequest {
            topic: full_name(INPUT),
            messages: if compressed.is_some() { Vec::new() } else { list.messages },
            compressed,
            producer_name: "shop".to_owned(),
            first_sequence: self.sequence,
            layout_epoch: self.layout_epoch,
            ..SendRequest::default()
        };
        self.sequence += jobs.len() as u64;
        let (client, mut stored) = (&mut self.client, BTreeSet::new());
        let mut owes_rule = round == Round::NewRule;
        loop {
            let answer = ask!(client, MessagesClient.send(request.clone())).await;
            if let Ok(sent) = answer
                && !(round == Round::Splits && client.random.chance(0.4))
            {
                let (scene, mut is_open) = (&client.scene, false);
                for ((number, _), receipt) in jobs.iter().zip(&sent.receipts) {
                    if receipt.reason.is_empty() {
                        stored.insert(*number);
                        let at = receipt.offset.map(|offset| (receipt.segment, offset));
                        let verdict = run.state().checks.stored(scene.now_ms(), *number, at);
                        judge(scene, verdict);
                    } else if !receipt.repeat && !receipt.resend {
                        scene.history.fail("error", format!("{number} is refused: {receipt:?}"));
                    }
                    is_open |= receipt.repeat && !stored.contains(number);
                }
                if owes_rule && stored.len() == jobs.len() {
                    owes_rule = false;
                    Box::pin(refuse_every_message(client)).await;
                } else if !is_open {
                    scene
                        .history
                        .note(format!("stored by layout {}: {stored:?}", self.layout_epoch));
                    self.layout_epoch = sent.layout_epoch;
                    return stored;
                }
            }
            client.pause_up_to(2_000).await;
        }
    }
}

/// None if that would be no smaller.
fn compress(list: &MessageList) -> Option<CompressedMessages> {
    let plain = prost::Message::encode_to_vec(list);
    Some(CompressedMessages {
        codec: Codec::Zstd.into(),
        uncompressed_size: plain.len() as u32,
        count: list.messages.len() as u32,
        payload: records::compress(Codec::Zstd, &plain)?,
    })
}

/// The jobs of a round that draws none.
fn laid_out(round: Round, workers: u64) -> Option<Vec<JobPlan>> {
    let job = |key: u64, effect: Effect| JobPlan { key, effect, ..JobPlan::default() };
    let only_if = |has: bool, effect: Effect| if has { effect } else { Effect::Usual };
    Some(match round {
        Round::Stutter => {
            (0..80).map(|n| job(n % 3, only_if(n % 5 == 4, Effect::FailsOnce))).collect()
        }
        Round::HotKey => {
            (0..64_u64).map(|n| job(n.saturating_sub(40), only_if(n == 0, Effect::Slow))).collect()
        }
        Round::Trickle => (0..=workers).map(|n| job(0, only_if(n == 0, Effect::Slow))).collect(),
        Round::Urgent => {
            let urgent = JobPlan { priority: 2, ..job(0, Effect::Long) };
            (0..32 * workers).flat_map(|n| [job(n, Effect::Long), urgent]).collect()
        }
        Round::Stall(effect) => (0..24).map(|n| job(n % 8, only_if(n == 3, effect))).collect(),
        Round::OneKill => (0..3 * workers).map(|n| job(n, Effect::Slow)).collect(),
        Round::NewRule => (0..8).map(|n| job(n, Effect::Usual)).collect(),
        _ => return None,
    })
}

/// A size limit stands in for a schema, which is checked at the same place.
async fn refuse_every_message(client: &mut Client) {
    let request = UpdateTopicRequest {
        name: full_name(INPUT),
        strict_publish: Some(true),
        ..Default::default()
    };
    insist!(client, AdminClient.update_topic(request.clone()));
    let mut link = Link::new(Client::new(&client.scene, client.slot));
    if link.set_config(INPUT, "max.message.bytes", "1").await.is_none() {
        client.scene.history.fail("error", "the topic's size limit was not set");
    }
}

fn message((number, plan): &(u64, JobPlan)) -> Message {
    Message {
        key: Some(format!("key-{}", plan.key).into()),
        value: Some(number.to_be_bytes().to_vec().into()),
        priority: Some(plan.priority),
        ttl_ms: plan.ttl_ms,
        ..Message::default()
    }
}
