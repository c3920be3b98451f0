//! Retries and timeouts of connections: those that the leader finds due, and those that an operator asks for.

use std::collections::BTreeMap;

use super::{broken, connection, derive, faults, forget_faults, link_of, put, status};
use crate::{
    base::key::{ConnectionId, Key},
    connections::{
        apply::link::{Links, carried, carrier},
        connection::{ConnectionAction, ConnectionState, ConnectionStatus, ConnectionStep},
    },
    store::{
        apply::draft::Draft,
        rejection::{Reason, Rejection},
        reply::Reply,
    },
};

/// The error of a connection that was not reported up in time. It is stored in the state, so the
/// text must not change.
const NO_REPORT: &str = "no report in time";
/// The most connections that fail in one step. The leader sends further steps for the rest.
const FAILED_MAX: u64 = 10_000;

/// Applies the timeouts and retries that are due.
pub(crate) fn manage(draft: &mut Draft<'_>, steps: &[ConnectionStep]) -> Reply {
    let (mut changed, mut links) = (0, Links::default());
    for ConnectionStep { id, modified, due } in steps {
        let is_current =
            draft.get(&Key::connection_status(id)).is_some_and(|it| it.modified == *modified);
        let Some(known) = status(draft, id).filter(|_| is_current) else { continue };
        let Some(connection) = connection(draft, id) else { continue };
        let next = match (due, known.state) {
            (ConnectionAction::TimeOut, ConnectionState::Connecting) => {
                broken(draft, connection, &known, NO_REPORT)
            }
            (ConnectionAction::Retry, _) if known.awaits_link() => {
                let attempts = connection.policy.attempts_max;
                changed += give_up(draft, &mut links, (id, &known), attempts);
                continue;
            }
            // The end that saw the error may report nothing but errors. If it still sees one, it repeats it.
            (ConnectionAction::Retry, ConnectionState::Broken) if faults(draft, id).is_disputed => {
                anew(draft, &mut links, id, &known)
            }
            (ConnectionAction::Retry, ConnectionState::Broken) => {
                retried(draft.state().time_ms(), connection.policy.attempts_max, &known)
            }
            _ => continue,
        };
        put(draft, id, next);
        changed += 1;
    }
    links.write(draft);
    Reply::Changed { changed }
}

fn retried(now_ms: u64, attempts_max: u64, known: &ConnectionStatus) -> ConnectionStatus {
    let next = ConnectionStatus { since_ms: now_ms, retry_at_ms: 0, ..known.clone() };
    if u64::from(known.attempts) >= attempts_max {
        return ConnectionStatus { state: ConnectionState::Failed, ..next };
    }
    let attempts = known.attempts.saturating_add(1);
    ConnectionStatus { state: ConnectionState::Connecting, attempts, ..next }
}

/// Fails the connections of one network that have waited for one link at least as long as `known`. Returns their number.
fn give_up(
    draft: &mut Draft<'_>,
    links: &mut Links,
    (id, known): (&ConnectionId, &ConnectionStatus),
    attempts_max: u64,
) -> u32 {
    let (state, mut count) = (draft.state(), 0);
    let link = carrier(state, id).zip(link_of(draft, links, id).cloned());
    let link: BTreeMap<_, _> = link.into_iter().collect();
    let attempts = u32::try_from(attempts_max).unwrap_or(u32::MAX);
    for (_, other, before) in carried(state, &link) {
        let is_due = other.network == id.network && before.since_ms <= known.since_ms;
        if is_due && status(draft, &other).is_some_and(|it| it.awaits_link()) {
            let used_up = ConnectionStatus { attempts, ..before.clone() };
            put(draft, &other, retried(state.time_ms(), attempts_max, &used_up));
            count += 1;
        }
        if u64::from(count) >= FAILED_MAX.min(draft.settings().command_changes_max) {
            break;
        }
    }
    count
}

/// Returns a status with all its retries left, and forgets what the ends have reported on the connection alone.
fn anew(
    draft: &mut Draft<'_>,
    links: &mut Links,
    id: &ConnectionId,
    known: &ConnectionStatus,
) -> ConnectionStatus {
    let (state, since_ms) = (ConnectionState::Connecting, draft.state().time_ms());
    let next = ConnectionStatus { state, attempts: 0, since_ms, retry_at_ms: 0, ..known.clone() };
    let Some(link) = link_of(draft, links, id) else { return next };
    forget_faults(draft, id, link);
    link.from.is_direct().then(|| derive(draft, id, &next, link)).flatten().unwrap_or(next)
}

/// Restarts a broken or failed connection on request. A connection that is connecting or up is left
/// alone.
pub(crate) fn retry(draft: &mut Draft<'_>, id: &ConnectionId) -> Result<Reply, Rejection> {
    if connection(draft, id).is_none() {
        return Err(Rejection::new(Reason::NotFound, format!("no connection {id}")));
    }
    let Some(known) = status(draft, id) else {
        let message = format!("connection {id} is pending: an end has no owner");
        return Err(Rejection::new(Reason::PreconditionFailed, message));
    };
    if !matches!(known.state, ConnectionState::Broken | ConnectionState::Failed) {
        return Ok(Reply::Changed { changed: 0 });
    }
    let mut links = Links::default();
    let next = anew(draft, &mut links, id, &known);
    put(draft, id, next);
    links.write(draft);
    Ok(Reply::Changed { changed: 1 })
}
