//! Reports on peers, which a heartbeat and `HolderService.ReportPeers` share. Pure.

use quorate_core::{
    Command, ConnectionObservation, PeerReport, Rejection, SessionId, State,
    internal::link::{LinkCommand, PEERS_MAX, broken, sort_peer_reports},
};
use quorate_proto::{
    ConvertError,
    convert::write::partition_id,
    v1::{self, peer_report::Seen},
};

/// The most reasons in a response for one list of reports.
pub(super) const SKIPPED_MAX: usize = 10;

/// What a request's reports on peers come to.
#[derive(Debug)]
pub(super) struct PeerNews {
    /// `None` if the state already says so.
    pub(super) command: Option<Command>,
    /// Why the first reports were skipped.
    pub(super) skipped: Vec<String>,
}

/// Validates the field `peers`.
pub(super) fn parse(messages: &[v1::PeerReport]) -> Result<Vec<PeerReport>, ConvertError> {
    parse_list("peers", messages, PEERS_MAX, peer)
}

/// Validates the length and the items of a list. An error has the item's position.
pub(super) fn parse_list<M, T>(
    field: &str,
    messages: &[M],
    count_max: usize,
    parse: impl Fn(&M) -> Result<T, ConvertError>,
) -> Result<Vec<T>, ConvertError> {
    if messages.len() > count_max {
        let rule = format!("at most {count_max}, not {}", messages.len());
        return Err(ConvertError::new(field, rule));
    }
    let mut items = Vec::with_capacity(messages.len());
    for (at, message) in messages.iter().enumerate() {
        items.push(parse(message).map_err(|error| error.within(&format!("{field}[{at}]")))?);
    }
    Ok(items)
}

/// Sorts out the reports that would change nothing, so that repeating them writes nothing to the log.
pub(super) fn news(
    state: &State,
    session: SessionId,
    reports: &[PeerReport],
) -> Result<PeerNews, Rejection> {
    let mut sorted = sort_peer_reports(state, session, reports)?;
    sorted.skipped.truncate(SKIPPED_MAX);
    let has_news = !sorted.news.is_empty();
    let command = has_news.then(|| Command::Link(LinkCommand::ReportPeers(session, sorted.news)));
    Ok(PeerNews { command, skipped: sorted.skipped })
}

fn peer(message: &v1::PeerReport) -> Result<PeerReport, ConvertError> {
    let partition = partition_id(&message.partition, "partition")?;
    let seen = match &message.seen {
        Some(Seen::Up(true)) => ConnectionObservation::Up,
        Some(Seen::Broken(error)) => broken(error),
        Some(Seen::Up(false)) | None => {
            let rule =
                "must be true; to report a failure, leave it out and set `broken` to the error";
            return Err(ConvertError::new("up", rule));
        }
    };
    // A route without an owner has the token 0, so any token is accepted here, and a wrong one is skipped.
    Ok(PeerReport::new(partition, message.token, seen))
}
