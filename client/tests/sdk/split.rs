//! Features of this SDK alone, across a split. The shared SDK suite covers producers and readers.

use std::collections::BTreeMap;

use geminga_client::{Message, Reason};
use geminga_proto::v1::{Delivery, PeekResponse};
use geminga_scripted::{Answer, Asked, Server, key_in, refusal, soon, split_layout};

use crate::table::keyed;

#[tokio::test]
async fn numbers_stay_with_the_parent_without_an_epoch_and_under_their_name() {
    let server = Server::start().await;
    let client = server.client().await;
    let record = || Message::new("v").with_key(key_in(1, 2)).into();
    let load = soon(client.producer("t").name("load").build()).await.expect("it opened");
    let _first = load.send_numbered(record(), 5).await.expect("taken");
    let watch = server.watch().await;
    watch.send(Ok(split_layout(&[(0, 0)]))).await.expect("it watches");
    let mut call = server.publish().await;
    while call.open.layout_epoch == 1 {
        call.end(refusal(Reason::LayoutChanged, None)).await;
        call = server.publish().await;
    }
    assert_eq!((&*call.open.producer_name, call.open.segment), ("load", 0));
    call.opened(0, 1_000, 1 << 30).await;
    let _second = load.send_numbered(record(), 6).await.expect("taken");
    for number in [5, 6] {
        let batch = call.batch().await;
        assert_eq!((batch.lo_sequence, batch.layout_epoch), (number, 0));
    }

    let split = Server::showing(split_layout(&[(0, 0)])).await;
    let client = split.client().await;
    let again = soon(client.producer("t").name("load").build()).await.expect("it opened");
    let _first = again.send_numbered(record(), 5).await.expect("taken");
    let call = split.publish().await;
    assert_eq!((&*call.open.producer_name, call.open.segment), ("load", 0));
}

#[tokio::test]
async fn a_conditional_append_fails_if_a_split_moves_its_key() {
    let server = Server::start().await;
    let client = server.client().await;
    let producer = soon(client.producer("t").build()).await.expect("it opened");
    let message = Message::new("v").with_key(key_in(1, 2));
    let pending = producer.send_expecting(message, 0).await.expect("taken");
    let mut parent = server.publish_from(0).await;
    let batch = parent.batch().await;
    let watch = server.watch().await;
    watch.send(Ok(split_layout(&[(0, 1)]))).await.expect("it watches");
    let refuse = async {
        parent.refuse(&batch, Reason::LayoutChanged, 0).await;
        loop {
            let again = parent.batch().await;
            parent.refuse(&again, Reason::LayoutChanged, 0).await;
        }
    };
    let error = tokio::select! {
        biased;
        answer = soon(pending) => answer.expect_err("it is not stored"),
        () = refuse => unreachable!("it refuses for ever"),
    };
    assert_eq!(error.reason(), Some(Reason::LayoutChanged));
}

#[tokio::test]
async fn the_refusal_of_an_old_layout_is_forgotten_once_its_messages_have_moved() {
    let server = Server::start().await;
    let client = server.client().await;
    let producer = soon(client.producer("t").build()).await.expect("it opened");
    let pending = producer.send(Message::new("v").with_key(key_in(1, 2))).await.expect("taken");
    let mut parent = server.publish_from(0).await;
    let batch = parent.batch().await;
    parent.refuse(&batch, Reason::LayoutChanged, 0).await;
    let again = parent.batch().await;
    assert!(producer.retry_reason().is_some_and(|text| text.contains("LAYOUT_CHANGED")));
    let watch = server.watch().await;
    watch.send(Ok(split_layout(&[(0, 0)]))).await.expect("it watches");
    let refuse = async {
        parent.refuse(&again, Reason::LayoutChanged, 0).await;
        loop {
            let again = parent.batch().await;
            parent.refuse(&again, Reason::LayoutChanged, 0).await;
        }
    };
    let mut child = tokio::select! {
        biased;
        child = server.publish_from(0) => child,
        () = refuse => unreachable!("it refuses for ever"),
    };
    let moved = child.batch().await;
    child.receipt(&moved, 0).await;
    assert_eq!(soon(pending).await.expect("stored").segment, 1);
    assert_eq!(producer.retry_reason(), None);
}

#[tokio::test]
async fn a_table_prefers_the_child_whatever_the_clocks_say_and_a_deleted_key_stays_deleted() {
    let server = Server::showing(split_layout(&[(0, 2)])).await;
    let client = server.client().await;
    let script = async {
        let mut calls = BTreeMap::new();
        for _ in 0..2 {
            let mut call = server.consume_from(0).await;
            call.credit().await;
            calls.insert(call.open.segment, call);
        }
        for next_offset in [3, 3] {
            let (Asked::Peek(_), answer) = server.call().await else { panic!("a peek") };
            let _ =
                answer.send(Ok(Answer::Peek(PeekResponse { next_offset, ..Default::default() })));
        }
        let at = |publish_time_ms, delivery| Delivery { publish_time_ms, ..delivery };
        calls[&1].deliver(at(50, keyed(0, &[("kept", "new"), ("gone", ""), ("late", "")]))).await;
        calls[&0].deliver(at(90, keyed(0, &[("kept", "old"), ("gone", "old")]))).await;
        // Behind the cut, from a producer that sends no epoch.
        calls[&0].deliver(at(40, keyed(2, &[("late", "old")]))).await;
        calls
    };
    let (table, _calls) = tokio::join!(soon(client.table("t").build()), script);
    let table = table.expect("everything came");
    let entries: Vec<_> = table.iter().map(|(key, stored)| (&key[..], &stored.value[..])).collect();
    assert_eq!(entries, [("kept".as_bytes(), "new".as_bytes())]);
}
