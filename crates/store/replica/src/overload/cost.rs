//! Estimates what a request costs, before it is admitted.
//!
//! The unit is the work of replicating one byte. Ranges are probed in the local state, up to
//! a fixed number of records per request; a request that touches more gets the maximum cost. The
//! estimate only schedules work: the limits that decide outcomes are enforced by apply.

use quorate_core::{
    Command, KeyRange, Kind, Operation, Record, SessionId, SetCommand, State, Test, Transaction,
    internal::{
        etcd::{EtcdCommand, Op, Selection, Txn},
        expiry::ExpiryCommand,
        policy::PolicyCommand,
        shard_set::missing_shards,
    },
};

/// Maximum cost of applying one write, not counting its bytes.
pub(crate) const WORK_MAX: u64 = 1 << 20;
/// Maximum cost of one read.
pub const READ_MAX: u64 = 256 << 10;
/// Cost of a step of a stream, or of a read that an index narrows. Estimating them would be most of their work.
pub const PART: u64 = LIGHT_READ_MAX;
/// A write above this cost is heavy.
const LIGHT_MAX: u64 = 32 << 10;
/// A read above this cost is heavy.
const LIGHT_READ_MAX: u64 = 64 << 10;

/// Cost of visiting a record.
const VISIT: u64 = 16;
/// Cost of returning a record, not counting its bytes.
const RETURN: u64 = 64;
/// Cost of changing a record, not counting its bytes.
const CHANGE: u64 = 512;
/// Comparing or hashing this many bytes costs one unit.
const COMPARED_BYTES: u64 = 16;
/// Sending this many bytes to one client costs one unit.
const SENT_BYTES: u64 = 4;
/// Cost of applying one byte of a command that describes records, such as a network or a report.
const DESCRIBED_BYTE: u64 = 8;
/// Maximum number of records that one estimate visits. Every request of a flood is estimated, even
/// one that is then shed, so this must cost less than receiving it.
const PROBED_MAX: usize = 256;
/// The same for reads and etcd's transactions. They wait rather than being shed, so an estimate that
/// is too high costs more than the longer probe.
const READ_PROBED_MAX: usize = 2_048;
/// A reply with more records is assumed to have the maximum size.
const REPLY_PROBED_MAX: usize = 4_096;

/// The scheduling class of a write. Each has its own queue and its own window in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// Sessions, ownership, membership, access rights, and the leader's own commands.
    Control,
    /// Other cheap writes.
    Light,
    /// Control commands that change many records, such as hundreds of grants or reports, and the expiries of sessions.
    Bulk,
    /// Large or expensive writes.
    Heavy,
}

impl Class {
    /// Whether its writes keep sessions and ownership working, so that neither a low limit nor a short disk holds them back.
    pub(crate) fn is_control(self) -> bool {
        matches!(self, Self::Control | Self::Bulk)
    }
}

/// How a write is scheduled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Weight {
    pub(crate) class: Class,
    pub(crate) cost: u64,
}

impl Weight {
    /// Weighs a command of `bytes` encoded bytes that the coordinator itself issues.
    pub(crate) fn internal(bytes: usize) -> Self {
        Self { class: Class::Control, cost: bytes as u64 + CHANGE }
    }

    /// Weighs a controller's command. It is never heavy, so that no flood of data delays it.
    pub(crate) fn of_controller(state: &State, command: &Command, bytes: usize) -> Self {
        let Self { cost, .. } = Self::of(state, command, bytes);
        Self { class: if cost <= LIGHT_MAX { Class::Control } else { Class::Bulk }, cost }
    }

    /// Weighs the expiry of a session. Many can be due at once, so even a cheap one is bulk.
    pub(crate) fn of_expiry(state: &State, id: SessionId) -> Self {
        Self { class: Class::Bulk, ..Self::of(state, &Command::CloseSession { id }, 0) }
    }

