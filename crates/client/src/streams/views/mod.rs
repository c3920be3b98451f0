//! The lists of the [views](quorate_core::streams::view): routes, grants and paths.
//!
//! A list has the rows of one revision, sorted by id. Against a cluster without views, the client computes them from a
//! snapshot of the stored records.

mod pages;
pub(crate) mod watch;

use bytes::Bytes;
pub use quorate_core::streams::view::{Endpoint, Grant, Path, PathId, Route, RouteState};
use quorate_core::{ConnectionState, Name, PartitionId, Revision};
use quorate_proto::{
    ConvertError,
    convert::each,
    rpc::{connection, partition, resource},
    v1,
};

use self::pages::{Only, Query, ViewList};
use crate::{
    call::{Call, Carried, Operation, RequestOf, ResponseOf},
    client::Client,
    connections::state_numbers,
};

impl Client {
    /// Lists who serves each partition of a network, or of all that the caller may read. Fails with kind `NotFound` if
    /// the network does not exist.
    pub fn list_routes(&self, network: Option<&Name>) -> Call<ListRoutes, Vec<Route>> {
        pages::list(self, ListRoutes(Query::within(network)))
    }

    /// Lists the allocations of a pool, or of all that the caller may read, with their units and holders. Fails with
    /// kind `NotFound` if the pool does not exist.
    pub fn list_grants(&self, pool: Option<&Name>) -> Call<ListGrants, Vec<Grant>> {
        pages::list(self, ListGrants(Query::within(pool)))
    }

    /// Lists the connections that begin or end in a shard set or network, or all that the caller may read, with both ends.
    /// Fails with kind `NotFound` if it does not exist. Two connected sets have one for each pair of their shards, so narrow
    /// the list or set a limit.
    pub fn list_paths(&self, network: Option<&Name>) -> Call<ListPaths, Vec<Path>> {
        pages::list(self, ListPaths(Query::within(network)))
    }
}

macro_rules! lists {
    ($(
        $(#[$doc:meta])+
        $list:ident = $rpc:ty: $rows:ident of $row:ident by $id:ident, from $request:ident;
    )+) => {$(
        $(#[$doc])+
        #[derive(Debug, Clone)]
        pub struct $list(Query);

        impl Call<$list, Vec<$row>> {
            /// Reads the rows as of a past revision, where 0 means the present. Fails with reason `COMPACTED` if the
            /// history no longer has it.
            pub fn at_revision(mut self, revision: Revision) -> Self {
                self.operation.0.at_revision = revision;
                self
            }
        }

        impl Operation for $list {
            type Rpc = $rpc;

            fn message(&self, carried: Carried) -> RequestOf<Self> {
                let mut request = $request(&self.0);
                request.at_revision = self.0.at_revision.get();
                request.page_size = pages::PAGE_SIZE;
                request.page_token.clone_from(&self.0.page_token);
                request.read = Some(carried.read.into());
                request
            }
        }

        impl ViewList for $list {
            type Row = $row;

            fn query(&mut self) -> &mut Query {
                &mut self.0
            }

            fn page(response: ResponseOf<Self>) -> Result<(Vec<$row>, String), ConvertError> {
                let rows = each(response.$rows, stringify!($rows), TryInto::try_into)?;
                Ok((rows, response.next_page_token))
            }

            fn sort(rows: &mut [$row]) {
                rows.sort_by(|a, b| a.$id.cmp(&b.$id));
            }
        }
    )+};
}

lists! {
    /// Lists routes.
    ListRoutes = partition::ListRoutes: routes of Route by partition, from routes_request;
    /// Lists grants.
    ListGrants = resource::ListGrants: grants of Grant by id, from grants_request;
    /// Lists paths.
    ListPaths = connection::ListPaths: paths of Path by connection, from paths_request;
}

/// Each of these filters replaces the others.
impl Call<ListRoutes, Vec<Route>> {
    /// Keeps only the route of a partition.
    pub fn of_partition(mut self, partition: &PartitionId) -> Self {
        self.operation.0.only = Only::Partition(partition.clone());
        self
    }

    /// Keeps only the routes that a worker owns.
    pub fn of_worker(mut self, worker: &Name) -> Self {
        self.operation.0.only = Only::Worker(worker.clone());
        self
    }

    /// Keeps only the route of a key. The network must be a shard set. In a named set, the key is the name of a shard.
    pub fn of_key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.operation.0.only = Only::Key(Bytes::copy_from_slice(key.as_ref()));
        self
    }
}

impl Call<ListGrants, Vec<Grant>> {
    /// Keeps only the allocations of a tenant.
    pub fn of_tenant(mut self, tenant: &Name) -> Self {
        self.operation.0.only = Only::Tenant(tenant.clone());
        self
    }
}

/// Each filter whose name begins with `of` replaces the others.
impl Call<ListPaths, Vec<Path>> {
    /// Keeps only the paths in one of these states, where `None` is pending. An empty list keeps all.
    pub fn in_states(mut self, states: impl IntoIterator<Item = Option<ConnectionState>>) -> Self {
        self.operation.0.states = states.into_iter().collect();
        self
    }

    /// Stops after this many paths. Those of networks come before those of sets.
    pub fn limit(mut self, paths: usize) -> Self {
        self.operation.0.limit = paths;
        self
    }

    /// Keeps only one path. The call fails with kind `NotFound` if its partitions are not connected.
    pub fn of_connection(mut self, connection: &PathId) -> Self {
        self.operation.0.only = Only::Connection(connection.clone());
        self
    }

    /// Keeps only the paths that begin or end at a partition.
    pub fn of_partition(mut self, partition: &PartitionId) -> Self {
        self.operation.0.only = Only::Partition(partition.clone());
        self
    }

    /// Keeps only the paths that begin or end at a worker.
    pub fn of_worker(mut self, worker: &Name) -> Self {
        self.operation.0.only = Only::Worker(worker.clone());
        self
    }
}

fn routes_request(query: &Query) -> v1::ListRoutesRequest {
    use v1::list_routes_request::Only as Message;

    v1::ListRoutesRequest {
        network: query.parent_text(),
        only: match &query.only {
            Only::Partition(id) => Some(Message::Partition(id.to_string())),
            Only::Worker(name) => Some(Message::Worker(name.to_string())),
            Only::Key(key) => Some(Message::ShardKey(key.clone())),
            Only::All | Only::Tenant(_) | Only::Connection(_) => None,
        },
        ..Default::default()
    }
}

fn grants_request(query: &Query) -> v1::ListGrantsRequest {
    let mut request = v1::ListGrantsRequest { pool: query.parent_text(), ..Default::default() };
    if let Only::Tenant(name) = &query.only {
        request.tenant = name.to_string();
    }
    request
}

fn paths_request(query: &Query) -> v1::ListPathsRequest {
    use v1::list_paths_request::Only as Message;

    v1::ListPathsRequest {
        network: query.parent_text(),
        only: match &query.only {
            Only::Partition(id) => Some(Message::Partition(id.to_string())),
            Only::Worker(name) => Some(Message::Worker(name.to_string())),
            Only::Connection(id) => Some(Message::Connection(id.to_string())),
            Only::All | Only::Key(_) | Only::Tenant(_) => None,
        },
        states: state_numbers(&query.states),
        ..Default::default()
    }
}
