//! Standbys, resizes and the budget of groups. Each event is checked against what the workers really have.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Command, Event, Name, Partition, PartitionId, PartitionState, RecordValue as _, Replicas,
    SessionId, SetCommand, ShardSetOptions, State, WorkerState,
    dataflow::definition::OwnershipOptions,
    fixtures::name,
    internal::{
        policy::{self, PolicyCommand, is_stopping},
        replicas::{of_partition, promotable, standbys_of},
        shard_set::{RESIZABLE_LABEL, SHARDS_MAX, ShardSet, WorkerOptions},
        status::Report,
    },
    registry::plan::Basis,
};
use quorate_plan::{
    cluster::{BalancePolicy, ClusterView},
    internal::{describe_holds, plan_without, risks},
};

use super::{Random, ZONES, agent::Agent, for_each_seed, world::World};

/// Checks one event. `before` is the state before it.
pub(super) fn check_event(world: &World, before: &State, command: &Command, event: &Event) {
    for change in &event.changes {
        let [old, new] =
            [&change.previous, &change.current].map(|it| Partition::of(&it.as_ref()?.value));
        let Some((id, (old, new))) = change.key.as_partition().zip(old.zip(new)) else { continue };
        match (old.state, new.state) {
            (PartitionState::Unassigned, PartitionState::Assigned) => {
                check_grant(world, before, &id, old)
            }
            // A split goes through `save` and `load`.
            _ if matches!(command, Command::Policy(PolicyCommand::Replicate(_))) => {}
            (PartitionState::Assigned, PartitionState::Releasing) => check_request(world, &id, new),
            _ => {}
        }
    }
    for change in &event.changes {
        let [old, new] =
            [&change.previous, &change.current].map(|it| Replicas::of(&it.as_ref()?.value));
        let Some((id, old)) = change.key.id::<Replicas>().zip(old) else { continue };
        let has_ready = |it: &Replicas| it.standbys.iter().any(|it| it.is_ready);
        if matches!(command, Command::Policy(PolicyCommand::Replicate(_)))
            && has_ready(old)
            && !new.is_some_and(has_ready)
        {
            assert_eq!(
                world.state.partition(&id).unwrap().state,
                PartitionState::Assigned,
                "the last ready copy of {id} was dropped"
            );
        }
        let keeps_owner = |new: &&Replicas| new.owner.is_some() && !old.shard_counts.is_empty();
        assert!(
            new.filter(keeps_owner).is_none_or(|it| it.shard_counts == old.shard_counts),
            "the keys of {id} changed under its owner"
        );
    }
}

fn check_grant(world: &World, before: &State, id: &PartitionId, old: &Partition) {
    let state = &world.state;
    let owner = state.partition(id).unwrap().owner.clone().unwrap();
    let count = |id: &PartitionId| {
        of_partition(state, id).and_then(|it| it.shard_counts.last().copied()).unwrap_or(u32::MAX)
    };
    for (other, _) in state
        .all_in::<Partition>(&id.network)
        .filter(|(other, it)| other != id && it.owner.is_some())
    {
        let coarser = count(id).min(count(&other));
        assert!(
            id.index() % coarser != other.index() % coarser,
            "{id} and {other} are owned, and share keys"
        );
    }
    let promoted =
        standbys_of(before, id).iter().find(|it| it.is_ready && it.session == owner.session);
    let run = world
        .agents
        .get(&owner.worker)
        .and_then(|it| it.run.as_ref())
        .filter(|it| it.session == owner.session);
    if let Some((standby, run)) = promoted.zip(run) {
        assert!(
            run.following[&(id.clone(), standby.since)] <= world.now_ms,
            "{id}: {standby:?} had not caught up"
        );
    }
    let is_active = state.worker(&owner.worker).unwrap().state == WorkerState::Active;
    assert!(
        is_active || promoted.is_some() && promotable(before, id).is_empty(),
        "{id} went to the draining {owner:?}"
    );
    // A worker that keeps no standbys can only be a cold target.
    let is_old_target = old.target.as_ref() == Some(&owner.worker)
        && world.agents[&owner.worker].follows_ms.is_none();
    let is_sound = |worker: &&Name| {
        let session = before.worker(worker).unwrap().session;
        !world.oracle.failed.iter().any(|(_, failed)| Some(*failed) == session)
    };
    let passed_over = promotable(before, id)
        .into_iter()
        .find(is_sound)
        .filter(|_| promoted.is_none() && !is_old_target);
    let is_isolating = || {
        describe_holds(before, world.now_ms, |_| true).iter().any(|it| it.policy == "crash_loop")
    };
    assert!(
        passed_over.is_none() || is_isolating(),
        "{id} went cold to {owner:?} although {passed_over:?} was ready: {:?} {:?}",
        old.target,
        policy::of_partition(before, id)
    );
}

