//! The views of the scopes contain each worker and partition once, however sets come, go, are connected, and join the shared scope.

use proptest::prelude::*;
use quorate_core::{
    Command, EdgeEnd, EdgeId, Partition, Record, Resources, SetCommand, ShardSetOptions, Stamp,
    WorkerState, apply,
    fixtures::{accept, chain, empty_state, name, open_session, put, register_worker},
    internal::{
        link::LinkCommand,
        owned_by,
        shard_set::{ShardSet, WorkerOptions, shard_set_label},
    },
};
use quorate_plan::cluster::{
    BalancePolicy, Candidate, Wish, explain, explain_worker, grant, place,
};

use super::*;

/// The last is also the name of a network.
const NAMES: [&str; 3] = ["a", "a-1", "n"];

#[derive(Debug, Clone, Copy)]
enum Step {
    Create(usize),
    Delete(usize),
    /// Registers a worker of a set, which may not exist. It may also name a second set.
    Register(usize, u8, Option<usize>),
    Leave(usize, u8),
    Connect(usize, usize),
    Disconnect(usize, usize),
    DefineNetwork,
    DeleteNetwork,
    Limit(u8),
    Grant,
}

fn step() -> impl Strategy<Value = Step> {
    let set = || 0..NAMES.len();
    prop_oneof![
        4 => set().prop_map(Step::Create),
        2 => set().prop_map(Step::Delete),
        6 => (set(), 0..2_u8, prop::option::weighted(0.1, set()))
            .prop_map(|(set, number, also)| Step::Register(set, number, also)),
        2 => (set(), 0..2_u8).prop_map(|(set, number)| Step::Leave(set, number)),
        2 => (set(), set()).prop_map(|(from, to)| Step::Connect(from, to)),
        2 => (set(), set()).prop_map(|(from, to)| Step::Disconnect(from, to)),
        1 => Just(Step::DefineNetwork),
        1 => Just(Step::DeleteNetwork),
        1 => (1..9_u8).prop_map(Step::Limit),
        4 => Just(Step::Grant),
    ]
}

fn command(state: &mut State, step: Step) -> Command {
    let set = |at: usize| name(NAMES[at]);
    let worker = |at: usize, number: u8| name(&format!("{}.{number}", NAMES[at]));
    match step {
        Step::Create(at) => {
            let options = ShardSetOptions::default();
            Command::Set(SetCommand::Create { name: set(at), count: Some(4), options })
        }
        Step::Delete(at) => Command::Set(SetCommand::Delete(set(at))),
        Step::Register(at, number, also) => {
            let session = open_session(state, "worker");
            let options =
                WorkerOptions { identity: Some(number.to_string()), ..WorkerOptions::default() };
            let served = ShardSet::new(NAMES[at], 4).unwrap();
            let mut register = served.registration("127.0.0.1:1", &options, session).unwrap();
            register.labels.extend(also.map(|at| (shard_set_label(&set(at)), "4".to_owned())));
            Command::RegisterWorker(register)
        }
        Step::Leave(at, number) => {
            let name = worker(at, number);
            let session = state.worker(&name).and_then(|worker| worker.session);
            Command::LeaveWorker { name, session }
        }
        Step::Connect(from, to) => {
            let edge = EdgeId::new(EdgeEnd::Set(set(from)), EdgeEnd::Set(set(to)));
            Command::Link(LinkCommand::Connect(edge))
        }
        Step::Disconnect(from, to) => {
            let edge = EdgeId::new(EdgeEnd::Set(set(from)), EdgeEnd::Set(set(to)));
            Command::Link(LinkCommand::Disconnect(edge))
        }
        Step::DefineNetwork => Command::ApplyNetwork(chain("n", 3)),
        Step::DeleteNetwork => Command::DeleteNetwork { name: name("n") },
        Step::Limit(count) => {
            let key = Key::setting(&name("worker_partitions_max"));
            put(key, Record::Setting(count.to_string().into()))
        }
        Step::Grant => Command::AssignPartitions {
            grants: place(state, &waiting(state), &candidates(state)).unwrap(),
        },
    }
}

fn waiting(state: &State) -> BTreeMap<quorate_core::PartitionId, Wish> {
    let unowned = state.all::<Partition>().filter(|(_, partition)| partition.owner.is_none());
    unowned.map(|(id, _)| (id, Wish::default())).collect()
}

