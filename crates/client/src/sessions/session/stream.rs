//! A stream of keep-alives on one connection.

use std::sync::Arc;

use futures::channel::mpsc;
use quorate_core::SessionId;
use quorate_proto::{
    ConvertError,
    convert::Header,
    v1::{self, session_service_client::SessionServiceClient},
};
use tonic::{Status, Streaming};

use super::Link;
use crate::{
    call::{connection::Connection, watermark::Identity},
    error::{Effect, Error},
};

/// A stream that opens with its first request. After an error or a cancelled request, it must not be used again.
pub(super) struct KeepAliveStream {
    connection: Arc<Connection>,
    open: Option<Open>,
}

struct Open {
    /// Holds at most one request, since the next is sent after the response.
    requests: mpsc::UnboundedSender<v1::KeepAliveRequest>,
    responses: Streaming<v1::KeepAliveResponse>,
}

impl KeepAliveStream {
    pub(super) fn new(connection: Arc<Connection>) -> Self {
        Self { connection, open: None }
    }

    pub(super) fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Sends one request, and returns the sessions that the response reports as ended.
    pub(super) async fn renew(
        &mut self,
        link: &Link,
        request: v1::KeepAliveRequest,
    ) -> Result<Vec<SessionId>, Error> {
        let response = match self.exchange(request).await {
            Ok(Some(response)) => response,
            Ok(None) => return Err(Error::deadline_exceeded("the coordinator ended the stream")),
            Err(status) => return Err(Error::from_status(&status, Effect::None)),
        };

        let unreadable = |error: ConvertError| Error::unreadable(Effect::None, &error);
        let Header { cluster_id, restore_epoch, .. } =
            Header::of(response.header).map_err(unreadable)?;
        // Check only the cluster identity. This is not a read, so its revision does not raise the
        // watermark.
        let same = link.watermark.check(Identity { cluster_id, restore_epoch });
        same.map_err(|message| Error::wrong_cluster(Effect::None, message))?;
        Ok(response.ended.into_iter().map(Into::into).collect())
    }

    async fn exchange(
        &mut self,
        request: v1::KeepAliveRequest,
    ) -> Result<Option<v1::KeepAliveResponse>, Status> {
        // An error of a send can be ignored: reading a closed stream reports the cause.
        if let Some(open) = &mut self.open {
            let _ = open.requests.unbounded_send(request);
            return open.responses.message().await;
        }

        // The request goes first, since a proxy may hold back the response headers until there is a message.
        let (requests, outgoing) = mpsc::unbounded();
        let _ = requests.unbounded_send(request);
        let mut service = SessionServiceClient::new(self.connection.channel.clone());
        let responses = service.keep_alive(outgoing).await?.into_inner();
        self.open.insert(Open { requests, responses }).responses.message().await
    }
}
