//! The lifecycle under arbitrary orders of events, answers and timeouts.

use std::sync::Arc;

use proptest::{collection::vec, prelude::*};
use quorate_core::{Partition, PartitionState, RestoreEpoch, Revision, SessionId};

use super::*;
use crate::sessions::session::{BootClock, Lease, SessionLoss};

const GRACE: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy)]
enum Input {
    Grant,
    Request,
    CancelMove,
    Revoke,
    LoseSession,
    Succeed,
    Fail,
    GiveBack,
    TaskFails,
    /// Begins or ends one.
    Suspension,
    /// A stop that waits for its saves.
    PatientStop,
    Stop,
    HeldUp,
    CaughtUp,
    SavedLate,
    Wait(u64),
}

fn input() -> impl Strategy<Value = Input> {
    prop_oneof![
        6 => Just(Input::Grant),
        4 => Just(Input::Request),
        3 => Just(Input::CancelMove),
        1 => Just(Input::Revoke),
        1 => Just(Input::LoseSession),
        8 => Just(Input::Succeed),
        8 => Just(Input::Fail),
        1 => Just(Input::GiveBack),
        1 => Just(Input::Stop),
        1 => Just(Input::PatientStop),
        3 => Just(Input::HeldUp),
        2 => Just(Input::CaughtUp),
        1 => Just(Input::SavedLate),
        2 => Just(Input::TaskFails),
        3 => Just(Input::Suspension),
        8 => prop_oneof![Just(500), Just(2_000), Just(10_000)].prop_map(Input::Wait),
    ]
}

fn partition(revision: u64) -> OwnedPartition {
    let (restore, revision) = (RestoreEpoch(0), Revision(revision));
    let record = Partition {
        processes: Vec::new(),
        demand: Default::default(),
        load_ppm: 0,
        owner: None,
        epoch: None,
        state: PartitionState::Assigned,
        target: None,
        requires: BTreeMap::new(),
        apart: BTreeSet::new(),
    };
    let lease =
        Lease::new(SessionId { restore, revision }, Duration::ZERO, None, Arc::new(BootClock));
    let id = PartitionId::parse("n/0").unwrap();
    OwnedPartition::new(id, Epoch { restore, revision }, Arc::new(record), Arc::new(lease))
}

/// One partition, and a host that has state from a successful load until it stops.
struct Model {
    lifecycle: Lifecycle,
    now: Instant,
    partition: OwnedPartition,
    /// The directive that the host has yet to answer.
    open: Option<Step>,
    has_state: bool,
    /// Whether the session has ended, the host insists or a grace period has ended, since the last grant.
    may_lose: bool,
}

impl Model {
    fn take(&mut self, input: Input) {
        let (it, now) = (self.partition.clone(), self.now);
        let (lifecycle, id, epoch) = (&mut self.lifecycle, it.id(), it.epoch());
        self.may_lose |= matches!(input, Input::LoseSession | Input::GiveBack | Input::Stop);
        match (input, lifecycle.holds_any()) {
            (Input::Grant, false) => {
                self.may_lose = lifecycle.insists;
                self.partition = partition(epoch.revision.get() + 1);
                lifecycle.apply(OwnershipEvent::Assigned(self.partition.clone()), now);
            }
            (Input::Request, true) => lifecycle.apply(OwnershipEvent::ReleaseRequested(it), now),
            (Input::CancelMove, true) if it.release_by.is_none() => {
                lifecycle.apply(OwnershipEvent::Changed(it), now)
            }
            (Input::Revoke, true) => {
                self.partition.release_by.get_or_insert(now + GRACE);
                lifecycle.apply(OwnershipEvent::ReleaseRequested(self.partition.clone()), now);
            }
            (Input::LoseSession, _) => {
                lifecycle.apply(OwnershipEvent::SessionLost(SessionLoss::Closed), now)
            }
            (Input::GiveBack, _) if self.has_state => lifecycle.give_back(id, epoch, "no", now),
            (Input::Stop | Input::PatientStop, _) => {
                lifecycle.exit(now);
                if matches!(input, Input::Stop) {
                    lifecycle.insist(now);
                }
                if lifecycle.begin_stop() {
                    lifecycle.announced(true, None, now);
                }
            }
            (Input::HeldUp, _) if self.open == Some(Step::Save { is_forced: false }) => {
                self.open = None;
                lifecycle.held_up(id, epoch, now);
            }
            (Input::CaughtUp, _) => lifecycle.caught_up(id, epoch, now),
            (Input::SavedLate, _) => lifecycle.saved_late(id, epoch),
            (Input::TaskFails, _) => lifecycle.task_failed(id, epoch, "no", now),
            (Input::Suspension, _) if lifecycle.is_suspended => lifecycle.resume(now),
            (Input::Suspension, _) if lifecycle.keeps_state => lifecycle.suspend(),
            (Input::Wait(ms), _) => {
                self.now += Duration::from_millis(ms);
                self.may_lose |= it.release_by.is_some_and(|at| at <= self.now);
                lifecycle.tick(self.now);
            }
            (Input::Succeed | Input::Fail, _) => self.answer(matches!(input, Input::Succeed)),
            _ => {}
        }
        self.check();
    }

