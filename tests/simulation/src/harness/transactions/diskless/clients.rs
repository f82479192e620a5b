//! The clients of a topic that is diskless at times.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use geminga_proto::{
    admin::v1::{SetPoliciesRequest, admin_client::AdminClient},
    reason::Reason,
    v1::{
        Message, PeekRequest, Policies, SendRequest, messages_client::MessagesClient,
        subscriber_client::SubscriberClient,
    },
};

use super::{
    super::{
        NAMESPACE,
        client::{Client, ask},
        events::INPUT,
        full_name, judge,
        operator::insist,
        readers::peek_request,
    },
    Run, SEGMENTS,
};
use crate::harness::{application::stream, checks::diskless::Position, coverage::Seen};

/// A key has this many random words, so that its batch is large enough to be staged.
const KEY_WORDS: usize = 50;

pub(super) async fn set_policy(client: &mut Client, is_diskless: bool) {
    let (diskless, retention_ms) = (Some(is_diskless.into()), Some(24 * 3_600_000));
    let policies = Some(Policies { diskless, retention_ms, ..Policies::default() });
    let request = SetPoliciesRequest { scope: NAMESPACE.to_owned(), policies, unset: Vec::new() };
    insist!(client, AdminClient.set_policies(request.clone()));
}

/// Runs until it is dropped.
pub(super) async fn flip_policy(mut client: Client) {
    loop {
        client.pause(5_000 + client.random.below(40_000)).await;
        client.scene.history.saw(Seen::DisklessTurnedOff);
        set_policy(&mut client, false).await;
        client.pause_up_to(8_000).await;
        set_policy(&mut client, true).await;
    }
}

/// Runs until it is dropped.
pub(super) async fn produce(mut client: Client, run: Arc<Run>) {
    loop {
        client.pause_up_to(1_000).await;
        send(&mut client, &run).await;
    }
}

/// Sends enough to roll small ledgers.
pub(super) async fn send_several(client: &mut Client, run: &Run) {
    for _ in 0..40 {
        send(client, run).await;
    }
}

/// Sends one message, once.
pub(super) async fn send(client: &mut Client, run: &Run) {
    let number = run.last_message.fetch_add(1, Ordering::Relaxed);
    let key: Vec<u8> = (0..KEY_WORDS).flat_map(|_| client.random.u64().to_be_bytes()).collect();
    let (key, value) = (Some(key.into()), Some(number.to_be_bytes().to_vec().into()));
    let messages = vec![Message { key, value, ..Message::default() }];
    let request = SendRequest { topic: full_name(INPUT), messages, ..SendRequest::default() };
    let Ok(sent) = ask!(client, MessagesClient.send(request)).await else { return };
    for receipt in sent.receipts.iter().filter(|receipt| receipt.reason.is_empty()) {
        let at = (receipt.segment, receipt.offset.expect("only a duplicate lacks its offset"));
        client.scene.history.note(format!("message {number} is stored at {at:?}"));
        let verdict = run.checks().acknowledged(at, number);
        judge(&client.scene, verdict);
    }
}

/// Peeks at random offsets. A read may fail, but never for damage. Runs until it is dropped.
pub(super) async fn browse(mut client: Client) {
    let mut ends = [0; SEGMENTS as usize];
    loop {
        client.pause_up_to(1_000).await;
        let segment = client.random.below(SEGMENTS.into()) as u32;
        let end = &mut ends[segment as usize];
        let from = *end - client.random.below(60).min(*end);
        let request = PeekRequest { segment, ..peek_request(INPUT, from, 10) };
        match ask!(client, SubscriberClient.peek(request)).await {
            Ok(peeked) => *end = peeked.next_offset,
            Err(Reason::ReadDamaged) => {
                client.scene.history.fail("resolves", format!("{segment}:{from} is damaged"));
            }
            Err(_) => {}
        }
    }
}

pub(super) async fn read_topic(client: &mut Client) -> BTreeMap<Position, u64> {
    let mut found = BTreeMap::new();
    for segment in 0..SEGMENTS {
        let (mut next, mut end) = (0, 1);
        while next < end {
            let request = PeekRequest { segment, ..peek_request(INPUT, next, 1_000) };
            let peeked = insist!(client, SubscriberClient.peek(request.clone()));
            let messages = peeked.deliveries.iter().flat_map(stream::messages);
            found.extend(messages.map(|(offset, message)| ((segment, offset), message)));
            (next, end) = (peeked.resume_offset(), peeked.next_offset);
        }
    }
    found
}
