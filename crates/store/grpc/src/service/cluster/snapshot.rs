//! `SnapshotService`: backups, streamed as they are encoded.
//!
//! A backup is encoded from an immutable state, one piece at a time under backpressure, so it
//! neither blocks writes nor grows in memory. Holding that state costs memory for everything that
//! changes meanwhile. So the backup is cancelled if the caller stalls for too long, and only a few
//! run at a time. During writes, a backup pauses between pieces.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream, stream::BoxStream};
use quorate_control::coordinator::Coordinator;
use quorate_core::{Area, LogIndex, Need, Right};
use quorate_platform::{log, task::inherit};
use quorate_proto::{
    ErrorDetails, Reason,
    convert::Header,
    v1::{self, snapshot_service_server::SnapshotService},
};
use quorate_replica::{
    clock::{Clock as _, SystemClock},
    config::Limits,
};
use quorate_storage::{BackupPiece, BackupPieces, View, backup::Origin};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Code, Request, Response, Status, async_trait};

use crate::service::{Context, call::read::Reader};

/// Maximum size of a chunk. A larger record is split across chunks.
const CHUNK_BYTES_MAX: usize = 512 << 10;
/// Number of messages buffered ahead of the caller.
pub(crate) const AHEAD: usize = 2;

/// Pause between messages if a write was applied within [`QUIET_AFTER`]. It throttles a backup to
/// about 30 MB/s.
const PAUSE: Duration = Duration::from_millis(1);
const QUIET_AFTER: Duration = Duration::from_millis(20);

type Message = v1::SaveSnapshotResponse;

/// Implements `SnapshotService`.
pub(crate) struct Snapshots {
    reader: Reader,
    coordinator: Coordinator,
    applied: watch::Receiver<LogIndex>,
    cluster_name: String,
    limits: Limits,
    places: Arc<Semaphore>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

impl Snapshots {
    pub(crate) fn new(context: &Context, reader: Reader) -> Self {
        let limits = context.config.limits.clone();
        Self {
            reader,
            coordinator: context.coordinator.clone(),
            applied: context.coordinator.applied(),
            cluster_name: context.config.cluster.name.as_str().to_owned(),
            places: Arc::new(Semaphore::new(limits.snapshots_max)),
            limits,
            tasks: context.tasks.clone(),
            shutdown: context.shutdown.clone(),
        }
    }

    fn admit(&self) -> Result<OwnedSemaphorePermit, Status> {
        self.places.clone().try_acquire_owned().map_err(|_| {
            let max = self.limits.snapshots_max;
            let message =
                format!("this coordinator is already creating the maximum of {max} backups");
            ErrorDetails::new(Reason::LimitExceeded, message)
                .with_code(Code::ResourceExhausted)
                .with_field("", format!("limits.snapshots_max = {max}"))
                .into()
        })
    }

    /// Starts a backup of a view. Its task ends with the stream.
    fn start(&self, view: &View, header: Header, permit: OwnedSemaphorePermit) -> Messages {
        let origin = Origin {
            cluster_name: self.cluster_name.clone(),
            taken_ms: SystemClock.unix_ms(),
            software: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let (coordinator, taken_ms) = (self.coordinator.clone(), origin.taken_ms);
        let pieces = BackupPieces::new(view.state.clone(), origin);
        let first = Message {
            header: Some(header.into()),
            records_total: pieces.records(),
            ..Message::default()
        };
        let (messages, receiver) = mpsc::channel(AHEAD);
        let idle = Duration::from_millis(self.limits.snapshot_idle_ms_max);
        let (shutdown, applied) = (self.shutdown.clone(), self.applied.clone());
        let made = self.tasks.spawn(inherit(async move {
            let _permit = permit;
            tokio::select! {
                biased;
                made = make(pieces, messages, idle, applied) => made,
                () = shutdown.cancelled() => Err(stopping()),
            }
        }));
        let tasks = self.tasks.clone();
        let rest = drain(receiver, made).inspect(move |message| {
            if message.as_ref().is_ok_and(|message| message.last) {
                tasks.spawn(inherit(crate::service::access::quotas::record_backup(
                    coordinator.clone(),
                    taken_ms,
                )));
            }
        });
        stream::iter([Ok(first)]).chain(rest).boxed()
    }
}

type Messages = BoxStream<'static, Result<Message, Status>>;

#[async_trait]
impl SnapshotService for Snapshots {
    type SaveStream = Messages;

