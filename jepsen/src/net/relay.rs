//! Stands between one copy of the user's program and the coordinators, and disturbs only its writes.
//!
//! Dropping packets cannot aim at the response of a write: the read before it would already hang, and the write would never
//! be sent. So the copy's connections are redirected to this gRPC proxy on the clients' host. Reads, watches and keep-alives
//! pass, and the copy keeps its session. Must not know when or why a copy is redirected.
//!
//! ```text
//!   copy --> coordinator's address --NAT on the copy's host--> relay --> coordinator
//! ```

use std::{
    future::{pending, poll_fn},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{
    Request, Response, body::Incoming, http::request::Parts, server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use quorate_core::MemberId;
use quorate_proto::v1::{self, session_service_client::SessionServiceClient};
use tokio::{net::TcpListener, task::JoinSet};
use tonic::{
    Status,
    body::Body,
    client::GrpcService as _,
    transport::{Channel, Endpoint},
};
use tonic_types::StatusExt as _;

use super::{
    Host,
    redirect::{Redirect, Route},
};

/// The flag and the length before each gRPC message.
const PREFIX_BYTES: usize = 5;
const PIPELINE: &str = "/quorate.v1.StoreService/Pipeline";
const TRANSACTION: &str = "/quorate.v1.StoreService/Transaction";
/// The stream on which an embedded node forwards all of its writes to the leader.
const PROPOSE: &str = "/quorate.v1.ForwardService/Propose";
const WRITES: [&str; 8] = [
    TRANSACTION,
    "/quorate.v1.StoreService/Put",
    "/quorate.v1.StoreService/Delete",
    "/quorate.v1.ExpiryService/Put",
    "/quorate.v1.ExpiryService/Transaction",
    "/etcdserverpb.KV/Put",
    "/etcdserverpb.KV/DeleteRange",
    "/etcdserverpb.KV/Txn",
];

/// What happens to the copy's writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    /// They are applied, and get no response.
    LoseResponse,
    /// They are kept, and get no response. [`Relay::stop`] returns them.
    Hold,
}

/// The proxy of one host.
pub(crate) struct Relay {
    redirect: Redirect,
    caught: Arc<Mutex<Caught>>,
    listeners: JoinSet<()>,
}

/// A write that has not reached its coordinator yet.
pub(crate) struct HeldWrite {
    upstream: Channel,
    head: Parts,
    message: Bytes,
}

/// The field that all native write requests share.
#[derive(Message)]
struct AnyWrite {
    #[prost(message, tag = "15")]
    context: Option<v1::WriteContext>,
}

#[derive(Default)]
struct Caught {
    lost_responses: usize,
    held: Vec<HeldWrite>,
}

/// Serves the requests of one route.
#[derive(Clone)]
struct Proxy {
    upstream: Channel,
    treatment: Treatment,
    caught: Arc<Mutex<Caught>>,
}

impl Relay {
    /// Takes over a host's connections to these addresses, which are `ip:port`. Fails on a kernel without NAT.
    pub(crate) async fn start(
        host: MemberId,
        addresses: &[String],
        treatment: Treatment,
    ) -> anyhow::Result<Self> {
        let caught = Arc::<Mutex<Caught>>::default();
        let mut listeners = JoinSet::new();
        let mut routes = Vec::new();
        for address in addresses {
            let listener = TcpListener::bind((Host::Clients.address(), 0)).await?;
            routes.push(Route { dialed: address.parse()?, target: listener.local_addr()? });
            let upstream = Endpoint::new(format!("http://{address}"))?.connect_lazy();
            let proxy = Proxy { upstream, treatment, caught: caught.clone() };
            listeners.spawn(proxy.listen(listener));
        }
        Ok(Self { redirect: Redirect::start(host, &routes).await?, caught, listeners })
    }

    /// Whether it has lost a response or holds a write.
    pub(crate) fn has_caught(&self) -> bool {
        let caught = lock(&self.caught);
        caught.lost_responses > 0 || !caught.held.is_empty()
    }

    /// Closes the host's connections, and lets its new ones go to the coordinators again.
    pub(crate) async fn stop(mut self) -> anyhow::Result<Vec<HeldWrite>> {
        self.listeners.shutdown().await;
        self.redirect.stop().await?;
        Ok(std::mem::take(&mut lock(&self.caught).held))
    }
}

impl HeldWrite {
    /// Renews the session that deduplicates it, if it has one. The cluster would reject it once that has expired.
    pub(crate) async fn renew_session(&self) -> anyhow::Result<()> {
        let write = AnyWrite::decode(payload(&self.message))?;
        let Some(session) = write.context.and_then(|context| context.session) else {
            return Ok(());
        };
        let requests = tokio_stream::once(v1::KeepAliveRequest { sessions: vec![session] });
        let responses =
            SessionServiceClient::new(self.upstream.clone()).keep_alive(requests).await?;
        responses.into_inner().message().await?;
        Ok(())
    }

    /// Sends it at last. Returns false if it was too late to be judged by its content.
    pub(crate) async fn deliver(self) -> anyhow::Result<bool> {
        let request = Request::from_parts(self.head, Body::new(Full::new(self.message)));
        let response = forward(self.upstream, request).await?;
        let refusal = Status::from_header_map(response.headers());
        let info = refusal.and_then(|status| status.get_details_error_info());
        let field = info.and_then(|mut info| info.metadata.remove("field"));
        Ok(field.as_deref() != Some("call.session"))
    }
}

impl Proxy {
    async fn listen(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            // Without it, a call is only slower.
            drop(stream.set_nodelay(true));
            let proxy = self.clone();
            let service = service_fn(move |request| proxy.clone().serve(request));
            let server = http2::Builder::new(TokioExecutor::new());
            connections.spawn(server.serve_connection(TokioIo::new(stream), service));
        }
    }

    /// An error resets the stream, which leaves the outcome unknown to the copy.
    async fn serve(self, request: Request<Incoming>) -> anyhow::Result<Response<Body>> {
        let path = request.uri().path();
        if path == PIPELINE {
            // It mixes reads and writes. The library then uses unary RPCs, as with the first release.
            return Ok(Status::unimplemented("no pipelining").into_http());
        }
        if path == PROPOSE {
            return self.lose_response(request.map(Body::new)).await;
        }
        if !WRITES.contains(&path) {
            return forward(self.upstream, request.map(Body::new)).await;
        }

        let (head, body) = request.into_parts();
        let message = body.collect().await?.to_bytes();
        let is_write = head.uri.path() != TRANSACTION || changes_something(&message);
        if is_write && self.treatment == Treatment::Hold {
            lock(&self.caught).held.push(HeldWrite { upstream: self.upstream, head, message });
            return pending().await;
        }
        let request = Request::from_parts(head, Body::new(Full::new(message)));
        if is_write {
            self.lose_response(request).await
        } else {
            forward(self.upstream, request).await
        }
    }

    async fn lose_response(self, request: Request<Body>) -> anyhow::Result<Response<Body>> {
        let mut body = forward(self.upstream, request).await?.into_body();
        while let Some(frame) = body.frame().await {
            // A refusal has no message.
            if frame?.is_data() {
                lock(&self.caught).lost_responses += 1;
            }
        }
        pending().await
    }
}

async fn forward(mut upstream: Channel, request: Request<Body>) -> anyhow::Result<Response<Body>> {
    poll_fn(|context| upstream.poll_ready(context)).await?;
    Ok(upstream.call(request).await?)
}

fn payload(message: &[u8]) -> &[u8] {
    message.get(PREFIX_BYTES..).unwrap_or_default()
}

/// Programs also use transactions to read under a fence.
fn changes_something(transaction: &[u8]) -> bool {
    let Ok(request) = v1::TransactionRequest::decode(payload(transaction)) else { return true };
    let mut steps = request.success.iter().chain(&request.failure);
    steps.any(|step| !matches!(step.operation, Some(v1::operation::Operation::Get(_))))
}

fn lock(caught: &Mutex<Caught>) -> MutexGuard<'_, Caught> {
    caught.lock().unwrap_or_else(PoisonError::into_inner)
}
