//! The lists of routes, grants and paths: their filters and their responses.

use std::{collections::BTreeSet, mem::take};

use prost::Message as _;
use quorate_core::{
    AllocationId, Filter, Key, KeyRange, Name, Need, PartitionId, Record, RecordValue as _, State,
    internal::{
        shard_set::ShardSet,
        view::{Rows, View, shard_of_key},
        went_down_at,
    },
    streams::view::{Grant, Path, Route},
};
use quorate_plan::internal::{Selection, describe_holds_within, describe_waits};
use quorate_proto::{
    ConvertError, ErrorDetails, Reason,
    convert::{
        connection::{self, path_id},
        name,
        write::partition_id,
    },
    v1,
};
use tonic::{Request, Response, Status};

use super::{
    networks::hold,
    view_pages::{Cost, Listing, Query, serve},
};
use crate::{
    rpc::status,
    service::{
        allocations::pools::wait_message,
        call::{caller::Caller, read::Reader},
    },
};

/// Builds a [`Query`] from the fields that all three requests have.
macro_rules! query {
    ($request:ident, $view:expr, $filter:ident, $parent:ident, $cost:ident) => {
        Query {
            view: $view,
            filter: Filter { kinds: vec![$view.kind()], ..$filter },
            parent: $parent,
            cost: $cost,
            at_revision: $request.at_revision,
            page_size: take(&mut $request.page_size),
            page_token: take(&mut $request.page_token),
            read: $request.read.take(),
            encoded: [vec![u8::from($view.kind())], $request.encode_to_vec()].concat(),
        }
    };
}

/// Serves `PartitionService.ListRoutes`.
pub(in crate::service) async fn routes(
    reader: &Reader,
    request: Request<v1::ListRoutesRequest>,
) -> Result<Response<v1::ListRoutesResponse>, Status> {
    use v1::list_routes_request::Only;

    let (mut request, caller) = reader.open(request);
    let mut filter =
        Filter { network: optional(&request.network, "network")?, ..Filter::default() };
    let mut key = None;
    match request.only.clone() {
        Some(Only::Partition(text)) => select_partition(&mut filter, &text)?,
        Some(Only::Worker(text)) => filter.worker = Some(name(&text, "worker")?),
        Some(Only::FormerOwner(text)) => {
            let worker = name(&text, "former_owner")?;
            return lost_routes(reader, &caller, request, filter, worker).await.map(Response::new);
        }
        Some(Only::ShardKey(bytes)) => key = Some(bytes),
        Some(Only::Key(text)) => key = Some(text.into()),
        _ => {}
    }
    if key.is_some() && filter.network.is_none() {
        return Err(ConvertError::new("network", "required with a key").into());
    }
    let key = filter.network.clone().zip(key);
    let with_holds = only_at_present(request.with_holds, request.at_revision, "with_holds")?;

    let cost = match request.only {
        _ if with_holds && filter.network.is_some() => Cost::Scan,
        _ if with_holds => Cost::Cluster,
        Some(Only::Worker(_)) => Cost::Indexed,
        Some(_) => Cost::Row,
        None => Cost::Page,
    };
    let parent = set_or_network(&filter);
    let query = query!(request, View::Routes, filter, parent, cost);
    let now_ms = reader.coordinator().now_ms();
    let respond = move |listing: &Listing<'_>| {
        let mut response =
            v1::ListRoutesResponse { header: Some(listing.header), ..Default::default() };
        (response.routes, response.next_page_token) = match &key {
            Some((set, key)) => (vec![route_of_key(listing, set, key)?], String::new()),
            None => listing.page(|row| Route::of(row).map(v1::Route::from)),
        };
        if with_holds {
            response.holds = holds(listing.state, &response.routes, now_ms);
        }
        Ok(response)
    };
    serve(reader, &caller, query, respond).await.map(Response::new)
}

