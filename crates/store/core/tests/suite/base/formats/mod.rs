//! Stored formats: the bytes of every persisted type, and what decoding does with other bytes.
//!
//! `tests/golden/formats.txt` holds a line per value: its name and its bytes in hex. A difference
//! means that data on disk can no longer be read, or that a cluster no longer does what it did: a setting
//! keeps its default and its bounds, in this order. New values get new lines.
//! `UPDATE_GOLDEN=1` writes the file anew.

mod access;
mod actions;
mod bounds;
mod breakers;
mod connections;
mod definition;
mod etcd;
mod eviction;
mod expiry;
mod gate;
mod heartbeats;
mod last_write;
mod leases;
mod level_9;
mod links;
mod needs;
mod policy;
mod pools;
mod protection;
mod provisional;
mod quota;
mod replicas;
mod reports;
mod sets;
mod throughput;

use std::{collections::BTreeMap, fmt::Debug, fmt::Write as _, sync::Arc};

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::{
    Alert, AlertContent, AlertId, ApplyNetwork, ApplyOutcome, Batch, Call, Change, Command,
    Connection, ConnectionAction, ConnectionObservation, ConnectionPolicy, ConnectionState,
    DescribedPartitions, Entry, Epoch, Event, Generation, Grant, Guard, KeptReply, Key, KeyRange,
    Kind, Level, Load, LoadId, Member, MemberId, MemberState, Network, NetworkSpec, Operation,
    OperationReply, Origin, Outcome, Owner, Parallelism, Partition, PartitionId, PartitionPolicy,
    PartitionState, PlacedProcess, Precondition, Process, ProcessEdge, Reason, Record,
    RegisterWorker, Rejection, Reply, Request, ReshapeNetwork, Resources, RestoreEpoch, Revision,
    SETTINGS, Serial, Session, SessionId, SettingDefinition, Severity, Stamp, State, StateHash,
    Term, Test, Transaction, TransactionReply, Versioned, Window, Worker, WorkerState, apply,
    apply_request, base::codec, fixtures::name, store::checkpoint::Summary,
};
use serde::{Serialize, de::DeserializeOwned};

use self::{
    access::{access_changes, access_records, by_alice},
    connections::{connection_id, due, policy, report, status},
    pools::{allocation_id, pool, pool_commands, pool_records},
    throughput::throughput,
};
use crate::generate::{IDENTITY, command, run, steps};

fn resources() -> Resources {
    [(name("cpu_millis"), 1500), (name("memory_bytes"), 1 << 33)].into_iter().collect()
}

fn spec() -> NetworkSpec {
    let process = |id: &str, min, max| Process {
        needs: resources(),
        parallelism: Parallelism { min, max },
        ..Process::new(name(id), "stage")
    };
    let constrained = Process {
        requires: [("zone".to_owned(), "a".to_owned())].into(),
        affinity: Some(name("g")),
        anti_affinity: Some(name("h")),
        ..process("b", 2, 300)
    };
    NetworkSpec {
        processes: vec![process("a", 1, 1), constrained],
        connections: vec![ProcessEdge { from: name("a"), to: name("b"), rate: 70_000 }],
        policy: PartitionPolicy {
            partitions: 2,
            strategy: name("round-robin"),
            shares: vec![1, 300],
            pool: Some(name("pool")),
            tenant: Some(name("a")),
        },
        connection: ConnectionPolicy { backoff_factor_percent: 0, ..policy() },
    }
}

fn session() -> SessionId {
    SessionId { restore: RestoreEpoch(1_700_000_000), revision: Revision(77) }
}

