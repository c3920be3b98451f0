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
        command::{Operation, Transaction},
        record::Record,
        rejection::Rejection,
        reply::Reply,
        size,
        state::State,
    },
};

/// A batch ends once its changes reach this size, so that it fits into any watcher's message.
const EXPIRED_BYTES: u64 = 1 << 20;

pub(crate) fn run(
    draft: &mut Draft<'_>,
    at: Stamp,
    command: &ExpiryCommand,
) -> Result<Reply, Rejection> {
    let state = draft.state();
    let (transaction, ttls, is_update) = match command {
        ExpiryCommand::Expire => return Ok(expire(draft, at)),
        ExpiryCommand::Write(transaction, ttls) => (transaction, ttls, false),
        ExpiryCommand::Update(transaction, ttls) => {
            (&with_sessions(state, transaction), ttls, true)
        }
    };
    ttls.validate(transaction)?;
    let reply = transaction::run(draft, transaction)?;
    let (operations, ttls) = match reply.succeeded {
        true => (&transaction.success, &ttls.success),
        false => (&transaction.failure, &ttls.failure),
    };
    // The last put of a key decides, unless the key was deleted after it.
    for (operation, ttl_ms) in operations.iter().zip(ttls.iter().chain(iter::repeat(&0))) {
        let Operation::Put { key, .. } = operation else { continue };
        let given = (*ttl_ms > 0).then(|| Deadline::after(at.time_ms, *ttl_ms));
        let deadline = given.or_else(|| state.deadlines.of(key).filter(|_| is_update));
        match deadline.filter(|_| draft.get(key).is_some()) {
            Some(deadline) => draft.deadlines.insert(key.clone(), deadline),
            None => draft.deadlines.remove(key),
        };
    }
    Ok(Reply::Transaction(reply))
}

/// Binds each put that names no session to the session of the entry that it replaces.
fn with_sessions(state: &State, transaction: &Transaction) -> Transaction {
    let mut bound = transaction.clone();
    for operation in bound.success.iter_mut().chain(&mut bound.failure) {
        if let Operation::Put { key, record: Record::Entry(entry), .. } = operation {
            entry.session = entry.session.or_else(|| state.get(key)?.value.session());
        }
    }
    bound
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
