//! The members that are refused because their release is too old to serve beside this one.
//!
//! Raft's messages do not carry a release, so a member is judged by its last response to `Identify`. Safety does not
//! depend on the refusal, since all releases apply a log alike. It keeps an old member from leading, and from making
//! a quorum with a member that was upgraded alone, which can therefore still be rolled back.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_core::{Level, MemberId};
use quorate_platform::log;
use quorate_proto::v1;

use crate::transport::{PeerError, PeerErrorKind};

const UPGRADE_STEP: &str = "a rolling upgrade needs release 0.6.0 or later. Stop all \
                            coordinators and workers, then start them with this release";

/// The members whose last response showed too low a feature level.
pub(crate) struct OldPeers {
    level_min: Level,
    refusals: Mutex<BTreeMap<MemberId, String>>,
}

impl OldPeers {
    pub(crate) fn new(level_min: Level) -> Self {
        Self { level_min, refusals: Mutex::default() }
    }

    /// Records which feature level a member supports.
    ///
    /// # Errors
    /// Returns the reason for the refusal, with the upgrade step, if that level is too low.
    pub(crate) fn note(&self, id: MemberId, answer: &v1::IdentifyResponse) -> Result<(), String> {
        let level = Level::told(answer.level);
        if level >= self.level_min {
            self.refusals.lock().remove(&id);
            return Ok(());
        }

        let reason = format!(
            "member {id} supports only feature level {level}, and this release needs {}: \
             {UPGRADE_STEP}",
            self.level_min
        );
        if self.refusals.lock().insert(id, reason.clone()).is_none() {
            log::error!("refusing a peer: {reason}");
        }
        Err(reason)
    }

    /// Fails if the requests of this member are refused.
    pub(crate) fn check(&self, id: MemberId) -> Result<(), PeerError> {
        match self.refusals.lock().get(&id) {
            Some(reason) => Err(PeerError::new(PeerErrorKind::NotReady, reason)),
            None => Ok(()),
        }
    }

    /// Returns why some member is refused, if one is.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.refusals.lock().values().next().cloned()
    }

    /// Forgets those that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(MemberId) -> bool) {
        self.refusals.lock().retain(|id, _| is_member(*id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn supporting(level: Option<u32>) -> v1::IdentifyResponse {
        v1::IdentifyResponse { level, ..Default::default() }
    }

    #[test]
    fn an_old_member_is_refused_with_the_upgrade_step_until_it_is_upgraded() {
        let peers = OldPeers::new(Level::SERVED_MIN);
        for level in [None, Some(11)] {
            let reason = peers.note(MemberId(2), &supporting(level)).unwrap_err();
            assert!(reason.contains("Stop all coordinators and workers"), "{reason}");
            assert_eq!(peers.check(MemberId(2)).unwrap_err().message, reason);
            peers.check(MemberId(3)).unwrap();
        }

        peers.note(MemberId(2), &supporting(Some(12))).unwrap();
        peers.check(MemberId(2)).unwrap();
        assert_eq!(peers.refusal(), None);
    }
}