fn records() -> Vec<(&'static str, Record)> {
    let worker = |state| {
        Record::Worker(Arc::new(Worker {
            address: "127.0.0.1:9000".into(),
            capacity: resources(),
            labels: [("zone".to_owned(), "a".to_owned())].into(),
            state,
            session: Some(session()),
        }))
    };
    let network = Network { spec: spec(), generation: Generation(3) };
    let partition = |owner: Option<&str>, epoch| {
        Record::Partition(Arc::new(Partition {
            processes: vec![PlacedProcess { id: name("b"), parallelism: 2 }],
            demand: resources(),
            load_ppm: 666_666,
            owner: owner.map(|worker| Owner { worker: name(worker), session: session() }),
            epoch,
            state: PartitionState::Unassigned,
            target: None,
            requires: [("zone".to_owned(), "a".to_owned())].into(),
            apart: [name("h")].into(),
        }))
    };
    let epoch = Epoch { restore: RestoreEpoch(1_700_000_000), revision: Revision(12) };
    let connection = Connection { edges: spec().connections, policy: policy() };
    let status = |state| Record::ConnectionStatus(Arc::new(status(state)));
    let member = |state| {
        let (peer, client) = ("127.0.0.1:7204".into(), "127.0.0.1:7104".into());
        Record::Member(Arc::new(Member { peer, client, state }))
    };
    let outcome = Outcome { revision: Revision(9), result: Ok(Reply::Done) };
    let alert = Alert {
        severity: Severity::Critical,
        message: "it is lost".into(),
        since_ms: 1_700_000_000_000,
        value: 7,
    };
    let reply = KeptReply { digest: 0x0102_0304_0506_0708, outcome };
    vec![
        ("entry", Record::Entry(Bytes::from_static(b"value").into())),
        ("entry_empty", Record::Entry(Entry::default())),
        ("worker_joining", worker(WorkerState::Joining)),
        ("worker_active", worker(WorkerState::Active)),
        ("worker_draining", worker(WorkerState::Draining)),
        ("worker_down", worker(WorkerState::Down)),
        ("network", Record::Network(Arc::new(network))),
        ("partition", partition(None, None)),
        ("partition_owned", partition(Some("w1"), Some(epoch))),
        ("connection", Record::Connection(Arc::new(connection))),
        ("setting", Record::Setting(Arc::from("1048576"))),
        ("entry_bound", Record::Entry(Entry { value: "v".into(), session: Some(session()) })),
        ("session", Record::Session(Session { ttl_ms: 10_000, label: "ops".into() })),
        ("load", Record::Load(Load { load_ppm: 300_000 })),
        ("member", member(MemberState::Active)),
        ("member_removed", member(MemberState::Removed)),
        ("window", Record::Window(Window { acknowledged: Serial(7), bytes: 300 })),
        ("reply", Record::Reply(Arc::new(reply))),
        ("connection_connecting", status(ConnectionState::Connecting)),
        ("connection_up", status(ConnectionState::Up)),
        ("connection_broken", status(ConnectionState::Broken)),
        ("connection_failed", status(ConnectionState::Failed)),
        ("alert", Record::Alert(Arc::new(alert))),
    ]
    .into_iter()
    .chain(pool_records())
    .chain([("throughput", Record::Throughput(throughput()))])
    .chain([("described", Record::Described(Arc::new(described())))])
    .collect()
}

fn epoch() -> Epoch {
    Epoch { restore: RestoreEpoch(2), revision: Revision(12) }
}

fn versioned(value: Record) -> Arc<Versioned<Record>> {
    Arc::new(Versioned { created: Revision(5), modified: Revision(300), version: 7, value })
}

fn alert(subject: &str) -> AlertId {
    AlertId { check: name("worker_lost"), subject: subject.into() }
}

