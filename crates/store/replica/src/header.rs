//! Response headers: the responding member, and the response's position in the total order of
//! changes.

use quorate_core::MemberId;
use quorate_proto::convert::Header;
use quorate_storage::View;

use crate::{outcome::Committed, store::Store};

/// Returns the header of a response that was read from `view`.
pub fn of_view(member_id: MemberId, view: &View) -> Header {
    let identity = view.state.identity();
    Header {
        cluster_id: identity.cluster_id,
        member_id,
        revision: view.state.revision(),
        term: view.term,
        log_index: view.index,
        restore_epoch: identity.restore_epoch,
    }
}

/// Returns the header of a write's response, as of its log entry.
pub fn of_write(store: &Store, committed: &Committed) -> Header {
    Header {
        revision: committed.outcome.revision,
        term: committed.term,
        log_index: committed.index,
        ..of_view(store.member_id(), &store.view())
    }
}
