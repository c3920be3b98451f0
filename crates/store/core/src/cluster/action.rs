//! The record of an operator's action that no other record shows, such as a pin or a new quota.
//!
//! Writing it gives the action a revision, and so a time, an author and a reason. The state has only the last
//! action of each type, and the history has the earlier ones.
//!
//! The key is the event type. For an action within one network or pool, it is `TYPE/NAME`: whoever may read that
//! network or pool sees the record, which is deleted with it.

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        extensible::extensible,
        id::{MemberId, Term},
        key::{Key, Kind},
        level::WITH_ACTIONS,
        name::Name,
    },
    streams::notice::NoticeKind,
};

/// An action names at most this many subjects, because no quota may reject its record.
const SUBJECTS_MAX: usize = 256;
const DETAIL_CHARS_MAX: usize = 512;

extensible! {
    /// An operator's action. Its key is the type of its event, and its network or pool if it has one:
    /// `quota_set`, `partition_pinned/carts`.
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
    /// A member was elected, since another no longer led.
    Elected {
        /// The new leader.
        member: MemberId,
        /// Its term.
        term: Term,
        /// The last leader that it knew.
        former: MemberId,
    },
}

/// Returns the key of the last action of a type, within a network or pool or else in the cluster.
pub(crate) fn key(kind: NoticeKind, scope: Option<&Key>) -> Key {
    let suffix = scope.map(|it| format!("/{}", it.text())).unwrap_or_default();
    Key { kind: Kind::Action, bytes: [kind.as_str(), &suffix].concat().into() }
}

/// Returns the key of the network or pool that an action's key names.
pub(crate) fn scope_of_key(key: &Key) -> Option<Key> {
    let text = key.text();
    let (kind, name) = text.split_once('/')?;
    scope(NoticeKind::from_text(kind)?, name)
}

/// Returns the key of the network or pool that a subject of this type of action belongs to.
pub(crate) fn scope(kind: NoticeKind, subject: &str) -> Option<Key> {
    let name = Name::new(subject.split('/').next()?).ok()?;
    match kind {
        NoticeKind::PartitionPinned
        | NoticeKind::PartitionUnpinned
        | NoticeKind::PartitionResumed
        | NoticeKind::ConnectionRetried
        | NoticeKind::ProcessesScaled
        | NoticeKind::NetworkOptionsChanged
        | NoticeKind::NetworkChangeRequested
        | NoticeKind::NetworkPaused
        | NoticeKind::NetworkResumed
        | NoticeKind::NetworkStateChanged
        | NoticeKind::DeadLetterRemoved => Some(Key::network(&name)),
        NoticeKind::PoolCreated | NoticeKind::PoolChanged | NoticeKind::AllocationReleased => {
            Some(Key::pool(&name))
        }
        _ => None,
    }
}

impl Action {
    /// Returns the network or pool of all its subjects, if they share one.
    pub(crate) fn scope(&self, kind: NoticeKind) -> Option<Key> {
        let mut scopes = self.subjects.iter().map(|it| scope(kind, it));
        scopes.next()?.filter(|first| scopes.all(|it| it.as_ref() == Some(first)))
    }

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
