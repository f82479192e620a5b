//! Translates requests and answers between the store's types and etcd's. Pure.
//!
//! Every key gets the cluster's prefix on the way in and loses it on the way out. Answers are checked: a wrong shape is an error,
//! not a panic.

use bytes::Bytes;

use super::api::{
    self, DeleteRangeRequest, PutRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp,
    TxnRequest, TxnResponse,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
};
use crate::{Compare, Key, KeyValue, LeaseId, Op, RangeRequest, Revision, Txn, TxnOutcome};

/// etcd's response does not match the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("etcd's answer does not fit the question")]
pub(super) struct Odd;

pub(super) fn full(prefix: &str, key: &Key) -> Bytes {
    [prefix.as_bytes(), &key.0].concat().into()
}

/// Takes the prefix off.
pub(super) fn stripped(prefix: &str, key: &Bytes) -> Result<Key, Odd> {
    if !key.starts_with(prefix.as_bytes()) {
        return Err(Odd);
    }
    Ok(Key(key.slice(prefix.len()..)))
}

/// The first key after all that start with `prefix`.
pub(super) fn end_of(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::from_static(&[0]) // etcd's word for "to the very end"
}

pub(super) fn key_value(prefix: &str, found: api::KeyValue) -> Result<KeyValue, Odd> {
    Ok(KeyValue {
        key: stripped(prefix, &found.key)?,
        value: found.value,
        create_revision: Revision(found.create_revision),
        mod_revision: Revision(found.mod_revision),
        lease: (found.lease != 0).then_some(LeaseId(found.lease)),
    })
}

/// A condition (MD1) as etcd's comparison. A key that does not exist has revision 0 in etcd; no condition on a revision may ever
/// hold for it.
fn compare(prefix: &str, compare: &Compare) -> api::Compare {
    use TargetUnion::{CreateRevision as Created, ModRevision as Modified, Value};
    let (result, than) = match compare {
        Compare::Absent(_) => (CompareResult::Equal, Created(0)),
        Compare::Present(_) => (CompareResult::Greater, Created(0)),
        Compare::ModRevision(_, at) | Compare::CreateRevision(_, at) if at.0 <= 0 => {
            (CompareResult::Less, Created(0)) // never holds
        }
        Compare::ModRevision(_, at) => (CompareResult::Equal, Modified(at.0)),
        Compare::CreateRevision(_, at) => (CompareResult::Equal, Created(at.0)),
        Compare::ValueAbove(_, bytes) => (CompareResult::Greater, Value(bytes.clone())),
    };
    let target = match than {
        Created(_) => CompareTarget::Create,
        Modified(_) => CompareTarget::Mod,
        Value(_) => CompareTarget::Value,
    };
    api::Compare {
        key: full(prefix, compare.key()),
        result: result.into(),
        target: target.into(),
        target_union: Some(than),
    }
}

fn op(prefix: &str, op: &Op) -> RequestOp {
    let key = full(prefix, op.key());
    let request = match op {
        Op::Put { value, lease, .. } => Request::RequestPut(PutRequest {
            key,
            value: value.clone(),
            lease: lease.map_or(0, |lease| lease.0),
        }),
        Op::Delete(_) => Request::RequestDeleteRange(DeleteRangeRequest { key }),
    };
    RequestOp { request: Some(request) }
}

fn read(prefix: &str, key: &Key) -> RequestOp {
    RequestOp { request: Some(Request::RequestRange(get(prefix, key))) }
}

/// A linearizable read of one key.
pub(super) fn get(prefix: &str, key: &Key) -> api::RangeRequest {
    api::RangeRequest { key: full(prefix, key), ..Default::default() }
}

/// A transaction that, when a condition fails, reads every compared key at the revision of the comparison.
pub(super) fn txn(prefix: &str, txn: &Txn) -> TxnRequest {
    TxnRequest {
        compare: txn.compares.iter().map(|one| compare(prefix, one)).collect(),
        success: txn.changes.iter().map(|change| op(prefix, change)).collect(),
        failure: txn.compares.iter().map(|one| read(prefix, one.key())).collect(),
    }
}

/// The same conditions, without the changes. Whether they hold or not, one key is read: a transaction that reads nothing is
/// answered by a member from what it has, which may be older than the change that is looked for.
pub(super) fn conditions(prefix: &str, txn: &Txn) -> TxnRequest {
    let read: Vec<_> = txn.compares.iter().take(1).map(|one| read(prefix, one.key())).collect();
    TxnRequest {
        compare: txn.compares.iter().map(|one| compare(prefix, one)).collect(),
        success: read.clone(),
        failure: read,
    }
}

/// Reads of several keys at one revision.
pub(super) fn gets(prefix: &str, keys: &[Key]) -> TxnRequest {
    reads(keys.iter().map(|key| get(prefix, key)).collect())
}

/// Several reads at one revision.
pub(super) fn reads(reads: Vec<api::RangeRequest>) -> TxnRequest {
    let op = |read| RequestOp { request: Some(Request::RequestRange(read)) };
    TxnRequest { success: reads.into_iter().map(op).collect(), ..Default::default() }
}

/// The answer to one of [`reads`], as if it had been asked alone.
pub(super) fn answer_at(answer: &TxnResponse, place: usize) -> Result<RangeResponse, Odd> {
    match answer.responses.get(place).and_then(|one| one.response.clone()) {
        Some(Response::ResponseRange(range)) => {
            Ok(RangeResponse { header: answer.header, ..range })
        }
        None => Err(Odd),
    }
}

pub(super) fn outcome(
    prefix: &str,
    txn: &Txn,
    header: &ResponseHeader,
    answer: TxnResponse,
) -> Result<TxnOutcome, Odd> {
    let revision = Revision(header.revision);
    if answer.succeeded {
        return Ok(TxnOutcome::Done(revision));
    }
    let found = found(prefix, answer.responses, txn.compares.len())?;
    Ok(TxnOutcome::Conflict { revision, found })
}

