//! The permissions that commands and filters require.
//!
//! Invariant: the match over commands has no wildcard arm, so every new command must declare the
//! permissions it requires and the sessions it uses.

use std::iter;

use super::{Area, Permission, Right};
use crate::{
    SetCommand,
    allocations::{grant::PoolCommand, pool::Holder},
    base::{
        id::SessionId,
        key::{Key, KeyRange, Kind, LoadId},
        name::Name,
    },
    connections::link::LinkCommand,
    keys::{etcd::EtcdCommand, expiry::ExpiryCommand},
    registry::policy::PolicyCommand,
    sessions::apply::eviction::Eviction,
    store::{
        command::{ApplyNetwork, Command, Guard, Operation, ReshapeNetwork, Transaction},
        record::{Entry, Record},
    },
    streams::{filter::Filter, view::join::View},
};

/// A required access, which one of the caller's permissions must cover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    /// The required right.
    pub right: Right,
    /// The area that is accessed.
    pub(super) area: Area,
    /// The records that are accessed. `None` if the access concerns the area and no particular
    /// records.
    pub(crate) range: Option<KeyRange>,
    /// Whether a permission for a part of the range is enough, because the response omits the rest.
    pub(super) is_partial: bool,
}

impl Need {
    /// Requires `right` on the records in `range`.
    #[must_use]
    pub fn new(right: Right, range: KeyRange) -> Self {
        Self { right, area: range.kind().area(), range: Some(range), is_partial: false }
    }

    /// Requires read access to the records in `range`.
    #[must_use]
    pub fn read(range: KeyRange) -> Self {
        Self::new(Right::Read, range)
    }

    /// Requires `right` on an area as a whole.
    #[must_use]
    pub fn of_area(right: Right, area: Area) -> Self {
        Self { right, area, range: None, is_partial: false }
    }

    /// Returns whether the range is empty. Such a read only reveals which member responds, and at
    /// which revision.
    pub(super) fn is_empty_range(&self) -> bool {
        matches!(&self.range, Some(KeyRange::Bounds { start, end, .. }) if !end.is_empty() && start >= end)
    }

    /// Requires `right` on one record.
    pub(super) fn of(right: Right, key: Key) -> Self {
        Self::new(right, KeyRange::Single(key))
    }

    /// Returns the narrowest valid permission that covers this access.
    #[must_use]
    pub fn permission(&self) -> Permission {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        let first = |name: String| name.split('/').next().map(str::to_owned).unwrap_or_default();
        let names = match (&self.range, self.area) {
            (Some(KeyRange::Single(key)), Area::Keys) => text(&key.bytes),
            (Some(KeyRange::Prefix(_, bytes)), Area::Keys) => {
                text(bytes).filter(|it| !it.is_empty()).map(|it| it + "*")
            }
            (Some(KeyRange::Single(key)), Area::Networks | Area::Workers | Area::Pools) => {
                text(&key.bytes).map(first)
            }
            (Some(KeyRange::Prefix(_, bytes)), Area::Networks | Area::Workers | Area::Pools) => {
                text(bytes).filter(|it| it.contains('/')).map(first)
            }
            _ => None,
        };
        let permission = |names| Permission { right: self.right, area: self.area, names };
        let named = names.map(permission).filter(|it| it.validate().is_ok() && it.covers(self));
        named.unwrap_or_else(|| permission(String::new()))
    }
}

impl Filter {
    /// Returns the accesses that a subscriber requires. A filter by worker alone can match
    /// partitions of any network, so the caller must also omit those that the subscriber may not
    /// read.
    #[must_use]
    pub fn needs(&self) -> Vec<Need> {
        // A worker's rows, and a network's grants, can be anywhere. Roles narrow them instead.
        let is_checked = |view: &View| self.is_listing() || view.scope(self).ends_with(b"/");
        let views = View::named_by(self).filter(is_checked).map(|view| view.need(self));
        if self.has_only_views() {
            return views.collect();
        }

        let worker = self.worker.iter().map(|name| Need::of(Right::Read, Key::worker(name)));
        let is_by_worker_alone =
            self.worker.is_some() && self.network.is_none() && self.partition.is_none();
        let ranges = self.ranges().filter(|_| !is_by_worker_alone);
        worker.chain(ranges.map(Need::read)).chain(views).collect()
    }
}

