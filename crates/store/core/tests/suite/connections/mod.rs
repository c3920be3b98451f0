//! Connections under random reports, retries and changes of who owns what.

mod links;
mod sets;

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*, strategy::ValueTree, test_runner::TestRunner};
use quorate_core::{
    ApplyNetwork, Command, ConnectionId, ConnectionObservation, ConnectionPolicy, ConnectionReport,
    ConnectionState, ConnectionStatus, Key, Kind, Level, Link, LinkReport, Load, LoadId,
    NetworkSpec, PartitionPolicy, Process, ProcessEdge, Record, RecordValue, RegisterWorker, Stamp,
    State, Worker, apply, fixtures::name, internal::link::LinkCommand,
};

use crate::{
    generate::IDENTITY,
    sessions::{self, SessionAct, TERM, act, connection_act},
};

/// Three partitions, with an edge where a bit is set.
fn network(state: &State, edges: u8) -> Command {
    let id = |index: usize| name(&format!("p{index}"));
    let pairs = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
    let crossing = pairs.filter(|(from, to)| from != to).zip(0..);
    let kept = crossing.filter(|(_, bit)| edges & (1 << bit) != 0);
    let connections =
        kept.map(|((from, to), _)| ProcessEdge { from: id(from), to: id(to), rate: 1 });
    let spec = NetworkSpec {
        processes: (0..3).map(|index| Process::new(id(index), "stage")).collect(),
        connections: connections.collect(),
        policy: PartitionPolicy {
            partitions: 3,
            strategy: name("any"),
            ..PartitionPolicy::default()
        },
        connection: ConnectionPolicy {
            attempts_max: 2,
            backoff_ms: 5,
            backoff_ms_max: 20,
            ..ConnectionPolicy::default()
        },
    };
    let basis = state.get(&Key::network(&name("n"))).map(|it| it.modified);
    let assignment = vec![0, 1, 2];
    Command::ApplyNetwork(ApplyNetwork { name: name("n"), spec, assignment, basis })
}

fn loads(load_ppm: u64) -> Command {
    let pairs = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
    let id = |(from, to)| LoadId::Connection(ConnectionId { network: name("n"), from, to });
    Command::ReportLoads { loads: pairs.map(|ends| (id(ends), Load { load_ppm })).collect() }
}

#[derive(Debug, Clone)]
enum Act {
    Session(SessionAct, u8),
    Network(u8),
    /// Loads of all connections that there may be.
    Loads(u64),
    /// A report on one of the links, by its sender or its receiver, as up or broken.
    Link(usize, bool, bool),
    /// A report on a connection by its sender, which `SessionAct` does not make.
    Sender(u8, bool),
    /// A new address of one of the workers.
    Address(usize, u8),
}

fn any_act() -> impl Strategy<Value = Act> {
    prop_oneof![
        12 => connection_act().prop_map(|act| Act::Session(act, 0)),
        4 => (act(), 0..2_u8).prop_map(|(act, which)| Act::Session(act, which)),
        1 => any::<u8>().prop_map(Act::Network),
        2 => (0..3_u64).prop_map(Act::Loads),
    ]
}

fn link_act() -> impl Strategy<Value = Act> {
    prop_oneof![
        6 => any_act(),
        2 => (0..9_usize, any::<bool>(), any::<bool>()).prop_map(|(at, sends, up)| Act::Link(at, sends, up)),
        3 => (0..9_u8, any::<bool>()).prop_map(|(which, up)| Act::Sender(which, up)),
        1 => (0..3_usize, 0..2_u8).prop_map(|(at, port)| Act::Address(at, port)),
    ]
}

fn nth<T: RecordValue>(state: &State, at: usize) -> Option<(T::Id, &T)> {
    state.all::<T>().nth(at.checked_rem(state.all::<T>().count())?)
}

/// Returns the command of an act about links, if the state has what it is about.
fn link_command(state: &State, act: &Act) -> Option<Command> {
    let seen = |up| {
        if up { ConnectionObservation::Up } else { ConnectionObservation::Broken("cut".into()) }
    };
    Some(match *act {
        Act::Link(at, sends, up) => {
            let (id, link) = nth::<Link>(state, at)?;
            let session = if sends { link.from.session } else { link.to.session };
            Command::Link(LinkCommand::Report(
                session,
                vec![LinkReport::new(id, link.epoch, seen(up))],
            ))
        }
        Act::Sender(at, up) => {
            let (id, ConnectionStatus { from, to, .. }) =
                nth::<ConnectionStatus>(state, at.into())?;
            let report =
                ConnectionReport { id, from_epoch: from.epoch, to_epoch: to.epoch, seen: seen(up) };
            Command::ReportConnections { session: from.session, reports: vec![report] }
        }
        Act::Address(at, port) => {
            let (name, Worker { session, capacity, labels, .. }) = nth::<Worker>(state, at)?;
            let (capacity, labels, address) =
                (capacity.clone(), labels.clone(), format!("host:{port}"));
            Command::RegisterWorker(RegisterWorker {
                name,
                session: (*session)?,
                address,
                capacity,
                labels,
            })
        }
        _ => return None,
    })
}

