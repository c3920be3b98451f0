//! Exports of entries. Opening one fails over like any call; an interrupted one cannot be resumed.

use bytes::Bytes;
use quorate_proto::{rpc::export, v1};
use tonic::Streaming;

use crate::{
    call::{Call, Safety},
    client::Client,
    error::{Effect, Error},
};

/// Starts an export of the entries with this prefix.
pub fn export(client: &Client, prefix: Bytes) -> Call<export::Entries, Export> {
    let request = v1::ExportEntriesRequest { prefix, read: None };
    Call::streaming(client, Safety::Read, export::Entries(request))
        .decode(|opened| Ok(Export { messages: opened.rest }))
}

/// An export that is being received.
#[derive(Debug)]
pub struct Export {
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