/// Lists the routes that a worker had just before it went down, together with what they are now.
async fn lost_routes(
    reader: &Reader,
    caller: &Caller,
    mut request: v1::ListRoutesRequest,
    mut filter: Filter,
    worker: Name,
) -> Result<v1::ListRoutesResponse, Status> {
    only_at_present(true, request.at_revision, "former_owner")?;
    let needs = [Need::read(KeyRange::Single(Key::worker(&worker)))];
    let (view, header) = reader.view(request.read, caller, &needs).await?;
    let exists = view.state.worker(&worker).is_some();
    let lost = went_down_at(&view.state, &worker);
    drop(view);

    // A later page has the revision in its token, even if the worker has come back meanwhile.
    let mut at_revision = 0;
    if request.page_token.is_empty() {
        if !exists {
            return Err(ErrorDetails::new(Reason::NotFound, format!("no worker {worker}")).into());
        }
        let Some(lost) = lost else {
            return Ok(v1::ListRoutesResponse {
                header: Some(header.into()),
                ..Default::default()
            });
        };
        at_revision = lost.get() - 1;
    }

    filter.worker = Some(worker);
    let with_holds = request.with_holds;
    let cost = if with_holds { Cost::Cluster } else { Cost::Indexed };
    let parent = set_or_network(&filter);
    let query = Query { at_revision, ..query!(request, View::Routes, filter, parent, cost) };
    let now_ms = reader.coordinator().now_ms();
    let respond = move |listing: &Listing<'_>| {
        let state = listing.state;
        let lost = listing.at.next();
        let (former_routes, next_page_token) =
            listing.page(|row| Route::of(row).map(v1::Route::from));
        let routes = present_routes(state, &former_routes);
        Ok(v1::ListRoutesResponse {
            header: Some(listing.header),
            holds: if with_holds { holds(state, &routes, now_ms) } else { Vec::new() },
            routes,
            former_routes,
            lost_revision: lost.get(),
            lost_ms: state.history().from(lost).next().map_or(0, |event| event.time_ms),
            next_page_token,
        })
    };
    serve(reader, caller, query, respond).await
}

/// Returns the present routes of partitions that the caller may read.
fn present_routes(state: &State, former: &[v1::Route]) -> Vec<v1::Route> {
    let any_owner = Filter { kinds: vec![View::Routes.kind()], ..Filter::default() };
    let rows = Rows::new(state, &any_owner, None);
    let present = |route: &v1::Route| {
        let key = Key::of::<Route>(&PartitionId::parse(&route.partition)?);
        Route::of(&rows.get(&key, state.revision())?.value).map(v1::Route::from)
    };
    former.iter().filter_map(present).collect()
}

/// Serves `ResourceService.ListGrants`.
pub(in crate::service) async fn grants(
    reader: &Reader,
    request: Request<v1::ListGrantsRequest>,
) -> Result<Response<v1::ListGrantsResponse>, Status> {
    let (mut request, caller) = reader.open(request);
    let pool = optional(&request.pool, "pool")?;
    let tenant = optional(&request.tenant, "tenant")?;
    let with_waits = only_at_present(request.with_waits, request.at_revision, "with_waits")?;

    let key_prefix = pool.as_ref().map(|it| format!("{it}/")).unwrap_or_default().into();
    let filter = Filter { key_prefix, ..Filter::default() };
    let cost = if tenant.is_some() { Cost::Scan } else { Cost::Page };
    let parent = pool.iter().map(Key::pool).collect();
    let query = query!(request, View::Grants, filter, parent, cost);
    let respond = move |listing: &Listing<'_>| {
        let is_wanted =
            |grant: &&Grant| tenant.as_ref().is_none_or(|it| *it == grant.allocation.tenant);
        let mut response =
            v1::ListGrantsResponse { header: Some(listing.header), ..Default::default() };
        (response.grants, response.next_page_token) =
            listing.page(|row| Grant::of(row).filter(is_wanted).map(v1::Grant::from));
        Ok(response)
    };
    let mut response = serve(reader, &caller, query, respond).await?;

    if with_waits {
        let coordinator = reader.coordinator();
        let view = coordinator.view();
        let now_ms = coordinator.now_ms();
        let waiting = response
            .grants
            .iter()
            .filter(|it| it.allocation.as_ref().is_some_and(|it| it.epoch.is_none()));
        let ids: BTreeSet<_> = waiting.filter_map(|it| AllocationId::parse(&it.id)).collect();
        let described =
            coordinator.planner().ask(caller.deadline, move || waits(&view.state, &ids, now_ms));
        response.waits = described.await.map_err(status::plan)?;
    }
    Ok(Response::new(response))
}

/// Serves `ConnectionService.ListPaths`.
pub(in crate::service) async fn paths(
    reader: &Reader,
    request: Request<v1::ListPathsRequest>,
) -> Result<Response<v1::ListPathsResponse>, Status> {
    use v1::list_paths_request::Only;

    let (mut request, caller) = reader.open(request);
    let mut filter =
        Filter { network: optional(&request.network, "network")?, ..Filter::default() };
    let mut one = None;
    match &request.only {
        Some(Only::Partition(text)) => select_partition(&mut filter, text)?,
        Some(Only::Worker(text)) => filter.worker = Some(name(text, "worker")?),
        Some(Only::Connection(text)) => {
            let id = path_id(text, "connection")?;
            filter.network.get_or_insert_with(|| id.from.network.clone());
            one = Some(id);
        }
        _ => {}
    }
    let mut states = Vec::new();
    for (at, number) in request.states.iter().enumerate() {
        let state = connection::state(*number);
        states.push(state.map_err(|error| error.within(&format!("states[{at}]")))?);
    }

    let cost = match request.only {
        Some(Only::Connection(_)) => Cost::Row,
        Some(_) => Cost::Indexed,
        None if states.is_empty() => Cost::Page,
        None => Cost::Scan,
    };
    let parent = set_or_network(&filter);
    let query = query!(request, View::Paths, filter, parent, cost);
    let respond = move |listing: &Listing<'_>| {
        let is_wanted = |path: &&Path| states.is_empty() || states.contains(&path.state);
        let show = |row: &Record| Path::of(row).filter(is_wanted).map(v1::Path::from);
        let mut response =
            v1::ListPathsResponse { header: Some(listing.header), ..Default::default() };
        if let Some(id) = &one {
            let row = listing.rows.get(&Key::of::<Path>(id), listing.at);
            let missing = || ErrorDetails::new(Reason::NotFound, format!("no connection {id}"));
            response.paths.extend(show(&row.ok_or_else(missing)?.value));
        } else {
            (response.paths, response.next_page_token) = listing.page(show);
        }
        Ok(response)
    };
    serve(reader, &caller, query, respond).await.map(Response::new)
}

