//! Quota enforcement: decides which growth is rejected.
//!
//! Data may grow up to the quota. Each other [`Class`] may grow while the total is within the quota
//! plus one reserve, or while the class itself is within one reserve. So sessions and locks work
//! even in a store that is far above a lowered quota, and each class adds at most one reserve to
//! it. Only workers may use the reserve for spilled messages; other clients' writes below
//! `spilled/` count as data. Cached replies take no space from the other classes: see `shares`.
//!
//! A process may need space in order to free more: a timer's outputs are stored before its state is
//! deleted. So network data may exceed the quota by one reserve in a transaction that is fenced by
//! both a partition epoch and a worker's session.
//!
//! Invariant: a command that grows no class is never rejected.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::usage::{Class, Usage, below_network, is_spilled};
use crate::{
    SetCommand,
    allocations::grant::PoolCommand,
    base::{
        id::SessionId,
        key::{Key, Kind},
        level::{WITH_BOUNDED_SPILLS, WITH_SHARES},
    },
    keys::expiry::{Deadline, ExpiryCommand, expires_at_ms, transaction_of},
    registry::policy::PolicyCommand,
    store::{
        command::{Command, Guard},
        rejection::{Reason, Rejection},
        state::State,
    },
    streams::event::Change,
};

/// A reserve is the quota divided by this, or the minimum below.
const QUOTA_PER_RESERVE_BYTE: u64 = 16;
const STORE_RESERVE_BYTES_MIN: u64 = 4 << 20;
const PREFIX_RESERVE_BYTES_MIN: u64 = 64 << 10;
const JOURNAL_RESERVE_BYTES: u64 = 64 << 10;
/// When the reserve for replies is used up, a session can still cache `MINIMAL_WINDOW` replies of
/// `MINIMAL_REPLY_BYTES` each.
const MINIMAL_WINDOW: u64 = 8;
const MINIMAL_REPLY_BYTES: u64 = 4 << 10;

/// A quota with its reserves, in bytes.
#[derive(Clone, Copy)]
struct Limit {
    bytes_max: u64,
    reserve: u64,
    /// The reserve of [`Class::Spilled`], and that of [`Class::Pending`].
    spilled: u64,
    /// Whether data may use the reserve.
    is_overdraft: bool,
}

impl State {
    /// Rejects changes that exceed the quota of the store or of a prefix.
    pub(crate) fn within_quotas(
        &self,
        command: &Command,
        changes: &[Change],
        deadlines: &BTreeMap<Key, Deadline>,
    ) -> Result<(), Rejection> {
        if self.quotas.records.count() == 0 || !is_subject_to_quotas(command) {
            return Ok(());
        }
        let mut of_store = Usage::default();
        let mut of_prefixes = BTreeMap::<&Bytes, _>::new();
        let mut is_spill = self.is_from_worker(command);
        let is_overdraft = is_spill
            && self.level >= WITH_BOUNDED_SPILLS
            && is_fenced(command)
            && changes.iter().all(|it| !below_network(&it.key).is_empty());
        for Change { key, previous, current, .. } in changes {
            let [before, after] = [previous, current].map(|it| it.as_deref().map(|it| &it.value));
            let (had, has) = (expires_at_ms(self, key).is_some(), deadlines.contains_key(key));
            let growth = Usage::growth(key, before, after)
                + Usage::of_deadlines(i64::from(has) - i64::from(had));
            is_spill &= growth.bytes(Class::Spilled) == 0 || is_spilled(key);
            of_store += growth;
            for (prefix, quota) in self.quotas.covering(key) {
                of_prefixes.entry(prefix).or_insert((quota, Usage::default())).1 += growth;
            }
        }
        // Freed spilled bytes are never credited to data, which would turn the reserve into data.
        let judged = |growth: Usage| match self.level >= WITH_BOUNDED_SPILLS {
            true if !is_spill && growth.bytes(Class::Spilled) > 0 => {
                growth.counting(Class::Spilled, Class::Data)
            }
            _ => growth,
        };
        self.within_store_quota(judged(of_store), is_overdraft)?;
        // A prefix's own reserve is too small for spilled messages, so they get the size of the store's.
        let spilled = match self.level >= WITH_BOUNDED_SPILLS {
            true => store_reserve(self.quotas.store_limit().unwrap_or(0)),
            false => u64::MAX,
        };
        for (prefix, (quota, growth)) in of_prefixes {
            let bytes_max = quota.bytes_max;
            let reserve = (bytes_max / QUOTA_PER_RESERVE_BYTE).max(PREFIX_RESERVE_BYTES_MIN);
            let limit = Limit { bytes_max, reserve, spilled, is_overdraft };
            if !self.fits(limit, quota.usage, judged(growth)) {
                let name = format!("quota of prefix {}", String::from_utf8_lossy(prefix));
                return Err(exceeded(&name, bytes_max, quota.usage, growth));
            }
        }
        Ok(())
    }

