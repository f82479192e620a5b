//! A released program beside the workers: it has a `Consume` stream on each segment, little credit, and a handler that never fails.

use std::{collections::BTreeMap, sync::Arc};

use geminga_proto::v1::{
    Accept, Credit, OpenConsume, Ping, Route, Settle, consume_frame::Frame, consume_reply::Reply,
    settle::Verb,
};

use super::{Client, INPUT, Run, SUBSCRIPTION, full_name, judge};
use crate::harness::{
    application::stream::{self, Stream},
    checks::workers::Delivered,
};

/// The last level without `Work`.
const FEATURE_LEVEL: u32 = 16;
const PREFETCH: u64 = 2;
const TURN_MS: u64 = 300;
const SILENT_MS: u64 = 3_000;

struct Line {
    stream: Stream,
    received: u64,
    heard_ms: u64,
}

/// Runs until it is dropped.
pub(super) async fn run(mut client: Client, run: Arc<Run>) {
    let mut lines: BTreeMap<u32, Line> = BTreeMap::new();
    run.state().checks.set_idle(0, client.slot, false);
    loop {
        client.pause(TURN_MS).await;
        lines.retain(|segment, line| line.work(&client, &run, *segment).is_some());
        let segments = run.state().segments;
        let Some(segment) = (0..segments).find(|segment| !lines.contains_key(segment)) else {
            continue;
        };
        client.change_broker();
        let open = OpenConsume {
            topic: full_name(INPUT),
            segment,
            subscription: SUBSCRIPTION.to_owned(),
            consumer_name: "consumer".to_owned(),
            route: Route::Relay.into(),
            resumes: true,
            feature_level: FEATURE_LEVEL,
            ..OpenConsume::default()
        };
        if let Ok(stream) = Stream::open(client.channel(), open).await {
            stream.send(Frame::Credit(Credit { messages: PREFETCH, bytes: 1 << 40 }));
            lines.insert(segment, Line { stream, received: 0, heard_ms: client.scene.now_ms() });
        }
    }
}

impl Line {
    /// Handles and accepts the deliveries that have arrived. None: the stream has ended.
    fn work(&mut self, client: &Client, run: &Run, segment: u32) -> Option<()> {
        let now_ms = client.scene.now_ms();
        while let Some(reply) = self.stream.take() {
            self.heard_ms = now_ms;
            let delivery = match reply.ok()? {
                Reply::Delivery(delivery) => delivery,
                Reply::GoAway(_) => return None,
                _ => continue,
            };
            for (offset, message) in stream::messages(&delivery) {
                let one = Delivered { message, at: (segment, offset), attempt: delivery.attempt };
                client.scene.history.note(format!("the consumer handles {one:?}"));
                let verdict = run.state().checks.consumed(now_ms, one);
                judge(&client.scene, verdict);
                self.received += 1;
            }
            let accept = Accept { ranges: delivery.deliver, handle: delivery.handle };
            self.stream.send(Frame::Settle(Settle {
                verb: Some(Verb::Accept(accept)),
                ..Settle::default()
            }));
            self.stream
                .send(Frame::Credit(Credit { messages: self.received + PREFETCH, bytes: 1 << 40 }));
        }
        if now_ms > self.heard_ms + SILENT_MS / 2 {
            self.stream.send(Frame::Ping(Ping::default()));
        }
        (now_ms < self.heard_ms + SILENT_MS).then_some(())
    }
}