    /// Weighs a client's command of `bytes` encoded bytes.
    pub(crate) fn of(state: &State, command: &Command, bytes: usize) -> Self {
        let (bytes, mut probe) = (bytes as u64, Probe { state, left: PROBED_MAX });
        let work = match command {
            Command::Transaction(it)
            | Command::Expiry(ExpiryCommand::Write(it, _) | ExpiryCommand::Update(it, _)) => {
                probe.transaction(it)
            }
            Command::Etcd(EtcdCommand::Txn(txn)) => {
                Probe { state, left: READ_PROBED_MAX }.etcd(txn)
            }
            Command::CloseSession { id } => probe.session(*id),
            Command::Policy(PolicyCommand::Report(_, reports)) => reports.len() as u64 * 2 * CHANGE,
            Command::AssignPartitions { grants } => grants.len() as u64 * 2 * CHANGE,
            Command::Set(SetCommand::Convert(name)) => {
                u64::from(missing_shards(state, name)) * CHANGE
            }
            Command::DeleteNetwork { name } => [Kind::Partition, Kind::Connection]
                .map(|kind| probe.sum(&KeyRange::in_network(kind, name), usize::MAX, |_| CHANGE))
                .iter()
                .sum(),
            Command::Set(SetCommand::Create { count: Some(count), .. })
            | Command::Policy(PolicyCommand::Resize(_, count)) => u64::from(*count) * CHANGE,
            Command::Set(
                SetCommand::Change { add, remove, .. } | SetCommand::Sync { add, remove, .. },
            ) => (add.len() + remove.len()) as u64 * CHANGE,
            Command::Set(SetCommand::Add { names, .. }) => names.len() as u64 * 2 * CHANGE,
            Command::Set(SetCommand::Delete(name)) => u64::from(state.partitions_in(name)) * CHANGE,
            _ => bytes * DESCRIBED_BYTE,
        };
        let cost = bytes + work.clamp(CHANGE, WORK_MAX);
        let class = match is_control(command) {
            true if cost <= LIGHT_MAX => Class::Control,
            true if bytes <= LIGHT_MAX => Class::Bulk,
            false if cost <= LIGHT_MAX => Class::Light,
            _ => Class::Heavy,
        };
        Self { class, cost }
    }
}

/// Estimates the cost of a read that returns up to `returned` records of a range and visits up to
/// `visited`. Returns `None` if the read is light.
pub fn heavy_read(state: &State, range: &KeyRange, returned: usize, visited: usize) -> Option<u64> {
    let mut probe = Probe { state, left: READ_PROBED_MAX };
    let cost = probe.scan(range, returned, visited, |record| RETURN + record.size() / SENT_BYTES);
    let number = READ_PROBED_MAX - probe.left;
    (cost > LIGHT_READ_MAX || number > PROBED_MAX).then_some(cost.min(READ_MAX))
}

/// Returns how many records of its range one of etcd's reads returns, and how many it visits.
pub fn extent(selection: &Selection) -> (usize, usize) {
    let size = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
    let visited = selection.visited_max().map_or(usize::MAX, size);
    let limit = if selection.limit == 0 { usize::MAX } else { size(selection.limit) };
    (limit.min(visited), visited)
}

/// Estimates the size of a write's reply. Each range has a record limit, where 0 means unlimited.
pub fn reply_bytes(state: &State, ranges: &[(KeyRange, u64)]) -> usize {
    let (max, mut bytes) = (state.settings().reply_bytes_max, 0);
    let records = ranges.iter().flat_map(|(range, limit)| {
        state
            .range(range)
            .take(usize::try_from(*limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX))
    });
    for (number, (key, record)) in records.enumerate() {
        bytes += RETURN + key.bytes.len() as u64 + record.value.size();
        if number == REPLY_PROBED_MAX || bytes > max {
            bytes = max;
            break;
        }
    }
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Returns whether a command keeps sessions and ownership working, or lets an operator stop a
/// flood.
fn is_control(command: &Command) -> bool {
    // A few bytes of it can write 100,000 partitions.
    if matches!(command, Command::Policy(PolicyCommand::Resize(..))) {
        return false;
    }
    matches!(
        command,
        Command::OpenSession { .. }
            | Command::OpenSessionOnce { .. }
            | Command::OpenProtectedSession { .. }
            | Command::Etcd(EtcdCommand::Grant { .. })
            | Command::CloseSession { .. }
            | Command::Evict(_)
            | Command::Policy(_)
            | Command::Pool(quorate_core::internal::lease::PoolCommand::Report(..))
            | Command::RegisterWorker(_)
            | Command::RegisterWithUnits(..)
            | Command::DrainWorker { .. }
            | Command::LeaveWorker { .. }
            | Command::AssignPartitions { .. }
            | Command::ReleasePartition { .. }
            | Command::MovePartitions { .. }
            | Command::ReleaseAllocation { .. }
            | Command::ReportConnections { .. }
            | Command::Link(_)
            | Command::RecordAction(_)
            | Command::Switch { .. }
            | Command::SetAlerts { .. }
            | Command::SetAccess(_)
            | Command::SetQuota(_)
    )
}

/// A bounded scan of the records that one request touches.
struct Probe<'a> {
    state: &'a State,
    /// Remaining number of records to visit.
    left: usize,
}

