//! Each check gets a bad history, and a good one that differs in little.

use super::{
    Fact::*,
    Side::{East, West},
    Topic::{DeadLetters, Input, Output},
    *,
};

/// The facts are numbered from 0.
fn after(facts: &[Fact]) -> MirrorChecks {
    let mut checks = MirrorChecks::default();
    facts.iter().for_each(|fact| checks.observe(fact.clone()).expect("good so far"));
    checks
}

fn code(verdict: Verdict) -> &'static str {
    verdict.err().map_or("fine", |violation| violation.invariant)
}

/// The verdict on the last fact.
fn last(facts: &[Fact]) -> &'static str {
    let (last, before) = facts.split_last().expect("a fact");
    code(after(before).observe(last.clone()))
}

/// At the offsets 0, 1 and so on.
fn logs(messages: &[(Topic, Message)]) -> Logs {
    messages.iter().zip(0..).map(|(it, offset)| ((it.0, 0, offset), it.1)).collect()
}

fn read(facts: &[Fact], messages: &[(Topic, Message)]) -> &'static str {
    code(after(facts).check_logs(West, &logs(messages), Moment::MAX))
}

fn drained(facts: &[Fact], messages: &[(Topic, Message)]) -> &'static str {
    code(after(facts).check_drained(&logs(messages)))
}

const PLAIN: Fact = Sending(Kind::Plain);

fn receipt(side: Side, message: Message, offset: u64) -> Fact {
    Receipt { side, asked: 100, message, at: Some((0, offset)) }
}

/// Of message 0, to a worker.
fn delivery(asked: Moment, attempt: u32) -> Fact {
    let (side, group) = (West, Group::Workers);
    Fact::Delivered(Offer { side, asked, group, message: 0, at: (0, 0), attempt, now_ms: 10 })
}

fn role(side: Side, is_writable: bool, terms: usize) -> Fact {
    Role { side, is_writable, terms }
}

fn tail(side: Side, messages: &[(Topic, Message)]) -> Fact {
    FailedBack { side, tail: messages.to_vec() }
}

#[test]
fn an_offset_with_two_messages_is_found() {
    assert_eq!(last(&[PLAIN, PLAIN, receipt(East, 0, 0), receipt(West, 1, 1)]), "fine");
    assert_eq!(last(&[PLAIN, PLAIN, receipt(East, 0, 0), receipt(West, 1, 0)]), "I28");
    assert_eq!(read(&[PLAIN, PLAIN, receipt(East, 0, 0)], &[(Input, 1)]), "I28");
    assert_eq!(read(&[], &[(Input, 0)]), "I28");
}

#[test]
fn a_second_writer_is_found_unless_it_was_forced() {
    assert_eq!(last(&[role(East, true, 0), role(West, true, 1)]), "fine");
    assert_eq!(last(&[role(East, true, 0), role(West, true, 0)]), "I29");
    let paired = |fact| last(&[PLAIN, role(East, true, 0), role(West, false, 0), fact]);
    assert_eq!(paired(receipt(East, 0, 0)), "fine");
    assert_eq!(paired(receipt(West, 0, 0)), "I29");
    assert_eq!(paired(delivery(1, 1)), "fine");
    assert_eq!(paired(delivery(3, 1)), "I29");
    assert_eq!(
        last(&[PLAIN, role(East, false, 0), role(West, true, 0), receipt(East, 0, 0)]),
        "I29"
    );
}

#[test]
fn a_receipt_is_in_the_log_or_once_in_the_tail_of_its_cluster() {
    let one = [(Input, 0)];
    assert_eq!(read(&[PLAIN, receipt(East, 0, 0)], &one), "fine");
    assert_eq!(read(&[PLAIN, receipt(East, 0, 0)], &[]), "I30");
    assert_eq!(read(&[PLAIN, receipt(East, 0, 0), tail(East, &one)], &[]), "fine");
    assert_eq!(read(&[PLAIN, receipt(West, 0, 0), tail(East, &one)], &[]), "I30");
    assert_eq!(last(&[PLAIN, tail(East, &[(Input, 0); 2])]), "I30");
    let checks = after(&[PLAIN, tail(East, &one)]);
    for (copies, verdict) in [(0, "I30"), (1, "fine"), (2, "I30")] {
        let republished = logs(&one.repeat(copies));
        assert_eq!(code(checks.check_republished(East, &logs(&[]), &republished)), verdict);
    }
}