fn commands() -> Vec<Command> {
    let entry = |key: &'static str| Key::entry(key);
    let bounds = KeyRange::Bounds {
        kind: Kind::Partition,
        start: Bytes::from_static(b"n/0"),
        end: Bytes::new(),
    };
    let tests = [
        Test::Exists,
        Test::Absent,
        Test::ModifiedAt(Revision(9)),
        Test::Value(Bytes::from_static(b"v")),
    ];
    let ranges = [KeyRange::Single(entry("k")), KeyRange::all(Kind::Setting), bounds];
    let preconditions = tests
        .into_iter()
        .zip(ranges.iter().cycle().cloned())
        .map(|(test, target)| Precondition { target, test });
    let put = |key, record| Operation::Put { key, record, return_previous: true };
    let transaction = Transaction {
        preconditions: preconditions.collect(),
        success: vec![
            put(entry("k"), Record::Entry(Bytes::from_static(b"v").into())),
            put(Key::setting(&name("value_bytes_max")), Record::Setting(Arc::from("7"))),
            Operation::Get { range: ranges[1].clone(), limit: 1000 },
        ],
        failure: vec![Operation::Delete { range: ranges[0].clone(), return_previous: false }],
        guards: vec![
            Guard::Session(session()),
            Guard::Partition {
                id: PartitionId::new(name("net"), 1),
                epoch: Epoch { restore: RestoreEpoch(2), revision: Revision(12) },
            },
        ],
    };
    let basis = Some(Revision(4));
    let (network, assignment) = (name("net"), vec![0, 1]);
    vec![
        Command::Transaction(transaction),
        Command::ApplyNetwork(ApplyNetwork {
            name: network.clone(),
            spec: spec(),
            assignment,
            basis,
        }),
        Command::DeleteNetwork { name: network },
    ]
    .into_iter()
    .chain(session_commands())
    .chain(pool_commands())
    .chain([Command::ReportThroughput {
        seen: vec![(PartitionId::new(name("net"), 1), throughput())],
    }])
    .chain([Command::ReshapeNetwork(ReshapeNetwork {
        network: ApplyNetwork {
            name: name("net"),
            spec: spec(),
            assignment: vec![1, 0],
            basis: Some(Revision(4)),
        },
        described: described(),
    })])
    .collect()
}

fn described() -> DescribedPartitions {
    DescribedPartitions { count: 2, shares: vec![1, 3] }
}

fn session_commands() -> Vec<Command> {
    let partition = || PartitionId::new(name("net"), 1);
    let epoch = Epoch { restore: RestoreEpoch(2), revision: Revision(12) };
    let worker = RegisterWorker {
        name: name("w1"),
        session: session(),
        address: "127.0.0.1:9000".into(),
        capacity: resources(),
        labels: [("zone".to_owned(), "a".to_owned())].into(),
    };
    let owner = Owner { worker: name("w1"), session: session() };
    let load = |of| (of, Load { load_ppm: 400_000 });
    vec![
        Command::OpenSession { ttl_ms: 10_000, label: "ops".into() },
        Command::CloseSession { id: session() },
        Command::ExpireSession { id: session(), term: Term(4) },
        Command::RegisterWorker(worker),
        Command::DrainWorker { name: name("w1"), drain: true },
        Command::LeaveWorker { name: name("w1"), session: Some(session()) },
        Command::ReportLoads {
            loads: vec![load(LoadId::Worker(name("w1"))), load(LoadId::Partition(partition()))],
        },
        Command::AssignPartitions { grants: vec![Grant { partition: partition(), owner }] },
        Command::ReleasePartition { id: partition(), epoch },
        Command::MovePartitions {
            moves: vec![(partition(), Some(name("w2"))), (partition(), None)],
            basis: quorate_core::registry::plan::Basis {
                records: vec![(Key::partition(&partition()), Revision(300))],
                targets: vec![quorate_core::registry::plan::Occupancy {
                    worker: name("w2"),
                    partitions: 2,
                    newest: Revision(299),
                }],
            },
        },
        Command::AddMember { id: MemberId(4), peer: "p:1".into(), client: "c:1".into() },
        Command::RetireMember { id: MemberId(4) },
        Command::ReportConnections {
            session: session(),
            reports: vec![
                report(ConnectionObservation::Up),
                report(ConnectionObservation::Broken("reset".into())),
            ],
        },
        Command::ManageConnections {
            steps: vec![due(ConnectionAction::Retry), due(ConnectionAction::TimeOut)],
        },
        Command::RetryConnection { id: connection_id() },
        Command::ScaleProcesses(quorate_core::ScaleProcesses {
            network: name("n"),
            changes: vec![quorate_core::ScaledProcess {
                partition: 0,
                process: name("p"),
                parallelism: 3,
            }],
            basis: quorate_core::registry::plan::Basis {
                records: vec![(Key::partition(&partition()), Revision(300))],
                targets: Vec::new(),
            },
        }),
        Command::SetAlerts {
            raise: vec![(
                alert("w1"),
                AlertContent { severity: Severity::Warning, message: "lost".into(), value: 7 },
            )],
            clear: vec![alert("w2")],
        },
    ]
}

