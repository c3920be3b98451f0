//! Adding and removing coordinators. Member ids are never reused.
//!
//! Must not know about Raft membership.

use std::sync::Arc;

use crate::{
    base::{id::MemberId, key::Key},
    store::{
        apply::draft::Draft,
        record::{Member, MemberState, Record},
        rejection::{Reason, Rejection},
        reply::Reply,
    },
};

/// Records a joining coordinator. Idempotent.
pub(crate) fn add(
    draft: &mut Draft<'_>,
    id: MemberId,
    peer: &str,
    client: &str,
) -> Result<Reply, Rejection> {
    if id.0 == 0 {
        return Err(Rejection::invalid("id", "must not be 0"));
    }
    for (field, address) in [("peer", peer), ("client", client)] {
        if address.is_empty() || address.len() > crate::keys::apply::validate::ADDRESS_BYTES_MAX {
            return Err(Rejection::invalid(field, "a host and port, at most 256 bytes"));
        }
    }
    let state = MemberState::Active;
    let member = Member { peer: peer.into(), client: client.into(), state };
    match draft.get(&Key::member(id)).map(|record| &record.value) {
        Some(Record::Member(known)) if **known == member => return Ok(Reply::Done),
        Some(Record::Member(known)) => {
            let what = match known.state {
                MemberState::Active => "is known with other addresses",
                MemberState::Removed => "was removed, and an id is never used again",
            };
            let message = format!("member {id} {what}");
            return Err(Rejection::new(Reason::AlreadyExists, message));
        }
        _ => {}
    }
    draft.put(&Key::member(id), Record::Member(Arc::new(member)));
    Ok(Reply::Done)
}

/// Records that a coordinator was permanently removed. Idempotent.
pub(crate) fn retire(draft: &mut Draft<'_>, id: MemberId) -> Reply {
    let key = Key::member(id);
    let (peer, client) = match draft.get(&key).map(|record| &record.value) {
        Some(Record::Member(known)) if known.state == MemberState::Removed => return Reply::Done,
        Some(Record::Member(known)) => (known.peer.clone(), known.client.clone()),
        _ => (String::new(), String::new()),
    };
    let state = MemberState::Removed;
    draft.put(&key, Record::Member(Arc::new(Member { peer, client, state })));
    Reply::Done
}
