//! Collects the state marks (hashes) of all members for the divergence check.
//!
//! All members record marks at the same log indexes, so they can be compared even if they are never
//! observed at the same index. A member that does not respond in time is omitted.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{LogIndex, MemberId, Revision, StateHash};
use quorate_proto::v1;
use quorate_replica::{members::MemberInfo, other_members::OtherMembers};
use quorate_storage::Mark;

use crate::coordinator::Coordinator;

/// Client for the members' state marks. Clones share the connections. The default value queries no
/// member.
#[derive(Debug, Clone, Default)]
pub(super) struct MemberMarks(Option<OtherMembers>);

impl MemberMarks {
    /// Creates a client for the members of this coordinator's cluster.
    pub(super) fn new(coordinator: &Coordinator) -> Self {
        Self(Some(OtherMembers::new(coordinator.store())))
    }

    /// Returns the marks of this coordinator and of the participating `members` that respond within
    /// `call_timeout`.
    pub(super) async fn of(
        &self,
        members: &[MemberInfo],
        call_timeout: Duration,
    ) -> BTreeMap<MemberId, Vec<Mark>> {
        let Some(others) = &self.0 else { return BTreeMap::new() };
        let answers = others.ask(members, false, call_timeout).await.into_iter();
        let marks = answers.map(|(id, it)| (id, it.marks.into_iter().map(mark).collect()));
        let mut marks: BTreeMap<MemberId, Vec<Mark>> = marks.collect();
        marks.insert(others.store.member_id(), others.store.marks());
        marks
    }
}

fn mark(mark: v1::StateMark) -> Mark {
    Mark {
        index: LogIndex(mark.log_index),
        revision: Revision(mark.revision),
        hash: StateHash(mark.state_hash),
    }
}