fn check_request(world: &World, id: &PartitionId, partition: &Partition) {
    let (state, owner) = (&world.state, &partition.owner.as_ref().unwrap().worker);
    let could_follow = |(name, it): (&Name, &Agent)| {
        it.follows_ms.is_some()
            && state.worker(name).is_some_and(|it| it.state == WorkerState::Active)
    };
    let is_last_stop =
        is_stopping(state, state.worker(owner).unwrap()) && !world.agents.iter().any(could_follow);
    if world.oracle.options[&id.network].standbys > 0
        && world.agents[owner].follows_ms.is_some()
        && !is_last_stop
    {
        assert!(
            !promotable(state, id).is_empty(),
            "a planned change takes the last ready copy of {id}"
        );
    }
    for (other, it) in state
        .all_in::<Partition>(&id.network)
        .filter(|(other, it)| other != id && !it.apart.is_disjoint(&partition.apart))
    {
        let run = it.owner.as_ref().and_then(|it| world.agents[&it.worker].run.as_ref());
        let is_served = run.is_some_and(|run| run.held[&other].is_served)
            && it.state == PartitionState::Assigned;
        assert!(is_served, "{id} moves while {other} of its group does");
    }
}

/// Returns a worker of the set `s`, with the labels of the library.
pub(super) fn copy(number: usize, count: u32) -> Agent {
    let zone = Some(ZONES[number % 3].to_owned());
    let options = WorkerOptions { zone, is_resizable: true, ..WorkerOptions::default() };
    let set = ShardSet::new("s", count).unwrap();
    Agent {
        labels: set.registration("127.0.0.1:1", &options, SessionId::default()).unwrap().labels,
        follows_ms: Some(5_000),
        loads_ms: Some(0),
        reports_death: true,
        ..Agent::default()
    }
}

/// Returns a cluster that serves the shard set `s`.
pub(super) fn set(copies: usize, count: u32, standbys: u32) -> World {
    let mut world = World::new();
    world.checks_copies = true;
    (0..copies).for_each(|it| world.add(&format!("w{it}"), copy(it, count)));

    world.oracle.options.entry(name("s")).or_default().standbys = standbys;
    let mut options = ShardSetOptions::default();
    options.standbys = Some(standbys);
    world.apply(Command::Set(SetCommand::Create { name: name("s"), count: Some(count), options }));
    world.run(30_000);
    world
}

pub(super) fn drain(world: &mut World, worker: &str, drain: bool) {
    if drain {
        assert!(world.drain(&name(worker)));
    } else {
        world.apply(Command::DrainWorker { name: name(worker), drain });
    }
}

fn at_risk(world: &World, workers: &[&str]) -> usize {
    let (state, lost) = (&world.state, workers.iter().map(|it| name(it)).collect());
    risks(
        state,
        &lost,
        &plan_without(ClusterView::of(state).unwrap(), &BalancePolicy::default(), &lost),
    )
    .len()
}

pub(super) fn shares<'a>(workers: impl Iterator<Item = &'a Name>) -> Vec<usize> {
    let mut counts = BTreeMap::<_, usize>::new();
    workers.for_each(|it| *counts.entry(it).or_default() += 1);
    counts.into_values().collect()
}

fn disturb(world: &mut World, random: &mut Random) {
    let worker = random.of(&world.agents.keys().cloned().collect::<Vec<_>>());
    let ids: Vec<_> = world.owners().into_keys().collect();
    let (id, count) = (random.of(&ids), u32::try_from(ids.len()).unwrap());
    let is_steady = world.agents[&worker].run.as_ref().is_some_and(|it| it.stop.is_none());
    match random.below(12) {
        0 | 1 => world.kill(&worker, Some(random.of(&[0, 5_000, 40_000]))),
        2 | 3 if is_steady => world.announce_stop(&worker, Some(random.of(&[1_000, 20_000]))),
        4 | 5 if is_steady => drain(world, worker.as_str(), random.below(3) > 0),
        6 => world.change_leader(),
        // Refusals are tested on their own.
        7 | 8 if count <= 12 => {
            drop(world.policy(PolicyCommand::Resize(name("s"), count * random.of(&[2, 3]))))
        }
        9 => {
            let moves = vec![(id, random.of(&[None, Some(worker)]))];
            drop(
                world.try_apply(Command::MovePartitions { moves, basis: Basis::default() }.into()),
            );
        }
        10 => world.agent(worker.as_str()).cannot_load ^= true,
        _ => {
            let partition = world.state.partition(&id).unwrap().clone();
            if let Some((owner, epoch)) = partition.owner.as_ref().zip(partition.epoch) {
                world.send(owner.session, &id, Report::Lagging(epoch, worker.to_string()));
            }
        }
    }
    world.run(random.of(&[0, 500, 3_000, 12_000]));
}

