//! Who can be called now.
//!
//! Invariant: a member that has crashed or was stopped is not among them from that moment on.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_node::{Coordinator, core::MemberId, watch::WatchServer};
use rand::{rngs::StdRng, seq::IndexedRandom};

/// The members that run. A clone is the same list.
#[derive(Clone, Default)]
pub(super) struct Members(Arc<Mutex<BTreeMap<MemberId, (Member, Traffic)>>>);

/// What clients send to a member. Steady load on a stalled member keeps it waiting for old calls, and so hides what
/// it does with a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    None,
    Reads,
    All,
}

/// How a member is called.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) coordinator: Coordinator,
    pub(super) watches: WatchServer,
}

impl Members {
    pub(super) fn add(&self, coordinator: Coordinator, watches: WatchServer) {
        let id = coordinator.member_id();
        self.0.lock().insert(id, (Member { coordinator, watches }, Traffic::All));
    }

    pub(super) fn remove(&self, id: MemberId) {
        self.0.lock().remove(&id);
    }

    pub(super) fn route(&self, id: MemberId, traffic: Traffic) {
        self.0.lock().entry(id).and_modify(|member| member.1 = traffic);
    }

    /// This one. None: it does not run, or clients avoid it.
    pub(super) fn get(&self, id: MemberId) -> Option<Member> {
        let members = self.0.lock();
        members.get(&id).filter(|it| it.1 == Traffic::All).map(|it| it.0.clone())
    }

    /// Any of them. None: nobody runs.
    pub(super) fn any(&self, random: &mut StdRng) -> Option<Member> {
        self.any_for(Traffic::All, random)
    }

    /// Any that gets at least this traffic.
    pub(super) fn any_for(&self, traffic: Traffic, random: &mut StdRng) -> Option<Member> {
        let members = self.0.lock();
        let members: Vec<_> = members.values().filter(|it| it.1 >= traffic).collect();
        members.choose(random).map(|it| it.0.clone())
    }
}
