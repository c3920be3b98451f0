//! The state machine's support for etcd's v3 API: transactions, reads at past revisions, leases and
//! the compaction floor.
//!
//! etcd's keys are entries, and its leases are sessions. Must not know etcd's messages or error
//! texts.

mod lease;
mod page;
mod range;
#[cfg(test)]
mod tests;
mod transfer;

use std::cmp::Ordering;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    lease::{LEASE_KEYS_MAX, LEASE_MARK, chosen_id, grant_label, is_lease},
    range::{Budget, select},
};
pub use self::{
    lease::{lease_id, leases, session_of_lease},
    page::{newest_before, newest_until},
    range::{is_compacted, key_value, oldest_start, oldest_start_in},
    transfer::imported,
};
pub use crate::keys::apply::etcd::read;
use crate::{
    access::{Need, Right},
    base::{
        id::Revision,
        key::{Key, KeyRange},
    },
    store::{
        record::{Record, Versioned},
        rejection::{Reason, Rejection},
    },
};

/// The payload of [`Command::Etcd`](crate::Command::Etcd).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EtcdCommand {
    /// Compares, then runs one of two lists of operations.
    Txn(Txn),
    /// Opens a session that is a lease.
    Grant {
        /// The lease id. 0 lets the cluster choose it.
        id: i64,
        /// The requested TTL, which is raised to the minimum if it is too short.
        ttl_seconds: i64,
    },
    /// Raises the compaction floor, below which etcd's API serves no revision. Deletes nothing, and
    /// creates no revision.
    Compact(Revision),
}

/// A transaction. Comparisons, also nested ones, see the state before it; operations see the earlier operations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Txn {
    /// The comparisons that select the branch. All must hold for `success`.
    pub compares: Vec<Compare>,
    /// The operations to run if all comparisons hold.
    pub success: Vec<Op>,
    /// The operations to run otherwise.
    pub failure: Vec<Op>,
}

/// A comparison that must hold for every key in its range. An absent key compares as 0, and fails
/// every comparison of its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    pub(crate) keys: KeyRange,
    pub(crate) relation: Relation,
    pub(crate) operand: Operand,
}

/// How a field of a key relates to the operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Relation {
    Equal,
    NotEqual,
    Less,
    Greater,
}

/// The field to compare, and the value to compare it with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields of a key")]
pub enum Operand {
    Version(i64),
    Created(i64),
    Modified(i64),
    Value(Bytes),
    Lease(i64),
}

/// An operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Reads keys.
    Range(KeyRange, Selection),
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The new value. `None` keeps the current value.
        value: Option<Bytes>,
        /// The lease to attach. 0 means no lease, and `None` keeps the current lease.
        lease: Option<i64>,
        /// Whether to return the previous key-value pair.
        return_previous: bool,
    },
    /// Deletes keys.
    Delete {
        /// The keys.
        keys: KeyRange,
        /// Whether to return the deleted key-value pairs.
        return_previous: bool,
    },
    /// A nested transaction.
    Txn(Txn),
}

/// The options of a range read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Selection {
    /// The revision to read at. `None` reads the current state.
    pub revision: Option<Revision>,
    /// The maximum number of keys. 0 means unlimited.
    pub limit: u64,
    /// The field to sort by. Sorting happens before the limit is applied.
    pub sort: SortField,
    /// Whether to sort in descending order.
    pub descends: bool,
    /// Whether values are left out.
    pub keys_only: bool,
    /// Whether only the count is returned.
    pub count_only: bool,
    /// The minimum and maximum modification revision. 0 means unbounded.
    pub modified: [i64; 2],
    /// The minimum and maximum creation revision. 0 means unbounded.
    pub created: [i64; 2],
}

/// The field that a range read sorts by.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields of a key")]
pub enum SortField {
    #[default]
    Key,
    Version,
    Created,
    Modified,
    Value,
}

/// An entry as etcd's API shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields of a key")]
pub struct KeyValue {
    pub key: Bytes,
    pub value: Bytes,
    pub created: Revision,
    pub modified: Revision,
    pub version: u64,
    /// The id of the attached lease, or 0 if there is none.
    pub lease: i64,
}

/// What an accepted [`EtcdCommand`] or one of its operations returns. Each `revision` is the store's after that operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the results of the requests of the same names")]
pub enum EtcdReply {
    Txn { succeeded: bool, replies: Vec<EtcdReply> },
    Range { revision: Revision, found: Vec<KeyValue>, count: u64, more: bool },
    Put { revision: Revision, previous: Option<KeyValue> },
    Delete { revision: Revision, deleted: u64, previous: Vec<KeyValue> },
    Grant { id: i64, ttl_seconds: i64 },
    Compact,
}