impl Probe<'_> {
    /// Estimates the preconditions plus the more expensive branch.
    fn transaction(&mut self, transaction: &Transaction) -> u64 {
        let tests = transaction.preconditions.iter().map(|it| self.test(&it.target, &it.test));
        let tests: u64 = tests.sum();
        let mut branch = |all: &[Operation]| all.iter().map(|it| self.operation(it)).sum::<u64>();
        tests + branch(&transaction.success).max(branch(&transaction.failure))
    }

    /// Estimates the comparisons plus all branches.
    fn etcd(&mut self, txn: &Txn) -> u64 {
        let tests: u64 =
            txn.all_compares().map(|it| RETURN + self.sum(it.keys(), usize::MAX, |_| VISIT)).sum();
        let operations = txn.operations().into_iter().map(|op| match op {
            Op::Range(_, selection) if selection.revision.is_some() => WORK_MAX,
            Op::Range(range, selection) => {
                let (returned, visited) = extent(selection);
                RETURN + self.scan(range, returned, visited, |record| RETURN + record.size())
            }
            Op::Delete { keys, return_previous } => self.operation(&Operation::Delete {
                range: keys.clone(),
                return_previous: *return_previous,
            }),
            Op::Put { .. } | Op::Txn(_) => CHANGE,
        });
        tests + operations.sum::<u64>()
    }

    fn test(&mut self, range: &KeyRange, test: &Test) -> u64 {
        let each = match test {
            _ if matches!(range, KeyRange::Single(_)) => return RETURN,
            Test::Exists | Test::Absent => return RETURN,
            Test::ModifiedAt(_) => VISIT,
            Test::Value(value) => VISIT + value.len() as u64 / COMPARED_BYTES,
        };
        RETURN + self.sum(range, usize::MAX, |_| each)
    }

    fn operation(&mut self, operation: &Operation) -> u64 {
        // A reply may be forwarded and is kept for retries, so its bytes count in full.
        let reply = |record: &Record| RETURN + record.size();
        match operation {
            Operation::Put { return_previous: false, .. } => CHANGE,
            Operation::Put { key, .. } => {
                CHANGE + self.state.get(key).map_or(0, |previous| reply(&previous.value))
            }
            Operation::Get { range, limit } => {
                let limit = if *limit == 0 { usize::MAX } else { *limit as usize };
                RETURN + self.sum(range, limit, reply)
            }
            Operation::Delete { range, return_previous } => {
                let divisor = if *return_previous { 1 } else { COMPARED_BYTES };
                RETURN + self.sum(range, usize::MAX, |record| CHANGE + record.size() / divisor)
            }
        }
    }

    fn session(&self, id: SessionId) -> u64 {
        self.state.bound_to(id).map_or(0, |keys| keys.len() as u64 * CHANGE)
    }

    /// Sums the cost of the first `returned` records of a range, and of a visit to the others up to `visited`. Those are only counted.
    fn scan(
        &mut self,
        range: &KeyRange,
        returned: usize,
        visited: usize,
        each: impl Fn(&Record) -> u64,
    ) -> u64 {
        let returned = returned.min(visited);
        let mut read = 0;
        let cost = self.sum(range, returned, |record| {
            read += 1;
            if read <= returned { each(record) } else { VISIT }
        });
        if read != returned || read == visited {
            return cost;
        }

        let passed = self.state.count_in(range).min(visited) - read;
        let Some(left) = self.left.checked_sub(passed) else {
            self.left = 0;
            return WORK_MAX;
        };
        self.left = left;
        cost + passed as u64 * VISIT
    }

    /// Sums the cost of the first `limit` records of a range.
    fn sum(&mut self, range: &KeyRange, limit: usize, mut each: impl FnMut(&Record) -> u64) -> u64 {
        if let KeyRange::Single(key) = range {
            return self.state.get(key).map_or(0, |record| each(&record.value));
        }
        let mut cost = 0;
        for (_, record) in self.state.range(range).take(limit) {
            let Some(left) = self.left.checked_sub(1) else { return WORK_MAX };
            self.left = left;
            cost += each(&record.value);
        }
        cost
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Grant, Key, PartitionId, Precondition, Stamp, apply,
        fixtures::{empty_state, name, register_worker},
        internal::status::Report,
    };

    use super::*;

    fn put(key: String, bytes: usize) -> Operation {
        let record = Record::Entry(vec![0; bytes].into());
        Operation::Put { key: Key::entry(key), record, return_previous: false }
    }

    fn all(success: Vec<Operation>) -> Command {
        Command::Transaction(Transaction { success, ..Transaction::default() })
    }

    /// Ten entries under `few/`, 3,000 under `many/`, and 500 kB at `large`.
    fn state() -> State {
        let mut state = empty_state();
        let few = (0..10).map(|number| put(format!("few/{number}"), 4));
        let many = (0..3_000).map(|number| put(format!("many/{number}"), 4));
        for put in few.chain(many).chain([put("large".into(), 500_000)]) {
            apply(&mut state, Stamp::at(0), &all(vec![put])).outcome.result.unwrap();
        }
        state
    }

    fn prefix(text: &'static str) -> KeyRange {
        KeyRange::Prefix(Kind::Entry, text.into())
    }

    #[test]
    fn a_write_is_classed_by_what_it_touches() {
        let state = state();
        let test = |target, test| {
            let preconditions = vec![Precondition { target, test }];
            Command::Transaction(Transaction { preconditions, ..Transaction::default() })
        };
        let delete = |range| Operation::Delete { range, return_previous: false };
        let get = |range, limit| all(vec![Operation::Get { range, limit }]);
        let failure = vec![delete(prefix("many/"))];
        let cases = [
            (all(vec![put("a".into(), 256)]), 300, Class::Light),
            (all(vec![put("a".into(), 100_000)]), 100_000, Class::Heavy),
            (all(vec![put("a".into(), 0); 1_000]), 9_000, Class::Heavy),
            (test(prefix("few/"), Test::Value("done".into())), 50, Class::Light),
            (test(prefix("many/"), Test::Value("done".into())), 50, Class::Heavy),
            (test(prefix("many/"), Test::Exists), 50, Class::Light),
            (get(prefix("many/"), 1), 50, Class::Light),
            (get(prefix("many/"), 0), 50, Class::Heavy),
            (get(KeyRange::Single(Key::entry("large")), 0), 50, Class::Heavy),
            (all(vec![delete(prefix("few/"))]), 50, Class::Light),
            (Command::Transaction(Transaction { failure, ..Default::default() }), 50, Class::Heavy),
            (Command::OpenSession { ttl_ms: 1, label: String::new() }, 50, Class::Control),
            (Command::OpenSession { ttl_ms: 1, label: String::new() }, 1 << 20, Class::Heavy),
        ];
        for (number, (command, bytes, class)) in cases.into_iter().enumerate() {
            let weight = Weight::of(&state, &command, bytes);
            assert_eq!(weight.class, class, "case {number}");
            assert!(weight.cost <= bytes as u64 + WORK_MAX, "case {number}");
        }
    }

    #[test]
    fn a_command_on_many_partitions_is_bulk_whoever_proposes_it() {
        let mut state = state();
        let owner = register_worker(&mut state, "w");
        let ids = |count| (0..count).map(|number| PartitionId::new(name("carts"), number));

        for (count, class) in [(10, Class::Control), (250, Class::Bulk)] {
            let grants = ids(count).map(|partition| Grant { partition, owner: owner.clone() });
            let grants = Command::AssignPartitions { grants: grants.collect() };
            assert_eq!(Weight::of_controller(&state, &grants, 100).class, class);

            let reports = ids(count).map(|id| (id, Report::PreloadFailed(String::new())));
            let reports = Command::Policy(PolicyCommand::Report(owner.session, reports.collect()));
            assert_eq!(Weight::of(&state, &reports, 100).class, class);
        }

        let large = all(vec![put("a".into(), 100_000)]);
        assert_eq!(Weight::of_controller(&state, &large, 100_000).class, Class::Bulk);
        assert_eq!(Weight::of_expiry(&state, owner.session).class, Class::Bulk);
    }

    #[test]
    fn a_reply_is_estimated_from_the_records_that_it_returns() {
        let (state, many) = (state(), prefix("many/"));
        let large = KeyRange::Single(Key::entry("large"));
        assert!(reply_bytes(&state, &[(many.clone(), 1)]) < 200);
        assert!((500_000..501_000).contains(&reply_bytes(&state, &[(large.clone(), 0)])));
        assert_eq!(reply_bytes(&state, &vec![(large, 0); 100]), 16 << 20);
        assert_eq!(reply_bytes(&state, &vec![(many, 0); 2]), 16 << 20);
    }

    #[test]
    fn a_read_is_heavy_when_it_visits_or_returns_much() {
        let (state, all) = (state(), usize::MAX);
        assert_eq!(heavy_read(&state, &prefix("few/"), all, all), None);
        assert_eq!(heavy_read(&state, &prefix("many/"), 10, 11), None);
        assert_eq!(heavy_read(&state, &prefix("many/"), 0, all), Some(READ_MAX));
        assert_eq!(heavy_read(&state, &prefix("many/"), 0, 300), Some(300 * VISIT));
        assert!(heavy_read(&state, &prefix("large"), 1, 1).is_some());
        assert_eq!(heavy_read(&state, &prefix("large"), 0, all), None);
    }
}