#[test]
fn an_input_without_its_output_its_dead_letter_or_a_delivery_is_found() {
    let output = Sending(Kind::Output { txn: 9, of: 0 });
    let facts =
        [Sending(Kind::Poison), output.clone(), Committing { txn: 9 }, tail(East, &[(Output, 1)])];
    assert_eq!(drained(&facts, &[(Input, 0), (Output, 1), (DeadLetters, 0)]), "fine");
    assert_eq!(drained(&facts, &[(Input, 0), (DeadLetters, 0)]), "I31");
    assert_eq!(drained(&facts, &[(Input, 0), (Output, 1)]), "I31");
    let facts = [PLAIN, output, delivery(0, 1)];
    assert_eq!(drained(&facts, &[(Input, 0), (Output, 1)]), "fine");
    assert_eq!(drained(&facts[..2], &[(Input, 0), (Output, 1)]), "I12");
}

#[test]
fn a_missing_schema_and_an_id_with_two_schemas_are_found() {
    let registered = |guid: &str| Registered { id: 1, guid: guid.to_owned() };
    for (guid, verdict) in [(Some("a"), "fine"), (Some("b"), "I32"), (None, "I32")] {
        let answer = Schema { side: West, id: 1, guid: guid.map(str::to_owned) };
        assert_eq!(last(&[registered("a"), answer]), verdict);
    }
    assert_eq!(last(&[registered("a"), registered("b")]), "I32");
}

#[test]
fn a_child_before_its_parent_is_found() {
    assert_eq!(last(&[Child { side: West, cut: 5, parent_end: 5 }]), "fine");
    assert_eq!(last(&[Child { side: West, cut: 5, parent_end: 4 }]), "I33");
}

#[test]
fn disorder_and_duplicates_are_found_also_after_a_forced_promotion() {
    let facts = [Sending(Kind::Named), Sending(Kind::Named), Forcing];
    assert_eq!(read(&facts, &[(Input, 0), (Input, 1)]), "fine");
    assert_eq!(read(&facts, &[(Input, 1), (Input, 0)]), "I11");
    assert_eq!(read(&facts, &[(Input, 0); 2]), "I13");
    assert_eq!(read(&facts, &[(DeadLetters, 0); 2]), "fine");
    assert_eq!(read(&facts[..2], &[(DeadLetters, 0); 2]), "I13");
}

#[test]
fn a_forgotten_ack_attempt_or_delay_is_found() {
    const ACK: Fact = Acked { group: Group::Workers, message: 0 };
    assert_eq!(last(&[PLAIN, ACK, delivery(1, 1)]), "fine");
    assert_eq!(last(&[PLAIN, ACK, delivery(2, 1)]), "I14");
    assert_eq!(last(&[PLAIN, ACK, Forcing, delivery(3, 1)]), "fine");
    assert_eq!(last(&[PLAIN, Failed { message: 0, attempt: 1 }, delivery(2, 2)]), "fine");
    assert_eq!(last(&[PLAIN, Failed { message: 0, attempt: 1 }, delivery(2, 1)]), "I14");
    assert_eq!(last(&[Sending(Kind::Delayed { due_ms: 10 }), delivery(1, 1)]), "fine");
    assert_eq!(last(&[Sending(Kind::Delayed { due_ms: 11 }), delivery(1, 1)]), "I14");
}

#[test]
fn a_torn_aborted_or_repeated_transaction_is_found() {
    const OUTPUT: Fact = Sending(Kind::Output { txn: 9, of: 8 });
    let facts = [OUTPUT, OUTPUT, Committing { txn: 9 }, Ended { txn: 9, is_committed: false }];
    assert_eq!(read(&facts[..3], &[(Output, 0)]), "fine");
    assert_eq!(read(&facts[..2], &[(Output, 0)]), "I21");
    assert_eq!(read(&facts, &[(Output, 0)]), "I21");
    assert_eq!(read(&facts[..3], &[(Output, 0), (Output, 1)]), "I23");
    assert_eq!(drained(&facts[..3], &[]), "fine");
    assert_eq!(drained(&facts[..3], &[(Output, 0)]), "I18");
}

#[test]
fn a_half_message_that_is_lost_or_published_without_a_commit_is_found() {
    let prepared = Prepared { side: East, asked: 1, message: 0 };
    let facts = [Sending(Kind::Half { commits: true }), prepared, tail(East, &[(Input, 0)])];
    assert_eq!(drained(&facts, &[]), "fine");
    assert_eq!(drained(&facts[..2], &[]), "I27");
    assert_eq!(read(&[Sending(Kind::Half { commits: false })], &[(Input, 0)]), "I27");
}
