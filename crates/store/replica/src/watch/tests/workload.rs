//! Random commands that move partitions between workers, write the records that belong to them, and change roles.

use quorate_core::{
    AccessChange, AccountName, Attribution, Command, Grant, Holder, Key, Kind, Load, LoadId,
    Origin, Owner, PartitionId, Record, RegisterWorker, Request, RequestAllocation, Role, Stamp,
    State, apply_request,
    fixtures::{self, name, resources},
    internal::{
        lease::{PoolCommand, Use},
        policy::PolicyCommand,
        replicas::ReplicaStep,
        status::{Abilities, Report},
    },
};
use rand::{prelude::*, rngs::StdRng};

/// Each worker opens its sessions under the account of the same name.
pub(super) const WORKERS: [&str; 2] = ["a", "b"];
pub(super) const NETWORKS: [&str; 2] = ["n", "m"];

pub(super) fn pick<T>(random: &mut StdRng, all: impl IntoIterator<Item = T>) -> T {
    all.into_iter().choose(random).unwrap()
}

pub(super) fn any_partition(random: &mut StdRng) -> PartitionId {
    PartitionId::new(name(pick(random, NETWORKS)), pick(random, 0..3))
}

/// Applies one command, which may be rejected.
pub(super) fn advance(state: &mut State, random: &mut StdRng) {
    let worker = pick(random, WORKERS);
    let command = match pick(random, 0..20) {
        0..8 => of_partition(state, random, worker),
        8..12 => of_allocation(state, random),
        12..15 => Some(of_worker(state, random, worker)),
        15..17 => of_load(state, random),
        17..19 => Some(Command::SetAccess(of_access(random, worker))),
        _ => Some(of_cluster(random)),
    };
    let Some(command) = command else { return };

    // Only its account may use a session.
    let session = match &command {
        Command::CloseSession { id }
        | Command::Policy(PolicyCommand::Report(id, _) | PolicyCommand::Declare(id, _))
        | Command::Pool(PoolCommand::Report(id, _)) => state.session(*id),
        _ => None,
    };
    let account = AccountName::new(session.and_then(|it| it.account()).unwrap_or(worker)).unwrap();
    let origin = Origin::default().by(&Attribution { account, is_limited: false });
    apply_request(state, Stamp::at(0), &Request { command, call: None, origin });
}

fn of_worker(state: &State, random: &mut StdRng, worker: &str) -> Command {
    let registered = state.worker(&name(worker)).and_then(|it| it.session);
    let mut sessions = state.records_of(Kind::Session).filter_map(|(key, _)| key.as_session());
    let opened = sessions.find(|id| state.session(*id).unwrap().account() == Some(worker));
    match (registered, opened) {
        (Some(id), _) if random.random_bool(0.2) => Command::CloseSession { id },
        (Some(id), _) if random.random_bool(0.7) => {
            Command::Policy(PolicyCommand::Declare(id, Abilities::new(true, true)))
        }
        (None, None) => Command::OpenSession { ttl_ms: 10_000, label: worker.into() },
        (Some(session), _) | (None, Some(session)) => Command::RegisterWorker(RegisterWorker {
            name: name(worker),
            session,
            address: format!("127.0.0.1:{}", state.revision()),
            capacity: Default::default(),
            labels: Default::default(),
        }),
    }
}

fn of_partition(state: &State, random: &mut StdRng, worker: &str) -> Option<Command> {
    let id = any_partition(random);
    let worker = name(worker);
    let partition = state.partition(&id)?;
    let Some((owner, epoch)) = partition.owner.as_ref().zip(partition.epoch) else {
        let owner = Owner { session: state.worker(&worker)?.session?, worker };
        return Some(Command::AssignPartitions { grants: vec![Grant { partition: id, owner }] });
    };
    let report = |it| Command::Policy(PolicyCommand::Report(owner.session, vec![(id.clone(), it)]));
    Some(match pick(random, 0..6) {
        0 => Command::ReleasePartition { id, epoch },
        1 => Command::MovePartitions { moves: vec![(id, Some(worker))], basis: Default::default() },
        2 => report(Report::Serving(epoch)),
        3 => report(Report::Failed(epoch, "no disk".into())),
        4 => Command::Policy(PolicyCommand::Replicate(vec![(id, ReplicaStep::Add(worker))])),
        _ => Command::ReportThroughput { seen: vec![(id, Default::default())] },
    })
}

fn of_allocation(state: &State, random: &mut StdRng) -> Option<Command> {
    let amount = resources([("gpu", 1)]);
    if state.records_of(Kind::Allocation).count() < 4 {
        let holder = Holder::Partition(any_partition(random));
        let request = RequestAllocation {
            pool: name("n"),
            tenant: name("t"),
            amount,
            priority: 0,
            holder,
            epoch: None,
        };
        return Some(Command::RequestAllocation(request));
    }
    let id = pick(random, state.records_of(Kind::Allocation)).0.as_allocation()?;
    Some(match state.allocation(&id)?.grant() {
        _ if random.random_bool(0.2) => Command::ReleaseAllocation { id, epoch: None },
        None => Command::GrantAllocations { ids: vec![id] },
        Some(grant) => {
            let used = Use { id, basis: state.revision(), amount };
            Command::Pool(PoolCommand::Report(grant.session, vec![used]))
        }
    })
}

fn of_load(state: &State, random: &mut StdRng) -> Option<Command> {
    let kind = pick(random, [Kind::Worker, Kind::Partition, Kind::Connection, Kind::Allocation]);
    let (key, _) = state.records_of(kind).choose(random)?;
    let id = key.as_allocation().map(LoadId::Allocation).or_else(|| LoadId::parse(&key.text()))?;
    Some(Command::ReportLoads {
        loads: vec![(id, Load { load_ppm: random.random_range(0..1_000_000) })],
    })
}

fn of_access(random: &mut StdRng, account: &str) -> AccessChange {
    let account_name = AccountName::new(account).unwrap();
    match pick(random, 0..8) {
        0 => AccessChange::DeleteAccount { name: account_name },
        1..4 => AccessChange::PutAccount {
            name: account_name,
            roles: [name(pick(random, WORKERS))].into(),
        },
        _ => {
            let optional = ["read networks:n", "read networks:m", "read pools"];
            let chosen = optional.into_iter().filter(|_| random.random_bool(0.6));
            let permissions =
                chosen.chain(["read workers"]).map(|it| it.parse().unwrap()).collect();
            AccessChange::PutRole { name: name(account), role: Role { permissions } }
        }
    }
}

fn of_cluster(random: &mut StdRng) -> Command {
    match pick(random, 0..6) {
        0 => Command::DeleteNetwork { name: name("m") },
        1 => {
            let bytes = Record::Setting(pick(random, ["20000", "10000000"]).into());
            fixtures::put(Key::setting(&name("history_bytes_max")), bytes)
        }
        _ => Command::ApplyNetwork(fixtures::chain("m", 3)),
    }
}