/// Runs a history in which everything is connected at first; every state is checked.
fn run(acts: &[(u64, Act)], mut after: impl FnMut(&State, &State)) {
    let mut state = State::new(IDENTITY);
    apply(&mut state, Stamp::at(1), &Command::RaiseLevel { to: Level::NEWEST });
    let begin = network(&state, u8::MAX);
    assert!(apply(&mut state, Stamp::at(1), &begin).event.is_some());
    let mut time_ms = 1;
    let first = [SessionAct::AssignAll, SessionAct::AssignAll, SessionAct::AssignAll];
    let first = first.map(|act| (0, Act::Session(act, 0)));
    for (more_ms, act) in first.iter().chain(acts) {
        time_ms += more_ms;
        let command = match act {
            Act::Session(act, which) => {
                sessions::command(&state, act, sessions::nth(&state, *which))
            }
            Act::Network(edges) => network(&state, *edges),
            Act::Loads(load_ppm) => loads(*load_ppm),
            _ => link_command(&state, act).unwrap_or_else(|| {
                sessions::command(&state, &SessionAct::AssignAll, sessions::nth(&state, 0))
            }),
        };
        let before = state.clone();
        apply(&mut state, Stamp { time_ms, term: TERM }, &command);
        assert_eq!(state.check(), Ok(()), "{command:?}");
        after(&before, &state);
    }
}

fn statuses(state: &State) -> BTreeMap<Key, ConnectionStatus> {
    let all = state.records_of(Kind::ConnectionStatus);
    let all = all.filter_map(|(key, record)| match &record.value {
        Record::ConnectionStatus(status) => Some((key.clone(), status.as_ref().clone())),
        _ => None,
    });
    all.collect()
}

proptest! {
    #![proptest_config(crate::cases(96))]

    /// `run` checks the invariants of links.
    #[test]
    fn both_kinds_of_report_mix(acts in vec((0..9_000_u64, link_act()), 1..120)) {
        run(&acts, |_, after| {
            for (id, status) in after.all::<ConnectionStatus>().filter(|(_, it)| it.state != ConnectionState::Up) {
                let is_new = status.state == ConnectionState::Connecting && status.attempts == 0;
                assert!(is_new || !status.error.is_empty(), "{id} does not say why: {status:?}");
            }
        });
    }

    #[test]
    fn connections_follow_and_change_as_they_may(acts in vec((0..40_u64, any_act()), 1..80)) {
        use ConnectionState::{Broken, Connecting, Failed, Up};
        run(&acts, |before, after| {
            let known = statuses(before);
            for (key, now) in statuses(after) {
                assert!(now.attempts <= 2, "its policy allows two: {now:?}");
                let Some(was) = known.get(&key).filter(|was| (was.from, was.to) == (now.from, now.to))
                else {
                    assert_eq!((now.state, now.attempts), (Connecting, 0), "{key} has new ends");
                    continue;
                };
                if *was == now {
                    continue;
                }
                let allowed = matches!(
                    (was.state, now.state),
                    (Connecting, Up | Broken) | (Up, Broken) | (Broken, Up | Connecting | Failed)
                        | (Failed, Connecting | Up)
                        // The other end disputes the error.
                        | (Broken | Failed, Broken)
                );
                assert!(allowed, "{was:?} to {now:?}");
                assert!(was.since_ms <= now.since_ms);
                assert_eq!(now.retry_at_ms > now.since_ms, now.state == Broken);
            }
        });
    }
}

/// The generator must reach what the property is about.
#[test]
fn connections_come_to_every_state() {
    let mut runner = TestRunner::deterministic();
    let mut seen: BTreeMap<&str, u32> = BTreeMap::new();
    for _ in 0..150 {
        let acts = vec((0..40_u64, any_act()), 80).new_tree(&mut runner).unwrap().current();
        run(&acts, |before, after| {
            let known = statuses(before);
            for (key, status) in
                statuses(after).iter().filter(|(key, it)| known.get(key) != Some(it))
            {
                let again = known.get(key).is_some_and(|was| was.from != status.from);
                *seen.entry(if again { "new ends" } else { status.state.as_str() }).or_default() +=
                    1;
            }
            let gone = known.keys().any(|key| after.get(key).is_none());
            *seen.entry("gone").or_default() += u32::from(gone);
        });
    }
    for state in ["connecting", "up", "broken", "failed", "gone"] {
        assert!(seen.get(state).is_some_and(|count| *count > 20), "{state}: {seen:?}");
    }
}
