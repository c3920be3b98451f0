//! A state with the pool `p`, and the leader's planner that follows it.

use quorate_core::{
    AllocationId, Command, Level, Reply, SessionId, Stamp, State, apply,
    fixtures::{empty_state, name},
    internal::lease::PoolCommand,
};
use quorate_plan::internal::PoolQueue;

pub(super) struct Leader {
    pub(super) state: State,
    pub(super) now_ms: u64,
    queue: PoolQueue,
}

impl Leader {
    pub(super) fn new() -> Self {
        let mut leader = Self { state: empty_state(), now_ms: 1_000, queue: PoolQueue::default() };
        leader.apply(Command::RaiseLevel { to: Level::NEWEST });
        leader
    }

    pub(super) fn apply(&mut self, command: Command) -> Reply {
        let applied = apply(&mut self.state, Stamp::at(self.now_ms), &command);
        for change in applied.event.iter().flat_map(|it| &it.changes) {
            let partition = change.key.as_partition();
            let held = partition.iter().flat_map(|id| self.state.allocations_of(id));
            for id in held.cloned().chain(change.key.as_allocation()) {
                self.queue.note(&self.state, &id);
            }
        }
        applied.outcome.result.unwrap()
    }

    pub(super) fn open_session(&mut self) -> SessionId {
        match self.apply(Command::OpenSession { ttl_ms: 10_000, label: String::new() }) {
            Reply::OpenSession { id, .. } => id,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn release(&mut self, id: &AllocationId) {
        let epoch = self.state.allocation(id).unwrap().grant().map(|it| it.epoch);
        self.apply(Command::ReleaseAllocation { id: id.clone(), epoch });
    }

    /// Plans once, and applies the plan. Returns what was granted and what was revoked.
    pub(super) fn pass(&mut self) -> (Vec<AllocationId>, Vec<AllocationId>) {
        let decided = self.queue.decide(&self.state, &name("p"), self.now_ms).unwrap();
        let revoked = decided.revocations.iter().map(|it| it.id.clone()).collect();
        let changed = u32::try_from(decided.grants.len()).unwrap();
        assert_eq!(
            self.apply(Command::GrantAllocations { ids: decided.grants.clone() }),
            Reply::Changed { changed }
        );
        self.apply(Command::RevokeAllocations { revocations: decided.revocations });
        self.apply(Command::Pool(PoolCommand::Restore(decided.restored)));
        (decided.grants, revoked)
    }
}
