//! Reports on single connections. Each also counts toward its worker's end of the link.
//!
//! From feature level 10, a connection is up only while neither end says otherwise. Before that, the last report wins.

use super::{broken, connection, derive, faults, link_of, put, set_faults, status, up};
use crate::{
    base::{id::SessionId, key::ConnectionId, level::WITH_RECOVERY},
    connections::{
        apply::link::Links,
        connection::{
            CONNECTION_ERROR_BYTES_MAX, ConnectionObservation, ConnectionReport, ConnectionState,
            ConnectionStatus,
        },
        link::{Link, LinkState, Side},
    },
    sessions::apply::session,
    store::{
        apply::draft::Draft,
        rejection::{Reason, Rejection},
        reply::Reply,
    },
};

/// Records connection states reported by the owner of one end.
pub(crate) fn report(
    draft: &mut Draft<'_>,
    session: SessionId,
    reports: &[ConnectionReport],
) -> Result<Reply, Rejection> {
    let (count, max) = (reports.len() as u64, draft.settings().reported_connections_max);
    if count > max {
        return Err(Rejection::limit("reports", "reported_connections_max", count, max));
    }
    session::require(draft, session)?;
    reports.iter().enumerate().try_for_each(|(at, report)| validate(at, &report.seen))?;
    let (mut changed, mut stale, mut links) = (0, 0, Links::default());
    for (at, ConnectionReport { id, from_epoch, to_epoch, seen }) in reports.iter().enumerate() {
        let is_current =
            |it: &ConnectionStatus| (it.from.epoch, it.to.epoch) == (*from_epoch, *to_epoch);
        let Some(known) = status(draft, id).filter(|it| is_current(it)) else {
            stale += 1;
            continue;
        };
        if ![known.from.session, known.to.session].contains(&session) {
            let message = format!("session {session} owns no end of connection {id}");
            let rejection = Rejection::new(Reason::PreconditionFailed, message);
            return Err(Rejection { field: format!("reports[{at}].id"), ..rejection });
        }
        let side = if known.from.session == session { Side::Sender } else { Side::Receiver };
        let next = match link_of(draft, &mut links, id) {
            Some(link) => weighed(draft, (id, &known), (link, side), seen),
            None => after_observation(draft, id, &known, seen),
        };
        if let Some(status) = next {
            put(draft, id, status);
            changed += 1;
        }
    }
    links.write(draft);
    Ok(Reply::ReportConnections { changed, stale })
}

pub(crate) fn validate(at: usize, seen: &ConnectionObservation) -> Result<(), Rejection> {
    match seen {
        ConnectionObservation::Broken(error) if error.len() > CONNECTION_ERROR_BYTES_MAX => {
            let rule = format!("at most {CONNECTION_ERROR_BYTES_MAX} bytes, not {}", error.len());
            Err(Rejection::invalid(format!("reports[{at}].broken"), rule))
        }
        ConnectionObservation::Broken(error) if error.is_empty() => {
            Err(Rejection::invalid(format!("reports[{at}].broken"), "not empty: it says why"))
        }
        ConnectionObservation::Broken(error) if error.chars().any(char::is_control) => {
            Err(Rejection::invalid(format!("reports[{at}].broken"), "without control characters"))
        }
        _ => Ok(()),
    }
}

/// Records one end's observation, and returns the status that follows from both, or `None` if it is unchanged.
fn weighed(
    draft: &mut Draft<'_>,
    (id, known): (&ConnectionId, &ConnectionStatus),
    (link, side): (&mut Link, Side),
    seen: &ConnectionObservation,
) -> Option<ConnectionStatus> {
    let (is_broken, now_ms) = (*seen != ConnectionObservation::Up, draft.state().time_ms());
    let mut faults = faults(draft, id);
    let was_broken = std::mem::replace(faults.of(side), is_broken);
    let end = link.end(side);
    end.broken_connections =
        (end.broken_connections + u32::from(is_broken)).saturating_sub(was_broken.into());
    let is_news = match is_broken {
        true => !was_broken,
        false => end.broken_connections == 0 && !end.is_direct(),
    };
    if is_news {
        end.is_by_connection = true;
        link.observe(side, Some(seen), now_ms);
    }
    let was_disputed = faults.is_disputed;
    faults.is_disputed = if is_broken { was_disputed && was_broken } else { faults.any() };
    set_faults(draft, id, faults.clone());
    if is_broken {
        let needs_retry = known.state == ConnectionState::Broken && was_disputed && !was_broken;
        let again = needs_retry
            .then(|| ConnectionStatus { state: ConnectionState::Connecting, ..known.clone() });
        return after_observation(draft, id, again.as_ref().unwrap_or(known), seen);
    }
    if link.direct().is_some_and(|it| it.state == LinkState::Broken) {
        return derive(draft, id, known, link);
    }
    if !faults.any() {
        return after_observation(draft, id, known, seen);
    }
    // There is nothing to dial again. The other end gets the time to connect to confirm that, or to repeat its error.
    let retry_at_ms = now_ms.saturating_add(connection(draft, id)?.policy.connect_timeout_ms);
    let state = ConnectionState::Broken;
    (!was_disputed).then(|| ConnectionStatus {
        state,
        since_ms: now_ms,
        retry_at_ms,
        ..known.clone()
    })
}

/// Returns the status after an observation, or `None` if it is unchanged.
fn after_observation(
    draft: &Draft<'_>,
    id: &ConnectionId,
    known: &ConnectionStatus,
    seen: &ConnectionObservation,
) -> Option<ConnectionStatus> {
    match (known.state, seen) {
        // The owners keep retrying a failed connection, so it can recover.
        (ConnectionState::Failed, ConnectionObservation::Up)
            if draft.state().level() >= WITH_RECOVERY =>
        {
            Some(ConnectionStatus { attempts: 0, ..up(draft, known) })
        }
        (ConnectionState::Connecting | ConnectionState::Broken, ConnectionObservation::Up) => {
            Some(up(draft, known))
        }
        (
            ConnectionState::Connecting | ConnectionState::Up,
            ConnectionObservation::Broken(error),
        ) => Some(broken(draft, connection(draft, id)?, known, error)),
        _ => None,
    }
}
