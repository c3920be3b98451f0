//! Reads all pages of a view. Each page is a call with its own retries and timeout.
//!
//! If the listing's revision is compacted between two pages, the rows come from the
//! snapshot of a watch instead.

use bytes::Bytes;
use prost::Message;
use quorate_core::{
    ConnectionState, Filter, Key, Kind, Name, PartitionId, Record, RecordValue, Revision,
    internal::view::shard_of_key, streams::view::PathId,
};
use quorate_proto::{
    ConvertError, ErrorDetails, Reason,
    convert::{Header, name_or_empty},
    rpc::Rpc,
};

use super::watch::{load_snapshot, view_filter, watch_from_snapshot};
use crate::{
    call::{Call, Operation, Response, ResponseOf, Safety},
    client::Client,
    error::{Effect, Error},
    streams::mirror::Mirror,
};

pub(super) const PAGE_SIZE: u32 = 5_000;

/// The arguments of any view's list.
#[derive(Debug, Clone)]
pub(super) struct Query {
    /// The network or pool.
    parent: Option<Name>,
    pub(super) only: Only,
    /// The states of the paths that are wanted. Empty: all.
    pub(super) states: Vec<Option<ConnectionState>>,
    /// The most rows.
    pub(super) limit: usize,
    pub(super) at_revision: Revision,
    pub(super) page_token: String,
}

/// Which rows of the network or pool are wanted.
#[derive(Debug, Clone)]
pub(super) enum Only {
    All,
    Partition(PartitionId),
    Worker(Name),
    Key(Bytes),
    Tenant(Name),
    Connection(PathId),
}

/// The list of a view.
pub(super) trait ViewList: Operation<Rpc: Rpc<Response: Message + Default>> {
    type Row: RecordValue + Clone + Send;

    fn query(&mut self) -> &mut Query;
    /// Returns the rows of a page, and the token of the next.
    fn page(response: ResponseOf<Self>) -> Result<(Vec<Self::Row>, String), ConvertError>;
    /// Sorts rows by id.
    fn sort(rows: &mut [Self::Row]);
}

/// Returns the call that reads all rows, sorted by id.
pub(super) fn list<O: ViewList>(client: &Client, list: O) -> Call<O, Vec<O::Row>> {
    let call = Call::read(client, list).decode(|response| Ok(O::page(response)?.0));
    call.with_runner(|call| {
        Box::pin(async move {
            let mut found = all(call).await?;
            O::sort(&mut found.value);
            Ok(found)
        })
    })
}

/// Returns all rows, in key order.
async fn all<O: ViewList>(mut call: Call<O, Vec<O::Row>>) -> Result<Response<Vec<O::Row>>, Error> {
    let query = call.operation.query().clone();
    let is_current = query.at_revision == Revision(0);
    match pages(&call, is_current, query.limit).await {
        Err(error) if is_current && error.reason() == Some(Reason::Compacted) => {}
        result => return result,
    }

    let Response { header, value } = Box::pin(query.snapshot(&call.client, O::Row::KIND)).await?;
    Ok(Response { header, value: value.iter().filter_map(O::Row::of).cloned().collect() })
}

async fn pages<O: ViewList>(
    call: &Call<O, Vec<O::Row>>,
    is_current: bool,
    limit: usize,
) -> Result<Response<Vec<O::Row>>, Error> {
    let read_page = |safety, token| {
        let mut list = call.operation.clone();
        list.query().page_token = token;
        call.step(Call::unary(&call.client, safety, list).decode(O::page))
    };
    // All pages but the first of a current list may be older than what this client has seen.
    let safety = if is_current { Safety::Read } else { Safety::Probe };
    let Response { header, value: (mut rows, mut token) } =
        read_page(safety, String::new()).await?;
    call.client
        .watermark()
        .observe(&header)
        .map_err(|it| Error::wrong_cluster(Effect::None, it))?;

    while !token.is_empty() && rows.len() < limit {
        let (page, next) = read_page(Safety::Probe, token).await?.value;
        rows.extend(page);
        token = next;
    }
    rows.truncate(limit);
    Ok(Response { header, value: rows })
}

/// Fails unless the pool of a list of grants, or the set or network of another list, exists.
async fn require_parent(client: &Client, kind: Kind, name: &Name) -> Result<(), Error> {
    let key = if kind == Kind::Grant { Key::pool(name) } else { Key::network(name) };
    if client.get(key.clone()).await?.value.is_some() {
        return Ok(());
    }
    if kind != Kind::Grant {
        return client.get_shard_set(name).without_states().await.map(drop);
    }
    let absent = ErrorDetails::new(Reason::NotFound, format!("no {key}"));
    Err(Error::from_status(&absent.into(), Effect::None))
}

impl Query {
    pub(super) fn within(parent: Option<&Name>) -> Self {
        Self {
            parent: parent.cloned(),
            only: Only::All,
            states: Vec::new(),
            limit: usize::MAX,
            at_revision: Revision(0),
            page_token: String::new(),
        }
    }

    pub(super) fn parent_text(&self) -> String {
        name_or_empty(self.parent.as_ref())
    }

    async fn snapshot(&self, client: &Client, kind: Kind) -> Result<Response<Vec<Record>>, Error> {
        let mut watch = watch_from_snapshot(client, self.filter(kind));
        let mut mirror = Mirror::default();
        let revision = load_snapshot(&mut watch, &mut mirror).await?;
        let rows = mirror.records().values().map(|it| it.value.clone());
        let rows: Vec<_> = rows.filter(|it| self.keeps(it)).take(self.limit).collect();

        // Fail where the list itself does.
        if let Some(parent) = self.parent.as_ref().filter(|_| rows.is_empty()) {
            require_parent(client, kind, parent).await?;
        }
        if matches!(self.only, Only::Key(_)) && (rows.is_empty() || self.parent.is_none()) {
            return Err(Error::invalid("network", "must be a shard set, to route a key"));
        }

        let header = watch.header().expect("an event comes in a message");
        Ok(Response { header: Header { revision, ..header }, value: rows })
    }

    fn filter(&self, kind: Kind) -> Filter {
        let all = view_filter(kind, self.parent.as_ref());
        match self.only.clone() {
            Only::Partition(id) => Filter { partition: Some(id), ..all },
            Only::Connection(id) => Filter { partition: Some(id.from), ..all },
            Only::Worker(name) => Filter { worker: Some(name), ..all },
            Only::All | Only::Key(_) | Only::Tenant(_) => all,
        }
    }

    /// Checks the conditions that a watch's filter lacks.
    fn keeps(&self, row: &Record) -> bool {
        match (&self.only, row) {
            (Only::Key(key), Record::Route(route)) if route.is_named => {
                route.partition.name().as_bytes() == key.as_ref()
            }
            (Only::Key(key), Record::Route(route)) => {
                shard_of_key(key, route.shard_count).is_some_and(|it| route.shards.contains(&it))
            }
            (Only::Tenant(name), Record::Grant(grant)) => grant.allocation.tenant == *name,
            (Only::Connection(id), Record::Path(path)) if path.connection != *id => false,
            (_, Record::Path(path)) => self.states.is_empty() || self.states.contains(&path.state),
            _ => true,
        }
    }
}