fn outcomes() -> Vec<(&'static str, Outcome)> {
    let record = || versioned(Record::Entry(Bytes::from_static(b"v").into()));
    let keyed = || (Key::entry("k"), record());
    let transaction = TransactionReply {
        succeeded: true,
        results: vec![
            OperationReply::Get { records: vec![keyed()], more: true },
            OperationReply::Put { previous: Some(record()) },
            OperationReply::Put { previous: None },
            OperationReply::Delete { deleted: 1, previous: vec![keyed()] },
        ],
    };
    let applied = |outcome| Ok(Reply::ApplyNetwork { outcome, generation: Generation(2) });
    let rejected = |reason| Err(Rejection { field: "f".into(), ..Rejection::new(reason, "why") });
    let results = vec![
        ("transaction", Ok(Reply::Transaction(transaction))),
        ("created", applied(ApplyOutcome::Created)),
        ("updated", applied(ApplyOutcome::Updated)),
        ("unchanged", applied(ApplyOutcome::Unchanged)),
        ("deleted", Ok(Reply::DeleteNetwork { partitions: 2, connections: 1 })),
        ("invalid_field", rejected(Reason::InvalidField)),
        ("limit_exceeded", rejected(Reason::LimitExceeded)),
        ("not_found", rejected(Reason::NotFound)),
        ("already_exists", rejected(Reason::AlreadyExists)),
        ("stale_plan", rejected(Reason::StalePlan)),
        ("precondition_failed", rejected(Reason::PreconditionFailed)),
        ("session_expired", rejected(Reason::SessionExpired)),
        ("serial_too_old", rejected(Reason::SerialTooOld)),
        ("stale_epoch", rejected(Reason::StaleEpoch)),
        ("open_session", Ok(Reply::OpenSession { id: session(), ttl_ms: 10_000 })),
        ("done", Ok(Reply::Done)),
        ("changed", Ok(Reply::Changed { changed: 3 })),
        ("reported", Ok(Reply::ReportConnections { changed: 3, stale: 1 })),
        ("capacity_exceeded", rejected(Reason::CapacityExceeded)),
        ("level_too_low", rejected(Reason::LevelTooLow)),
        ("permission_denied", rejected(Reason::PermissionDenied)),
        ("quota_exceeded", rejected(Reason::QuotaExceeded)),
        ("request_allocation", Ok(Reply::RequestAllocation { id: allocation_id() })),
    ];
    results
        .into_iter()
        .map(|(name, result)| (name, Outcome { revision: Revision(1_000), result }))
        .collect()
}

fn request() -> Request {
    let call = Call {
        session: session(),
        serial: Serial(300),
        acknowledged: Serial(7),
        digest: 0x0102_0304_0506_0708,
    };
    let origin = Origin { label: "ops".into(), reason: "why not".into() };
    let command = Command::DeleteNetwork { name: name("net") };
    Request { command, call: Some(call), origin }
}

