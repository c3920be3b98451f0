//! Reads one page of a view, at the present or a past revision.
//!
//! A row is computed from the history, so no state is retained between pages.
//!
//! Invariant: the caller's present roles decide, whatever the revision. A token never names a row that they hide.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use quorate_core::{
    Filter, Key, KeyRange, Kind, Record, Revision, State,
    internal::{
        gaps::oldest_in,
        partial,
        view::{Rows, View, stored_range},
    },
};
use quorate_proto::{ErrorDetails, Reason, v1};
use quorate_replica::{outcome::Freshness, overload::cost::PART};
use tonic::Status;

use super::{
    DEFAULT_PAGE_SIZE, PAGE_BYTES_MAX,
    pager::{Cursor, Pager},
    run,
    token::Token,
};
use crate::service::call::{
    caller::Caller,
    read::{Extent, Reader},
};

/// A request for a page of any view.
pub(super) struct Query {
    pub(super) view: View,
    pub(super) filter: Filter,
    /// The set, network or pool that must exist, by each key that its record may have. Empty: none.
    pub(super) parent: Vec<Key>,
    pub(super) cost: Cost,
    /// 0: the present.
    pub(super) at_revision: u64,
    pub(super) page_size: u32,
    pub(super) page_token: String,
    pub(super) read: Option<v1::ReadOptions>,
    /// The encoded request without the three fields above, to which a token is bound.
    pub(super) encoded: Vec<u8>,
}

/// Which records a page visits.
pub(super) enum Cost {
    /// Those of one row.
    Row,
    /// Those of its own rows.
    Page,
    /// Those of all rows of a worker or a partition.
    Indexed,
    /// Possibly all subjects in the network or pool.
    Scan,
    /// Possibly all subjects in the cluster.
    Cluster,
}

/// The rows of a query at its revision.
pub(super) struct Listing<'a> {
    pub(super) state: &'a State,
    pub(super) rows: Rows<'a>,
    pub(super) at: Revision,
    pub(super) header: v1::ResponseHeader,
    /// The subjects of this page and of all later ones.
    pub(super) subjects: KeyRange,
    /// Where this page begins.
    start: Cursor,
    query: &'a Query,
    bytes_max: usize,
}

/// Authorizes a query, and builds its response with `respond`.
pub(super) async fn serve<R: Message + 'static>(
    reader: &Reader,
    caller: &Caller,
    query: Query,
    respond: impl Fn(&Listing<'_>) -> Result<R, Status> + Clone + Send + Sync + 'static,
) -> Result<R, Status> {
    let token = match query.page_token.as_str() {
        "" => None,
        text => Some(Token::parse(text, &query.encoded)?),
    };
    let needs = &[partial(query.view.need(&query.filter))];
    let (view, header) = reader.view(query.read, caller, needs).await?;
    let cost = query.estimate(&view.state);
    drop(view);
    if let Some(token) = &token {
        token.check_cluster(&header)?;
        reader.view_at(Freshness::AtLeast(Revision(token.revision)), caller, needs).await?;
    }

    let query = Arc::new(query);
    let identity = caller.identity.clone();
    // The other half is for the header, the token, and holds or waits.
    let bytes_max = PAGE_BYTES_MAX.min(reader.response_bytes_max() / 2);
    let read = move |state: &State, header: v1::ResponseHeader, _| {
        let rows = Rows::new(state, &query.filter, identity.limited_account(state)?.as_ref());
        let at = query.revision(state, &rows, token.as_ref())?;
        if let Some(parent) = query.parent.first()
            && !query.parent.iter().any(|key| rows.has_record(key, at))
        {
            let when =
                if at < state.revision() { format!(" at revision {at}") } else { String::new() };
            let or_set = if parent.kind == Kind::Network { "shard set or " } else { "" };
            let message = format!("no {or_set}{parent}{when}");
            return Err(ErrorDetails::new(Reason::NotFound, message).into());
        }

        let log_index = token.as_ref().map_or(header.log_index, |it| it.log_index);
        let header = v1::ResponseHeader { revision: at.get(), log_index, ..header };
        let subjects = query.subjects(token.as_ref());
        let start = token.as_ref().map(|it| Cursor { section: it.section, key: it.key.clone() });
        let start = start.unwrap_or_default();
        respond(&Listing { state, rows, at, header, subjects, start, query: &query, bytes_max })
    };
    caller.fit(|| run(reader, caller, needs, cost, read.clone())).await
}