    async fn save(
        &self,
        request: Request<v1::SaveSnapshotRequest>,
    ) -> Result<Response<Messages>, Status> {
        let (request, caller) = self.reader.open(request);
        let needs = [Need::of_area(Right::Read, Area::Backups)];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let permit = self.admit()?;
        let account = caller.identity.account().map_or("", |account| account.as_str());
        log::info!(account, revision = %header.revision, "creating a backup");
        Ok(Response::new(self.start(&view, header, permit)))
    }
}

/// Yields the messages that a task sends, and then its error, if any.
pub(crate) fn drain<M>(
    receiver: mpsc::Receiver<M>,
    made: JoinHandle<Result<(), Status>>,
) -> impl Stream<Item = Result<M, Status>> {
    stream::unfold((receiver, Some(made)), |(mut receiver, mut made)| async {
        if let Some(message) = receiver.recv().await {
            return Some((Ok(message), (receiver, made)));
        }
        // The channel has closed: yield the task's error, or nothing if the last message was
        // sent.
        let ended = made.take()?.await;
        let why = ended.unwrap_or_else(|_| Err(Status::internal("reading the state failed")));
        why.err().map(|status| (Err(status), (receiver, None)))
    })
}

/// Encodes and sends the backup's messages under backpressure. Fails if a send blocks for `idle`.
async fn make(
    pieces: BackupPieces,
    messages: mpsc::Sender<Message>,
    idle: Duration,
    mut applied: watch::Receiver<LogIndex>,
) -> Result<(), Status> {
    let mut quiet_from = Instant::now();
    for message in pieces.flat_map(cut) {
        if applied.borrow_and_update().has_changed() {
            quiet_from = Instant::now() + QUIET_AFTER;
        }
        if Instant::now() < quiet_from {
            sleep(PAUSE).await;
        }
        match timeout(idle, messages.send(message)).await {
            Ok(Ok(())) => {}
            // The caller has disconnected.
            Ok(Err(_)) => return Ok(()),
            Err(_) => return Err(stalled(idle)),
        }
    }
    Ok(())
}

/// Splits a piece into messages. There is only one unless a record is large.
fn cut(piece: BackupPiece) -> impl Iterator<Item = Message> {
    let BackupPiece { bytes, records, last } = piece;
    let chunks = bytes.len().div_ceil(CHUNK_BYTES_MAX);
    (1..=chunks).map(move |number| {
        let end = bytes.len().min(number * CHUNK_BYTES_MAX);
        let chunk: Bytes = bytes.slice((number - 1) * CHUNK_BYTES_MAX..end);
        let last = last && number == chunks;
        Message { chunk, records_sent: records, last, ..Message::default() }
    })
}

fn stalled(idle: Duration) -> Status {
    let rule = format!("limits.snapshot_idle_ms_max = {}", idle.as_millis());
    let message = format!("the backup was cancelled: the client read nothing of it for {idle:?}");
    ErrorDetails::new(Reason::LimitExceeded, message)
        .with_code(Code::DeadlineExceeded)
        .with_field("", rule)
        .into()
}

pub(crate) fn stopping() -> Status {
    ErrorDetails::new(Reason::NoQuorum, "this coordinator is shutting down").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_piece_is_cut_into_messages() {
        let bytes = Bytes::from(vec![7; 2 * CHUNK_BYTES_MAX + 1]);
        let cut: Vec<_> =
            cut(BackupPiece { bytes: bytes.clone(), records: 3, last: true }).collect();
        assert_eq!(
            cut.iter().map(|message| message.last).collect::<Vec<_>>(),
            [false, false, true]
        );
        let joined: Vec<u8> = cut.iter().flat_map(|message| message.chunk.to_vec()).collect();
        assert_eq!(joined, bytes);
    }
}
