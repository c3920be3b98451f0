//! Tests that leader changes move nothing under even load: a new leader's decisions depend only on
//! the state.

use std::{fmt::Debug, sync::Arc};

use quorate_core::{
    Command, Grant, Key, Level, Load, LoadId, Owner, ProcessThroughput, Record, State, Throughput,
    fixtures::{accept, chain, empty_state, name, partition, put, register_worker},
    internal::policy::PolicyCommand,
};
use quorate_plan::Strategies;

use super::{
    balancer::Balancer, partitioner::Partitioner, runner::Controller, runner::Now, scaler::Scaler,
    scheduler::Scheduler,
};

const LEADERS: u64 = 100;
/// Reconcile passes per leader, and the time between them, which exceeds every cooldown.
const LOOKS: u64 = 5;
const LOOK_MS: u64 = 900_000;
const PARTITIONS: u32 = 12;

/// Twelve partitions on three workers, all half busy.
fn even() -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    for (setting, value) in [("split_enabled", "1"), ("merge_load_ppm_below", "100000")] {
        accept(&mut state, &put(Key::setting(&name(setting)), Record::Setting(value.into())));
    }
    let owners = ["a", "b", "c"].map(|worker| register_worker(&mut state, worker));
    accept(&mut state, &Command::ApplyNetwork(chain("n", PARTITIONS)));
    let id = |index: u32| partition(&format!("n/{index}"));
    let owner = |index: u32| -> Owner { owners[(index / 4) as usize].clone() };
    let grants = (0..PARTITIONS).map(|it| Grant { partition: id(it), owner: owner(it) }).collect();
    accept(&mut state, &Command::AssignPartitions { grants });
    let settled = owners.iter().map(|owner| (owner.worker.clone(), owner.session)).collect();
    accept(&mut state, &Command::Policy(PolicyCommand::Settle(settled)));
    let load = |index| (LoadId::Partition(id(index)), Load { load_ppm: 500_000 });
    accept(&mut state, &Command::ReportLoads { loads: (0..PARTITIONS).map(load).collect() });
    let seen = |index| {
        let process = ProcessThroughput {
            process: name(&format!("p{index}")),
            instances: 1,
            interval_ms: 10_000,
            busy_us: 5_000_000,
            handled: 1_000,
            arrived: if index == 0 { 1_000 } else { 0 },
            waiting: 0,
            sent: Vec::new(),
        };
        (id(index), Arc::new(Throughput { processes: vec![process] }))
    };
    accept(&mut state, &Command::ReportThroughput { seen: (0..PARTITIONS).map(seen).collect() });
    state
}

fn decides_nothing<C: Controller + Debug>(state: &State) {
    for leader in 1..=LEADERS {
        let mut controller = C::default();
        for look in 0..LOOKS {
            let elapsed_ms = look * LOOK_MS;
            let now = Now { elapsed_ms, unix_ms: leader * LOOKS * LOOK_MS + elapsed_ms };
            if look % 2 == 0 {
                controller.tick();
            }
            let acts = match controller.follow(state, now) {
                true => controller.plan(state, &Strategies::builtin(), now).unwrap_or_default(),
                false => Vec::new(),
            };
            let acts: Vec<_> = acts.into_iter().map(|act| act.reason).collect();
            assert_eq!(acts, Vec::<String>::new(), "leader {leader}: {controller:?}");
        }
    }
}

#[test]
fn a_hundred_leaders_move_nothing() {
    let state = even();
    assert_eq!(state.check(), Ok(()));
    decides_nothing::<Scheduler>(&state);
    decides_nothing::<Balancer>(&state);
    decides_nothing::<Scaler>(&state);
    decides_nothing::<Partitioner>(&state);
}
