//! Draws the requests of the differential test from a seed.
//!
//! It avoids the differences that docs/reference/etcd.md lists: no request has two faults that etcd checks in another order, no
//! valid transaction could put a key twice or put and delete it, nothing compacts revision 0, and a limit comes with
//! an explicit order unless the sort is by key.

use bytes::Bytes;
use quorate_etcd_api::etcdserverpb::{
    self as pb,
    compare::{CompareTarget, TargetUnion},
    request_op::Request::{self as Op, RequestDeleteRange, RequestPut, RequestRange, RequestTxn},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::keys::etcd::{request::Request, translation::ASSIGNED};

/// In order. Go's sort is stable up to twelve elements, so etcd too leaves ties in key order.
const KEYS: [&[u8]; 12] = [
    b"\0",
    b"a",
    b"a\0",
    b"a/",
    b"a/1",
    b"a/2",
    b"a0",
    b"b",
    b"b/\xff",
    b"c",
    b"\xff",
    b"\xff\xff",
];
const VALUES: [&[u8]; 6] = [b"", b"\0", b"1", b"10", b"2", b"\xfe\xff"];
/// Lease ids that a client chooses. Each compares alike with the ids that either server chooses.
const CHOSEN: [i64; 6] = [1, 2, -1, -77, i64::MIN, i64::MAX];
/// In seconds. None ends during a test, and the last is too long.
const TTLS: [i64; 5] = [7_200, 36_000, 86_400, 9_000_000_000, 9_000_000_001];
const LEASES_MAX: usize = 5;

pub(crate) struct Generator {
    random: StdRng,
    pub(crate) now: i64,
    /// The revision of the last compaction.
    pub(crate) floor: i64,
    /// Those that are alive.
    pub(crate) leases: Vec<i64>,
}

/// What the operations of one transaction may do.
#[derive(Clone, Copy)]
struct Scope {
    /// The keys before this index may be put, and the others deleted.
    split: usize,
    /// Whether its reads may fail. Otherwise its puts may.
    reads_fail: bool,
}

fn operations(all: impl IntoIterator<Item = Op>) -> Vec<pb::RequestOp> {
    all.into_iter().map(|it| pb::RequestOp { request: Some(it) }).collect()
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), now: 1, floor: 0, leases: Vec::new() }
    }

    pub(crate) fn percent(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.random_range(0..all.len())]
    }

    fn bytes(&mut self, all: &[&'static [u8]]) -> Bytes {
        self.pick(all).into()
    }

    /// A key from `starts`, and an end: none, no bound, that of a prefix, or any key, even a lower one.
    fn keys(&mut self, starts: &[&'static [u8]]) -> (Bytes, Bytes) {
        let key = self.bytes(starts);
        let end = match self.random.random_range(0..10) {
            0..3 => Bytes::new(),
            3..6 => "\0".into(),
            6..8 => match key.split_last() {
                Some((last @ ..=0xfe, rest)) => [rest, &[last + 1]].concat().into(),
                _ => "\0".into(),
            },
            _ => self.bytes(&KEYS),
        };
        (key, end)
    }

    /// Mostly a recent one, and often one at an edge.
    fn revision(&mut self) -> i64 {
        match self.random.random_range(0..10) {
            0 => self.floor + self.pick(&[-1, 0, 1]),
            1 => self.now + self.pick(&[0, 1, 2]),
            2 => self.random.random_range(-1..=self.now),
            _ => (self.now - self.random.random_range(0..25)).max(1),
        }
    }

    fn revision_or_none(&mut self, percent: u32) -> i64 {
        if self.percent(percent) { self.revision() } else { 0 }
    }

    fn live_lease(&mut self) -> i64 {
        if self.leases.is_empty() { 0 } else { self.pick(&self.leases.clone()) }
    }

    fn lease(&mut self) -> i64 {
        match self.random.random_range(0..10) {
            0 => ASSIGNED,
            1 | 2 => self.pick(&CHOSEN),
            _ => self.live_lease(),
        }
    }

    pub(crate) fn request(&mut self) -> Request {
        match self.random.random_range(0..100) {
            0..26 => Request::Kv(RequestRange(self.range(true))),
            26..50 => {
                let key = self.bytes(&KEYS);
                Request::Kv(RequestPut(self.put(key, true)))
            }
            50..54 => Request::Kv(RequestDeleteRange(self.delete(&KEYS))),
            54..80 => {
                let scope = Scope {
                    split: self.random.random_range(1..KEYS.len()),
                    reads_fail: self.percent(50),
                };
                Request::Kv(RequestTxn(self.txn(scope, &mut KEYS[..scope.split].to_vec(), 0)))
            }
            80..85 if self.leases.len() < LEASES_MAX => {
                let id = if self.percent(30) { 0 } else { self.pick(&CHOSEN) };
                Request::Grant(pb::LeaseGrantRequest { id, ttl: self.pick(&TTLS) })
            }
            80..88 => Request::Revoke(self.lease()),
            88..92 => Request::TimeToLive(pb::LeaseTimeToLiveRequest {
                id: self.lease(),
                keys: self.percent(80),
            }),
            92..94 => Request::Renew(self.lease()),
            94 => Request::Leases,
            95 | 96 => Request::Compact(Some(self.revision()).filter(|it| *it != 0).unwrap_or(1)),
            _ => Request::Kv(self.invalid()),
        }
    }

    fn range(&mut self, may_fail: bool) -> pb::RangeRequest {
        let (key, range_end) = self.keys(&KEYS);
        let (sort_order, sort_target) = (self.pick(&[0, 0, 1, 2]), self.pick(&[0, 0, 1, 2, 3, 4]));
        let may_limit = sort_order != 0 || sort_target == 0;
        // Within a transaction, etcd takes a negative one for compacted.
        let revision = self.revision_or_none(40).max(0);
        let is_there = revision == 0 || (self.floor..=self.now).contains(&revision);
        pb::RangeRequest {
            key,
            range_end,
            limit: if may_limit { self.pick(&[0, 0, 0, -1, 1, 2, 3, 12, i64::MAX - 1]) } else { 0 },
            revision: if may_fail || is_there { revision } else { 0 },
            sort_order,
            sort_target,
            serializable: self.percent(30),
            keys_only: self.percent(15),
            count_only: self.percent(10),
            min_mod_revision: self.revision_or_none(10),
            max_mod_revision: self.revision_or_none(10),
            min_create_revision: self.revision_or_none(10),
            max_create_revision: self.revision_or_none(10),
        }
    }

    fn put(&mut self, key: Bytes, may_fail: bool) -> pb::PutRequest {
        let (ignore_value, ignore_lease) =
            (may_fail && self.percent(12), may_fail && self.percent(12));
        let value = if ignore_value { Bytes::new() } else { self.bytes(&VALUES) };
        let lease = match !ignore_lease && self.percent(40) {
            true if may_fail && !ignore_value => self.lease(),
            true => self.live_lease(),
            false => 0,
        };
        pb::PutRequest { key, value, lease, prev_kv: self.percent(50), ignore_value, ignore_lease }
    }

    fn delete(&mut self, starts: &[&'static [u8]]) -> pb::DeleteRangeRequest {
        let (key, end) = self.keys(starts);
        let range_end = if self.percent(50) { end } else { Bytes::new() };
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.percent(50) }
    }

    fn compare(&mut self) -> pb::Compare {
        let (key, end) = self.keys(&KEYS);
        let range_end = if self.percent(40) { end } else { Bytes::new() };
        // EQUAL, GREATER, LESS and NOT_EQUAL.
        let result = self.random.random_range(0..4);
        let (target, operand) = match self.random.random_range(0..6) {
            0 => (CompareTarget::Version, TargetUnion::Version(self.random.random_range(-1..4))),
            1 => (CompareTarget::Create, TargetUnion::CreateRevision(self.revision_or_none(70))),
            2 => (CompareTarget::Mod, TargetUnion::ModRevision(self.revision_or_none(70))),
            3 => (CompareTarget::Value, TargetUnion::Value(self.bytes(&VALUES))),
            // The ids that a server chooses have no order.
            4 if matches!(result, 1 | 2) => {
                (CompareTarget::Lease, TargetUnion::Lease(self.pick(&CHOSEN)))
            }
            4 => (CompareTarget::Lease, TargetUnion::Lease(self.lease())),
            _ => (CompareTarget::Lease, TargetUnion::Lease(0)),
        };
        // An operand that is missing, or is of another target, counts as 0.
        let target = if self.percent(5) { self.random.random_range(0..5) } else { target.into() };
        pb::Compare {
            result,
            target,
            key,
            range_end,
            target_union: self.percent(95).then_some(operand),
        }
    }

    /// Takes the keys that either branch puts out of `unwritten`.
    fn txn(
        &mut self,
        scope: Scope,
        unwritten: &mut Vec<&'static [u8]>,
        depth: u32,
    ) -> pb::TxnRequest {
        let compare = (0..self.pick(&[0, 1, 1, 1, 2, 3])).map(|_| self.compare()).collect();
        let mut otherwise = unwritten.clone();
        let success = self.branch(scope, unwritten, depth);
        let failure = self.branch(scope, &mut otherwise, depth);
        unwritten.retain(|key| otherwise.contains(key));
        pb::TxnRequest { compare, success, failure }
    }

    fn branch(
        &mut self,
        scope: Scope,
        unwritten: &mut Vec<&'static [u8]>,
        depth: u32,
    ) -> Vec<pb::RequestOp> {
        operations((0..self.random.random_range(0..5)).map(
            |_| match self.random.random_range(0..10) {
                0..4 if !unwritten.is_empty() => {
                    let key = unwritten.swap_remove(self.random.random_range(0..unwritten.len()));
                    RequestPut(self.put(key.into(), !scope.reads_fail))
                }
                4 => RequestDeleteRange(self.delete(&KEYS[scope.split..])),
                5 | 6 if depth < 2 => RequestTxn(self.txn(scope, unwritten, depth + 1)),
                _ => RequestRange(self.range(scope.reads_fail)),
            },
        ))
    }

    /// A request that is refused whatever the store holds, alone or in either branch of a transaction.
    fn invalid(&mut self) -> Op {
        let key = self.bytes(&KEYS);
        let put = pb::PutRequest { key: key.clone(), ..Default::default() };
        let txn = |success| RequestTxn(pb::TxnRequest { success, ..Default::default() });
        let valid = RequestPut(put.clone());
        let invalid = match self.random.random_range(0..45) / 4 {
            0 => RequestRange(pb::RangeRequest { range_end: key, ..Default::default() }),
            1 => RequestPut(pb::PutRequest::default()),
            2 => {
                RequestDeleteRange(pb::DeleteRangeRequest { range_end: key, ..Default::default() })
            }
            3 => RequestPut(pb::PutRequest { ignore_value: true, value: key, ..put }),
            4 => RequestPut(pb::PutRequest { ignore_lease: true, lease: 1, ..put }),
            5 => RequestTxn(pb::TxnRequest {
                compare: vec![pb::Compare::default()],
                ..Default::default()
            }),
            6 => txn(vec![pb::RequestOp::default()]),
            7 => txn(operations([valid.clone(), valid])),
            8 => txn(operations([txn(operations([valid.clone()])), valid])),
            9 => txn(operations([
                valid,
                RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
            ])),
            10 => txn(operations(vec![
                RequestRange(pb::RangeRequest { key, ..Default::default() });
                1_025
            ])),
            _ => RequestPut(pb::PutRequest { value: vec![0; 1_600_000].into(), ..put }),
        };
        match self.random.random_range(0..4) {
            0 => txn(operations([invalid])),
            1 => {
                RequestTxn(pb::TxnRequest { failure: operations([invalid]), ..Default::default() })
            }
            _ => invalid,
        }
    }

    /// It starts at the next revision at the latest: a later one has no known counterpart yet.
    pub(crate) fn watch(&mut self) -> pb::WatchCreateRequest {
        let (key, range_end) = self.keys(&KEYS);
        pb::WatchCreateRequest {
            key: if self.percent(5) { Bytes::new() } else { key },
            range_end,
            start_revision: self.revision_or_none(60).clamp(0, self.now + 1),
            filters: (0..2).filter(|_| self.percent(20)).collect(),
            prev_kv: self.percent(50),
            watch_id: self.pick(&[0, 0, 0, 1, 2, 7]),
            fragment: self.percent(20),
            progress_notify: false,
        }
    }
}