fn event() -> Event {
    let changes = records().into_iter().map(|(text, record)| {
        let key = Key { kind: record.kind(), bytes: text.into() };
        let previous = (text == "entry").then(|| versioned(Record::Entry(Entry::default())));
        Change::new(key, Some(versioned(record)), previous)
    });
    let deleted = versioned(Record::Entry(Entry::default()));
    let deleted = Change::new(Key::entry("gone"), None, Some(deleted));
    Event {
        revision: Revision(300),
        time_ms: 1_700_000_000_000,
        changes: changes.chain([deleted]).collect(),
        origin: Origin { label: "ops".into(), reason: "why not".into() },
    }
}

fn summary() -> Summary {
    Summary {
        identity: IDENTITY,
        revision: Revision(300),
        time_ms: 1_700_000_000_000,
        records: 11,
        events: 1,
        oldest: Revision(300),
        hash: StateHash(0x0123_4567_89ab_cdef),
    }
}

/// Compares values with their bytes.
#[derive(Default)]
struct Golden {
    stored: BTreeMap<String, String>,
    found: String,
    differing: Vec<String>,
}

impl Golden {
    fn add<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, name: &str, value: &T) {
        let bytes = codec::encode(value);
        assert_eq!(&codec::decode::<T>(&bytes).unwrap(), value, "{name}");
        self.add_text(name, &bytes.iter().fold(String::new(), |hex, b| format!("{hex}{b:02x}")));
    }

    fn add_text(&mut self, name: &str, text: &str) {
        writeln!(self.found, "{name} {text}").unwrap();
        if self.stored.remove(name).as_deref() != Some(text) {
            self.differing.push(name.to_owned());
        }
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "tests read their golden files")]
fn stored_bytes_stay_the_same() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/formats.txt");
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    let lines = stored.lines().filter_map(|line| line.split_once(' '));
    let mut golden = Golden {
        stored: lines.map(|(name, hex)| (name.to_owned(), hex.to_owned())).collect(),
        ..Golden::default()
    };
    for (name, record) in records() {
        golden.add(&format!("record.{name}"), versioned(record).as_ref());
    }
    for (at, command) in commands().into_iter().enumerate() {
        let batch = Batch { time_ms: 1_700_000_000_000, requests: vec![command.into()] };
        golden.add(&format!("batch.{at}"), &batch);
    }
    golden.add(
        "batch.all",
        &Batch { time_ms: 0, requests: commands().into_iter().map(Into::into).collect() },
    );
    golden.add("level.raise", &Request::from(Command::RaiseLevel { to: Level::new(6) }));
    golden
        .add("clock.set_back", &Request::from(Command::SetClockBack { to_ms: 1_700_000_000_000 }));
    for (name, record) in access_records() {
        golden.add(&format!("record.{name}"), versioned(record).as_ref());
    }
    for (at, change) in access_changes().into_iter().enumerate() {
        golden.add(&format!("access.{at}"), &Request::from(Command::SetAccess(change)));
    }
    let origin = by_alice(&request().origin);
    golden.add("request.by_account", &Request { origin, ..request() });
    golden.add("request", &request());
    for (name, outcome) in outcomes() {
        golden.add(&format!("outcome.{name}"), &outcome);
    }
    definition::add(&mut golden);
    quota::add(&mut golden);
    eviction::add(&mut golden);
    etcd::add(&mut golden);
    policy::add(&mut golden);
    expiry::add(&mut golden);
    reports::add(&mut golden);
    leases::add(&mut golden);
    links::add(&mut golden);
    replicas::add(&mut golden);
    heartbeats::add(&mut golden);
    breakers::add(&mut golden);
    last_write::add(&mut golden);
    provisional::add(&mut golden);
    actions::add(&mut golden);
    gate::add(&mut golden);
    protection::add(&mut golden);
    sets::add(&mut golden);
    needs::add(&mut golden);
    golden.add("event", &event());
    golden.add("summary", &summary());
    for setting @ SettingDefinition { name, min, max, since, .. } in SETTINGS {
        let default = setting.default_at(*since);
        if setting.default != default {
            golden.add_text(&format!("setting.{name}.newest"), &setting.default.to_string());
        }
        golden.add_text(&format!("setting.{name}"), &format!("{default} {min} {max} {since}"));
    }
    golden.add_text("hash.empty", &State::new(IDENTITY).hash().to_string());
    add_state_hashes(&mut golden);
    if std::env::var("UPDATE_GOLDEN").is_ok() {
        std::fs::write(&path, golden.found).unwrap();
    } else {
        assert!(golden.differing.is_empty(), "stored bytes changed: {:?}", golden.differing);
        assert!(golden.stored.is_empty(), "no longer tested: {:?}", golden.stored.keys());
    }
}

