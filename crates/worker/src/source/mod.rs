//! Sources: where messages enter a network.
//!
//! With each message, a source gives an offset (position) from which it can resume after that
//! message. The offset up to which all messages are finished is stored, and the source's next run
//! starts there. So delivery is at least once: messages that were in flight when a worker was lost
//! are submitted again, and none is skipped.

mod cursors;
mod key_field;
mod lag;
mod offset_check;
mod position;
mod replay;
mod rewind;
mod run;
mod spill;
mod waiting;

use std::{
    fmt,
    future::Future,
    net::SocketAddr,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use tokio::sync::oneshot;

pub(crate) use self::{
    cursors::CursorChange,
    key_field::KeyField,
    run::{SourceOptions, run},
};
pub use self::{lag::Lag, offset_check::OffsetCheck, rewind::Rewind};
use crate::{
    command::ServerOptions,
    message::Cause,
    process::{Failure, ProcessContext},
};

/// A producer of messages that can resume from a stored offset.
///
/// ```
/// use quorate_worker::{Failure, Record, Source};
///
/// /// Counts to a hundred.
/// struct Numbers(u64);
///
/// impl Source for Numbers {
///     async fn next(&mut self) -> Result<Option<Record>, Failure> {
///         self.0 += 1;
///         let number = self.0.to_string();
///         Ok((self.0 <= 100).then(|| Record::new(number.clone()).position(number)))
///     }
/// }
///
/// /// Goes on after the position, if there is one.
/// fn open(position: Option<&[u8]>) -> Result<Numbers, Failure> {
///     let Some(position) = position else { return Ok(Numbers(0)) };
///     Ok(Numbers(std::str::from_utf8(position)?.parse()?))
/// }
/// ```
pub trait Source: Send + 'static {
    /// Returns the next record, or `None` at the end of the input. Must be cancel safe.
    ///
    /// # Errors
    /// After an error, `next` is called again with backoff. After [`Failure::refuse`], the source
    /// is reopened.
    fn next(&mut self) -> impl Future<Output = Result<Option<Record>, Failure>> + Send;
}

/// A message that a source emits, with its offset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    pub(crate) key: Bytes,
    pub(crate) data: Bytes,
    pub(crate) port: Option<Arc<str>>,
    pub(crate) position: Bytes,
}

impl Record {
    /// Creates a record without a key or an offset.
    #[must_use]
    pub fn new(data: impl Into<Bytes>) -> Self {
        Self { data: data.into(), ..Self::default() }
    }

    /// Sets the key. Messages with equal keys stay in order.
    #[must_use]
    pub fn key(self, key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), ..self }
    }

    /// Sets the offset at which to resume after this message. It is part of the message id, so a
    /// replay must give the same one. In-flight messages without one survive a graceful stop, but
    /// not a lost worker.
    #[must_use]
    pub fn position(self, position: impl Into<Bytes>) -> Self {
        Self { position: position.into(), ..self }
    }

    /// Sets the output port. The default is `"out"`.
    #[must_use]
    pub fn port(self, port: &str) -> Self {
        Self { port: Some(port.into()), ..self }
    }

    fn size(&self) -> usize {
        self.key.len() + self.data.len()
    }
}

/// An item that a source yields. A `detail` is stored with the position.
#[derive(Debug)]
pub(crate) enum Item {
    /// `receipt` gets the result when the message is finished.
    Message { record: Record, detail: Bytes, receipt: Option<oneshot::Sender<Option<Cause>>> },
    /// Input that cannot be a message. Its beginning goes to the dead-letter queue, and the position moves past it.
    Rejected { record: Record, detail: Bytes, why: String },
    /// Input that the source filters out or has lost. It takes a message's number, and the position moves past it once
    /// everything before it is finished.
    Progress { position: Bytes, detail: Bytes },
    /// Waits until everything in flight is finished, and stores a position before later messages depend on it.
    Commit { position: Bytes, detail: Bytes },
    /// Like `Commit`, but later messages get fresh ids: they may differ from what an earlier run
    /// read after the stored position.
    Restart { position: Bytes, detail: Bytes },
    /// Waits until everything in flight is finished, and then changes the stored cursors, in order.
    Cursors(Vec<CursorChange>),
}

