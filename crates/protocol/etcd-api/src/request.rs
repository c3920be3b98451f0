//! Checks requests, and translates them into transactions of the state.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::{
    Key, KeyRange, Kind, Revision,
    internal::etcd::{Compare, Op, Operand, Relation, Selection, SortField, Txn},
};

use crate::{
    Error,
    etcdserverpb::{
        self as pb,
        compare::{CompareResult, CompareTarget, TargetUnion},
        range_request::{SortOrder, SortTarget},
        request_op::Request,
    },
};

/// The default size limit of a write request, as in etcd. It replaces the store's limits on keys
/// and values.
pub const WRITE_BYTES_DEFAULT: usize = 3 << 19;
/// Maximum nesting depth of transactions.
const DEPTH_MAX: usize = 16;

/// Returns the key range `key..end`. An empty `end` means a single key, and a zero byte means no
/// upper bound.
#[must_use]
pub fn keys(key: Bytes, end: Bytes) -> KeyRange {
    match &end[..] {
        [] => KeyRange::Single(Key::entry(key)),
        [0] => KeyRange::Bounds { kind: Kind::Entry, start: key, end: Bytes::new() },
        _ => KeyRange::Bounds { kind: Kind::Entry, start: key, end },
    }
}

/// Validates and translates a transaction. Its comparisons and each branch are limited to
/// `operations_max` items, including nested ones.
///
/// # Errors
/// Fails if any branch is invalid, even one that would not run.
pub fn txn(request: pb::TxnRequest, operations_max: usize) -> Result<Txn, Error> {
    let txn = nested(request, 0)?;
    if txn.all_compares().count().max(size(&txn)) > operations_max {
        return Err(Error::TooManyOperations);
    }
    writes_of(&txn)?;
    Ok(txn)
}

/// Translates a single operation into a transaction.
///
/// # Errors
/// Fails if the request is invalid.
pub fn single(request: Request) -> Result<Txn, Error> {
    Ok(Txn::new(Vec::new(), vec![operation(request, 0)?], Vec::new()))
}

/// Returns whether the transaction has operations, and all are serializable (not linearizable)
/// reads.
#[must_use]
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    let mut all = request.success.iter().chain(&request.failure).peekable();
    all.peek().is_some()
        && all.all(|it| matches!(&it.request, Some(Request::RequestRange(it)) if it.serializable))
}

fn nested(request: pb::TxnRequest, depth: usize) -> Result<Txn, Error> {
    if depth > DEPTH_MAX {
        return Err(Error::TooManyOperations);
    }
    let branch = |all: Vec<pb::RequestOp>| -> Result<Vec<_>, Error> {
        all.into_iter().map(|it| operation(it.request.ok_or(Error::KeyNotFound)?, depth)).collect()
    };
    let compares = request.compare.into_iter().map(compare).collect::<Result<_, _>>()?;
    Ok(Txn::new(compares, branch(request.success)?, branch(request.failure)?))
}

/// Returns the maximum number of operations on any execution path.
fn size(txn: &Txn) -> usize {
    let of = |op: &Op| if let Op::Txn(nested) = op { 1 + size(nested) } else { 1 };
    txn.success.iter().map(of).sum::<usize>().max(txn.failure.iter().map(of).sum())
}

fn required(key: Bytes) -> Result<Bytes, Error> {
    if key.is_empty() { Err(Error::EmptyKey) } else { Ok(key) }
}

fn operation(request: Request, depth: usize) -> Result<Op, Error> {
    Ok(match request {
        Request::RequestRange(it) => {
            let keys = keys(required(it.key.clone())?, it.range_end.clone());
            Op::Range(keys, selection(&it)?)
        }
        Request::RequestPut(it) => {
            let key = required(it.key)?;
            if it.ignore_value && !it.value.is_empty() {
                return Err(Error::ValueProvided);
            } else if it.ignore_lease && it.lease != 0 {
                return Err(Error::LeaseProvided);
            }
            let (value, lease) = (Some(it.value), Some(it.lease));
            let (value, lease) =
                (value.filter(|_| !it.ignore_value), lease.filter(|_| !it.ignore_lease));
            Op::Put { key, value, lease, return_previous: it.prev_kv }
        }
        Request::RequestDeleteRange(it) => {
            Op::Delete { keys: keys(required(it.key)?, it.range_end), return_previous: it.prev_kv }
        }
        Request::RequestTxn(it) => Op::Txn(nested(it, depth + 1)?),
    })
}

