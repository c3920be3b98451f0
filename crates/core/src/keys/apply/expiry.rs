//! Puts with a time to live, and the deletion of entries that are due. See [`crate::keys::expiry`].
//!
//! Both use the command's timestamp, since the state's clock stands still after a leader whose clock
//! was ahead.

use std::iter;

use super::transaction;
use crate::{
    base::key::Key,
    keys::expiry::{Deadline, EXPIRED_KEYS_MAX, ExpiryCommand},
    store::{
        apply::{Stamp, draft::Draft},
        command::Operation,
        rejection::Rejection,
        reply::Reply,
        size,
    },
};

/// A batch ends once its changes reach this size, so that it fits into any watcher's message.
const EXPIRED_BYTES: u64 = 1 << 20;

pub(crate) fn run(
    draft: &mut Draft<'_>,
    at: Stamp,
    command: &ExpiryCommand,
) -> Result<Reply, Rejection> {
    let ExpiryCommand::Write(transaction, ttls) = command else { return Ok(expire(draft, at)) };
    ttls.validate(transaction)?;
    let reply = transaction::run(draft, transaction)?;
    let (operations, ttls) = match reply.succeeded {
        true => (&transaction.success, &ttls.success),
        false => (&transaction.failure, &ttls.failure),
    };
    // The last put of a key decides, unless the key was deleted after it.
    for (operation, ttl_ms) in operations.iter().zip(ttls.iter().chain(iter::repeat(&0))) {
        let Operation::Put { key, .. } = operation else { continue };
        match *ttl_ms > 0 && draft.get(key).is_some() {
            true => draft.deadlines.insert(key.clone(), Deadline::after(at.time_ms, *ttl_ms)),
            false => draft.deadlines.remove(key),
        };
    }
    Ok(Reply::Transaction(reply))
}

fn expire(draft: &mut Draft<'_>, at: Stamp) -> Reply {
    let (mut changed, mut bytes) = (0, 0);
    for key in draft.state().deadlines.due(at.time_ms).take(EXPIRED_KEYS_MAX) {
        draft.delete(&Key::entry(key.clone()));
        changed += 1;
        bytes += draft.changes().last().map_or(0, size::change);
        if bytes >= EXPIRED_BYTES {
            break;
        }
    }
    Reply::Changed { changed }
}