/// The rejections that etcd's clients distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "see their rules")]
pub enum Fault {
    Compacted,
    FutureRevision,
    KeyNotFound,
    LeaseNotFound,
    LeaseExists,
    TtlTooLarge,
}

impl Fault {
    const RULES: [(Self, &str); 6] = [
        (Self::Compacted, "the revision is compacted"),
        (Self::FutureRevision, "the revision is in the future"),
        (Self::KeyNotFound, "the key does not exist"),
        (Self::LeaseNotFound, "the lease does not exist"),
        (Self::LeaseExists, "the lease id is in use or reserved"),
        (Self::TtlTooLarge, "the TTL is too large"),
    ];

    /// Returns the fault for a rejection's `rule`, if it is one of these.
    #[must_use]
    pub fn of_rule(rule: &str) -> Option<Self> {
        Self::RULES.into_iter().find(|it| it.1 == rule).map(|it| it.0)
    }
}

impl From<Fault> for Rejection {
    fn from(fault: Fault) -> Self {
        let rule = Fault::RULES[fault as usize].1;
        Self { rule: rule.into(), ..Self::new(Reason::PreconditionFailed, rule) }
    }
}

impl Compare {
    /// Compares a field of these keys.
    #[must_use]
    pub fn new(keys: KeyRange, relation: Relation, operand: Operand) -> Self {
        Self { keys, relation, operand }
    }

    /// Returns the keys that the comparison reads.
    #[must_use]
    pub fn keys(&self) -> &KeyRange {
        &self.keys
    }
}

impl Selection {
    /// Returns the most keys of its range that a read passes, or `None` if it may pass all.
    #[must_use]
    pub fn visited_max(&self) -> Option<u64> {
        if self.count_only {
            return Some(0);
        }
        let is_unfiltered = self.modified == [0; 2] && self.created == [0; 2];
        let stops_early = self.limit > 0 && self.is_in_key_order() && is_unfiltered;
        stops_early.then(|| self.limit.saturating_add(1))
    }

    fn is_in_key_order(&self) -> bool {
        self.sort == SortField::Key && !self.descends
    }

    /// Returns whether a record is within the bounds on its revisions.
    fn selects(&self, record: &Versioned<Record>) -> bool {
        let is_within = |revision: Revision, [min, max]: [i64; 2]| {
            let revision = revision.get().cast_signed();
            revision >= min && (max == 0 || revision <= max)
        };
        is_within(record.modified, self.modified) && is_within(record.created, self.created)
    }
}

impl Relation {
    pub(crate) fn holds(self, ordering: Ordering) -> bool {
        match self {
            Self::Equal => ordering.is_eq(),
            Self::NotEqual => ordering.is_ne(),
            Self::Less => ordering.is_lt(),
            Self::Greater => ordering.is_gt(),
        }
    }
}

impl Txn {
    /// Creates a transaction from its comparisons and its two branches.
    #[must_use]
    pub fn new(compares: Vec<Compare>, success: Vec<Op>, failure: Vec<Op>) -> Self {
        Self { compares, success, failure }
    }

    /// Returns the operations of all branches, including those of nested transactions.
    #[must_use]
    pub fn operations(&self) -> Vec<&Op> {
        let mut all: Vec<_> = self.success.iter().chain(&self.failure).collect();
        let mut next = 0;
        while let Some(op) = all.get(next) {
            if let Op::Txn(nested) = op {
                all.extend(nested.success.iter().chain(&nested.failure));
            }
            next += 1;
        }
        all
    }

    /// Returns all comparisons, including those of nested transactions.
    pub fn all_compares(&self) -> impl Iterator<Item = &Compare> {
        let nested = self.operations().into_iter().flat_map(|op| match op {
            Op::Txn(nested) => &nested.compares[..],
            _ => &[],
        });
        self.compares.iter().chain(nested)
    }

    /// Returns whether no branch writes.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.operations().iter().all(|op| matches!(op, Op::Range(..) | Op::Txn(_)))
    }

    /// Returns the accesses that the sender requires, over all branches.
    #[must_use]
    pub fn needs(&self) -> Vec<Need> {
        let operations = self.operations().into_iter().filter_map(|op| match op {
            Op::Range(keys, _) => Some(Need::read(keys.clone())),
            Op::Put { key, .. } => {
                Some(Need::new(Right::Write, KeyRange::Single(Key::entry(key.clone()))))
            }
            Op::Delete { keys, .. } => Some(Need::new(Right::Write, keys.clone())),
            Op::Txn(_) => None,
        });
        operations.chain(self.all_compares().map(|it| Need::read(it.keys.clone()))).collect()
    }
}
