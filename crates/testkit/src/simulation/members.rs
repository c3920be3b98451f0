//! The members that callers may pick for a call of their own choosing.
//!
//! Invariant: a member that has crashed or was stopped is not among them from that moment on.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_core::MemberId;
use rand::{rngs::StdRng, seq::IteratorRandom as _};

/// The members that run. A clone is the same list.
#[derive(Clone, Default)]
pub(super) struct Members(Arc<Mutex<BTreeMap<MemberId, Traffic>>>);

/// What clients send to a member. Steady load on a stalled member keeps it waiting for old calls, and so hides what
/// it does with a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    None,
    Reads,
    All,
}

impl Members {
    pub(super) fn add(&self, id: MemberId) {
        self.0.lock().insert(id, Traffic::All);
    }

    pub(super) fn remove(&self, id: MemberId) {
        self.0.lock().remove(&id);
    }

    pub(super) fn route(&self, id: MemberId, traffic: Traffic) {
        self.0.lock().entry(id).and_modify(|it| *it = traffic);
    }

    /// Any member that gets at least this traffic.
    pub(super) fn any_for(&self, traffic: Traffic, random: &mut StdRng) -> Option<MemberId> {
        self.0.lock().iter().filter(|(_, it)| **it >= traffic).map(|(id, _)| *id).choose(random)
    }
}
