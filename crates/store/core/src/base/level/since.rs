//! The feature level that each command requires, including its contents.
//!
//! Invariant: no match here has a wildcard arm, so every new variant must declare its level.

use super::{
    Level, WITH_ACCESS, WITH_ACTIONS, WITH_BATCHED_RELEASES, WITH_BREAKERS, WITH_CONNECTION_LOADS,
    WITH_DEFINITIONS, WITH_DESCRIPTIONS, WITH_ETCD, WITH_EVICTIONS, WITH_EXPIRY, WITH_GATE,
    WITH_HEARTBEATS, WITH_JOBS, WITH_LEASES, WITH_LINKS, WITH_POLICIES, WITH_POOL_IF_ABSENT,
    WITH_PROVISIONAL_IDS, WITH_REPLICAS, WITH_REPORTS, WITH_SWITCHES, WITH_THROUGHPUT,
};
use crate::{
    allocations::{grant::PoolCommand, pool::Holder},
    base::{
        extensible::Since as _,
        key::{Key, Kind, LoadId, PartitionId},
    },
    cluster::{
        alert::{AlertContent, Severity},
        setting::{self, SETTINGS},
    },
    connections::{
        connection::{ConnectionAction, ConnectionObservation},
        link::LinkCommand,
    },
    keys::expiry::ExpiryCommand,
    registry::{plan::Basis, policy::PolicyCommand, status::Report},
    sessions::apply::eviction::Eviction,
    store::command::{Command, EndReason, Guard, Operation, Precondition, Test, Transaction},
};

const RELEASED: Level = Level::OLDEST;

/// The number of settings in the first release.
const RELEASED_SETTINGS: usize = 76;

// A setting that was added later must declare its feature level.
const _: () = {
    let (mut at, mut released) = (0, 0);
    while at < SETTINGS.len() {
        released += (SETTINGS[at].since.get() == RELEASED.get()) as usize;
        at += 1;
    }
    assert!(released == RELEASED_SETTINGS, "a new setting names the level that introduces it");
};