#[test]
fn generated_fleets_with_standbys_keep_one_owner_per_key_and_a_ready_copy() {
    for_each_seed(0..20, |seed| {
        let mut random = Random(seed);
        let (copies, count, wanted) =
            (random.of(&[3, 4, 6]), random.of(&[2, 4, 6]), random.of(&[0, 1, 1, 2]));
        let mut world = set(copies, count, wanted);
        for it in world.agents.values_mut() {
            (it.follows_ms, it.loads_ms) =
                (Some(random.of(&[0, 2_000, 9_000])), Some(random.of(&[0, 1_000])));
            it.reports_death = random.below(2) == 0;
        }
        if random.below(4) == 0 {
            world.add("old", Agent { follows_ms: None, loads_ms: None, ..copy(0, count) });
        }
        (0..16).for_each(|_| disturb(&mut world, &mut random));
        world.agents.values_mut().for_each(|it| it.cannot_load = false);
        world.run(70_000);
        world.agents.clone().keys().for_each(|it| drain(&mut world, it.as_str(), false));
        world.run(1_200_000);
        for (id, partition) in world.state.all::<Partition>() {
            assert_eq!(
                (partition.state, &partition.target),
                (PartitionState::Assigned, &None),
                "{id}"
            );
            let copies = promotable(&world.state, &id)
                .into_iter()
                .chain(partition.owner.as_ref().map(|it| &it.worker));
            let zones: BTreeSet<_> = copies.map(|it| &world.agents[it].labels["zone"]).collect();
            assert_eq!(
                [standbys_of(&world.state, &id).len(), zones.len() - 1],
                [wanted as usize; 2],
                "{id}"
            );
        }
        let at_rest = world.state.revision();
        world.change_leader();
        world.run(120_000);
        assert_eq!(world.state.revision(), at_rest, "a steady cluster has changed");
    });
}

#[test]
fn a_copy_that_cannot_be_a_standby_gets_its_share_and_no_other_shard_moves() {
    for standbys in [1, 2] {
        let mut world = set(3, 12, standbys);
        world.add("old", Agent { follows_ms: None, loads_ms: None, ..copy(0, 12) });
        let grants = world.run(120_000);
        assert_eq!((world.owned_by("old").len(), grants), (3, 3), "with {standbys} standbys");
    }
}

#[test]
fn owners_and_standbys_are_even_after_growth_and_a_rolling_restart() {
    let mut world = set(3, 12, 1);
    (3..6).for_each(|it| world.add(&format!("w{it}"), copy(it, 12)));
    assert_eq!(world.measure(30_000), 0);
    for number in 0..6 {
        world.announce_stop(&name(&format!("w{number}")), Some(1_000));
        assert_eq!(world.measure(10_000), 0);
    }
    assert_eq!(world.measure(40_000), 0);
    assert_eq!(shares(world.owners().values().flatten()), [2; 6]);
    let standbys =
        shares(world.state.all::<Replicas>().flat_map(|(_, it)| &it.standbys).map(|it| &it.worker));
    assert!(standbys.len() == 6 && standbys.iter().all(|it| *it <= 3), "{standbys:?}");
}

#[test]
fn a_copy_that_restarts_early_leaves_even_shares_and_gets_its_own_back() {
    let mut failed = Vec::new();
    for (follows_ms, stop_ms) in [0, 500, 2_000].into_iter().flat_map(|it| [(it, 0), (it, 5_000)]) {
        for stopped in ["w0", "w1", "w2"] {
            let mut world = set(0, 16, 1);
            let spread = |world: &World| shares(world.owners().values().flatten());
            for worker in ["w0", "w1", "w2"] {
                world.add(worker, Agent { follows_ms: Some(follows_ms), ..copy(0, 16) });
                world.run(500);
            }
            for _ in 0..20 {
                world.run(if spread(&world).iter().max() == Some(&6) { 0 } else { 500 });
            }
            world.run(stop_ms);
            let own = world.owned_by(stopped);
            world.announce_stop(&name(stopped), Some(10_000));
            world.run(9_000);
            let without = spread(&world);
            world.run(12_000);
            let back = world.owned_by(stopped);
            // A share is 5 or 6.
            let returned = own.iter().filter(|it| back.contains(it)).count();
            if without != [8, 8] || returned < own.len().min(back.len()).max(5) {
                failed.push(format!(
                    "{follows_ms} {stop_ms} {stopped}: {without:?} {own:?} {back:?}"
                ));
            }
        }
    }
    assert_eq!(failed, [""; 0]);
}