    fn answer(&mut self, succeeds: bool) {
        let (id, epoch, now) = (self.partition.id(), self.partition.epoch(), self.now);
        match self.open.take() {
            Some(Step::Load | Step::Interrupt) if succeeds => {
                self.has_state = true;
                self.lifecycle.loaded(id, epoch, now);
            }
            Some(Step::Load | Step::Interrupt | Step::Save { .. } | Step::GiveUp) if !succeeds => {
                self.lifecycle.failed(id, epoch, "planted", now);
            }
            Some(Step::Quiesce) => self.lifecycle.quiesced(id, epoch, now),
            Some(_) => {
                self.has_state = false;
                assert!(self.lifecycle.stopped(id, epoch, now));
            }
            None => {}
        }
    }

    fn check(&mut self) {
        for directive in self.lifecycle.directives.drain(..) {
            let Directive::Own(_, _, step) = directive else { continue };
            let ends = matches!(step, Step::Discard(_) | Step::Overdue(_));
            assert!(ends || !self.lifecycle.is_suspended, "{step:?} while suspended");
            let is_unresponsive = match self.open {
                Some(Step::Save { .. }) => !self.lifecycle.keeps_state,
                Some(Step::GiveUp) => true,
                _ => false,
            };
            assert!(
                !ends || !self.has_state || self.may_lose || is_unresponsive,
                "a needless loss"
            );
            match step {
                Step::Load => assert!(self.open.is_none() && !self.has_state, "a second load"),
                Step::Resume => {
                    assert!(
                        matches!(self.open, None | Some(Step::Quiesce)) && self.has_state,
                        "it may be saved"
                    );
                    assert!(self.partition.release_by.is_none(), "it is revoked");
                }
                Step::Quiesce | Step::Save { .. } => assert!(self.has_state, "nothing to save"),
                _ => {}
            }
            self.open = Some(step).filter(|it| *it != Step::Resume);
        }
        for notice in self.lifecycle.notices.drain(..) {
            if matches!(notice, Notice::Release(_) | Notice::GiveBack(..)) {
                assert!(self.open.is_none() && !self.has_state, "released before it was stopped");
            }
        }
        assert!(self.lifecycle.holds_any() || !self.has_state, "the host's state is forgotten");
    }
}

#[test]
fn a_grant_during_a_suspension_either_uses_what_was_prepared_or_cancels_it() {
    for survives in [true, false] {
        let options =
            HolderOptions { reports_loads: true, keeps_state: true, ..HolderOptions::default() };
        let (mut lifecycle, now, granted) =
            (Lifecycle::new(&options), Instant::now(), partition(1));
        let incoming = IncomingPartition {
            id: granted.id().clone(),
            processes: Arc::default(),
            counts: Arc::default(),
            following: None,
        };
        lifecycle.apply(OwnershipEvent::WarmUp(incoming), now);
        lifecycle.suspend();
        lifecycle.apply(OwnershipEvent::Assigned(granted), now);
        if survives {
            lifecycle.resume(now);
        }
        lifecycle.apply(OwnershipEvent::SessionLost(SessionLoss::Closed), now);

        let directives = &lifecycle.directives;
        let loads = directives.iter().any(|it| matches!(it, Directive::Own(.., Step::Load)));
        let cancels = directives.iter().any(|it| matches!(it, Directive::Cancel(_)));
        assert_eq!((loads, cancels), (survives, !survives));
    }
}

proptest! {
    #[test]
    fn nothing_is_released_before_it_has_stopped_and_every_stop_ends(inputs in vec(input(), 0..80), keeps_state: bool) {
        let lifecycle = Lifecycle::new(&HolderOptions { reports_loads: true, keeps_state, force_stop_after: None, ..HolderOptions::default() });
        let mut model =
            Model { lifecycle, now: Instant::now(), partition: partition(0), open: None, has_state: false, may_lose: false };
        inputs.into_iter().chain([Input::Stop]).for_each(|it| model.take(it));
        // A host that never answers is told to stop by force.
        (0..3).for_each(|_| model.take(Input::Wait(10_000)));
        prop_assert!(matches!(model.open, None | Some(Step::Overdue(_))), "{:?}", model.open);
        model.take(Input::Succeed);
        prop_assert!(model.lifecycle.is_finished());
    }
}

