//! Connections between partitions: listing them, reading their status and reporting observations.

pub(crate) mod links;
pub(crate) mod peers;

use std::sync::Arc;

use quorate_core::{
    Connection, ConnectionId, ConnectionReport, ConnectionState, ConnectionStatus, Key, Name,
    PartitionId, SessionId, Versioned,
};
use quorate_proto::{
    ConvertError,
    convert::{Within as _, connection::read_with_status, each, required, text_or_empty},
    rpc::connection,
    sort_by_id, v1,
};

use crate::{call::Call, client::Client, keys::typed};

impl Client {
    /// Lists the connections of one network, or of all networks, with their status. Sorted by
    /// network, sender and receiver. Filter the result with [`Call::of_partition`] and
    /// [`Call::in_states`].
    pub fn list_connections(
        &self,
        network: Option<&Name>,
    ) -> Call<connection::List, Vec<FoundConnection>> {
        let request =
            v1::ListConnectionsRequest { network: text_or_empty(network), ..Default::default() };
        Call::read(self, connection::List(request)).decode(found_connections).in_pages()
    }

    /// Returns one connection with its status. Fails with kind `NotFound` if it does not exist.
    pub fn get_connection(&self, id: &ConnectionId) -> Call<connection::Get, FoundConnection> {
        let request = v1::GetConnectionRequest { connection: id.to_string(), read: None };
        Call::read(self, connection::Get(request)).decode(|response| {
            found(required(response.connection, "connection")?).within("connection")
        })
    }

    /// Reports the observed state of connections. `session` must own one end of each. Reports whose
    /// epochs differ from the connection's current ones are ignored and counted as stale.
    ///
    /// ```no_run
    /// # async fn example(
    /// #     client: quorate_client::Client,
    /// #     session: quorate_core::SessionId,
    /// #     id: quorate_core::ConnectionId,
    /// # ) -> Result<(), quorate_client::Error> {
    /// use quorate_core::{ConnectionReport, ConnectionObservation};
    ///
    /// let found = client.get_connection(&id).await?.value;
    /// if let Some(status) = found.status {
    ///     let (from_epoch, to_epoch) = (status.from.epoch, status.to.epoch);
    ///     let report = ConnectionReport { id, from_epoch, to_epoch, seen: ConnectionObservation::Up };
    ///     let reported = client.report_connections(session, vec![report]).await?.value;
    ///     println!("{} changed, {} of other epochs", reported.changed, reported.stale);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn report_connections(
        &self,
        session: impl Into<SessionId>,
        reports: Vec<ConnectionReport>,
    ) -> Call<connection::Report, ReportedConnections> {
        let request = v1::ReportConnectionsRequest {
            session: Some(session.into().into()),
            reports: reports.iter().map(Into::into).collect(),
            context: None,
        };
        Call::write(self, connection::Report(request)).decode(|response| {
            Ok(ReportedConnections { changed: response.changed, stale: response.stale })
        })
    }

    /// Resets a broken or failed connection so that it connects again from scratch. Returns whether
    /// anything changed.
    pub fn retry_connection(&self, id: &ConnectionId) -> Call<connection::Retry, bool> {
        let request = v1::RetryConnectionRequest { connection: id.to_string(), context: None };
        Call::write(self, connection::Retry(request)).decode(|response| Ok(response.changed))
    }
}

/// A stored connection with its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundConnection {
    /// The connection's id.
    pub id: ConnectionId,
    /// The stored record.
    pub connection: Versioned<Arc<Connection>>,
    /// The status. `None` while the connection is pending because one end has no owner.
    pub status: Option<ConnectionStatus>,
}

impl Call<connection::List, Vec<FoundConnection>> {
    /// Keeps only connections that begin or end at `partition`.
    pub fn of_partition(mut self, partition: &PartitionId) -> Self {
        self.operation.0.partition = partition.to_string();
        self
    }

    /// Keeps only connections in one of `states`, where `None` means pending.
    pub fn in_states(mut self, states: Vec<Option<ConnectionState>>) -> Self {
        self.operation.0.states = state_numbers(&states);
        self
    }
}

/// The result of reporting connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReportedConnections {
    /// The number of reports that changed a status.
    pub changed: u32,
    /// The number of reports with non-current epochs or for a nonexistent connection.
    pub stale: u32,
}

/// Encodes the states in a filter, where `None` means pending.
pub(crate) fn state_numbers(states: &[Option<ConnectionState>]) -> Vec<i32> {
    states
        .iter()
        .map(|state| state.map_or(v1::ConnectionState::Pending, Into::into).into())
        .collect()
}

fn found_connections(
    mut response: v1::ListConnectionsResponse,
) -> Result<Vec<FoundConnection>, ConvertError> {
    // Pages are in key order.
    sort_by_id(&mut response.connections, Key::as_connection);
    each(response.connections, "connections", found)
}

fn found(record: v1::Record) -> Result<FoundConnection, ConvertError> {
    let (record, status) = read_with_status(record)?;
    let (id, connection) = typed::require::<Connection>(record)?;
    Ok(FoundConnection { id, connection, status })
}