impl Query {
    fn size(&self) -> u32 {
        if self.page_size == 0 { DEFAULT_PAGE_SIZE } else { self.page_size }
    }

    /// Estimates the cost. Returns `None` if the page is light.
    fn estimate(&self, state: &State) -> Option<u64> {
        match self.cost {
            Cost::Row => None,
            Cost::Indexed => Some(PART),
            // The paths of sets have no subjects that could be counted.
            _ if self.view == View::Paths && state.records_of(Kind::Edge).next().is_some() => {
                Extent::ALL.cost(state, &self.subjects(None)).max(Some(PART))
            }
            // Without a network or pool, roles may hide any number of rows.
            Cost::Page if !self.parent.is_empty() => {
                Extent::page(self.size()).cost(state, &self.subjects(None))
            }
            Cost::Page | Cost::Scan => Extent::ALL.cost(state, &self.subjects(None)),
            Cost::Cluster => Extent::ALL.cost(state, &KeyRange::all(self.view.subject())),
        }
    }

    /// Returns the revision to read at, if the state has all inputs as of then.
    fn revision(
        &self,
        state: &State,
        rows: &Rows<'_>,
        token: Option<&Token>,
    ) -> Result<Revision, Status> {
        let newest = state.revision();
        let at = match token.map_or(self.at_revision, |it| it.revision) {
            0 => return Ok(newest),
            at => Revision(at),
        };
        if at > newest {
            let message =
                format!("revision {at} does not exist yet: the newest revision is {newest}");
            let rule = format!("must be at most {newest}");
            return Err(ErrorDetails::new(Reason::FutureRevision, message)
                .with_field("at_revision", rule)
                .into());
        }

        let mut inputs = self.view.local_inputs(&self.filter);
        inputs.extend(rows.foreign_inputs(self.view, at.next()));
        inputs.extend(self.parent.iter().cloned().map(KeyRange::Single));
        // The first change in the history also has the record before it.
        let oldest = Revision(oldest_in(state, inputs).get().saturating_sub(1));
        if at < oldest {
            let message = format!(
                "revision {at} is no longer in the history: the oldest that can be listed is {oldest}"
            );
            return Err(ErrorDetails::new(Reason::Compacted, message).with_oldest(oldest).into());
        }
        Ok(at)
    }

    /// Returns the subjects from a token on. Callers choose the token, so it can only narrow the range.
    fn subjects(&self, token: Option<&Token>) -> KeyRange {
        match (stored_range(&self.view.range(&self.filter)), token) {
            (KeyRange::Prefix(kind, prefix), Some(token)) => {
                // Ids are UTF-8, which has no such byte.
                let end = Bytes::from([&prefix[..], &[u8::MAX]].concat());
                KeyRange::Bounds { kind, start: prefix.max(token.key.clone()), end }
            }
            (all, _) => all,
        }
    }
}

impl Listing<'_> {
    /// Returns the page of the rows that `show` accepts, and the token of the next page.
    pub(super) fn page<M: Message>(&self, show: impl Fn(&Record) -> Option<M>) -> (Vec<M>, String) {
        let rows = self.rows.list(self.query.view, &self.subjects, self.at);
        let shown = rows.filter_map(|(key, row)| Some((key.bytes, Some(show(&row.value)?))));
        let mut pager = Pager::new(self.start.clone(), self.query.size() as usize, self.bytes_max);
        let mut page = pager.section(|_| shown);
        page.extend(pager.section(|bytes| {
            let keys = self.rows.set_paths(&Key { kind: Kind::Path, bytes }, self.at);
            let rows = keys.filter_map(|key| self.rows.get(&key, self.at).map(|row| (key, row)));
            rows.map(|(key, row)| (key.bytes, show(&row.value)))
        }));

        let v1::ResponseHeader { cluster_id, restore_epoch, revision, log_index, .. } = self.header;
        let next = pager.next.map(|Cursor { section, key }| {
            Token { cluster_id, restore_epoch, revision, log_index, section, key }
                .text(&self.query.encoded)
        });
        (page, next.unwrap_or_default())
    }
}