fn selection(request: &pb::RangeRequest) -> Result<Selection, Error> {
    let order = SortOrder::try_from(request.sort_order).map_err(|_| Error::InvalidSort)?;
    let mut selection = Selection::default();
    selection.sort = match request.sort_target.try_into().map_err(|_| Error::InvalidSort)? {
        SortTarget::Key => SortField::Key,
        SortTarget::Version => SortField::Version,
        SortTarget::Create => SortField::Created,
        SortTarget::Mod => SortField::Modified,
        SortTarget::Value => SortField::Value,
    };
    selection.descends = order == SortOrder::Descend;
    selection.revision = u64::try_from(request.revision).ok().filter(|it| *it > 0).map(Revision);
    selection.limit = u64::try_from(request.limit).unwrap_or(0);
    (selection.keys_only, selection.count_only) = (request.keys_only, request.count_only);
    selection.modified = [request.min_mod_revision, request.max_mod_revision];
    selection.created = [request.min_create_revision, request.max_create_revision];
    Ok(selection)
}

fn compare(compare: pb::Compare) -> Result<Compare, Error> {
    let relation = match compare.result() {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    let operand = match (compare.target(), compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(it))) => Operand::Version(it),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(it))) => Operand::Created(it),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(it))) => Operand::Modified(it),
        (CompareTarget::Value, Some(TargetUnion::Value(it))) => Operand::Value(it),
        (CompareTarget::Lease, Some(TargetUnion::Lease(it))) => Operand::Lease(it),
        (CompareTarget::Version, _) => Operand::Version(0),
        (CompareTarget::Create, _) => Operand::Created(0),
        (CompareTarget::Mod, _) => Operand::Modified(0),
        (CompareTarget::Value, _) => Operand::Value(Bytes::new()),
        (CompareTarget::Lease, _) => Operand::Lease(0),
    };
    Ok(Compare::new(keys(required(compare.key)?, compare.range_end), relation, operand))
}

/// The keys that a sequence of operations may put and delete.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<Key>,
    deletes: Vec<&'a KeyRange>,
}

/// Returns a transaction's possible writes. Fails if an execution path could put a key twice, or
/// both put and delete it.
fn writes_of(txn: &Txn) -> Result<Writes<'_>, Error> {
    let mut either = Writes::default();
    for branch in [&txn.success, &txn.failure] {
        let mut earlier = Writes::default();
        for op in branch {
            let next = match op {
                Op::Range(..) => continue,
                Op::Put { key, .. } => {
                    Writes { puts: [Key::entry(key.clone())].into(), deletes: vec![] }
                }
                Op::Delete { keys, .. } => Writes { puts: BTreeSet::new(), deletes: vec![keys] },
                Op::Txn(nested) => writes_of(nested)?,
            };
            if !earlier.puts.is_disjoint(&next.puts)
                || earlier.deletes_put_of(&next)
                || next.deletes_put_of(&earlier)
            {
                return Err(Error::DuplicateKey);
            }
            earlier.add(next);
        }
        either.add(earlier);
    }
    Ok(either)
}

impl Writes<'_> {
    fn deletes_put_of(&self, other: &Self) -> bool {
        let first_put =
            |keys: &KeyRange| other.puts.range((keys.start(), std::ops::Bound::Unbounded)).next();
        !other.puts.is_empty()
            && self.deletes.iter().any(|keys| first_put(keys).is_some_and(|key| keys.contains(key)))
    }

    fn add(&mut self, other: Self) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> Request {
        Request::RequestPut(pb::PutRequest { key: key.into(), ..Default::default() })
    }

    fn delete(key: &'static str, end: &'static str) -> Request {
        let (key, range_end) = (key.into(), end.into());
        Request::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv: false })
    }

    fn either(success: Vec<Request>, failure: Vec<Request>) -> pb::TxnRequest {
        let ops =
            |all: Vec<_>| all.into_iter().map(|it| pb::RequestOp { request: Some(it) }).collect();
        pb::TxnRequest { compare: vec![], success: ops(success), failure: ops(failure) }
    }

    #[test]
    fn a_key_is_written_once_on_every_course() {
        let inner = |success, failure| Request::RequestTxn(either(vec![success], vec![failure]));
        for (failure, is_valid) in [
            (vec![put("a"), put("b"), delete("c", ""), delete("c", "d")], true),
            (vec![inner(put("a"), put("a")), inner(put("b"), delete("b", ""))], true),
            (vec![put("a"), put("a")], false),
            (vec![put("b"), delete("a", "c")], false),
            (vec![delete("a", "\0"), put("z")], false),
            (vec![inner(put("x"), put("a")), inner(delete("a", ""), put("y"))], false),
        ] {
            let error = txn(either(vec![put("a")], failure.clone()), 100).err();
            assert_eq!(error, (!is_valid).then_some(Error::DuplicateKey), "{failure:?}");
        }
    }

    #[test]
    fn depth_and_size_are_bounded() {
        let deep = |depth| {
            (0..depth)
                .fold(either(vec![], vec![]), |it, _| either(vec![Request::RequestTxn(it)], vec![]))
        };
        assert!(txn(deep(DEPTH_MAX), 100).is_ok());
        assert_eq!(txn(deep(DEPTH_MAX + 1), 100), Err(Error::TooManyOperations));
        assert_eq!(txn(deep(3), 2), Err(Error::TooManyOperations));
    }
}