/// The accesses that a command requires, and the sessions that its caller must own.
pub(super) type Needs = (Vec<Need>, Vec<SessionId>);

impl Command {
    /// Returns the accesses that the caller of this command requires.
    #[must_use]
    pub fn needs(&self) -> Vec<Need> {
        self.all_needs().0
    }

    pub(super) fn all_needs(&self) -> Needs {
        use Right::{Admin, Write};
        let one = |right, key| (vec![Need::of(right, key)], vec![]);
        match self {
            Self::Transaction(transaction)
            | Self::Expiry(
                ExpiryCommand::Write(transaction, _) | ExpiryCommand::Update(transaction, _),
            ) => (transaction.needs(), transaction.sessions()),
            Self::ApplyNetwork(command)
            | Self::ReshapeNetwork(ReshapeNetwork { network: command, described: _ }) => {
                (command.needs(), vec![])
            }
            Self::DefineNetwork(command) => (command.network.needs(), vec![]),
            Self::DeleteNetwork { name } => one(Admin, Key::network(name)),
            Self::Set(SetCommand::Create { name, options, count: _ }) => {
                (to_define(name, options.pool.as_ref()), vec![])
            }
            Self::Set(
                SetCommand::Add { name, .. }
                | SetCommand::Change { name, .. }
                | SetCommand::Sync { name, .. }
                | SetCommand::Delete(name),
            ) => one(Admin, Key::network(name)),
            // Isolation asks for more if the declaration changes the set.
            Self::Set(SetCommand::Declare { name, options: _ }) => one(Write, Key::network(name)),
            Self::ScaleProcesses(command) => one(Admin, Key::network(&command.network)),
            Self::MovePartitions { moves, basis: _ } => {
                (moves.iter().map(|(id, _)| Need::of(Admin, Key::partition(id))).collect(), vec![])
            }
            Self::RetryConnection { id } => one(Write, Key::connection(id)),
            Self::ReportConnections { session, reports } => {
                let of = reports.iter().map(|report| Need::of(Write, Key::connection(&report.id)));
                (of.collect(), vec![*session])
            }
            Self::ReleasePartition { id, epoch: _ } => one(Write, Key::partition(id)),
            Self::OpenSession { ttl_ms: _, label: _ }
            | Self::OpenSessionOnce { .. }
            | Self::OpenProtectedSession { .. } => (vec![], vec![]),
            Self::CloseSession { id } | Self::Evict(Eviction::Closed(id)) => (vec![], vec![*id]),
            Self::RegisterWorker(command) | Self::RegisterWithUnits(command, _) => {
                (vec![Need::of(Write, Key::worker(&command.name))], vec![command.session])
            }
            Self::DrainWorker { name, drain: _ } => one(Write, Key::worker(name)),
            Self::LeaveWorker { name, session } => {
                (vec![Need::of(Write, Key::worker(name))], session.iter().copied().collect())
            }
            Self::ReportLoads { loads } => {
                (loads.iter().map(|(id, _)| Need::of(Write, id.subject())).collect(), vec![])
            }
            Self::ReportThroughput { seen } => {
                (seen.iter().map(|(id, _)| Need::of(Write, Key::partition(id))).collect(), vec![])
            }
            Self::PutPool { name, pool: _ } | Self::DeletePool { name } => {
                one(Admin, Key::pool(name))
            }
            Self::RequestAllocation(command) => command.holder.needs(Key::pool(&command.pool)),
            Self::ReleaseAllocation { id, epoch: _ } => one(Write, Key::allocation(id)),
            Self::SetAccess(_) => (vec![Need::of_area(Admin, Area::Access)], vec![]),
            Self::SetQuota(command) => (vec![Need::of_area(Admin, command.area())], vec![]),
            Self::Evict(Eviction::Worker(name)) => one(Admin, Key::worker(name)),
            Self::Etcd(command) => (command.needs(), vec![]),
            Self::Policy(command) => command.needs(),
            Self::Pool(command) => command.needs(),
            // It affects only the links of that session's workers.
            Self::Link(LinkCommand::Report(session, _) | LinkCommand::ReportPeers(session, _)) => {
                (vec![], vec![*session])
            }
            Self::Link(LinkCommand::Connect(id) | LinkCommand::Disconnect(id)) => {
                (id.ends().map(|end| Need::of(Admin, Key::network(end.set()))).into(), vec![])
            }
            // The rest is what coordinators do automatically.
            Self::Evict(Eviction::Session(_))
            | Self::ExpireSession { .. }
            | Self::Expiry(ExpiryCommand::Expire)
            | Self::AssignPartitions { .. }
            | Self::AddMember { .. }
            | Self::RetireMember { .. }
            | Self::ManageConnections { .. }
            | Self::Link(LinkCommand::Forget(_))
            | Self::GrantAllocations { .. }
            | Self::RevokeAllocations { .. }
            | Self::EndAllocations { .. }
            | Self::SetAlerts { .. }
            | Self::RequireAllocations { .. }
            | Self::RaiseLevel { .. }
            | Self::RecordAction(_)
            | Self::Set(SetCommand::Convert(_))
            | Self::Switch { .. }
            | Self::SetClockBack { .. } => (vec![Need::of_area(Admin, Area::Members)], vec![]),
        }
    }
}

