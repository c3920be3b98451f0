//! Revisions and fencing tokens grow across generated sequences of restores, recoveries and switches.

use std::time::Duration;

use proptest::{prelude::*, sample::Index};
use quorate_core::{
    ClusterId, Command, Epoch, Identity, Level, RestoreEpoch, Revision, Stamp, State, apply,
    internal::restore::{
        RESTORE_EPOCH_MAX, RestoreNumbers, SwitchNumbers, unused_revision, wait_for_epoch,
        with_raised_revision,
    },
};

const TODAY_MS: u64 = 1_800_000_000_000;

#[derive(Debug, Clone)]
enum Step {
    /// The serving cluster makes this number of revisions per millisecond.
    Serve { duration_ms: u64, revisions_per_ms: u64 },
    /// Restores any state that was ever saved. A recovery restores the latest one.
    Restore(Index),
    /// Any cluster that has served takes over from the serving one. It may have learned only that one's restore epoch, or nothing.
    Switch { cluster: Index, knows_epoch: bool, knows_revision: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let duration_ms = prop_oneof![1..50_u64, 1..3_000_u64, 1..100_000_000_u64];
    prop_oneof![
        (duration_ms, 0..900_u64).prop_map(|(duration_ms, revisions_per_ms)| Step::Serve {
            duration_ms,
            revisions_per_ms
        }),
        any::<Index>().prop_map(Step::Restore),
        any::<(Index, bool, bool)>().prop_map(|(cluster, knows_epoch, knows_revision)| {
            Step::Switch { cluster, knows_epoch, knows_revision }
        }),
    ]
}

struct World {
    now_ms: u64,
    serving: State,
    /// The states that the clusters had after each earlier step.
    saved: Vec<State>,
}

impl World {
    fn new(now_ms: u64) -> Self {
        let mut serving =
            State::new(Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) });
        apply(&mut serving, Stamp::at(now_ms), &Command::RaiseLevel { to: Level::NEWEST });
        Self { now_ms, saved: vec![serving.clone()], serving }
    }

    fn pass(&mut self, duration: Duration) {
        self.now_ms += u64::try_from(duration.as_millis()).unwrap();
    }

    fn run(&mut self, step: &Step) {
        // Starting a cluster takes time.
        self.now_ms += 1;
        match *step {
            Step::Serve { duration_ms, revisions_per_ms } => {
                self.now_ms += duration_ms;
                let reached = self.serving.revision().get() + 1 + duration_ms * revisions_per_ms;
                self.serving = with_raised_revision(self.serving.clone(), Revision(reached));
            }
            Step::Restore(backup) => self.restore(backup.get(&self.saved).clone()),
            Step::Switch { cluster, knows_epoch, knows_revision } => {
                let mut state = cluster.get(&self.saved).clone();
                // A cluster that has not heard from its rival assumes that it has taken the next restore epoch.
                let mut above = state.identity().restore_epoch.next();
                if knows_epoch {
                    above = above.max(self.serving.identity().restore_epoch);
                }
                let unused =
                    if knows_revision { unused_revision(&self.serving) } else { Revision(0) };

                let SwitchNumbers { revision, wait } =
                    SwitchNumbers::after(above, unused, self.now_ms);
                self.pass(wait);
                let switch = Command::Switch { above, ttl_ms: 1_000, revision };
                apply(&mut state, Stamp::at(self.now_ms), &switch).outcome.result.unwrap();
                self.serving = state;
            }
        }
        self.saved.push(self.serving.clone());
    }

    fn restore(&mut self, backup: State) {
        let RestoreNumbers { restore_epoch, revision } =
            RestoreNumbers::after(&backup, self.now_ms);
        self.pass(wait_for_epoch(restore_epoch, self.now_ms));
        let cluster_id = ClusterId(self.saved.len() as u64 + 1);
        let restored = backup.restored(Identity { cluster_id, restore_epoch });
        self.serving = with_raised_revision(restored, revision);
    }

    /// The highest revision and the highest token that the serving cluster may have given out.
    fn numbers(&self) -> (Revision, i64) {
        let revision = self.serving.revision();
        (revision, Epoch { restore: self.serving.identity().restore_epoch, revision }.token())
    }
}

proptest! {
    #[test]
    fn revisions_and_tokens_grow_across_any_restores_recoveries_and_switches(
        start_ms in TODAY_MS..TODAY_MS + 1_000,
        steps in prop::collection::vec(step(), 1..24),
    ) {
        let mut world = World::new(start_ms);
        for step in &steps {
            let before = world.numbers();
            world.run(step);
            let after = world.numbers();
            prop_assert!(before.0 < after.0 && before.1 < after.1, "{step:?}: {before:?}, then {after:?}");
            prop_assert!(after.1 < 1 << 53);
        }
    }
}

#[test]
fn a_restore_under_a_clock_that_went_back_continues_after_its_backup() {
    for now_ms in [0, TODAY_MS - 3_600_000] {
        let mut world = World::new(TODAY_MS);
        world.restore(world.serving.clone());
        let before = world.numbers();

        world.now_ms = now_ms;
        world.restore(world.serving.clone());
        let after = world.numbers();
        assert!(before.0 < after.0 && before.1 < after.1, "{before:?}, then {after:?}");
    }
}

#[test]
fn tokens_of_the_highest_restore_epoch_leave_room_below_2_to_the_53() {
    let mut world = World::new((RESTORE_EPOCH_MAX.get() - 1) * 1_000);
    world.restore(world.serving.clone());
    assert_eq!(world.serving.identity().restore_epoch, RESTORE_EPOCH_MAX);
    assert!(world.numbers().1 < (1 << 53) - (1 << 48));
}
