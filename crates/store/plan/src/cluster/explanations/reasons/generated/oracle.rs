//! Judges the reasons of one partition by what the planners do. It does not know how a reason is found.
//!
//! Several causes may hold at once, and the sentence may name any of them, if:
//!
//! 1. Removing the stated cause, and then each that is stated next, ends with the partition placed or moved.
//! 2. Each removal was needed: with all the others but without that one, the partition is neither placed nor moved.
//! 3. A reason without a cause is true. "About to move" is in the next plan, and "balanced" stays even without pin, pause and cooldown.
//!
//! Partitions compete for room and for moves, and which one wins says nothing about a reason. So the other unowned partitions
//! are removed before an unowned one is judged, and a served one counts as moved if the balancer moves it while the others rest.

use quorate_core::PartitionId;

use super::{
    super::{Reason, ReasonCause},
    world::World,
};

/// The causes that 100 seeds must produce.
pub(super) const GENERATED: [ReasonCause; 14] = [
    ReasonCause::NoWorker,
    ReasonCause::WorkersDown,
    ReasonCause::Labels,
    ReasonCause::Resources,
    ReasonCause::Full,
    ReasonCause::Pool,
    ReasonCause::RestartGrace,
    ReasonCause::GateClosed,
    ReasonCause::Pin,
    ReasonCause::Maintenance,
    ReasonCause::Cooldown,
    ReasonCause::UnderWay,
    ReasonCause::AboutToMove,
    ReasonCause::Balanced,
];

/// More causes than a generated state can have.
const CHAIN_MAX: usize = 10;

/// A rule that the reasons of a partition break.
#[derive(Debug)]
#[expect(dead_code, reason = "the fields are only printed")]
pub(super) struct Fault {
    pub(super) rule: &'static str,
    /// The reasons, in the order in which they were stated.
    pub(super) chain: Vec<Reason>,
}

/// Returns the causes that were stated.
pub(super) fn check(start: &World, id: &PartitionId) -> Result<Vec<ReasonCause>, Fault> {
    let mut start = start.clone();
    if start.owner(id).is_none() {
        start.remove_rivals(id);
    }

    let mut chain = Vec::new();
    let removed = match follow(&start, id, &mut chain) {
        Ok(removed) => &chain[..removed],
        Err(rule) => return Err(Fault { rule, chain }),
    };
    for skipped in 0..removed.len() {
        let mut world = start.clone();
        for (_, reason) in removed.iter().enumerate().filter(|(at, _)| *at != skipped) {
            world.remove(id, reason);
        }
        if has_progressed(&start, &world, id) {
            return Err(Fault { rule: "a stated cause need not be removed", chain });
        }
    }
    Ok(chain.iter().map(|reason| reason.cause).collect())
}

/// Removes each stated cause in turn, and appends the reasons to `chain`. Returns the number of removals, or the broken rule.
fn follow(start: &World, id: &PartitionId, chain: &mut Vec<Reason>) -> Result<usize, &'static str> {
    let mut world = start.clone();
    for removed in 0..CHAIN_MAX {
        if has_new_owner(start, &world, id) {
            return Ok(removed);
        }
        let reason = world.reason(id);
        chain.push(reason.clone());

        let broken = match reason.cause {
            ReasonCause::AboutToMove => {
                (!world.next_moves().contains(id)).then_some("it is not about to move")
            }
            ReasonCause::UnderWay => {
                let moves = world.next_moves();
                let is_true =
                    !moves.contains(id) && (!moves.is_empty() || world.has_moves_in_flight());
                (!is_true || !world.would_move(id)).then_some("no other move is in its way")
            }
            ReasonCause::Balanced | ReasonCause::NoBetterWorker if removed > 0 => {
                Some("it stays after its causes were removed")
            }
            ReasonCause::Balanced | ReasonCause::NoBetterWorker => {
                world.release_brakes(id);
                world.would_move(id).then_some("a cause was not stated")
            }
            ReasonCause::Assigning => Some("it is not assigned, and no cause is stated"),
            _ => {
                world.remove(id, &reason);
                continue;
            }
        };
        return broken.map_or(Ok(removed), Err);
    }
    Err("removing the stated causes does not end")
}

fn has_new_owner(start: &World, world: &World, id: &PartitionId) -> bool {
    world.owner(id).is_some() && world.owner(id) != start.owner(id)
}

fn has_progressed(start: &World, world: &World, id: &PartitionId) -> bool {
    has_new_owner(start, world, id) || world.would_move(id)
}