impl Holder {
    /// Returns the network whose permissions apply to a partition's allocation.
    pub(crate) fn network(&self) -> Option<&Name> {
        match self {
            Self::Session(_) => None,
            Self::Partition(id) => Some(&id.network),
        }
    }

    /// What a request from `pool` for this holder needs.
    fn needs(&self, pool: Key) -> Needs {
        let pool = Need::of(Right::Write, pool);
        match self {
            Self::Session(id) => (vec![pool], vec![*id]),
            Self::Partition(id) => (vec![pool, Need::of(Right::Write, Key::partition(id))], vec![]),
        }
    }
}

impl PolicyCommand {
    fn needs(&self) -> Needs {
        match self {
            Self::Cordon(name)
            | Self::CordonServing(name)
            | Self::Uncordon(name)
            | Self::DrainServing(name) => (vec![Need::of(Right::Write, Key::worker(name))], vec![]),
            Self::Pin(ids, _) | Self::Unpin(ids) | Self::Resume(ids) => {
                (ids.iter().map(|id| Need::of(Right::Admin, Key::partition(id))).collect(), vec![])
            }
            Self::Ready(id, session) => {
                (vec![Need::of(Right::Write, Key::partition(id))], vec![*session])
            }
            // It takes the worker away from all other sets and networks too.
            Self::PinAlone(id, worker) => {
                let partition = Need::of(Right::Admin, Key::partition(id));
                (vec![partition, Need::of(Right::Write, Key::worker(worker))], vec![])
            }
            Self::DrainAll(names, _) => {
                (names.iter().map(|it| Need::of(Right::Write, Key::worker(it))).collect(), vec![])
            }
            Self::Resize(set, _) => (to_define(set, None), vec![]),
            Self::Configure(set, change) => (to_define(set, change.pool.as_ref()), vec![]),
            Self::Declare(session, _) | Self::Crashed(session) | Self::Died(session, _) => {
                (vec![], vec![*session])
            }
            Self::Report(session, reports) => {
                let needs =
                    reports.iter().map(|(id, _)| Need::of(Right::Write, Key::partition(id)));
                (needs.collect(), vec![*session])
            }
            Self::Stop { worker, session, warms_up: _ } => {
                (vec![Need::of(Right::Write, Key::worker(worker))], vec![*session])
            }
            Self::Advance(_)
            | Self::Enforce(_)
            | Self::Replicate(_)
            | Self::Admit(_)
            | Self::Settle(_)
            | Self::Cancel(_) => (vec![Need::of_area(Right::Admin, Area::Members)], vec![]),
        }
    }
}