#[test]
fn a_failover_is_spread_evenly_although_the_copies_started_one_by_one() {
    let mut world = set(0, 40, 1);
    for number in 0..5 {
        world.add(&format!("w{number}"), copy(0, 40));
        world.run(20_000);
    }
    world.kill(&name("w0"), Some(10_000));
    world.run(500);
    assert_eq!(shares(world.owners().values().flatten()), [10; 4]);
    world.run(30_000);
    assert_eq!(shares(world.owners().values().flatten()), [8; 5]);
}

#[test]
fn a_move_swaps_roles_and_two_drains_leave_a_ready_copy() {
    let (mut world, id) = (set(2, 1, 1), PartitionId::new(name("s"), 0));
    assert_eq!([at_risk(&world, &["w0"]), at_risk(&world, &["w0", "w1"])], [0, 1]);
    world.apply(Command::MovePartitions {
        moves: vec![(id.clone(), None)],
        basis: Basis::default(),
    });
    world.run(500);
    assert_eq!(
        (world.owned_by("w1").len(), standbys_of(&world.state, &id)[0].worker.as_str()),
        (1, "w0")
    );
    assert_eq!(at_risk(&world, &["w1"]), 1, "the standby has not caught up");

    // The second drain comes while the first is handing over.
    world.run(6_000);
    world.add("old", Agent { follows_ms: None, ..copy(2, 1) });
    world.agent("w1").hangs = true;
    drain(&mut world, "w1", true);
    world.run(1_000);
    drain(&mut world, "w0", true);
    world.agent("w1").hangs = false;
    assert_eq!((world.measure(600_000), world.owned_by("w0").len()), (0, 1));
    assert_eq!(describe_holds(&world.state, world.now_ms, |_| true)[0].policy, "standby");
    world.add("w2", copy(2, 1));
    assert_eq!((world.measure(8_000), world.owned_by("w2").len()), (0, 1));
}

#[test]
fn one_member_of_a_group_moves_at_a_time() {
    let (mut world, slow) = (World::new(), Agent { loads_ms: Some(20_000), ..Agent::default() });
    (0..3).for_each(|it| world.add(&format!("w{it}"), slow.clone()));
    world.define("db", 24, 2, OwnershipOptions::default());
    world.run(30_000);
    world.checks_copies = true;
    assert!(at_risk(&world, &["w0"]) == 0 && at_risk(&world, &["w0", "w1"]) > 0);
    (3..6).for_each(|it| world.add(&format!("w{it}"), slow.clone()));
    world.run(60_000);
    assert_eq!(shares(world.owners().values().flatten()), [4; 6]);
    ["w0", "w1", "w3", "w4"].into_iter().for_each(|it| drain(&mut world, it, true));
    assert!(
        describe_holds(&world.state, world.now_ms, |_| true).iter().any(|it| it.policy == "group")
    );
    // The gate admits 1, 5, 6 and 4 of the 16, and each round loads for 20 s.
    world.run(90_000);
    assert_eq!(shares(world.owners().values().flatten()), [12; 2]);
}

#[test]
fn a_resize_is_refused_with_its_reason_and_waits_for_a_shard_that_cannot_be_saved() {
    let (mut world, mut old) = (set(2, 4, 0), copy(2, 4));
    let refusal = |world: &mut World, count| {
        world.policy(PolicyCommand::Resize(name("s"), count)).unwrap_err().message
    };
    for count in [0, 2, 6, 4 * SHARDS_MAX] {
        assert!(refusal(&mut world, count).contains("a multiple of the present 4"));
    }
    old.labels.remove(RESIZABLE_LABEL.0);
    world.add("old", old.clone());
    assert!(refusal(&mut world, 8).contains("its copy old is of an older release"));
    world.stop(&name("old"), None);

    let kept = world.owned_by("w0");
    world.agent("w0").cannot_save = true;
    world.policy(PolicyCommand::Pin(kept.clone(), Some(name("w0")))).unwrap();
    world.policy(PolicyCommand::Resize(name("s"), 8)).unwrap();
    world.add("old", old);
    world.run(60_000);
    let unsplit = world.state.all::<Replicas>().filter(|(_, it)| it.splits_into.is_some());
    assert_eq!(unsplit.map(|(id, _)| id).collect::<Vec<_>>(), kept);
    assert!(refusal(&mut world, 16).contains("still growing"));
    world.agent("w0").cannot_save = false;
    let child = kept[0].sibling(kept[0].index() + 4);
    world.policy(PolicyCommand::Resume(kept)).unwrap();
    world.run(5_000);
    assert_eq!(policy::of_partition(&world.state, &child).unwrap().pinned, Some(name("w0")));
    assert_eq!((world.unserved(), world.owned_by("old").len()), (0, 0));
}