impl Command {
    /// Returns the lowest feature level that supports this command and all its contents.
    #[must_use]
    pub fn since(&self) -> Level {
        match self {
            Self::Transaction(transaction) => transaction.since(),
            Self::ReportLoads { loads } => newest(loads.iter().map(|(of, _)| of.since())),
            Self::MovePartitions { moves, basis } => {
                of_ids(moves.iter().map(|(id, _)| id)).max(basis.since())
            }
            Self::AssignPartitions { grants } => of_ids(grants.iter().map(|it| &it.partition)),
            Self::ReleasePartition { id, epoch: _ } => id.since(),
            Self::RequireAllocations { partitions } => of_ids(partitions),
            Self::Set(_) => super::WITH_SETS,
            Self::RegisterWithUnits(..) => super::WITH_NEEDS,
            Self::ScaleProcesses(command) => command.basis.since(),
            Self::ReportConnections { session: _, reports } => {
                newest(reports.iter().map(|report| report.seen.since()))
            }
            Self::ManageConnections { steps } => newest(steps.iter().map(|step| step.due.since())),
            Self::RequestAllocation(command) => command.holder.since(),
            Self::EndAllocations { ends } => newest(ends.iter().map(|end| end.why.since())),
            Self::SetAlerts { raise, clear: _ } => {
                newest(raise.iter().map(|(_, raised)| raised.since()))
            }
            Self::ApplyNetwork(_)
            | Self::DeleteNetwork { .. }
            | Self::OpenSession { .. }
            | Self::CloseSession { .. }
            | Self::ExpireSession { .. }
            | Self::RegisterWorker(_)
            | Self::DrainWorker { .. }
            | Self::LeaveWorker { .. }
            | Self::AddMember { .. }
            | Self::RetireMember { .. }
            | Self::RetryConnection { .. }
            | Self::PutPool { .. }
            | Self::DeletePool { .. }
            | Self::GrantAllocations { .. }
            | Self::ReleaseAllocation { .. }
            | Self::RevokeAllocations { .. } => RELEASED,
            Self::RaiseLevel { to } => (*to).max(Level::new(6)),
            Self::SetClockBack { to_ms: _ } => Level::new(6),
            Self::SetAccess(_) => WITH_ACCESS,
            Self::ReportThroughput { seen } => {
                of_ids(seen.iter().map(|(id, _)| id)).max(WITH_THROUGHPUT)
            }
            Self::ReshapeNetwork(_) => WITH_DESCRIPTIONS,
            Self::DefineNetwork(command) => command.options.since().max(WITH_DEFINITIONS),
            Self::SetQuota(command) => command.since(),
            Self::Evict(Eviction::Session(_) | Eviction::Worker(_)) => WITH_EVICTIONS,
            Self::Evict(Eviction::Closed(_)) | Self::OpenProtectedSession { .. } => {
                super::WITH_PROTECTED_SESSIONS
            }
            Self::Etcd(_) => WITH_ETCD,
            Self::Policy(command) => command.since(),
            Self::Expiry(ExpiryCommand::Write(it, _)) => it.since().max(WITH_EXPIRY),
            Self::Expiry(ExpiryCommand::Expire) => WITH_EXPIRY,
            Self::Expiry(ExpiryCommand::Update(it, _)) => {
                it.since().max(super::WITH_KEPT_DEADLINES)
            }
            Self::Pool(command) => command.since(),
            Self::Link(LinkCommand::Report(..) | LinkCommand::Forget(_)) => WITH_LINKS,
            Self::Link(
                LinkCommand::Connect(_) | LinkCommand::Disconnect(_) | LinkCommand::ReportPeers(..),
            ) => super::WITH_SETS,
            Self::RecordAction(crate::cluster::action::MemberAction::Elected { .. }) => {
                super::WITH_ELECTIONS
            }
            Self::RecordAction(_) => WITH_ACTIONS,
            Self::Switch { .. } => WITH_SWITCHES,
            Self::OpenSessionOnce { .. } => WITH_PROVISIONAL_IDS,
        }
    }
}

/// Returns the highest of `levels`, or the first release's level if there are none.
fn newest(levels: impl Iterator<Item = Level>) -> Level {
    levels.fold(RELEASED, Level::max)
}

fn of_ids<'a>(ids: impl IntoIterator<Item = &'a PartitionId>) -> Level {
    newest(ids.into_iter().map(PartitionId::since))
}

impl PoolCommand {
    fn since(&self) -> Level {
        match self {
            Self::Create(..)
            | Self::Set(..)
            | Self::Acquire(_)
            | Self::Report(..)
            | Self::Restore(_)
            | Self::Enforce(_) => WITH_LEASES,
            Self::AcquireFor(..) => WITH_JOBS,
            Self::CreateIfAbsent(..) => WITH_POOL_IF_ABSENT,
            Self::Return(_) => super::WITH_NEEDS,
        }
    }
}

impl PolicyCommand {
    fn since(&self) -> Level {
        match self {
            Self::Cordon(_) | Self::Uncordon(_) => WITH_POLICIES,
            Self::Pin(ids, _) | Self::Unpin(ids) | Self::Resume(ids) | Self::Advance(ids) => {
                of_ids(ids).max(WITH_POLICIES)
            }
            Self::Ready(id, _) | Self::Enforce(id) => id.since().max(WITH_POLICIES),
            Self::Replicate(steps) => of_ids(steps.iter().map(|(id, _)| id)).max(WITH_REPLICAS),
            Self::Resize(..) => WITH_REPLICAS,
            Self::Admit(moves) => of_ids(moves.iter().map(|(id, _)| id)).max(WITH_GATE),
            Self::Cancel(ids) => of_ids(ids).max(WITH_GATE),
            Self::Died(..) => super::WITH_PROTECTED_SESSIONS,
            Self::Declare(_, abilities) if !abilities.run_lock.is_empty() => {
                super::WITH_PROTECTED_SESSIONS
            }
            Self::Declare(_, abilities) if abilities.keeps_state => WITH_BREAKERS,
            Self::Declare(..) | Self::Stop { .. } | Self::Crashed(_) => WITH_REPORTS,
            Self::Report(_, reports) => {
                newest(reports.iter().map(|(id, report)| id.since().max(report.since())))
                    .max(WITH_REPORTS)
            }
            Self::Configure(_, change) => change.since().max(WITH_HEARTBEATS),
            Self::Settle(_) => WITH_BREAKERS,
            Self::DrainServing(_) => super::WITH_SERVING_DRAINS,
            Self::CordonServing(_) => super::WITH_ROOM,
            Self::PinAlone(..) | Self::DrainAll(..) => super::WITH_NEEDS,
        }
    }
}

