//! The memberships that other members report to one that waits for readmission.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_core::MemberId;
use quorate_proto::v1;
use quorate_storage::StoredMembership;

use super::wire;
use crate::transport::PeerError;

/// The last membership that each of the others has sent.
#[derive(Default)]
pub(crate) struct Notices(Mutex<BTreeMap<MemberId, StoredMembership>>);

impl Notices {
    const SENDERS_MAX: usize = 100;

    /// Stores a notice. The caller has checked its header.
    pub(super) fn take(&self, notice: v1::MembershipNotice) -> Result<(), PeerError> {
        let from = MemberId(notice.header.map_or(0, |header| header.from));
        let membership = wire::stored_membership(notice.log_id, notice.membership)?;
        let mut notices = self.0.lock();
        if notices.len() < Self::SENDERS_MAX || notices.contains_key(&from) {
            notices.insert(from, membership);
        }
        Ok(())
    }

    /// Returns the memberships that are newer than `own`, with their senders.
    pub(super) fn newer_than(&self, own: &StoredMembership) -> Vec<(MemberId, StoredMembership)> {
        let notices = self.0.lock();
        let newer = notices.iter().filter(|(_, it)| it.log_id() > own.log_id());
        newer.map(|(from, it)| (*from, it.clone())).collect()
    }
}
