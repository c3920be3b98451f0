//! What is planned with what is known of earlier states is what a full look plans.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    /// Loads of some partitions are reported, parts per million.
    Report(Vec<(u8, u32)>),
    /// A partition goes where it is to go, or to this worker.
    Grant(u8, u8),
    Move(u8, u8),
    Release(u8),
    /// The network has so many partitions.
    Apply(u8),
    /// The first worker gives so many CPUs.
    Shrink(u8),
    /// Another worker comes.
    Join(u8),
    Cooldown(u16),
    /// Nothing happens for so many seconds.
    Wait(u16),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => prop::collection::vec((0u8..12, 0u32..1_000_000), 1..6).prop_map(Step::Report),
        4 => (0u8..12, 0u8..3).prop_map(|(id, to)| Step::Grant(id, to)),
        3 => (0u8..12, 0u8..3).prop_map(|(id, to)| Step::Move(id, to)),
        3 => (0u8..12).prop_map(Step::Release),
        1 => (1u8..12).prop_map(Step::Apply),
        1 => (1u8..12).prop_map(Step::Shrink),
        1 => (0u8..3).prop_map(Step::Join),
        1 => (1u16..600).prop_map(Step::Cooldown),
        3 => (1u16..100).prop_map(Step::Wait),
    ]
}

fn take(state: &mut State, sessions: &mut Vec<(Name, SessionId)>, now: &mut u64, step: Step) {
    let owner = |number: u8| {
        let (worker, session) = sessions[usize::from(number) % sessions.len()].clone();
        Owner { worker, session }
    };
    let command = match step {
        Step::Report(loads) => {
            let load = |(index, load_ppm): (u8, u32)| {
                (LoadId::Partition(id(index.into())), Load { load_ppm: load_ppm.into() })
            };
            Command::ReportLoads { loads: loads.into_iter().map(load).collect() }
        }
        Step::Grant(index, to) => {
            let grants = vec![Grant { partition: id(index.into()), owner: owner(to) }];
            Command::AssignPartitions { grants }
        }
        Step::Move(index, to) => {
            let moves = vec![(id(index.into()), Some(owner(to).worker))];
            Command::MovePartitions { moves, basis: Default::default() }
        }
        Step::Release(index) => {
            let id = id(index.into());
            let epoch = state.partition(&id).and_then(|it| it.epoch).unwrap_or_default();
            Command::ReleasePartition { id, epoch }
        }
        Step::Apply(partitions) => return network(state, partitions.into()),
        Step::Shrink(cpus) => return shrink(state, sessions[0].1, u64::from(cpus) * 1_000),
        Step::Join(number) => {
            let text = format!("w{number}");
            if sessions.iter().all(|(known, _)| *known != name(&text)) {
                sessions.push((name(&text), worker(state, &text, 10_000)));
            }
            return;
        }
        Step::Cooldown(seconds) => {
            return set(state, "balance_cooldown_ms", u64::from(seconds) * 1_000);
        }
        Step::Wait(seconds) => return *now += u64::from(seconds) * 1_000,
    };
    apply(state, Stamp { time_ms: *now, term: Term(1) }, &command);
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn following_finds_what_a_full_look_finds(steps in prop::collection::vec(step(), 1..60)) {
        let mut state = empty_state();
        let mut sessions = vec![(name("old"), worker(&mut state, "old", 12_000))];
        network(&mut state, 12);
        let (mut known, mut now) = (Ledgers::default(), NOW);
        for step in steps {
            take(&mut state, &mut sessions, &mut now, step);
            let mut fresh = Ledgers::default();
            known.forget_hints();
            let planned = moves::plan(&mut known, &state, &Default::default(), now, &Default::default(), false);
            prop_assert_eq!(planned, moves::plan(&mut fresh, &state, &Default::default(), now, &Default::default(), false));
            prop_assert_eq!(known.printed_views(), fresh.printed_views());
        }
    }
}
