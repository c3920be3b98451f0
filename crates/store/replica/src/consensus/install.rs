//! Sends and receives checkpoints in blocks.
//!
//! The sender reads an immutable checkpoint a few blocks at a time, and the receiver writes them to
//! disk as they arrive, so neither holds a whole checkpoint in memory. Each block is validated on
//! its own. Both sides abort a stalled transfer, because openraft sends that follower nothing else
//! in the meantime. A checkpoint that cannot be read is not sent again: storage replaces it.

use std::{
    future::Future,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, StreamExt, stream, stream::BoxStream};
use quorate_core::MemberId;
use quorate_proto::v1::{self, install_chunk::Chunk};
use quorate_storage::{
    Checkpoint, CheckpointError, Checkpoints, Snapshot, Vote, internal::is_corrupt,
};
use tokio::time::{Instant, timeout};

use super::{deliveries::Deliveries, pace, wire};
use crate::transport::{Peer, PeerError, PeerErrorKind};
use quorate_platform::log;

/// Bytes that a transport may buffer before the receiver reads them.
const BUFFERED_MAX: usize = 4 << 20;
const NO_SPACE_PAUSE: Duration = Duration::from_secs(2);

/// Sends a checkpoint and waits until it is installed. Aborts if the transfer stalls for `idle_max`
/// plus the time it has taken so far, since the receiver verifies the checkpoint at the end.
pub(super) async fn send(
    peer: &dyn Peer,
    header: v1::PeerHeader,
    vote: Vote,
    snapshot: Snapshot,
    idle_max: Duration,
    deliveries: Arc<Deliveries>,
) -> Result<v1::InstallResponse, PeerError> {
    let checkpoint = snapshot.snapshot;
    check_readable(&checkpoint)?;

    let meta = &snapshot.meta;
    let description = v1::InstallHeader {
        header: Some(header),
        vote: Some(wire::to_vote(&vote)),
        last: meta.last_log_id.map(wire::to_log_id),
        membership_log_id: meta.last_membership.log_id().map(wire::to_log_id),
        membership: Some(wire::to_membership(meta.last_membership.membership())),
        id: checkpoint.id(),
    };
    let bytes = checkpoint.bytes();
    log::info!(to = header.to, id = %description.id, bytes, "sending a checkpoint");

    let taken = Arc::new(AtomicU64::new(0));
    let count = taken.clone();
    let chunks = stream::iter([Chunk::Header(description)]).chain(blocks(checkpoint.clone())).map(
        move |chunk| {
            count.fetch_add(1, Ordering::Relaxed);
            if let Chunk::Block(block) = &chunk {
                deliveries.add_sent_bytes(MemberId(header.to), block.len() as u64);
            }
            v1::InstallChunk { chunk: Some(chunk) }
        },
    );
    // The receiver may still be reading what the transport has buffered.
    let buffered = usize::try_from(bytes).map_or(BUFFERED_MAX, |bytes| bytes.min(BUFFERED_MAX));
    let idle_max = idle_max + pace::transfer_max(buffered);
    let answer = unless_stalled(peer.install(chunks.boxed()), &taken, idle_max).await;
    answer.or_else(|error| check_readable(&checkpoint).and(Err(error)))
}

/// Fails with an error after which openraft backs off, and then takes the newest checkpoint.
fn check_readable(checkpoint: &Checkpoint) -> Result<(), PeerError> {
    if is_corrupt(checkpoint) {
        let message = "the leader cannot read its checkpoint, and is rewriting it";
        return Err(PeerError::new(PeerErrorKind::Unreachable, message));
    }
    Ok(())
}

/// Waits for the response to a transfer, and fails if it stalls. `taken` counts the chunks sent.
async fn unless_stalled<T>(
    answer: impl Future<Output = Result<T, PeerError>>,
    taken: &AtomicU64,
    idle_max: Duration,
) -> Result<T, PeerError> {
    let mut answer = pin!(answer);
    let began = Instant::now();
    let mut motion = StallDetector { idle_max, taken: 0, moved: Duration::ZERO };
    loop {
        if let Ok(answer) = timeout(idle_max / 2, &mut answer).await {
            return answer;
        }
        let so_far = taken.load(Ordering::Relaxed);
        if motion.stalled(began.elapsed(), so_far) {
            log::warn!(chunks = so_far, "a checkpoint transfer has stalled; aborting it");
            let message = format!("the transfer stalled after {so_far} chunks");
            return Err(PeerError::new(PeerErrorKind::Timeout, message));
        }
    }
}

/// Stall detector. `moved` is the time of the last progress, measured from the start of the
/// transfer.
struct StallDetector {
    idle_max: Duration,
    taken: u64,
    moved: Duration,
}

impl StallDetector {
    /// Records that `taken` chunks were sent by time `now`, and returns whether the transfer has
    /// stalled.
    fn stalled(&mut self, now: Duration, taken: u64) -> bool {
        if taken != self.taken {
            (self.taken, self.moved) = (taken, now);
            return false;
        }
        now.saturating_sub(self.moved) >= self.idle_max + self.moved
    }
}

/// Maximum bytes of blocks that are decoded in one step.
const DECODED_TOGETHER: usize = 512 << 10;