fn add_state_hashes(golden: &mut Golden) {
    let mut state = State::new(IDENTITY);
    for command in commands().iter().skip(1).chain(&commands()) {
        apply(&mut state, Stamp::at(1_700_000_000_000), command);
    }
    golden.add_text("hash.state", &state.hash().to_string());
    let mut network = commands().remove(1);
    if let Command::ApplyNetwork(command) = &mut network {
        command.basis = None;
    }
    let pool = Command::PutPool { name: name("pool"), pool: pool() };
    assert!(apply(&mut state, Stamp::at(0), &pool).event.is_some());
    assert!(apply(&mut state, Stamp::at(0), &network).event.is_some());
    golden.add_text("hash.network", &state.hash().to_string());
}

proptest! {
    #![proptest_config(crate::cases(128))]

    #[test]
    fn commands_are_read_back(command in command()) {
        let batch = Batch { time_ms: 1, requests: vec![command.into()] };
        prop_assert_eq!(&codec::decode::<Batch>(&codec::encode(&batch)).unwrap(), &batch);
    }

    #[test]
    fn events_and_outcomes_are_read_back(steps in steps(20)) {
        let mut state = State::new(IDENTITY);
        for step in &steps {
            let (_, applied) = step.run(&mut state);
            let bytes = codec::encode(&applied.outcome);
            prop_assert_eq!(codec::decode::<Outcome>(&bytes).unwrap(), applied.outcome);
            if let Some(event) = applied.event {
                prop_assert_eq!(&codec::decode::<Event>(&codec::encode(&*event)).unwrap(), &*event);
            }
        }
    }

    #[test]
    fn decoding_never_panics(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        decode_all(&bytes);
        bytes.insert(0, codec::FORMAT);
        decode_all(&bytes);
    }

    #[test]
    fn decoding_damaged_values_never_panics(
        steps in steps(10),
        at in any::<prop::sample::Index>(),
        to in any::<u8>(),
    ) {
        let (state, log) = run(&steps);
        let commands = log.into_iter().map(|logged| logged.request).collect();
        let events: Vec<_> = state.history().from(Revision(0)).cloned().collect();
        let batch = codec::encode(&Batch { time_ms: 1, requests: commands });
        for mut bytes in [batch, codec::encode(&events)] {
            let at = at.index(bytes.len());
            bytes[at] = to;
            decode_all(&bytes);
        }
    }
}

/// Decodes as every persisted type; what can be decoded can be encoded, and used.
fn decode_all(bytes: &[u8]) {
    if let Ok(batch) = codec::decode::<Batch>(bytes) {
        assert_eq!(codec::decode::<Batch>(&codec::encode(&batch)).unwrap(), batch);
        let mut state = State::new(IDENTITY);
        for request in &batch.requests {
            apply_request(&mut state, Stamp::at(batch.time_ms), request);
        }
        assert_eq!(state.check(), Ok(()));
    }
    let _ = codec::decode::<Versioned<Record>>(bytes);
    let _ = codec::decode::<Event>(bytes);
    let _ = codec::decode::<Vec<Event>>(bytes);
    let _ = codec::decode::<Outcome>(bytes);
    let _ = codec::decode::<Summary>(bytes);
}
