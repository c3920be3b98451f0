//! Standbys and resizes: their commands and records.

use quorate_core::{
    Command, Epoch, Key, PartitionId, PlacedProcess, Record, Replicas, RestoreEpoch, Revision,
    SessionId,
    dataflow::definition::OwnershipOptions,
    fixtures::name,
    internal::{
        policy::{PolicyCommand, PolicyRecord},
        replicas::{ReplicaStep, standby},
        status::{Abilities, Report},
    },
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let (restore, revision, id) = (RestoreEpoch(1), Revision(2), PartitionId::new(name("n"), 3));
    let (session, since) = (SessionId { restore, revision }, Epoch { restore, revision });
    let steps =
        [ReplicaStep::Add, ReplicaStep::Retire, ReplicaStep::Drop].map(|step| step(name("b")));
    let steps = steps.into_iter().chain([ReplicaStep::Clear, ReplicaStep::Split]);
    let reports = [Report::Standby(since, true), Report::Lagging(since, "b".into())];
    let commands = [
        PolicyCommand::Declare(session, Abilities::new(false, true)),
        PolicyCommand::Report(session, reports.map(|it| (id.clone(), it)).into()),
        PolicyCommand::Replicate(steps.map(|it| (id.clone(), it)).collect()),
        PolicyCommand::Resize(name("n"), 8),
    ];
    golden.add("replicas.commands", &commands.map(Command::Policy));
    let (mut it, mut policy, mut options) =
        (Replicas::default(), PolicyRecord::default(), OwnershipOptions::default());
    (it.owner, it.address, it.target, it.error) =
        (Some(name("a")), "a:1".into(), Some(name("b")), "full".into());
    it.processes.push(PlacedProcess { id: name("p"), parallelism: 4 });
    it.standbys.push(standby(name("b"), session, "b:1".into(), since));
    (it.standbys[0].is_ready, it.shard_counts, it.splits_into, it.parent) =
        (true, vec![2, 4], Some(8), Some(1));
    policy.partition.moved_ms = Some(5);
    policy.partition.is_warm = true;
    policy.session.keeps_standbys = true;
    options.standbys = 2;
    let records = [Record::Replicas(it.into()), Record::Policy(policy.into())];
    golden.add("replicas.records", &(Key::of::<Replicas>(&id), records, options));
}