fn optional(text: &str, field: &str) -> Result<Option<Name>, ConvertError> {
    (!text.is_empty()).then(|| name(text, field)).transpose()
}

fn select_partition(filter: &mut Filter, text: &str) -> Result<(), ConvertError> {
    let id = partition_id(text, "partition")?;
    let network = filter.network.get_or_insert_with(|| id.network.clone());
    if *network != id.network {
        return Err(ConvertError::new("partition", format!("must be in the network {network}")));
    }
    filter.partition = Some(id);
    Ok(())
}

/// Validates a flag that asks for facts without a history.
fn only_at_present(is_set: bool, at_revision: u64, field: &str) -> Result<bool, ConvertError> {
    match is_set && at_revision > 0 {
        true => Err(ConvertError::new(field, "cannot be combined with at_revision")),
        false => Ok(is_set),
    }
}

fn set_or_network(filter: &Filter) -> Vec<Key> {
    filter.network.iter().flat_map(|name| [Key::network(name), Key::set(name)]).collect()
}

/// In a named set, a key is the name of a shard.
fn route_of_key(listing: &Listing<'_>, set: &Name, key: &[u8]) -> Result<v1::Route, Status> {
    if !ShardSet::get(listing.state, set).is_some_and(|found| found.is_named) {
        let no_set = || ConvertError::new("network", "must be a shard set, to route a key");
        return Ok(hashed_route(listing, key).ok_or_else(no_set)?);
    }

    let name = str::from_utf8(key).map_err(|_| ConvertError::new("key", "must be text"))?;
    let id = PartitionId::named(set.clone(), name)
        .map_err(|fault| ConvertError::new("key", fault.to_string()))?;
    let row = listing.rows.get(&Key::of::<Route>(&id), listing.at);
    let route = row.and_then(|row| Route::of(&row.value).map(v1::Route::from));
    Ok(route.ok_or_else(|| {
        ErrorDetails::new(Reason::NotFound, format!("there is no partition {id}"))
    })?)
}

fn hashed_route(listing: &Listing<'_>, key: &[u8]) -> Option<v1::Route> {
    let mut all = listing.rows.list(View::Routes, &listing.subjects, listing.at).peekable();
    let first = Route::of(&all.peek()?.1.value)?;
    let shard = shard_of_key(key, first.shard_count)?;
    let usual = Key::of::<Route>(&first.partition.sibling(shard));

    // A shard is in the partition of its number, unless an operator has merged partitions.
    let with_shard =
        |row: &Record| Route::of(row).filter(|it| it.shards.contains(&shard)).map(v1::Route::from);
    let mut candidates =
        listing.rows.get(&usual, listing.at).into_iter().chain(all.map(|(_, row)| row));
    candidates.find_map(|row| with_shard(&row.value))
}

fn holds(state: &State, routes: &[v1::Route], now_ms: u64) -> Vec<v1::Hold> {
    let now_ms = now_ms.max(state.time_ms());
    let ids: BTreeSet<_> =
        routes.iter().filter_map(|it| PartitionId::parse(&it.partition)).collect();
    let selection = Selection::around(state, ids.iter().map(|id| &id.network));
    let holds = describe_holds_within(state, &selection, now_ms, |id| ids.contains(id));
    holds.iter().map(|it| hold(it, now_ms)).collect()
}

fn waits(state: &State, ids: &BTreeSet<AllocationId>, now_ms: u64) -> Vec<v1::Wait> {
    let pools: BTreeSet<_> = ids.iter().map(|id| &id.pool).collect();
    let all =
        pools.into_iter().flat_map(|pool| describe_waits(state, pool, now_ms.max(state.time_ms())));
    all.filter(|(id, _)| ids.contains(id)).map(|(id, wait)| wait_message(&id, &wait)).collect()
}