    /// Rejects a large reply if the store has no capacity to cache it.
    pub(crate) fn can_keep_reply(&self, session: SessionId, bytes: u64) -> Result<(), Rejection> {
        if bytes <= MINIMAL_REPLY_BYTES {
            return Ok(());
        }
        if self.level >= WITH_SHARES {
            return self.within_reply_share(session, bytes);
        }
        self.within_store_quota(Usage::of_replies(bytes), false)
    }

    /// Shrinks sessions' request windows while there is no capacity for replies. A rejection from
    /// apply would itself be cached. This one is not, and clients retry it as they do when their
    /// window is full.
    pub(crate) fn can_keep_serial(&self, session: SessionId, ahead: u64) -> Result<(), Rejection> {
        let window = if self.is_overdrawn(session) { 1 } else { MINIMAL_WINDOW };
        if ahead <= window || self.can_keep_reply(session, MINIMAL_REPLY_BYTES + 1).is_ok() {
            return Ok(());
        }
        let mut full = Rejection::limit("call.serial", "window in a full store", ahead, window);
        if self.level >= WITH_SHARES {
            full.message += "; too many responses are cached: acknowledge earlier requests";
        }
        Err(full)
    }

    fn within_store_quota(&self, growth: Usage, is_overdraft: bool) -> Result<(), Rejection> {
        let usage = if self.level >= WITH_SHARES { self.quotas.usage } else { self.store_usage() };
        let is_over = |bytes_max| {
            let reserve = store_reserve(bytes_max);
            !self.fits(Limit { bytes_max, reserve, spilled: reserve, is_overdraft }, usage, growth)
        };
        match (self.quotas.store_limit(), self.quotas.disk) {
            (Some(max), _) if is_over(max) => Err(exceeded("store quota", max, usage, growth)),
            (_, Some(disk)) if is_over(disk.store_bytes_max()) => {
                Err(disk.exceeded(usage.total(), growth.total()))
            }
            _ => Ok(()),
        }
    }

    /// Whether every class that grows stays within the limit or its reserve.
    fn fits(&self, limit: Limit, usage: Usage, growth: Usage) -> bool {
        let [after, growth] = [usage + growth, growth].map(|it| match self.level {
            level if level >= WITH_BOUNDED_SPILLS => it,
            _ => it.counting(Class::Journal, Class::Spilled).counting(Class::Pending, Class::Data),
        });
        let total = after.without(Class::Pending).total();
        Class::ALL.into_iter().filter(|class| growth.bytes(*class) > 0).all(|class| {
            let reserve = match class {
                Class::Data if limit.is_overdraft => 0,
                Class::Data => return total <= limit.bytes_max,
                Class::Pending => return after.bytes(class) <= limit.spilled,
                Class::Spilled => limit.spilled,
                Class::Journal => JOURNAL_RESERVE_BYTES,
                Class::Control | Class::Locks | Class::Replies => limit.reserve,
            };
            total <= limit.bytes_max + limit.reserve || after.bytes(class) <= reserve
        })
    }

    /// Returns whether a command is a transaction guarded by the session of a registered worker.
    fn is_from_worker(&self, command: &Command) -> bool {
        let Some(transaction) = transaction_of(command) else { return false };
        transaction.guards.iter().any(|guard| {
            let Guard::Session(session) = guard else { return false };
            let first = Key { kind: Kind::Worker, bytes: Bytes::new() };
            let held = self.bound_to(*session).and_then(|keys| keys.range(first..).next());
            held.is_some_and(|key| key.kind == Kind::Worker)
        })
    }
}

