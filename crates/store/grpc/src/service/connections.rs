//! `ConnectionService`: the connections between partitions and their status.

use quorate_core::{Command, ConnectionId, Key, KeyRange, Need, Reply, State};
use quorate_proto::{
    ErrorDetails, Reason,
    convert::{
        connection::{connection_id, reports, with_status},
        write::required_session,
    },
    sort_by_id,
    v1::{self, connection_service_server::ConnectionService},
};
use tonic::{Request, Response, Status, async_trait};

use super::{
    call::{
        read::Reader,
        write::{Sender, Writer, wrong_reply},
    },
    streams::lists,
};

/// Implements `ConnectionService`.
pub(super) struct Connections {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

#[async_trait]
impl ConnectionService for Connections {
    async fn list_paths(
        &self,
        request: Request<v1::ListPathsRequest>,
    ) -> Result<Response<v1::ListPathsResponse>, Status> {
        lists::views::paths(&self.reader, request).await
    }

    async fn list(
        &self,
        request: Request<v1::ListConnectionsRequest>,
    ) -> Result<Response<v1::ListConnectionsResponse>, Status> {
        let mut response = lists::whole(&self.reader, request.get_ref().read, request).await?;
        sort_by_id(&mut response.get_mut().connections, Key::as_connection);
        Ok(response)
    }

    async fn get(
        &self,
        request: Request<v1::GetConnectionRequest>,
    ) -> Result<Response<v1::GetConnectionResponse>, Status> {
        let (request, caller) = self.reader.open(request);
        let id = connection_id(&request.connection, "connection")?;
        let needs = [Need::read(KeyRange::Single(Key::connection(&id)))];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let connection = message(&view.state, &id);
        let connection = connection
            .ok_or_else(|| ErrorDetails::new(Reason::NotFound, format!("no connection {id}")))?;
        let header = Some(header.into());
        Ok(Response::new(v1::GetConnectionResponse { header, connection: Some(connection) }))
    }

    async fn report(
        &self,
        request: Request<v1::ReportConnectionsRequest>,
    ) -> Result<Response<v1::ReportConnectionsResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let session = required_session(request.session, "session")?;
        let reports = reports(request.reports)?;
        let sender = Sender::new(request.context, &(session, &reports), caller)?;
        let command = Command::ReportConnections { session, reports };
        match self.writer.commit(command, &sender).await? {
            (header, Reply::ReportConnections { changed, stale }) => {
                let header = Some(header.into());
                Ok(Response::new(v1::ReportConnectionsResponse { header, changed, stale }))
            }
            (_, reply) => Err(wrong_reply(&reply)),
        }
    }

    async fn retry(
        &self,
        request: Request<v1::RetryConnectionRequest>,
    ) -> Result<Response<v1::RetryConnectionResponse>, Status> {
        let (request, caller) = self.writer.open(request);
        let id = connection_id(&request.connection, "connection")?;
        let sender = Sender::new(request.context, &id, caller)?;
        match self.writer.commit(Command::RetryConnection { id }, &sender).await? {
            (header, Reply::Changed { changed }) => {
                let header = Some(header.into());
                Ok(Response::new(v1::RetryConnectionResponse { header, changed: changed > 0 }))
            }
            (_, reply) => Err(wrong_reply(&reply)),
        }
    }
}

pub(super) fn message(state: &State, id: &ConnectionId) -> Option<v1::Record> {
    let key = Key::connection(id);
    let connection = state.get(&key)?;
    let status = state.connection_status(id);
    Some(with_status(&key, connection, status.map(AsRef::as_ref)))
}
