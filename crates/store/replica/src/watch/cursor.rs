//! Computes a subscriber's next message from a view. Pure, except for the shared slice cache.
//!
//! ```text
//! Walk ──last chunk at R──> Follow(R + 1) ──may have missed a change────> lost
//!   ^                                                                      │
//!   └────────────────────── asked for resync ──────────────────────────────┤
//!                                                                 else: Step::Lost
//! ```
//!
//! Invariant: the subscriber has been sent the snapshot, if there was one, and every matching
//! change after it (or from the requested start) and before `next`, once each and in order. A state
//! installed from a checkpoint needs no special case: its history either contains the cursor's
//! position or does not. Changes are filtered by the present roles, so a cursor is also lost if other roles may have
//! given its subscriber other records.

use std::sync::Arc;

use quorate_core::{
    AccountName, Revision, State,
    internal::watch::{Candidates, Projection, Topic},
    store::mutation::{Mutation, planted},
};
use quorate_proto::encoded::EncodedEvent;
use quorate_storage::View;

use super::{
    frame::Frame,
    group::GroupHandle,
    walk::{Chunk, Walk},
};

/// What to do when a subscriber's position has been compacted out of the history, or new roles have changed its view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnLoss {
    /// End the stream with an error.
    End,
    /// Notify the subscriber, and continue with a new snapshot.
    Resync,
}

/// A subscriber's position in its stream.
#[derive(Debug)]
pub struct Cursor {
    group_handle: GroupHandle,
    on_loss: OnLoss,
    phase: Phase,
    /// The accounts that can limit the subscriber, by precedence. Empty if its view does not depend on roles.
    accounts: Vec<AccountName>,
    /// The subscriber's records were filtered by the roles of this revision, or of later ones.
    roles_since: Revision,
}

#[derive(Debug, Clone)]
enum Phase {
    Walk(Walk),
    Follow { next: Revision },
}

/// The result of advancing a cursor.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Send this message, then step again.
    Send(Frame),
    /// As `Send`; the subscriber lost history and a new snapshot begins with this message.
    Resync(Frame),
    /// Nothing matched so far; step again.
    Again,
    /// Nothing to send until there is a newer view.
    Idle,
    /// The stream ends, because its next changes were compacted.
    Lost {
        /// The oldest revision from which a stream can start.
        oldest: Revision,
    },
    /// The stream ends, because a change of roles has changed which records the subscriber sees.
    RolesChanged,
}

impl Cursor {
    /// Creates a cursor that starts at revision `next`.
    pub fn follow(group_handle: GroupHandle, on_loss: OnLoss, next: Revision) -> Self {
        Self::new(group_handle, on_loss, Phase::Follow { next })
    }

    /// Creates a cursor that starts with a snapshot of `view`.
    pub fn snapshot(group_handle: GroupHandle, on_loss: OnLoss, view: Arc<View>) -> Self {
        let walk = Walk::new(group_handle.pin(view), false);
        Self::new(group_handle, on_loss, Phase::Walk(walk))
    }

    fn new(group_handle: GroupHandle, on_loss: OnLoss, phase: Phase) -> Self {
        Self { group_handle, on_loss, phase, accounts: Vec::new(), roles_since: Revision(0) }
    }

    /// Makes the cursor notice changes of these accounts' roles after revision `since`, or after its snapshot.
    #[must_use]
    pub fn checking_roles(self, accounts: Vec<AccountName>, since: Revision) -> Self {
        match self.group_handle.stream_filter().selection.depends_on_roles() {
            true => Self { accounts, roles_since: since, ..self },
            false => self,
        }
    }

    /// Returns the changes for which the cursor must be stepped.
    pub fn topic(&self) -> Topic {
        self.group_handle.topic().clone()
    }

    /// Returns whether the next step does little work, so that it may run on a thread that also serves sessions.
    pub fn is_light(&self, view: &View, candidates: &Candidates) -> bool {
        match &self.phase {
            Phase::Walk(walk) => walk.is_light(self.group_handle.stream_filter()),
            Phase::Follow { .. } if self.may_have_new_roles(&view.state) => false,
            Phase::Follow { next } => self.group_handle.is_light(*next, candidates, view),
        }
    }

