//! Copies what each coordinator applies, as soon as it is published.
//!
//! Owns finding out that two coordinators tell the same revision, the same log entry or the same
//! term differently. Must not know who asked for what.

use std::collections::btree_map::Entry;

use quorate_check::agreement::contradicted;
use quorate_control::coordinator::Coordinator;
use quorate_core::{Event, Revision, Term};
use quorate_replica::outcome::Role;
use quorate_storage::View;
use std::sync::Arc;

use super::story::{Applied, At, Story, Told};

/// Follows one life of a coordinator until it ends.
pub(super) async fn observe(coordinator: Coordinator, story: Story) {
    let mut applied = coordinator.applied();
    let mut next = Revision(0);
    loop {
        applied.mark_unchanged();
        let (view, status, now) = (coordinator.view(), coordinator.status(), story.now());
        {
            let told = &mut *story.told();
            note_state(told, &coordinator, &view);
            for event in view.state.history().from(next.max(view.state.history().oldest())) {
                note_event(told, &coordinator, event, now);
            }
            if status.role == Role::Leader {
                note_leader(told, &coordinator, status.term);
            }
        }
        if view.state.revision() >= next {
            story.sample();
        }
        next = view.state.revision().next();
        if applied.changed().await.is_err() {
            return;
        }
    }
}

fn note_state(told: &mut Told, coordinator: &Coordinator, view: &View) {
    let (me, hash) = (coordinator.member_id(), view.state.hash());
    let index = view.index;
    if let Some((known, other)) = contradicted(&mut told.states, index, (hash, me), |it| it.0) {
        told.disagreements.push(format!(
            "after log entry {index} member {me} has the state {hash}, member {other} has {known}"
        ));
    }
}

fn note_event(told: &mut Told, coordinator: &Coordinator, event: &Arc<Event>, at: At) {
    match told.events.entry(event.revision) {
        Entry::Vacant(place) => {
            place.insert(Applied { event: event.clone(), at });
        }
        Entry::Occupied(known) if known.get().event != *event => {
            told.disagreements.push(format!(
                "member {} tells revision {} as {event:?}, another told {:?}",
                coordinator.member_id(),
                event.revision,
                known.get().event,
            ));
        }
        Entry::Occupied(_) => {}
    }
}

fn note_leader(told: &mut Told, coordinator: &Coordinator, term: Term) {
    let me = coordinator.member_id();
    if let Some(known) = contradicted(&mut told.leaders, term, me, |leader| leader) {
        told.disagreements.push(format!("in term {term} both {known} and {me} lead"));
    }
}
