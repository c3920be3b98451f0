//! Which growth a quota rejects.
//!
//! Data may grow up to the quota. Each other [`Class`] may grow while the total is within the quota plus one
//! reserve, or while the class itself is within one reserve. So sessions and locks work even in a store that
//! is far above a lowered quota, and they add at most four reserves to it.
//!
//! Invariant: a command that makes no class grow is never rejected.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::usage::{Class, Usage};
use crate::{
    command::Command,
    event::Change,
    rejection::{Reason, Rejection},
    state::State,
};

/// A reserve is the quota divided by this, or the minimum below.
const QUOTA_PER_RESERVE_BYTE: u64 = 16;
const STORE_RESERVE_BYTES_MIN: u64 = 4 << 20;
const PREFIX_RESERVE_BYTES_MIN: u64 = 64 << 10;
/// When the reserve for replies is used up, a session can still keep this many replies of this size.
const MINIMAL_WINDOW: u64 = 8;
const MINIMAL_REPLY_BYTES: u64 = 4 << 10;

impl State {
    /// Rejects changes that exceed the quota of the store or of a prefix.
    pub(crate) fn within_quotas(
        &self,
        command: &Command,
        changes: &[Change],
    ) -> Result<(), Rejection> {
        if self.quotas.count() == 0 || !is_subject_to_quotas(command) {
            return Ok(());
        }
        let mut of_store = Usage::default();
        let mut of_prefixes = BTreeMap::<&Bytes, _>::new();
        for Change { key, previous, current, .. } in changes {
            let [before, after] = [previous, current].map(|it| it.as_deref().map(|it| &it.value));
            let growth = Usage::growth(key, before, after);
            of_store += growth;
            for (prefix, quota) in self.quotas.covering(key) {
                of_prefixes.entry(prefix).or_insert((quota, Usage::default())).1 += growth;
            }
        }
        self.within_store_quota(of_store)?;
        for (prefix, (quota, growth)) in of_prefixes {
            // A prefix's reserve is too small for spilled messages; the store's bounds them.
            let mut over =
                over_quota(quota.bytes_max, PREFIX_RESERVE_BYTES_MIN, quota.usage, growth);
            if over.any(|class| class != Class::Spilled) {
                let name = format!("quota of prefix {}", String::from_utf8_lossy(prefix));
                return Err(exceeded(&name, quota.bytes_max, quota.usage, growth));
            }
        }
        Ok(())
    }

    /// Rejects a large reply that its session has no capacity to keep.
    pub(crate) fn can_keep_reply(&self, bytes: u64) -> Result<(), Rejection> {
        if bytes <= MINIMAL_REPLY_BYTES {
            return Ok(());
        }
        self.within_store_quota(Usage::of_replies(bytes))
    }

    /// Shrinks the window of sessions while there is no capacity for replies. A rejection of apply would
    /// itself be kept. This one is not, and clients retry it as they do when their window is full.
    pub(crate) fn can_keep_serial(&self, ahead: u64) -> Result<(), Rejection> {
        if ahead <= MINIMAL_WINDOW || self.can_keep_reply(MINIMAL_REPLY_BYTES + 1).is_ok() {
            return Ok(());
        }
        Err(Rejection::limit("call.serial", "window in a full store", ahead, MINIMAL_WINDOW))
    }

    fn within_store_quota(&self, growth: Usage) -> Result<(), Rejection> {
        let usage = self.store_usage();
        match self.quotas.store_limit() {
            Some(max) if over_quota(max, STORE_RESERVE_BYTES_MIN, usage, growth).count() > 0 => {
                Err(exceeded("store quota", max, usage, growth))
            }
            _ => Ok(()),
        }
    }
}

/// The classes that grow and do not fit.
fn over_quota(
    bytes_max: u64,
    reserve_min: u64,
    usage: Usage,
    growth: Usage,
) -> impl Iterator<Item = Class> {
    let reserve = (bytes_max / QUOTA_PER_RESERVE_BYTE).max(reserve_min);
    let after = usage + growth;
    let fits = move |class| match class {
        Class::Data => after.total() <= bytes_max,
        _ => after.total() <= bytes_max + reserve || after.bytes(class) <= reserve,
    };
    Class::ALL.into_iter().filter(move |class| growth.bytes(*class) > 0 && !fits(*class))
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

/// Whether a command can add records without bound. The others add a bounded amount for each record that
/// exists, or have a limit of their own, and failover depends on them.
fn is_subject_to_quotas(command: &Command) -> bool {
    match command {
        Command::Transaction(_)
        | Command::ApplyNetwork(_)
        | Command::ReshapeNetwork(_)
        | Command::DefineNetwork(_)
        | Command::OpenSession { .. }
        | Command::RegisterWorker(_)
        | Command::PutPool { .. }
        | Command::RequestAllocation(_)
        | Command::Etcd(_)
        | Command::SetAccess(_) => true,
        Command::DeleteNetwork { .. }
        | Command::CloseSession { .. }
        | Command::ExpireSession { .. }
        | Command::Evict(_)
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
