//! One stream of watches, and the events that each of them has received.

use std::{collections::BTreeMap, mem};

use anyhow::{Context, Result, bail, ensure};
use quorate_etcd_api::{
    etcdserverpb::{self as pb, watch_client::WatchClient, watch_request::RequestUnion},
    mvccpb::Event,
};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::wait::POLL;
use tokio::{
    sync::mpsc::{UnboundedSender, unbounded_channel},
    time::{Instant, timeout},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use crate::keys::etcd::{Api, next};

pub(crate) struct Watches {
    requests: UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    /// By the id of each watch that was created.
    events: BTreeMap<i64, Vec<Event>>,
}

/// A watch of all keys.
pub(crate) fn everything() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        prev_kv: true,
        ..Default::default()
    }
}

impl Watches {
    /// A stream on which the watch 0 follows [`everything`].
    pub(crate) async fn open(api: &Api) -> Result<Self> {
        let (requests, receiver) = unbounded_channel();
        // etcd sends no headers before its first response.
        requests.send(pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(everything())),
        })?;
        let responses =
            WatchClient::new(api.0.clone()).watch(UnboundedReceiverStream::new(receiver)).await?;
        let mut watches =
            Self { requests, responses: responses.into_inner(), events: BTreeMap::new() };
        let first = watches.notice().await?;
        ensure!(first.created && !first.canceled, "the first watch is refused: {first:?}");
        Ok(watches)
    }

    /// If the stream has ended, the next read fails with the server's reason.
    fn send(&self, request: RequestUnion) {
        let _ = self.requests.send(pb::WatchRequest { request_union: Some(request) });
    }

    /// The next response that has no events. Events before it are kept.
    pub(crate) async fn notice(&mut self) -> Result<pb::WatchResponse> {
        loop {
            let response = next(&mut self.responses).await?;
            if response.created && !response.canceled {
                self.events.entry(response.watch_id).or_default();
            }
            if response.events.is_empty() {
                return Ok(response);
            }
            let events =
                self.events.get_mut(&response.watch_id).context("events before `created`")?;
            events.extend(response.events);
        }
    }

    pub(crate) async fn create(
        &mut self,
        request: pb::WatchCreateRequest,
    ) -> Result<pb::WatchResponse> {
        self.send(RequestUnion::CreateRequest(request));
        self.notice().await
    }

    pub(crate) async fn cancel(&mut self, watch_id: i64) -> Result<pb::WatchResponse> {
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
        self.notice().await
    }

    /// All events up to now, by watch.
    pub(crate) async fn finish(mut self) -> Result<BTreeMap<i64, Vec<Event>>> {
        let until = Instant::now() + DEADLINE;
        while Instant::now() < until {
            // etcd ignores the request while a watch is catching up.
            self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
            if let Ok(notice) = timeout(POLL, self.notice()).await {
                let notice = notice?;
                ensure!(notice.watch_id == -1 && !notice.canceled, "not progress: {notice:?}");
                return Ok(mem::take(&mut self.events));
            }
        }
        bail!("no progress within {DEADLINE:?}")
    }
}
