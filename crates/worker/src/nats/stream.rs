//! The requests of the JetStream API that a source makes about its stream.

use std::time::{SystemTime, UNIX_EPOCH};

use async_nats::{
    HeaderMap, Subject,
    datetime::DateTime,
    jetstream::{
        ErrorCode,
        response::Response,
        stream::{Info, RawMessage, RetentionPolicy},
    },
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{
    connection::Connection,
    cursor::{Cursor, Extent},
    key_header,
};

/// A stream, on one connection.
pub(super) struct Stream {
    pub(super) connection: Connection,
    pub(super) name: String,
    /// The prefix of the API's subjects.
    api: String,
}

/// A message of a stream.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) cursor: Cursor,
    pub(super) subject: Subject,
    pub(super) headers: Option<HeaderMap>,
    pub(super) data: Bytes,
}

impl Stream {
    pub(super) fn new(connection: Connection, name: &str, domain: Option<&str>) -> Self {
        let api = domain.map_or("$JS.API".into(), |domain| format!("$JS.{domain}.API"));
        Self { connection, name: name.into(), api }
    }

    /// Returns `$JS.API.VERB.STREAM`, followed by `rest`.
    pub(super) fn subject(&self, verb: &str, rest: &str) -> String {
        format!("{}.{verb}.{}{rest}", self.api, self.name)
    }

    /// Calls the JetStream API. Returns `None` if there is no such message.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        subject: String,
        body: &Value,
    ) -> Result<Option<T>, String> {
        match self.connection.request(subject, None, body.to_string().into()).await? {
            Some(Response::Ok(value)) => Ok(Some(value)),
            Some(Response::Err { error }) if error.kind() == ErrorCode::NO_MESSAGE_FOUND => {
                Ok(None)
            }
            Some(Response::Err { error }) => Err(error.to_string()),
            None => Err("JetStream is not enabled for this server, account or domain".into()),
        }
    }

    /// Returns the stream's range of messages. Fails for a stream that deletes consumed messages.
    pub(super) async fn extent(&self) -> Result<Extent, String> {
        let info = self.call(self.subject("STREAM.INFO", ""), &json!({})).await?;
        let Info { config, state, .. } = info.ok_or("the server did not describe it")?;
        if config.retention != RetentionPolicy::Limits {
            return Err("its retention policy must be `limits`, or it cannot be replayed".into());
        }
        let first = Cursor { sequence: state.first_sequence, time: nanos(state.first_timestamp) };
        Ok(Extent { first, last_sequence: state.last_sequence })
    }

    /// Returns the timestamp of a message, unless it is deleted.
    pub(super) async fn time_of(&self, sequence: u64) -> Result<Option<u64>, String> {
        Ok(self.get(json!({ "seq": sequence })).await?.map(|it| it.cursor.time))
    }

    /// Returns the first message after `sequence` that matches one of the filters; without filters,
    /// the next message.
    pub(super) async fn next_after(
        &self,
        sequence: u64,
        filters: &[String],
    ) -> Result<Option<Stored>, String> {
        let (all, mut found) = ([">".to_owned()], Vec::new());
        for filter in if filters.is_empty() { &all } else { filters } {
            found.extend(self.get(json!({ "seq": sequence + 1, "next_by_subj": filter })).await?);
        }
        Ok(found.into_iter().min_by_key(|it| it.cursor.sequence))
    }

    async fn get(&self, request: Value) -> Result<Option<Stored>, String> {
        #[derive(Deserialize)]
        struct Found {
            message: RawMessage,
        }
        let found = self.call(self.subject("STREAM.MSG.GET", ""), &request).await?;
        let Some(Found { message }) = found else { return Ok(None) };
        let decode = |text| STANDARD.decode(text).map_err(|error| error.to_string());
        Ok(Some(Stored {
            cursor: Cursor { sequence: message.sequence, time: nanos(message.time) },
            subject: message.subject.into(),
            headers: Some(key_header::parse(&decode(message.headers.unwrap_or_default())?)),
            data: decode(message.payload)?.into(),
        }))
    }
}

/// Converts to nanoseconds since the Unix epoch; 0 for the zero time of an empty stream.
pub(super) fn nanos(time: DateTime) -> u64 {
    let since = SystemTime::from(time).duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
