//! The record of an operator's action that no other record shows, such as a pin or a new quota.
//!
//! Writing it gives the action a revision, and so a time, an author and a reason. The state has only the last
//! action of each type, under the name of its event type. The history has the earlier ones.

use serde::{Deserialize, Serialize};

use crate::{extensible::extensible, id::MemberId, level::WITH_ACTIONS, name::Name};

/// An action names at most this many subjects, because no quota may reject its record.
const SUBJECTS_MAX: usize = 256;
const DETAIL_CHARS_MAX: usize = 512;

extensible! {
    /// An operator's action. Its key is the type of its event, such as `partition_pinned`.
    pub struct Action {
        /// The ids of the first 256 partitions, workers or other things that it applied to.
        1 => subjects: Vec<String>, since WITH_ACTIONS;
        /// The number of further subjects.
        2 => omitted: u64, since WITH_ACTIONS;
        /// The worker that it named.
        3 => worker: Option<Name>, since WITH_ACTIONS;
        /// Its arguments, for people. May be empty.
        4 => detail: String, since WITH_ACTIONS;
    }
}

/// The payload of [`Command::RecordAction`](crate::Command::RecordAction): an action that changes Raft's state instead of the store's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberAction {
    /// Leadership was transferred to this member.
    Transferred(MemberId),
    /// This learner became a voter.
    Promoted(MemberId),
}

impl Action {
    pub(crate) fn on(subjects: impl IntoIterator<Item: ToString>) -> Self {
        let mut rest = subjects.into_iter();
        let subjects = rest.by_ref().take(SUBJECTS_MAX).map(|it| it.to_string()).collect();
        Self { subjects, omitted: rest.count() as u64, ..Self::default() }
    }

    pub(crate) fn with_worker(self, worker: Option<&Name>) -> Self {
        Self { worker: worker.cloned(), ..self }
    }

    pub(crate) fn with_detail(self, detail: &str) -> Self {
        Self { detail: detail.chars().take(DETAIL_CHARS_MAX).collect(), ..self }
    }

    pub(crate) fn size(&self) -> u64 {
        self.subjects.iter().chain([&self.detail]).map(|it| 32 + it.len() as u64).sum()
    }
}
