//! Lets a source judge an offset before `network rewind` stores it. Only the source knows its input.
//!
//! The command writes the offset to `suspend/offset/SOURCE`, and restarts the suspended network. The source opens its input
//! there, submits nothing, and writes `suspend/verdict/SOURCE`. Both keys end with their writer's session.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, Error, TransactionBuilder};
use quorate_core::{Name, Record, SessionId, internal::network_key};
use tokio::time::timeout;

use super::{Item, Resume, SourceOptions};
use crate::problems::Problems;

const OFFSET: &str = "suspend/offset";
const VERDICT: &str = "suspend/verdict";
/// A source that has opened its input, and has yielded nothing for this long, is waiting at the end of it.
const FIRST_ITEM_MAX: Duration = Duration::from_secs(2);

/// The command's side of the check.
#[derive(Debug, Clone)]
pub struct OffsetCheck {
    offset_key: String,
    verdict_key: String,
}

impl OffsetCheck {
    /// Creates the check for one source.
    #[must_use]
    pub fn new(network: &Name, source: &Name) -> Self {
        let key = |area| network_key(&network, format_args!("{area}/{source}"));
        Self { offset_key: key(OFFSET), verdict_key: key(VERDICT) }
    }

    /// Adds the writes that ask the source's next run for its verdict.
    pub fn request(
        &self,
        offset: &[u8],
        session: SessionId,
        to: TransactionBuilder,
    ) -> TransactionBuilder {
        to.delete(&self.verdict_key).put_bound(&self.offset_key, offset.to_vec(), session)
    }

    /// Reads the verdict: why the source refuses the offset, if it does. `None` until it has responded.
    ///
    /// # Errors
    /// Fails if the cluster is unreachable or denies the read.
    pub async fn verdict(&self, client: &Client) -> Result<Option<Result<(), String>>, Error> {
        let found = client.get(&self.verdict_key).await?.value;
        let Some(Record::Entry(entry)) = found.as_ref().map(|found| &found.value) else {
            return Ok(None);
        };
        let why = String::from_utf8_lossy(&entry.value).replace(char::is_control, " ");
        Ok(Some(if why.is_empty() { Ok(()) } else { Err(why) }))
    }

    /// Adds the deletion of both keys.
    pub fn clear(&self, to: TransactionBuilder) -> TransactionBuilder {
        to.delete(&self.offset_key).delete(&self.verdict_key)
    }
}

/// Writes the verdict on the offset that a command wants checked, if there is one.
pub(super) async fn respond(options: &SourceOptions) {
    let store = options.store.with_reserve(true);
    let Some(offset) = store.get(OFFSET).await else { return };
    let why = judge(options, offset).await.err().unwrap_or_default();
    let put = |to: TransactionBuilder| to.put_bound(store.key(VERDICT), why.clone(), store.session);
    if let Err(error) = store.try_write("the verdict on an offset", put).await {
        tracing::warn!(%error, "cannot report whether an offset is valid");
    }
}

async fn judge(options: &SourceOptions, offset: Bytes) -> Result<(), String> {
    // What the source reports here is about this offset, and raises no alert.
    let problems = Problems::default();
    let mut context = options.context.clone();
    context.problems = problems.of_process(context.name.clone());

    let resume = Resume { position: Some(offset), ..Resume::default() };
    let mut source = options.maker.open(&context, &resume).map_err(|why| why.to_string())?;
    match timeout(FIRST_ITEM_MAX, source.next()).await {
        Ok(Err(why)) => return Err(why.to_string()),
        Ok(Ok(Some(Item::Message { record, .. }))) if record.position.is_empty() => {
            return Err("it has no offsets".to_owned());
        }
        _ => {}
    }
    match problems.current().into_values().next() {
        Some(problem) => Err(format!("it would report: {problem}")),
        None => Ok(()),
    }
}
