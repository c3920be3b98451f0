//! `ExportService`: the entries of a prefix with their TTLs, streamed from one immutable state.
//!
//! Holding that state costs memory, so exports are limited in number and idle time, as backups are.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream, stream::BoxStream};
use quorate_core::{KeyRange, Kind, Need, Record, State, internal::expiry::expires_at_ms};
use quorate_platform::task::inherit;
use quorate_proto::{
    ErrorDetails, Reason,
    v1::{self, ExportEntriesResponse as Message, export_service_server::ExportService},
};
use tokio::{sync::mpsc, time::timeout};
use tonic::{Code, Request, Response, Status, async_trait};

use crate::{
    rpc::slots::Slots,
    service::{
        Context,
        call::read::Reader,
        cluster::snapshot::{AHEAD, drain, stopping},
    },
};

/// A message ends after this many bytes or entries.
const MESSAGE_BYTES: usize = 256 << 10;
const MESSAGE_ENTRIES: usize = 1_000;

/// Implements `ExportService`.
pub(crate) struct Exports {
    reader: Reader,
    context: Context,
    slots: Arc<Slots>,
}

impl Exports {
    pub(crate) fn new(context: &Context, reader: Reader) -> Self {
        Self {
            reader,
            context: context.clone(),
            slots: Slots::new(
                "exports",
                "limits.snapshots_max",
                context.config.limits.snapshots_max,
            ),
        }
    }
}

#[async_trait]
impl ExportService for Exports {
    type EntriesStream = BoxStream<'static, Result<Message, Status>>;

    async fn entries(
        &self,
        request: Request<v1::ExportEntriesRequest>,
    ) -> Result<Response<Self::EntriesStream>, Status> {
        let (request, caller) = self.reader.open(request);
        let range = KeyRange::Prefix(Kind::Entry, request.prefix);
        let needs = [Need::read(range.clone())];
        let (view, header) = self.reader.view(request.read, &caller, &needs).await?;
        let permit = self.slots.take(caller.identity.limited_account(&view.state)?)?;
        let Context { coordinator, config, tasks, shutdown, metrics, .. } = self.context.clone();
        let (idle_ms, identity, (sender, receiver)) =
            (config.limits.snapshot_idle_ms_max, caller.identity, mpsc::channel(AHEAD));
        let sending = async move {
            let _permit = permit;
            for (message, bytes) in messages(&view.state, &range).chain([(Message::default(), 0)]) {
                identity.check(&coordinator.view().state, &needs)?;
                metrics.callers.add(&identity, 0, bytes);
                let sent = timeout(Duration::from_millis(idle_ms), sender.send(message)).await;
                let stalled = |_| {
                    exceeded(
                        "the client has stopped reading",
                        format!("limits.snapshot_idle_ms_max = {idle_ms}"),
                    )
                };
                if sent.map_err(stalled)?.is_err() {
                    break; // The caller has disconnected.
                }
            }
            Ok(())
        };
        let sent = tasks.spawn(inherit(async move {
            shutdown.run_until_cancelled(sending).await.unwrap_or_else(|| Err(stopping()))
        }));
        let first = Message { header: Some(header.into()), ..Default::default() };
        Ok(Response::new(stream::iter([Ok(first)]).chain(drain(receiver, sent)).boxed()))
    }
}

/// The messages, each with the size of its keys and values.
fn messages<'a>(
    state: &'a State,
    range: &'a KeyRange,
) -> impl Iterator<Item = (Message, usize)> + Send + 'a {
    let mut records = state.range(range);
    std::iter::from_fn(move || {
        let (mut message, mut bytes) = (Message::default(), 0);
        while bytes < MESSAGE_BYTES
            && message.entries.len() < MESSAGE_ENTRIES
            && let Some((key, record)) = records.next()
        {
            let Record::Entry(stored) = &record.value else { continue };
            let mut entry = v1::ExportedEntry::default();
            (entry.key, entry.value, entry.bound) =
                (key.bytes.clone(), stored.value.clone(), stored.session.is_some());
            entry.expires_at_ms = expires_at_ms(state, key).unwrap_or(0);
            bytes += entry.key.len() + entry.value.len();
            message.entries.push(entry);
        }
        (!message.entries.is_empty()).then_some((message, bytes))
    })
}

fn exceeded(message: &str, rule: String) -> Status {
    ErrorDetails::new(Reason::LimitExceeded, message)
        .with_code(Code::ResourceExhausted)
        .with_field("", rule)
        .into()
}
