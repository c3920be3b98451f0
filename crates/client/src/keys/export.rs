//! Exports of entries. Opening one fails over like any call; an interrupted one cannot be resumed.

use bytes::Bytes;
use quorate_proto::{
    ConvertError,
    v1::{self, export_service_client::ExportServiceClient},
};
use tonic::{Status, Streaming};

use crate::{
    call::{Call, Carried, Operation, Read, Safety, sent_mark::MarkingChannel},
    client::Client,
    error::{Effect, Error},
};

/// Starts an export of the entries with this prefix.
pub fn export(client: &Client, prefix: Bytes) -> Call<ExportEntries> {
    Call::new(client, ExportEntries(prefix))
}

/// The operation of [`export`].
#[derive(Debug, Clone)]
pub struct ExportEntries(Bytes);

/// An export that is being received.
#[derive(Debug)]
pub struct Export {
    header: Option<v1::ResponseHeader>,
    messages: Streaming<v1::ExportEntriesResponse>,
}

impl Export {
    /// Returns the next entries, or `None` once the export is complete.
    ///
    /// # Errors
    /// Fails if the stream breaks.
    pub async fn next(&mut self) -> Result<Option<Vec<v1::ExportedEntry>>, Error> {
        let message = self
            .messages
            .message()
            .await
            .map_err(|status| Error::from_status(&status, Effect::None))?;
        match message {
            Some(message) => Ok(Some(message.entries).filter(|it| !it.is_empty())),
            None => Err(Error::deadline_exceeded("the export is truncated")),
        }
    }
}

impl Read for ExportEntries {}

impl Operation for ExportEntries {
    const SAFETY: Safety = Safety::Read;
    type Request = v1::ExportEntriesRequest;
    type Answer = Export;
    type Output = Export;

    fn request(&self, carried: Carried) -> Self::Request {
        let mut request = v1::ExportEntriesRequest::default();
        (request.prefix, request.read) = (self.0.clone(), Some(carried.read.into()));
        request
    }

    async fn send(
        channel: MarkingChannel,
        message_bytes_max: usize,
        mut request: tonic::Request<Self::Request>,
    ) -> Result<tonic::Response<Export>, Status> {
        // The deadline applies to the first message, not to the whole stream.
        request.metadata_mut().remove("grpc-timeout");
        let mut client =
            ExportServiceClient::new(channel).max_decoding_message_size(message_bytes_max);
        let mut messages = client.entries(request).await?.into_inner();
        let first = messages
            .message()
            .await?
            .ok_or_else(|| Status::unavailable("the export has no header"))?;
        Ok(tonic::Response::new(Export { header: first.header, messages }))
    }

    fn header(answer: &Export) -> Option<v1::ResponseHeader> {
        answer.header
    }

    fn read(&self, answer: Export) -> Result<Export, ConvertError> {
        Ok(answer)
    }
}