#[test]
fn a_host_that_awaits_its_saves_is_never_stopped_by_force_during_one() {
    for (keeps_state, is_stop) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut lifecycle = Lifecycle::new(&HolderOptions {
            keeps_state,
            awaits_saves: true,
            force_stop_after: None,
            ..HolderOptions::default()
        });
        let held = partition(1);
        let mut now = Instant::now();
        lifecycle.apply(OwnershipEvent::Assigned(held.clone()), now);
        if is_stop {
            lifecycle.exit(now);
            lifecycle.begin_stop();
            lifecycle.announced(true, None, now);
        } else {
            lifecycle.apply(OwnershipEvent::ReleaseRequested(held.clone()), now);
        }
        lifecycle.quiesced(held.id(), held.epoch(), now);

        for _ in 0..600 {
            now += Duration::from_secs(1);
            lifecycle.tick(now);
        }
        let is_force = |directive: &Directive| {
            matches!(directive, Directive::Own(_, _, Step::Discard(_) | Step::Overdue(_)))
        };
        assert!(!lifecycle.directives.iter().any(is_force), "{:?}", lifecycle.directives);
        assert!(lifecycle.stopped(held.id(), held.epoch(), now));
        assert!(matches!(lifecycle.notices.last(), Some(Notice::Release(_))));
    }
}

#[test]
fn a_removed_partition_is_released_after_failed_and_slow_saves_without_a_loss() {
    let mut lifecycle =
        Lifecycle::new(&HolderOptions { keeps_state: true, ..HolderOptions::default() });
    let mut held = partition(1);
    let mut now = Instant::now();
    lifecycle.apply(OwnershipEvent::Assigned(held.clone()), now);
    held.is_removed = true;
    lifecycle.apply(OwnershipEvent::ReleaseRequested(held.clone()), now);
    lifecycle.quiesced(held.id(), held.epoch(), now);
    lifecycle.directives.clear();

    for _ in 0..10 {
        lifecycle.failed(held.id(), held.epoch(), "planted", now);
        for _ in 0..60 {
            now += Duration::from_secs(1);
            lifecycle.tick(now);
        }
        let directives: Vec<_> = lifecycle.directives.drain(..).collect();
        assert!(
            matches!(directives[..], [Directive::Own(_, _, Step::Save { is_forced: false })]),
            "{directives:?}"
        );
    }
    assert!(lifecycle.stopped(held.id(), held.epoch(), now));
    assert!(matches!(lifecycle.notices.last(), Some(Notice::Release(_))));
    let is_loss = |notice: &Notice| matches!(notice, Notice::Report(_, Report::StateLost(_)));
    assert!(!lifecycle.notices.iter().any(is_loss));
}

#[test]
fn every_host_that_does_not_answer_a_revocation_is_stopped_within_a_second_of_its_grace_period() {
    for (keeps_state, awaits_saves, is_loaded) in [
        (true, false, true),
        (false, false, true),
        (true, true, true),
        (false, true, true),
        (true, true, false),
    ] {
        let mut lifecycle = Lifecycle::new(&HolderOptions {
            reports_loads: true,
            keeps_state,
            awaits_saves,
            force_stop_after: None,
            ..HolderOptions::default()
        });
        let mut held = partition(1);
        let revoked_at = Instant::now();
        lifecycle.apply(OwnershipEvent::Assigned(held.clone()), revoked_at);
        if is_loaded {
            lifecycle.loaded(held.id(), held.epoch(), revoked_at);
        }
        held.release_by = Some(revoked_at + GRACE);
        lifecycle.apply(OwnershipEvent::ReleaseRequested(held), revoked_at);

        let mut now = revoked_at;
        while !matches!(lifecycle.directives.back(), Some(Directive::Own(_, _, Step::Overdue(_)))) {
            now = lifecycle.wake_at().expect("a timer runs");
            lifecycle.tick(now);
        }
        let waited = now - revoked_at;
        assert!((GRACE..=GRACE + Duration::from_secs(1)).contains(&waited), "{waited:?}");
    }
}

#[test]
fn a_restore_discards_kept_state_before_the_host_hears_of_a_new_grant() {
    let mut lifecycle =
        Lifecycle::new(&HolderOptions { keeps_state: true, ..HolderOptions::default() });
    let held = partition(1);
    let now = Instant::now();
    lifecycle.apply(OwnershipEvent::Assigned(held.clone()), now);
    lifecycle.apply(OwnershipEvent::SessionLost(SessionLoss::Unheard), now);
    assert!(lifecycle.keeps_any());
    lifecycle.directives.clear();

    lifecycle.restored(now);
    assert!(matches!(
        lifecycle.directives.pop_front(),
        Some(Directive::Own(_, _, Step::Discard(_)))
    ));
    assert!(!lifecycle.keeps_any());

    let is_load = |directive: &Directive| matches!(directive, Directive::Own(_, _, Step::Load));
    lifecycle.apply(OwnershipEvent::Registered(SessionId::default()), now);
    lifecycle.apply(OwnershipEvent::Assigned(partition(2)), now);
    assert!(!lifecycle.directives.iter().any(is_load));
    assert!(lifecycle.stopped(held.id(), held.epoch(), now));
    assert!(lifecycle.directives.iter().any(is_load));
}