/// Ends early at a block that cannot be read. Storage records that error.
fn blocks(checkpoint: Checkpoint) -> BoxStream<'static, Chunk> {
    let count = checkpoint.blocks();
    let next = move |first: usize| {
        let checkpoint = checkpoint.clone();
        async move {
            if first == count {
                let end = v1::InstallEnd { blocks: u64::try_from(count).unwrap_or(u64::MAX) };
                return Some((vec![Chunk::End(end)], first + 1));
            }
            if first > count {
                return None;
            }
            let blocks = checkpoint.blocks_from(first).await.ok()?;
            let next = first + blocks.len();
            Some((blocks.into_iter().map(Chunk::Block).collect(), next))
        }
    };
    stream::unfold(0, next).map(stream::iter).flatten().boxed()
}

/// A completely received checkpoint, and the vote that it came with.
pub(super) struct Received {
    /// The sender's vote.
    pub(super) vote: Vote,
    pub(super) snapshot: Snapshot,
}

/// Reads the description at the head of a transfer.
pub(super) async fn receive_header(
    chunks: &mut BoxStream<'static, v1::InstallChunk>,
    idle_max: Duration,
) -> Result<v1::InstallHeader, PeerError> {
    match next(chunks, idle_max).await? {
        Chunk::Header(header) => Ok(header),
        Chunk::Block(_) | Chunk::End(_) => Err(invalid("a transfer must begin with its header")),
    }
}

/// Receives the blocks that follow the header.
pub(super) async fn receive_blocks(
    header: v1::InstallHeader,
    mut chunks: BoxStream<'static, v1::InstallChunk>,
    checkpoints: &Checkpoints,
    idle_max: Duration,
) -> Result<Received, PeerError> {
    let vote = wire::vote(header.vote)?;
    let membership = wire::stored_membership(header.membership_log_id, header.membership)?;
    let mut writer = checkpoints.receive();
    let mut received = 0u64;
    let mut end = None;
    while end.is_none() {
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        // Chunks that have already arrived are decoded together.
        let mut came = Some(next(&mut chunks, idle_max).await?);
        while let Some(chunk) = came.take() {
            match chunk {
                Chunk::Header(_) => return Err(invalid("a transfer must have only one header")),
                Chunk::Block(block) => {
                    bytes += block.len();
                    blocks.push(block);
                }
                Chunk::End(reported) => end = Some(reported.blocks),
            }
            if end.is_none() && bytes < DECODED_TOGETHER {
                came = next(&mut chunks, idle_max).now_or_never().transpose()?;
            }
        }
        received += blocks.len() as u64;
        if let Err(error) = writer.push_all(blocks).await {
            drop(writer);
            return Err(rejected(error).await);
        }
    }
    if let Some(sent) = end.filter(|sent| *sent != received) {
        return Err(invalid(&format!("received {received} of {sent} blocks")));
    }
    let snapshot = match writer.finish().await {
        Ok(snapshot) => snapshot,
        Err(error) => return Err(rejected(error).await),
    };
    if snapshot.meta.last_log_id != header.last.map(wire::log_id)
        || snapshot.meta.last_membership != membership
    {
        return Err(invalid("the checkpoint is not the one that its header describes"));
    }
    log::info!(from = header.header.map_or(0, |h| h.from), id = %header.id, blocks = received, "received a checkpoint");
    Ok(Received { vote, snapshot })
}

async fn next(
    chunks: &mut BoxStream<'static, v1::InstallChunk>,
    idle_max: Duration,
) -> Result<Chunk, PeerError> {
    match timeout(idle_max, chunks.next()).await {
        Ok(Some(v1::InstallChunk { chunk: Some(chunk) })) => Ok(chunk),
        Ok(Some(_)) => Err(invalid("an empty chunk")),
        Ok(None) => Err(invalid("the transfer was interrupted")),
        Err(_) => Err(PeerError::new(PeerErrorKind::Timeout, "the transfer stalled")),
    }
}

/// Converts a write error for the sender. A lack of space lasts a while, so that error is delayed
/// to prevent an immediate retry.
async fn rejected(error: CheckpointError) -> PeerError {
    if !error.is_out_of_space() {
        return invalid(&error.to_string());
    }
    log::warn!(%error, "cannot receive the leader's checkpoint: free or add disk space");
    tokio::time::sleep(NO_SPACE_PAUSE).await;
    PeerError::new(PeerErrorKind::NotReady, error.to_string())
}

fn invalid(message: &str) -> PeerError {
    PeerError::new(PeerErrorKind::Invalid, message)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_transfer_may_stand_still_for_as_long_as_it_has_taken_and_some_more() {
        let mut motion = StallDetector { idle_max: seconds(10), taken: 0, moved: Duration::ZERO };
        assert!(!motion.stalled(seconds(9), 0));
        assert!(motion.stalled(seconds(10), 0));
        for minute in 1..=5 {
            assert!(!motion.stalled(seconds(60 * minute), minute));
        }
        assert!(!motion.stalled(seconds(609), 5), "the receiver puts it together");
        assert!(motion.stalled(seconds(610), 5));
    }

    #[tokio::test]
    async fn a_transfer_that_is_never_answered_is_given_up() {
        let (taken, idle_max) = (AtomicU64::new(3), Duration::from_millis(20));
        let error = unless_stalled(pending::<Result<(), _>>(), &taken, idle_max).await.unwrap_err();
        assert_eq!(error.kind, PeerErrorKind::Timeout, "{}", error.message);
        assert!(error.message.contains("after 3 chunks"), "{}", error.message);
        let refused = PeerError::new(PeerErrorKind::Invalid, "no");
        let told = unless_stalled(ready(Err::<(), _>(refused)), &taken, idle_max).await;
        assert_eq!(told.unwrap_err().kind, PeerErrorKind::Invalid);
    }
}
