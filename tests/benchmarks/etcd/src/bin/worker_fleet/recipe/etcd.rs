//! The calls to etcd that the recipe needs, over one connection.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use quorate_etcd_api::{
    etcdserverpb::{
        Compare, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, PutRequest,
        RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest,
        WatchRequest, WatchResponse, kv_client::KvClient, lease_client::LeaseClient,
        request_op::Request, watch_client::WatchClient, watch_create_request::FilterType,
        watch_request::RequestUnion,
    },
    mvccpb::Event,
};
use tokio::{sync::mpsc, time::sleep};
use tonic::{
    Status, Streaming,
    codegen::tokio_stream::wrappers::ReceiverStream,
    transport::{Channel, Endpoint},
};

/// The flow control of Quorate's client.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

#[derive(Clone)]
pub(crate) struct Etcd(Channel);

pub(crate) struct Watch {
    responses: Streaming<WatchResponse>,
    /// Keeps the stream open.
    _requests: mpsc::Sender<WatchRequest>,
}

impl Etcd {
    pub(crate) fn connect(address: &str) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        Ok(Self(endpoint.connect_lazy()))
    }

    /// Puts a key. The lease 0 binds it to none.
    pub(crate) async fn put(&self, key: &str, value: &str, lease: i64) -> Result<()> {
        let key = key.to_owned().into();
        let value = value.to_owned().into();
        self.keys().put(PutRequest { key, value, lease, ..Default::default() }).await?;
        Ok(())
    }

    pub(super) async fn list(&self, prefix: &str) -> Result<RangeResponse> {
        Ok(self.keys().range(range(prefix)).await?.into_inner())
    }

    pub(super) async fn count(&self, prefix: &str) -> Result<i64> {
        let request = RangeRequest { count_only: true, ..range(prefix) };
        Ok(self.keys().range(request).await?.into_inner().count)
    }

    pub(super) async fn transact(
        &self,
        condition: Option<Compare>,
        operations: Vec<Request>,
    ) -> Result<TxnResponse, Status> {
        let request = TxnRequest {
            compare: condition.into_iter().collect(),
            success: operations.into_iter().map(|op| RequestOp { request: Some(op) }).collect(),
            failure: Vec::new(),
        };
        Ok(self.keys().txn(request).await?.into_inner())
    }

    /// Watches a prefix, and returns once the watch is in place. The revision 0 means from now on.
    pub(crate) async fn watch(
        &self,
        prefix: &str,
        filter: Option<FilterType>,
        start_revision: i64,
    ) -> Result<Watch> {
        let RangeRequest { key, range_end, .. } = range(prefix);
        let filters = filter.into_iter().map(i32::from).collect();
        let create =
            WatchCreateRequest { key, range_end, start_revision, filters, ..Default::default() };
        let (requests, stream) = mpsc::channel(1);
        let request_union = Some(RequestUnion::CreateRequest(create));
        requests.send(WatchRequest { request_union }).await?;

        let mut client = WatchClient::new(self.0.clone()).max_decoding_message_size(usize::MAX);
        let mut responses = client.watch(ReceiverStream::new(stream)).await?.into_inner();
        let is_created = responses.message().await?.is_some_and(|first| first.created);
        ensure!(is_created, "the watch of {prefix} was not created");
        Ok(Watch { responses, _requests: requests })
    }

    pub(super) async fn grant(&self, ttl: Duration) -> Result<i64> {
        let request = LeaseGrantRequest { ttl: ttl.as_secs().try_into()?, id: 0 };
        Ok(LeaseClient::new(self.0.clone()).lease_grant(request).await?.into_inner().id)
    }

    pub(super) async fn revoke(&self, id: i64) -> Result<()> {
        LeaseClient::new(self.0.clone()).lease_revoke(LeaseRevokeRequest { id }).await?;
        Ok(())
    }

    /// Renews a lease every third of its TTL until that fails. `renewed` gets the time at which each renewal was sent.
    pub(super) async fn keep_alive(
        &self,
        id: i64,
        ttl: Duration,
        renewed: impl Fn(Instant),
    ) -> Result<()> {
        sleep(ttl / 3).await;
        let mut sent_at = Instant::now();
        let (requests, stream) = mpsc::channel(1);
        requests.send(LeaseKeepAliveRequest { id }).await?;
        let mut client = LeaseClient::new(self.0.clone());
        let mut responses =
            client.lease_keep_alive(ReceiverStream::new(stream)).await?.into_inner();

        loop {
            let response = responses.message().await?.context("the keep-alives have ended")?;
            ensure!(response.ttl > 0, "the lease has expired");
            renewed(sent_at);
            sleep(ttl / 3).await;
            sent_at = Instant::now();
            requests.send(LeaseKeepAliveRequest { id }).await?;
        }
    }

    fn keys(&self) -> KvClient<Channel> {
        KvClient::new(self.0.clone()).max_decoding_message_size(usize::MAX)
    }
}

impl Watch {
    /// Waits for the events of the next response. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Vec<Event>> {
        let response = self.responses.message().await?.context("a watch has ended")?;
        ensure!(!response.canceled, "a watch was cancelled: {}", response.cancel_reason);
        Ok(response.events)
    }
}

/// Selects the keys that begin with `prefix`, whose rest is ASCII.
fn range(prefix: &str) -> RangeRequest {
    let range_end = [prefix.as_bytes(), &[u8::MAX]].concat().into();
    RangeRequest { key: Bytes::from(prefix.to_owned()), range_end, ..Default::default() }
}
