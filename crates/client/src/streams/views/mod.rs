//! The lists of the [views](quorate_core::streams::view): routes, grants and paths.
//!
//! A list has the rows of one revision, sorted by id. Against a cluster without views, the client computes them from a
//! snapshot of the stored records.

mod pages;
pub(crate) mod watch;

use bytes::Bytes;
use futures::future::BoxFuture;
pub use quorate_core::streams::view::{Endpoint, Grant, Path, PathId, Route, RouteState};
use quorate_core::{ConnectionState, Name, PartitionId, Revision};
use quorate_proto::{ConvertError, v1};

use self::pages::{Only, Query, ViewList};
use crate::{
    call::{Call, Carried, Operation, Read, Response, rpc},
    client::Client,
    error::Error,
};

impl Client {
    /// Lists who serves each partition of a network, or of all that the caller may read. Fails with kind `NotFound` if
    /// the network does not exist.
    pub fn list_routes(&self, network: Option<&Name>) -> Call<ListRoutes> {
        Call::new(self, ListRoutes(Query::within(network)))
    }

    /// Lists the allocations of a pool, or of all that the caller may read, with their units and holders. Fails with
    /// kind `NotFound` if the pool does not exist.
    pub fn list_grants(&self, pool: Option<&Name>) -> Call<ListGrants> {
        Call::new(self, ListGrants(Query::within(pool)))
    }

    /// Lists the connections that begin or end in a shard set or network, or all that the caller may read, with both ends.
    /// Fails with kind `NotFound` if it does not exist. Two connected sets have one for each pair of their shards, so narrow
    /// the list or set a limit.
    pub fn list_paths(&self, network: Option<&Name>) -> Call<ListPaths> {
        Call::new(self, ListPaths(Query::within(network)))
    }
}

macro_rules! lists {
    ($(
        $(#[$doc:meta])+
        $list:ident: $rows:ident of $row:ident by $id:ident, from $request:ident, { $($procedure:tt)+ }
    )+) => {$(
        $(#[$doc])+
        #[derive(Debug, Clone)]
        pub struct $list(Query);

        impl Call<$list> {
            /// Reads the rows as of a past revision, where 0 means the present. Fails with reason `COMPACTED` if the
            /// history no longer has it.
            pub fn at_revision(mut self, revision: Revision) -> Self {
                self.operation.0.at_revision = revision;
                self
            }
        }

        impl Read for $list {}

        impl Operation for $list {
            type Output = Vec<$row>;
            rpc!(Read, $($procedure)+);

            fn request(&self, carried: Carried) -> Self::Request {
                let mut request = $request(&self.0);
                request.at_revision = self.0.at_revision.get();
                request.page_size = pages::PAGE_SIZE;
                request.page_token.clone_from(&self.0.page_token);
                request.read = Some(carried.read.into());
                request
            }

            fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
                answer.$rows.into_iter().map(TryInto::try_into).collect()
            }

            fn run_call(call: Call<Self>) -> BoxFuture<'static, Result<Response<Self::Output>, Error>> {
                Box::pin(async move {
                    let mut found = pages::all::<Self, $row>(call).await?;
                    found.value.sort_by(|a, b| a.$id.cmp(&b.$id));
                    Ok(found)
                })
            }
        }

        impl ViewList for $list {
            fn query(&mut self) -> &mut Query {
                &mut self.0
            }

            fn next_page_token(answer: &Self::Answer) -> String {
                answer.next_page_token.clone()
            }
        }
    )+};
}

lists! {
    /// Lists routes.
    ListRoutes: routes of Route by partition, from routes_request, {
        partition_service_client::PartitionServiceClient.list_routes(ListRoutesRequest) -> ListRoutesResponse
    }
    /// Lists grants.
    ListGrants: grants of Grant by id, from grants_request, {
        resource_service_client::ResourceServiceClient.list_grants(ListGrantsRequest) -> ListGrantsResponse
    }
    /// Lists paths.
    ListPaths: paths of Path by connection, from paths_request, {
        connection_service_client::ConnectionServiceClient.list_paths(ListPathsRequest) -> ListPathsResponse
    }
}

/// Each of these filters replaces the others.
impl Call<ListRoutes> {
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

impl Call<ListGrants> {
    /// Keeps only the allocations of a tenant.
    pub fn of_tenant(mut self, tenant: &Name) -> Self {
        self.operation.0.only = Only::Tenant(tenant.clone());
        self
    }
}

/// Each filter whose name begins with `of` replaces the others.
impl Call<ListPaths> {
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

    let number =
        |state: Option<ConnectionState>| state.map_or(v1::ConnectionState::Pending, Into::into);
    v1::ListPathsRequest {
        network: query.parent_text(),
        only: match &query.only {
            Only::Partition(id) => Some(Message::Partition(id.to_string())),
            Only::Worker(name) => Some(Message::Worker(name.to_string())),
            Only::Connection(id) => Some(Message::Connection(id.to_string())),
            Only::All | Only::Key(_) | Only::Tenant(_) => None,
        },
        states: query.states.iter().map(|state| number(*state).into()).collect(),
        ..Default::default()
    }
}
