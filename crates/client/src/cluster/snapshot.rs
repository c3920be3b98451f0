//! The calls of `SnapshotService`, which stream a backup.

use std::time::Duration;

use bytes::Bytes;
use quorate_proto::{
    rpc::{Opened, snapshot},
    v1,
};
use tonic::Streaming;

use crate::{
    call::{Call, Safety},
    client::Client,
    error::{Effect, Error},
    streams::silence::Silence,
};

/// The timeout for receiving the next chunk of a backup.
const SILENCE_MAX: Duration = Duration::from_secs(30);

impl Client {
    /// Starts a full backup. Awaiting the call returns a download handle, not the bytes. The
    /// response header has the backup's revision.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::io::Write;
    ///
    /// let mut file = std::fs::File::create("backup.quorate")?;
    /// let mut backup = client.save_snapshot().await?.into_value();
    /// while let Some(part) = backup.next().await? {
    ///     file.write_all(&part.bytes)?;
    /// }
    /// file.sync_all()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn save_snapshot(&self) -> Call<snapshot::Save, SnapshotDownload> {
        Call::streaming(self, Safety::Read, snapshot::Save(Default::default()))
            .decode(|opened| Ok(SnapshotDownload::new(opened)))
    }
}

/// A backup that is being received.
#[derive(Debug)]
pub struct SnapshotDownload {
    records: u64,
    messages: Streaming<v1::SaveSnapshotResponse>,
    silence: Silence,
    complete: bool,
}

/// One chunk of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotPart {
    /// The next bytes of the file.
    pub bytes: Bytes,
    /// The number of records received so far.
    pub records: u64,
}

impl SnapshotDownload {
    /// Returns the total number of records in the backup.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Returns the next chunk, or `None` once the backup is complete.
    ///
    /// # Errors
    /// Fails if the stream breaks or stalls. The data received so far is then unusable.
    pub async fn next(&mut self) -> Result<Option<SnapshotPart>, Error> {
        if self.complete {
            return Ok(None);
        }
        let message = match self.silence.limit(SILENCE_MAX, self.messages.message()).await {
            None => return Err(Error::timed_out(Effect::None, SILENCE_MAX)),
            Some(Err(status)) => return Err(Error::from_status(&status, Effect::None)),
            Some(Ok(None)) => return Err(Error::deadline_exceeded("the backup is truncated")),
            Some(Ok(Some(message))) => message,
        };
        self.complete = message.last;
        Ok(Some(SnapshotPart { bytes: message.chunk, records: message.records_sent }))
    }

    fn new(Opened { first, rest }: Opened<v1::SaveSnapshotResponse>) -> Self {
        Self {
            records: first.records_total,
            messages: rest,
            silence: Silence::default(),
            complete: first.last,
        }
    }
}