impl PoolCommand {
    fn needs(&self) -> Needs {
        match self {
            Self::Create(name, _) | Self::CreateIfAbsent(name, _) | Self::Set(name, _) => {
                (vec![Need::of(Right::Admin, Key::pool(name))], vec![])
            }
            Self::Acquire(it) | Self::AcquireFor(it, _) => {
                Holder::Session(it.session).needs(Key::pool(&it.pool))
            }
            // It affects only the grants of that session.
            Self::Report(session, _) => (vec![], vec![*session]),
            Self::Restore(_) | Self::Enforce(_) | Self::Return(_) => {
                (vec![Need::of_area(Right::Admin, Area::Members)], vec![])
            }
        }
    }
}

impl EtcdCommand {
    /// Lease ownership is not covered here: apply checks it.
    fn needs(&self) -> Vec<Need> {
        match self {
            Self::Txn(txn) => txn.needs(),
            Self::Grant { .. } => vec![],
            Self::Compact(_) => vec![Need::new(Right::Write, KeyRange::all(Kind::Entry))],
        }
    }
}

impl ApplyNetwork {
    fn needs(&self) -> Vec<Need> {
        to_define(&self.name, self.spec.policy.pool.as_ref())
    }
}

/// Returns the accesses for defining a set or network that takes resources from `pool`.
fn to_define(name: &Name, pool: Option<&Name>) -> Vec<Need> {
    let pool = pool.map(|pool| Need::of(Right::Write, Key::pool(pool)));
    iter::once(Need::of(Right::Admin, Key::network(name))).chain(pool).collect()
}

impl Transaction {
    fn needs(&self) -> Vec<Need> {
        let Self { preconditions, success, failure, guards } = self;
        let operations = success.iter().chain(failure).map(|operation| match operation {
            Operation::Get { range, limit: _ } => Need::read(range.clone()),
            Operation::Put { key, .. } => Need::of(change(key.kind), key.clone()),
            Operation::Delete { range, .. } => Need::new(change(range.kind()), range.clone()),
        });
        let conditions = preconditions.iter().map(|it| Need::read(it.target.clone()));
        let guards = guards.iter().filter_map(|guard| match guard {
            Guard::Session(_) => None,
            Guard::Partition { id, epoch: _ } | Guard::Token { id, token: _ } => {
                Some(Need::of(Right::Read, Key::partition(id)))
            }
        });
        operations.chain(conditions).chain(guards).collect()
    }

    fn sessions(&self) -> Vec<SessionId> {
        let bound = |operation: &Operation| match operation {
            Operation::Put { record: Record::Entry(Entry { session, .. }), .. } => *session,
            Operation::Put { .. } | Operation::Get { .. } | Operation::Delete { .. } => None,
        };
        let guards = self.guards.iter().filter_map(|guard| match guard {
            Guard::Session(id) => Some(*id),
            Guard::Partition { .. } | Guard::Token { .. } => None,
        });
        self.success.iter().chain(&self.failure).filter_map(bound).chain(guards).collect()
    }
}

/// Returns the right required to change records of `kind`: `Write` for keys, otherwise `Admin`.
fn change(kind: Kind) -> Right {
    if kind.area() == Area::Keys { Right::Write } else { Right::Admin }
}

impl LoadId {
    /// Returns the key of the record that this load describes.
    pub(crate) fn subject(&self) -> Key {
        match self {
            Self::Worker(name) => Key::worker(name),
            Self::Partition(id) => Key::partition(id),
            Self::Allocation(id) => Key::allocation(id),
            Self::Connection(id) => Key::connection(id),
        }
    }
}
