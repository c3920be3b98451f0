//! Checks that the records of replicas agree with partitions and workers, and that no key is in two shards.

use crate::{
    registry::standbys::{Replicas, of_partition},
    store::{invariant::Report, record::PartitionState, state::State},
};

pub(crate) fn check(state: &State, report: &mut Report) {
    for (id, record) in state.all::<Replicas>() {
        let partition = state.partition(&id).filter(|it| it.state != PartitionState::Deleted);
        let fits = partition.is_some_and(|it| {
            let owner = it.owner.as_ref().map(|it| &it.worker);
            (owner, &it.target, &it.processes)
                == (record.owner.as_ref(), &record.target, &record.processes)
        });
        report.require(fits, &id, format_args!("its replicas describe it"));
        for it in &record.standbys {
            let is_alive =
                state.worker(&it.worker).is_some_and(|found| found.session == Some(it.session));
            let holds = is_alive && record.owner.as_ref() != Some(&it.worker);
            report.require(
                holds,
                &id,
                format_args!("its standby {} is alive, and not its owner", it.worker),
            );
        }
        if let [.., before, _] = record.shard_counts[..]
            && record.splits_into.is_none()
        {
            let index = id.index().checked_rem(before).unwrap_or(0);
            let parent = of_partition(state, &id.sibling(index));
            let waits = parent.is_some_and(|it| it.shard_counts.last() == Some(&before));
            let holds =
                record.parent == waits.then_some(index) && !(waits && record.owner.is_some());
            report.require(
                holds,
                &id,
                format_args!("it waits, unowned, exactly until its parent has split"),
            );
        }
    }
}
