//! The limit that the members' disks put on the store.
//!
//! Each voter reports its disk budget: the space that its data directory takes, plus the free space. The cluster's
//! budget is the largest that a majority of the reports reach, so a minority of full disks does not stop writes.
//!
//! ```text
//! budget:  checkpoint (store 1/4 + history 1/16) | the next checkpoint | log, journal, reserve (3/8)
//! ```
//!
//! Invariant: the limit follows from the reports alone. Must not know how a member measures its disk.

use std::cmp::Reverse;

use imbl::OrdMap;

use super::{default_quota, facts::refuse_write};
use crate::{
    base::id::MemberId,
    keys::{
        etcd::{EtcdCommand, Op},
        expiry::ExpiryCommand,
    },
    store::{
        apply::changes_of,
        command::{Command, Operation, Origin},
        rejection::{Reason, Rejection},
        state::State,
    },
};

/// The disk space that an empty member needs.
const BASE_BYTES: u64 = 32 << 20;
/// The store may use the rest of the budget divided by this.
const DISK_PER_STORE_BYTE: u64 = 4;
/// The history may use the budget divided by this, and at least the minimum.
const DISK_PER_HISTORY_BYTE: u64 = 16;
const HISTORY_BYTES_MIN: u64 = 4 << 20;
/// A minority of small disks cannot lower the history limit below this.
const MINORITY_HISTORY_BYTES_MIN: u64 = 16 << 20;
/// A write above this size is kept out of the log when the disks are full.
const LOGGED_BYTES_MAX: u64 = 4 << 10;
/// Once the store is this close to the limit, writes are dry-run before they are proposed.
const NEAR_BYTES: u64 = 4 << 20;
const RULE: &str = "disk of member";

/// A member's disk budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskBudget {
    /// The member that reported the budget.
    pub member: MemberId,
    /// The size of its data directory plus the free space.
    pub bytes: u64,
}

impl DiskBudget {
    /// The budget that a member reports when it has no space for its next checkpoint.
    pub const EXHAUSTED: u64 = 1;

    /// Creates the budget of `member`, in bytes.
    #[must_use]
    pub fn new(member: MemberId, bytes: u64) -> Self {
        Self { member, bytes }
    }

    /// Returns the maximum store size for this budget, in bytes.
    #[must_use]
    pub fn store_bytes_max(self) -> u64 {
        self.bytes.saturating_sub(BASE_BYTES) / DISK_PER_STORE_BYTE
    }

    /// Returns the largest budget that a majority of the reports reach.
    pub(super) fn of_majority(reports: &OrdMap<MemberId, u64>) -> Option<Self> {
        let mut all: Vec<_> = budgets(reports).collect();
        all.sort_by_key(|it| (Reverse(it.bytes), it.member));
        all.get(all.len() / 2).copied()
    }

    /// The rejection of a request that adds `needed` bytes to a store of `used` bytes.
    pub(super) fn exceeded(self, used: u64, needed: u64) -> Rejection {
        let (member, bytes_max) = (self.member, self.store_bytes_max());
        let message = format!(
            "the disk of member {member} is full: it can hold a store of {bytes_max} bytes, {used} \
             are in use and this request adds {needed}; delete data, or free or add disk space"
        );
        let rule = format!("{RULE} {member} = {bytes_max}");
        Rejection { rule, ..Rejection::new(Reason::QuotaExceeded, message) }
    }
}

/// Returns the budget that limits the store, or `None` if no member has reported one.
#[must_use]
pub fn disk_budget(state: &State) -> Option<DiskBudget> {
    state.quotas.disk
}

/// Returns the maximum history size that the disks allow. The smallest disk counts too: its member
/// cannot catch up while deleted values fill the history in the checkpoint that it is sent.
#[must_use]
pub fn disk_history_bytes_max(state: &State) -> Option<u64> {
    let of_majority = (state.quotas.disk?.bytes / DISK_PER_HISTORY_BYTE).max(HISTORY_BYTES_MIN);
    let of_smallest = state.quotas.smallest_disk / DISK_PER_HISTORY_BYTE;
    Some(of_majority.min(of_smallest.max(MINORITY_HISTORY_BYTES_MIN)))
}

/// The budgets that members have reported, by member.
pub fn reported_disks(state: &State) -> impl Iterator<Item = DiskBudget> {
    budgets(&state.quotas.disks)
}

/// Returns the maximum store size that the members' memory and disks allow, and the limiting
/// factor, such as `disk of member 2`.
#[must_use]
pub fn store_capacity(state: &State) -> Option<(u64, String)> {
    let of_memory = |(bytes, member)| (default_quota(bytes), format!("memory of member {member}"));
    let of_disk = |it: DiskBudget| (it.store_bytes_max(), format!("{RULE} {}", it.member));
    state.quotas.smallest.map(of_memory).into_iter().chain(state.quotas.disk.map(of_disk)).min()
}

/// Whether a rejection's rule is the limit of a disk.
#[must_use]
pub fn is_disk_rule(rule: &str) -> bool {
    rule.starts_with(RULE)
}

/// Returns a small command to propose in place of a large write that the disks cannot take. Apply
/// rejects it as it would reject the write, and caches that outcome for retries, but the write's
/// data never enters the log. `None` means that the write itself should be proposed.
#[must_use]
pub fn disk_refusal(state: &State, command: &Command, origin: &Origin) -> Option<Command> {
    let disk = state.quotas.disk?;
    if state.store_usage().total() + NEAR_BYTES < disk.store_bytes_max() {
        return None;
    }
    let bytes = written_bytes(command);
    if bytes <= LOGGED_BYTES_MAX {
        return None;
    }
    let is_refused = match changes_of(state, command, origin) {
        // An overwrite adds nothing to the store, but needs space in the log and in the next checkpoint.
        Ok(changes) => disk.bytes == DiskBudget::EXHAUSTED && !changes.is_empty(),
        Err(rejection) => is_disk_rule(&rejection.rule),
    };
    is_refused.then(|| refuse_write(disk.member, bytes))
}

fn budgets(reports: &OrdMap<MemberId, u64>) -> impl Iterator<Item = DiskBudget> {
    reports.iter().map(|(&member, &bytes)| DiskBudget { member, bytes })
}

/// The bytes of the values that a transaction carries. 0 for other commands.
fn written_bytes(command: &Command) -> u64 {
    match command {
        Command::Transaction(it)
        | Command::Expiry(ExpiryCommand::Write(it, _) | ExpiryCommand::Update(it, _)) => {
            (it.success.iter().chain(&it.failure))
                .map(|it| if let Operation::Put { record, .. } = it { record.size() } else { 0 })
                .sum()
        }
        Command::Etcd(EtcdCommand::Txn(txn)) => (txn.operations().into_iter())
            .map(|it| if let Op::Put { value: Some(it), .. } = it { it.len() as u64 } else { 0 })
            .sum(),
        _ => 0,
    }
}