impl Report {
    fn since(&self) -> Level {
        match self {
            Self::Serving(_)
            | Self::Failed(..)
            | Self::SaveFailed(..)
            | Self::PreloadFailed(_)
            | Self::Standby(..)
            | Self::Lagging(..) => WITH_REPORTS,
            Self::Released(..) => WITH_HEARTBEATS,
            Self::Stopped(_) => WITH_BATCHED_RELEASES,
            Self::TaskFailed(..) | Self::Kept(_) | Self::StateLost(_) => WITH_BREAKERS,
        }
    }
}

impl Transaction {
    fn since(&self) -> Level {
        let Self { preconditions, success, failure, guards } = self;
        let conditions = preconditions.iter().map(Precondition::since);
        let operations = success.iter().chain(failure).map(Operation::since);
        newest(conditions.chain(operations).chain(guards.iter().map(Guard::since)))
    }
}

impl Precondition {
    fn since(&self) -> Level {
        let test = match self.test {
            Test::Exists | Test::Absent | Test::ModifiedAt(_) | Test::Value(_) => RELEASED,
        };
        test.max(self.target.kind().since())
    }
}

impl Operation {
    fn since(&self) -> Level {
        match self {
            Self::Get { range, limit: _ } | Self::Delete { range, return_previous: _ } => {
                range.kind().since()
            }
            Self::Put { key, record, return_previous: _ } => key.since().max(record.kind().since()),
        }
    }
}

impl Key {
    /// Returns the level required by the key's kind and, for a setting, by that setting.
    fn since(&self) -> Level {
        let setting = (self.kind == Kind::Setting).then(|| setting::definition_of(&self.bytes));
        setting.flatten().map_or(RELEASED, |setting| setting.since).max(self.kind.since())
    }
}

impl Guard {
    fn since(&self) -> Level {
        match self {
            Self::Session(_) => RELEASED,
            Self::Partition { id, epoch: _ } => id.since(),
            Self::Token { id, token: _ } => id.since().max(WITH_HEARTBEATS),
        }
    }
}

impl Basis {
    fn since(&self) -> Level {
        newest(self.records.iter().map(|(key, _)| key.kind.since()))
    }
}

impl LoadId {
    fn since(&self) -> Level {
        match self {
            Self::Worker(_) | Self::Allocation(_) => RELEASED,
            Self::Partition(id) => id.since(),
            Self::Connection(_) => WITH_CONNECTION_LOADS,
        }
    }
}

impl ConnectionObservation {
    fn since(&self) -> Level {
        match self {
            Self::Up | Self::Broken(_) => RELEASED,
        }
    }
}

impl ConnectionAction {
    fn since(self) -> Level {
        match self {
            Self::Retry | Self::TimeOut => RELEASED,
        }
    }
}

impl Holder {
    fn since(&self) -> Level {
        match self {
            Self::Session(_) => RELEASED,
            Self::Partition(id) => id.since(),
        }
    }
}

impl EndReason {
    fn since(self) -> Level {
        match self {
            Self::GraceOver | Self::Idle => RELEASED,
        }
    }
}

impl AlertContent {
    fn since(&self) -> Level {
        match self.severity {
            Severity::Warning | Severity::Critical => RELEASED,
        }
    }
}