    /// Advances the cursor by one step, if the message's size `fits`. `view` must not be older than
    /// `candidates`.
    ///
    /// # Errors
    /// Fails with the size of a message that does not fit. The cursor has not moved.
    pub fn step_within(
        &mut self,
        view: &Arc<View>,
        candidates: &Candidates,
        fits: impl FnOnce(usize) -> bool,
    ) -> Result<Step, usize> {
        let before = self.phase.clone();
        let roles_since = self.roles_since;
        let step = self.advance(view, candidates);

        // Roll back, so that a subscriber holds no message while it waits for memory.
        if let Step::Send(frame) | Step::Resync(frame) = &step
            && !fits(frame.bytes.len())
        {
            self.phase = before;
            self.roles_since = roles_since;
            return Err(frame.bytes.len());
        }
        Ok(step)
    }

    fn advance(&mut self, view: &Arc<View>, candidates: &Candidates) -> Step {
        if let Phase::Follow { next } = &mut self.phase {
            *next = candidates.first_from(*next);
        }
        if self.has_outdated_view(&view.state) {
            return match self.on_loss {
                OnLoss::End => Step::RolesChanged,
                OnLoss::Resync => self.lose(view, candidates),
            };
        }
        self.roles_since = view.state.revision();

        let stream_filter = self.group_handle.stream_filter();
        let first = stream_filter.selection.first(&view.state);
        match &mut self.phase {
            Phase::Walk(walk) => match walk.next(stream_filter, self.group_handle.member()) {
                Chunk::Part(frame) => Step::Send(frame),
                Chunk::Nothing => Step::Again,
                Chunk::Released => self.lose(view, candidates),
                Chunk::Last(frame, revision) => {
                    self.phase = Phase::Follow { next: revision.next() };
                    self.roles_since = revision;
                    Step::Send(frame)
                }
            },
            Phase::Follow { next } if *next > candidates.through => Step::Idle,
            Phase::Follow { next } if !stream_filter.selection.can_start_at(*next, &view.state) => {
                self.lose(view, candidates)
            }
            Phase::Follow { next } if *next < first => {
                *next = first;
                Step::Again
            }
            Phase::Follow { next } => {
                let slice = self.group_handle.slice(*next, candidates, view);
                if slice.overflows {
                    return match self.on_loss {
                        OnLoss::End => Step::Lost { oldest: slice.through.next() },
                        OnLoss::Resync => self.lose(view, candidates),
                    };
                }
                *next = slice.through.next();
                if planted(Mutation::WatchGap) && slice.frame.is_some() {
                    *next = next.next();
                }
                slice.frame.map_or(Step::Again, Step::Send)
            }
        }
    }

    /// Returns a progress notice with the last revision fully delivered. `None` during a snapshot.
    pub fn progress(&self, view: &View) -> Option<Frame> {
        let Phase::Follow { next } = &self.phase else { return None };
        let revision = Revision(next.get().saturating_sub(1));
        let notice = vec![EncodedEvent::progress(revision)];
        Some(Frame::new(self.group_handle.member(), view, notice, Some(revision)))
    }

    /// Returns a message that only shows that the stream is alive: a progress notice, or an empty part of the snapshot.
    pub fn sign_of_life(&self, view: &View) -> Frame {
        let empty = || Frame::new(self.group_handle.member(), view, Vec::new(), None);
        self.progress(view).unwrap_or_else(empty)
    }

    fn may_have_new_roles(&self, state: &State) -> bool {
        !self.accounts.is_empty() && state.access_changed() > self.roles_since
    }

    fn has_outdated_view(&self, state: &State) -> bool {
        let Phase::Follow { next } = self.phase else { return false };
        if !self.may_have_new_roles(state) {
            return false;
        }

        let position = Revision(next.get().saturating_sub(1));
        let projection = Projection::new(&self.group_handle.stream_filter().selection, state);
        projection.has_changed_with_roles(&self.accounts, self.roles_since, position)
    }

    fn lose(&mut self, view: &Arc<View>, candidates: &Candidates) -> Step {
        match self.on_loss {
            OnLoss::End => Step::Lost {
                oldest: self.group_handle.stream_filter().selection.oldest(&view.state),
            },
            OnLoss::Resync => {
                let pin = self.group_handle.pin(Arc::clone(view));
                self.phase = Phase::Walk(Walk::new(pin, true));
                match self.advance(view, candidates) {
                    Step::Send(frame) => Step::Resync(frame),
                    step => step,
                }
            }
        }
    }
}