/// Checks the size of a network's processes before they are copied for each shard.
///
/// # Errors
/// Fails only if apply would reject the network too: it exceeds a command, or the whole store.
pub fn check_process_bytes(state: &State, bytes: u64) -> Result<(), Rejection> {
    let max = state.settings.command_bytes_max;
    if bytes > max {
        return Err(Rejection::limit("changes", "command_bytes_max", bytes, max));
    }
    // It may replace a network that is as large, in a store that is above its quota.
    let usage = state.quotas.usage;
    let needed = Usage::of_spec(bytes);
    match state.quotas.store_limit() {
        Some(max) if needed.total() > max.max(usage.total()) => {
            Err(exceeded("store quota", max, usage, needed))
        }
        _ => Ok(()),
    }
}

fn is_fenced(command: &Command) -> bool {
    let Some(transaction) = transaction_of(command) else { return false };
    transaction
        .guards
        .iter()
        .any(|guard| matches!(guard, Guard::Partition { .. } | Guard::Token { .. }))
}

pub(super) fn store_reserve(bytes_max: u64) -> u64 {
    (bytes_max / QUOTA_PER_RESERVE_BYTE).max(STORE_RESERVE_BYTES_MIN)
}

fn exceeded(name: &str, bytes_max: u64, usage: Usage, growth: Usage) -> Rejection {
    let (used, needed) = (usage.total(), growth.total());
    let message = format!(
        "{name} exceeded: {used} of {bytes_max} bytes are in use and this request adds {needed}; \
         delete data or raise the quota"
    );
    let rule = format!("{name} = {bytes_max}");
    Rejection { rule, ..Rejection::new(Reason::QuotaExceeded, message) }
}

/// Returns whether a command can add records without bound. The others add a bounded amount per
/// existing record or have their own limit, and failover depends on them.
fn is_subject_to_quotas(command: &Command) -> bool {
    match command {
        Command::Transaction(_)
        | Command::ApplyNetwork(_)
        | Command::ReshapeNetwork(_)
        | Command::DefineNetwork(_)
        | Command::OpenSession { .. }
        | Command::OpenSessionOnce { .. }
        | Command::OpenProtectedSession { .. }
        | Command::RegisterWorker(_)
        | Command::RegisterWithUnits(..)
        | Command::Link(crate::connections::link::LinkCommand::Connect(_))
        | Command::PutPool { .. }
        | Command::RequestAllocation(_)
        | Command::Pool(
            PoolCommand::Create(..)
            | PoolCommand::CreateIfAbsent(..)
            | PoolCommand::Set(..)
            | PoolCommand::Acquire(_)
            | PoolCommand::AcquireFor(..),
        )
        | Command::Etcd(_)
        | Command::Expiry(ExpiryCommand::Write(..) | ExpiryCommand::Update(..))
        | Command::SetAccess(_) => true,
        Command::Policy(PolicyCommand::Resize(..) | PolicyCommand::Configure(..)) => true,
        Command::Set(
            SetCommand::Create { .. }
            | SetCommand::Change { .. }
            | SetCommand::Sync { .. }
            | SetCommand::Add { .. }
            | SetCommand::Declare { .. },
        ) => true,
        Command::DeleteNetwork { .. }
        | Command::Set(SetCommand::Delete(_) | SetCommand::Convert(_))
        | Command::CloseSession { .. }
        | Command::ExpireSession { .. }
        | Command::Expiry(ExpiryCommand::Expire)
        | Command::Evict(_)
        | Command::Policy(_)
        | Command::Link(_)
        | Command::RecordAction(_)
        | Command::Switch { .. }
        | Command::Pool(
            PoolCommand::Report(..)
            | PoolCommand::Restore(_)
            | PoolCommand::Enforce(_)
            | PoolCommand::Return(_),
        )
        | Command::DrainWorker { .. }
        | Command::LeaveWorker { .. }
        | Command::ReportLoads { .. }
        | Command::AssignPartitions { .. }
        | Command::ReleasePartition { .. }
        | Command::MovePartitions { .. }
        | Command::AddMember { .. }
        | Command::RetireMember { .. }
        | Command::ReportConnections { .. }
        | Command::ManageConnections { .. }
        | Command::RetryConnection { .. }
        | Command::DeletePool { .. }
        | Command::GrantAllocations { .. }
        | Command::ReleaseAllocation { .. }
        | Command::RevokeAllocations { .. }
        | Command::EndAllocations { .. }
        | Command::ScaleProcesses(_)
        | Command::SetAlerts { .. }
        | Command::RequireAllocations { .. }
        | Command::RaiseLevel { .. }
        | Command::SetClockBack { .. }
        | Command::ReportThroughput { .. }
        | Command::SetQuota(_) => false,
    }
}