impl Item {
    /// Returns the item's size as a line of a file.
    pub(crate) fn line_bytes(&self) -> u64 {
        match self {
            Self::Message { record, .. } | Self::Rejected { record, .. } => {
                record.data.len() as u64 + 1
            }
            _ => 0,
        }
    }

    /// Returns whether neither the source nor its sender could replay the item.
    fn is_only_copy(&self) -> bool {
        matches!(self, Self::Message { record, receipt: None, .. } if record.position.is_empty())
    }
}

impl From<Record> for Item {
    fn from(record: Record) -> Self {
        Self::Message { record, detail: Bytes::new(), receipt: None }
    }
}

/// Where a source resumes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Resume {
    pub(crate) position: Option<Bytes>,
    /// Source-specific data stored with the position. Empty if unknown.
    pub(crate) detail: Bytes,
    /// The names and values that [`Item::Cursors`] has stored.
    pub(crate) cursors: Vec<(String, Bytes)>,
    /// The number of the last message before the position. Each [`Item::Message`], [`Item::Rejected`] and [`Item::Progress`]
    /// takes the next number, which is part of a message's id.
    pub(crate) number: u64,
}

/// A type-erased source.
pub(crate) trait AnySource: Send {
    /// Returns the next item, or `None` at the end of the input. Cancel safe.
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Item>, Failure>>;

    /// Stops accepting input. If this returns true, `next` yields what was already accepted, and
    /// then `None`.
    fn close(&mut self) -> bool {
        false
    }

    /// Whether position and detail identify a message. Its id then ignores how many messages came before it, so a replay may
    /// leave some out.
    fn has_unique_offsets(&self) -> bool {
        false
    }

    /// Returns whether the source has yielded all that an earlier run can have read, or `None` if
    /// unknown.
    fn has_caught_up(&self) -> Option<bool> {
        None
    }

    /// Estimates the input that is not yet yielded; `None` if unknown. Must not block.
    fn unread(&mut self) -> Option<Lag> {
        None
    }
}

impl<S: Source> AnySource for S {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Item>, Failure>> {
        let next = AssertUnwindSafe(Source::next(self)).catch_unwind();
        next.map(|next| Ok(next.map_err(|_| panicked())??.map(Item::from))).boxed()
    }
}

fn panicked() -> Failure {
    Failure::refuse("the source panicked")
}

type OpenSource =
    dyn Fn(&ProcessContext, &Resume) -> Result<Box<dyn AnySource>, Failure> + Send + Sync;

/// The factory of a source component.
#[derive(Clone)]
pub(crate) struct SourceMaker {
    open: Arc<OpenSource>,
    pub(crate) key_field: Option<KeyField>,
    /// Where the source listens, and whom it accepts.
    pub(crate) port: Option<(SocketAddr, ServerOptions)>,
}

impl SourceMaker {
    pub(crate) fn new<S: Source>(
        open: impl Fn(&ProcessContext, Option<&[u8]>) -> Result<S, Failure> + Send + Sync + 'static,
    ) -> Self {
        Self::of_items(move |context, resume| {
            Ok(Box::new(open(context, resume.position.as_deref())?))
        })
    }

    pub(crate) fn of_items(
        open: impl Fn(&ProcessContext, &Resume) -> Result<Box<dyn AnySource>, Failure>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self { open: Arc::new(open), key_field: None, port: None }
    }

    fn open(
        &self,
        context: &ProcessContext,
        resume: &Resume,
    ) -> Result<Box<dyn AnySource>, Failure> {
        catch_unwind(AssertUnwindSafe(|| (self.open)(context, resume))).map_err(|_| panicked())?
    }
}

impl fmt::Debug for SourceMaker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SourceMaker")
    }
}