fn candidates(state: &State) -> BTreeMap<Name, Candidate> {
    let mut candidates = BTreeMap::new();
    for (name, worker) in state.all::<Worker>().filter(|(_, it)| it.state == WorkerState::Active) {
        let owned = owned_by(state, &name).count() as u64;
        let room = state.settings().worker_partitions_max.saturating_sub(owned);
        let session = worker.session.unwrap();
        candidates.insert(name, Candidate { session, owned, room, bytes_left: u64::MAX });
    }
    candidates
}

/// Returns what does not depend on the division: each worker with its limit, and each partition with its worker.
fn contents<'a>(views: impl IntoIterator<Item = &'a ClusterView>) -> Vec<(String, u64, Resources)> {
    let mut all = Vec::new();
    for view in views {
        for worker in view.workers() {
            let text = format!("{} {:?}", worker.name, worker.state);
            all.push((text, worker.partitions_max, worker.capacity.clone()));
        }
        for spec in view.partitions() {
            // Its worker must be in the same view.
            let worker = spec.worker.as_ref().map(|name| (name, view.worker(name).is_some()));
            all.push((format!("{} {worker:?}", spec.id), spec.version.0, spec.demand.clone()));
        }
    }
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all
}

#[test]
fn a_set_that_takes_the_name_of_a_deleted_network_is_not_in_the_shared_view() {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    let mut followed = Followed::<ClusterView>::default();
    let shared = BTreeSet::from([Scope::Shared]);
    followed.current(&state, &shared);

    for step in [Step::DefineNetwork, Step::DeleteNetwork, Step::Create(2)] {
        let command = command(&mut state, step);
        accept(&mut state, &command);
        followed.follow(&state);
    }
    assert!(followed.current(&state, &shared)[0].1.partitions().is_empty());
}

proptest! {
    #[test]
    fn followed_scopes_together_equal_a_new_view_of_the_whole_cluster(
        passes in prop::collection::vec((prop::collection::vec(step(), 1..4), any::<bool>()), 1..16),
    ) {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
        register_worker(&mut state, "dataflow");
        let mut followed = Followed::<ClusterView>::default();

        for (steps, is_planned) in passes {
            for step in steps {
                let command = command(&mut state, step);
                let stamp = Stamp::at(state.time_ms());
                apply(&mut state, stamp, &command);
            }
            followed.follow(&state);
            prop_assert_eq!(followed.scopes(), &Scopes::of(&state));
            if !is_planned {
                continue;
            }

            let scopes = followed.scopes().all().map(|(scope, _)| scope.clone()).collect();
            let mut views = followed.current(&state, &scopes);
            let whole = ClusterView::of_owners(&state).unwrap();
            prop_assert_eq!(contents(views.iter().map(|(_, view)| &**view)), contents([&whole]));

            let waiting = waiting(&state);
            let candidates = candidates(&state);
            let granted: usize = views.iter_mut().map(|(_, view)| grant(view, &state, &waiting, &candidates).len()).sum();
            let has_shared_workers = state.all::<Worker>().any(|(_, worker)| quorate_core::internal::shard_set::sets_of(worker).count() > 1);
            if !has_shared_workers {
                prop_assert_eq!(granted, place(&state, &waiting, &candidates).unwrap().len());
            }

            let policy = BalancePolicy::default();
            let whole = ClusterView::of(&state).unwrap();
            for spec in whole.partitions().iter().filter(|spec| state.get(&Key::set(&spec.id.network)).is_some()) {
                let around = ClusterView::around(&state, &spec.id.network, None).unwrap();
                let mut expected = explain(&whole, &policy, &spec.id).unwrap();
                expected.others.retain(|other| around.worker(&other.worker).is_some());
                prop_assert_eq!(explain(&around, &policy, &spec.id), Some(expected));

                for worker in whole.workers().iter().map(|worker| &worker.name) {
                    let with_worker = ClusterView::around(&state, &spec.id.network, Some(worker)).unwrap();
                    let verdict = |view| explain_worker(view, &policy, &spec.id, worker);
                    prop_assert_eq!(verdict(&with_worker), verdict(&whole));
                }
            }
        }
    }
}