/// The results of a transaction's reads, in order.
pub(super) fn found(
    prefix: &str,
    answers: Vec<ResponseOp>,
    count: usize,
) -> Result<Vec<Option<KeyValue>>, Odd> {
    if answers.len() != count {
        return Err(Odd);
    }
    let one = |answer: ResponseOp| match answer.response {
        Some(Response::ResponseRange(range)) => first(prefix, range),
        None => Err(Odd),
    };
    answers.into_iter().map(one).collect()
}

pub(super) fn first(prefix: &str, answer: RangeResponse) -> Result<Option<KeyValue>, Odd> {
    answer.kvs.into_iter().next().map(|found| key_value(prefix, found)).transpose()
}

/// A page.
pub(super) fn range(prefix: &str, request: &RangeRequest, limit: usize) -> api::RangeRequest {
    let start = full(prefix, &request.prefix);
    let end = end_of(&start);
    let after = request.after.as_ref().map(|after| {
        let mut next = full(prefix, after).to_vec();
        next.push(0);
        Bytes::from(next)
    });
    api::RangeRequest {
        key: after.map_or(start.clone(), |after| after.max(start)),
        range_end: end,
        limit: i64::try_from(limit).unwrap_or(i64::MAX),
        revision: request.at.map_or(0, |at| at.0),
        ..Default::default()
    }
}

/// Whether the transaction breaks one of its own conditions when it is carried out: then a look at them tells whether it was.
/// [`crate::commit`] asks this of every transaction.
pub(super) fn breaks_itself(txn: &Txn) -> bool {
    txn.compares.iter().any(|compare| {
        txn.changes.iter().filter(|change| change.key() == compare.key()).any(|change| {
            match (compare, change) {
                (Compare::Absent(_), Op::Put { .. }) | (Compare::ModRevision(..), _) => true,
                (Compare::Present(_) | Compare::CreateRevision(..), Op::Delete(_)) => true,
                (Compare::Absent(_), Op::Delete(_)) => false,
                (Compare::Present(_) | Compare::CreateRevision(..), Op::Put { .. }) => false,
                (Compare::ValueAbove(..), change) => matches!(change, Op::Delete(_)),
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Key {
        Key(Bytes::copy_from_slice(name.as_bytes()))
    }

    #[test]
    fn the_end_of_a_prefix_is_the_first_key_beyond_it() {
        assert_eq!(end_of(b"/a/"), &b"/a0"[..]);
        assert_eq!(end_of(b"a\xff\xff"), &b"b"[..]);
        assert_eq!(end_of(b"\xff"), &[0][..]);
    }

    #[test]
    fn a_key_of_another_prefix_is_never_taken_for_ours() {
        let ours = full("/geminga/a/", &key("cluster"));
        assert_eq!(stripped("/geminga/a/", &ours), Ok(key("cluster")));
        assert_eq!(stripped("/geminga/b/", &ours), Err(Odd));
    }

    #[test]
    fn a_page_starts_after_the_last_key_but_never_before_its_prefix() {
        let mut request = RangeRequest { prefix: key("p/"), after: None, limit: 0, at: None };
        assert_eq!(range("/g/", &request, 1).key, &b"/g/p/"[..]);
        request.after = Some(key("p/a"));
        assert_eq!(range("/g/", &request, 1).key, &b"/g/p/a\0"[..]);
        request.after = Some(key("a"));
        assert_eq!(range("/g/", &request, 1).key, &b"/g/p/"[..]);
    }

    #[test]
    fn answers_of_a_wrong_shape_are_errors() {
        let header = ResponseHeader { revision: 5, ..Default::default() };
        let txn = Txn::new().when(Compare::Absent(key("a")));
        let none = TxnResponse::default();
        assert_eq!(outcome("/g/", &txn, &header, none), Err(Odd));
        let empty =
            TxnResponse { responses: vec![ResponseOp { response: None }], ..Default::default() };
        assert_eq!(outcome("/g/", &txn, &header, empty), Err(Odd));
        let done = TxnResponse { succeeded: true, ..Default::default() };
        assert_eq!(outcome("/g/", &txn, &header, done), Ok(TxnOutcome::Done(Revision(5))));
    }

    #[test]
    fn whether_conditions_hold_is_never_answered_from_what_one_member_has() {
        let txn = Txn::new().when(Compare::Absent(key("a"))).then(Op::put(key("a"), "x"));
        let looked = conditions("/g/", &txn);
        // etcd asks its leader for the revision if, and only if, something is read either way.
        assert_eq!(looked.success, [read("/g/", &key("a"))]);
        assert_eq!(looked.failure, looked.success);
    }

    #[test]
    fn a_transaction_breaks_itself_when_its_effect_undoes_one_of_its_conditions() {
        let a = || key("a");
        let put = || Op::put(a(), "x");
        let cases = [
            (Compare::Absent(a()), put(), true),
            (Compare::Absent(a()), Op::Delete(a()), false),
            (Compare::Present(a()), put(), false),
            (Compare::Present(a()), Op::Delete(a()), true),
            (Compare::ModRevision(a(), Revision(3)), put(), true),
            (Compare::CreateRevision(a(), Revision(3)), put(), false),
            (Compare::ModRevision(key("b"), Revision(3)), put(), false),
        ];
        for (compare, change, breaks) in cases {
            let txn = Txn::new().when(compare).then(change);
            assert_eq!(breaks_itself(&txn), breaks, "{txn:?}");
        }
        assert!(!breaks_itself(&Txn::new().then(put())));
    }
}
