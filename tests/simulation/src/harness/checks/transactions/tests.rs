//! Feeds the checks of transactions histories that break them.

use TxnEvent::*;

use super::*;
use crate::harness::transactions::events::OUTPUTS;

const OUTPUT: Topic = OUTPUTS[0];
const ALL_READERS: [Reader; 5] =
    [Reader::LastPeek, Reader::LastFetch, Reader::Ordered, Reader::Shared, Reader::Table];

/// The first invariant that these events break. Their numbers are their positions, so the first `Sending` is message 0.
fn broken(parts: &[&[TxnEvent]]) -> Option<&'static str> {
    let (mut checks, events) = (TransactionChecks::default(), parts.concat());
    let mut verdicts = events.iter().zip(0..).map(|(event, n)| checks.observe(n, event));
    verdicts.find_map(Result::err).map(|violation| violation.invariant)
}

fn sending(txn: Option<&str>, topic: Topic, key: u64) -> TxnEvent {
    Sending { txn: txn.map(str::to_owned), topic, key: Some(key) }
}

/// A message's offset is its number.
fn stored(message: Message) -> TxnEvent {
    Stored { message, offset: Some(message) }
}

fn read(reader: Reader, message: Message) -> TxnEvent {
    Read { reader, topic: OUTPUT, messages: vec![(message, message)], covers: 0..0 }
}

fn read_by_all(message: Message) -> [TxnEvent; 5] {
    ALL_READERS.map(|reader| read(reader, message))
}

fn committing(txn: &str) -> TxnEvent {
    Committing { txn: txn.to_owned() }
}

fn ended(txn: &str, is_committed: bool) -> TxnEvent {
    Ended { txn: txn.to_owned(), is_committed }
}

/// Transaction "a" has messages 0 and 1, and asks to commit.
fn two_messages() -> [TxnEvent; 5] {
    let send = |key| sending(Some("a"), OUTPUT, key);
    [send(0), send(1), stored(0), stored(1), committing("a")]
}

#[test]
fn a_torn_transaction_and_a_changed_outcome_break_i18() {
    let (begun, first, second) = (two_messages(), read_by_all(0), read_by_all(1));
    assert_eq!(broken(&[&begun, &first, &second, &[Drained]]), None);
    assert_eq!(broken(&[&begun, &[Drained]]), None, "its outcome is not known");
    assert_eq!(broken(&[&begun, &first, &[Drained]]), Some("I18"));
    assert_eq!(broken(&[&begun, &first[..1], &second[..1], &[Peeked]]), None);
    assert_eq!(broken(&[&begun, &first[..1], &[Peeked]]), Some("I18"));
    assert_eq!(broken(&[&begun, &[ended("a", true), Drained]]), Some("I18"));
    assert_eq!(broken(&[&begun, &[ended("a", true), ended("a", false)]]), Some("I18"));
    assert_eq!(broken(&[&begun[..4], &[ended("a", true)]]), Some("I18"));
    assert_eq!(broken(&[&begun, &[Begun { txn: "a".to_owned() }]]), Some("I18"));
    assert_eq!(broken(&[&begun, &[Stored { message: 0, offset: Some(7) }]]), Some("I18"));
    let skips = Read { reader: Reader::Peek, topic: OUTPUT, messages: vec![(1, 1)], covers: 0..2 };
    assert_eq!(broken(&[&begun, &first, &second, &[skips, Drained]]), Some("I18"));
}

#[test]
fn a_read_of_an_undecided_or_aborted_message_breaks_i21() {
    let (begun, peek) = (two_messages(), || read(Reader::Peek, 0));
    assert_eq!(broken(&[&begun, &[peek(), ended("a", true)]]), None);
    assert_eq!(broken(&[&begun[..4], &[peek()]]), Some("I21"));
    assert_eq!(broken(&[&begun, &[ended("a", false), peek()]]), Some("I21"));
    assert_eq!(broken(&[&begun, &[peek(), ended("a", false)]]), Some("I21"));
    let without_table = &read_by_all(1)[..4];
    assert_eq!(broken(&[&begun, &read_by_all(0), without_table, &[Drained]]), Some("I21"));
}

#[test]
fn a_falling_stable_offset_and_an_overdue_transaction_break_i22() {
    let stable = |asked, stable| Bounds { topic: OUTPUT, asked, stable: Some(stable), end: 9 };
    assert_eq!(broken(&[&[Asking, stable(0, 5), Asking, stable(2, 4)]]), Some("I22"));
    assert_eq!(broken(&[&[Asking, Asking, stable(1, 5), stable(0, 4)]]), None, "asked earlier");
    assert_eq!(broken(&[&[Overdue { open: Vec::new() }]]), None);
    assert_eq!(broken(&[&[Overdue { open: vec!["a".to_owned()] }]]), Some("I22"));
}

#[test]
fn an_input_that_is_committed_twice_or_out_of_order_breaks_i23() {
    let process = |txn: &str, message, is_committed| {
        let acked = Acked { txn: txn.to_owned(), group: Group::Native, message };
        [acked, committing(txn), ended(txn, is_committed)]
    };
    let judge = |order, steps: &[&[TxnEvent]]| {
        let inputs = [sending(None, INPUT, 0), sending(None, INPUT, 1)];
        let promised = [Promised { group: Group::Native, order }];
        broken(&[&inputs, &read_by_all(0), &read_by_all(1), &promised, &steps.concat(), &[Drained]])
    };
    let (first, second) = (process("a", 0, true), process("b", 1, true));
    assert_eq!(judge(Order::Total, &[&process("c", 0, false), &first, &second]), None);
    assert_eq!(judge(Order::Any, &[&first, &second, &process("c", 0, true)]), Some("I23"));
    assert_eq!(judge(Order::Total, &[&second, &first]), Some("I23"));
    assert_eq!(judge(Order::ByKey, &[&second, &first]), None);
    let again = [Offered { asked: 99, message: 0 }];
    assert_eq!(judge(Order::Any, &[&first, &again, &second]), Some("I23"));
    assert_eq!(judge(Order::Any, &[&first, &process("b", 1, false)]), Some("I18"), "never done");
}

#[test]
fn a_log_end_below_an_answered_commit_breaks_i24() {
    let end = |asked, end| Bounds { topic: OUTPUT, asked, stable: None, end };
    let begun = two_messages();
    assert_eq!(broken(&[&begun, &[ended("a", true), Asking, end(6, 2)]]), None);
    assert_eq!(broken(&[&begun, &[ended("a", true), Asking, end(6, 1)]]), Some("I24"));
    assert_eq!(broken(&[&begun, &[Asking, ended("a", true), end(5, 0)]]), None, "asked earlier");
}

#[test]
fn entries_that_grow_with_aborts_break_i19() {
    let rounds = |sizes: [usize; 3]| broken(&[&sizes.map(|bytes| LargestEntry { bytes })]);
    assert_eq!(rounds([1_000, 1_400, 1_100]), None);
    assert_eq!(rounds([1_000, 2_000, 3_000]), Some("I19"));
}
