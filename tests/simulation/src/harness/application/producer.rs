//! The application's producer. It repeats a call until the messages are stored, or the topic's quota or a length limit refuses them.

use std::sync::Arc;

use geminga_proto::v1::{Message, SendRequest, messages_client::MessagesClient};
use tonic::Code;

use super::{
    PRODUCER_SLOT, Scene, TOPIC,
    events::{AppEvent, region},
    plan::MessagePlan,
};
use crate::harness::coverage::Seen;

/// The pause before a call is repeated.
const RETRY_MS: u64 = 200;

/// Returns the time at which the last message is due.
pub(super) async fn run(scene: Arc<Scene>) -> u64 {
    let mut last_due_ms = 0;
    let has_filters = scene.plan.subscriptions.iter().any(|one| one.rules.without_region.is_some());
    for (at_ms, batch) in &scene.plan.sends {
        scene.turn(PRODUCER_SLOT, *at_ms).await;
        let now_ms = scene.now_ms();
        let due_ms =
            |message: &MessagePlan| (message.delay_ms > 0).then(|| now_ms + message.delay_ms);
        let message = |plan: &MessagePlan| Message {
            key: plan.key.map(|key| format!("key-{key}").into()),
            value: Some(plan.number.to_be_bytes().to_vec().into()),
            deliver_at_ms: due_ms(plan).map(|due_ms| scene.wall_start_ms + due_ms),
            headers: [("region".to_owned(), region(plan.number).to_string())]
                .into_iter()
                .filter(|_| has_filters)
                .collect(),
            priority: Some(plan.marks.priority),
            ttl_ms: plan.marks.ttl_ms,
            ..Message::default()
        };
        let request = SendRequest {
            topic: TOPIC.to_owned(),
            messages: batch.iter().map(message).collect(),
            producer_name: "shop".to_owned(),
            first_sequence: batch[0].number + 1,
            ..SendRequest::default()
        };
        for (plan, offset) in batch.iter().zip(send(&scene, request).await) {
            let (message, key, due_ms) = (plan.number, plan.key, due_ms(plan).unwrap_or(0));
            scene.record(AppEvent::Sent { message, offset, key, due_ms });
            scene.record(AppEvent::Marked { message, marks: plan.marks });
            last_due_ms = last_due_ms.max(due_ms);
        }
    }
    last_due_ms
}

/// The offsets of the messages; none if the quota refused them.
async fn send(scene: &Scene, request: SendRequest) -> Vec<u64> {
    loop {
        if let Some(services) = scene.services() {
            match MessagesClient::new(services).send(request.clone()).await {
                Ok(sent) => {
                    let receipts = sent.into_inner().receipts;
                    return receipts.iter().map(|sent| sent.offset.expect("stored")).collect();
                }
                Err(status) if status.code() == Code::ResourceExhausted => {
                    scene.history.saw(Seen::AppSendRefused);
                    scene.history.note(format!("a send is refused: {}", status.message()));
                    return Vec::new();
                }
                Err(status) => scene.history.note(format!("a send fails: {}", status.message())),
            }
        }
        scene.turn(PRODUCER_SLOT, scene.now_ms() + RETRY_MS).await;
    }
}
