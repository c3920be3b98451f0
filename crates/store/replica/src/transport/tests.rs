//! Connections of the gRPC transport, to a real server with TLS.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures::TryStreamExt as _;
use hyper_util::client::legacy::connect::HttpConnector;
use quorate_core::MemberId;
use quorate_proto::v1;
use quorate_tls::{
    Acceptor, Authority, Certificates, Connector, Expected, Files, Mode, Purpose,
    internal::HANDSHAKE_MAX,
};
use tokio::net::TcpListener;
use tonic::{
    service::Routes,
    transport::{Server, server::TcpIncoming},
};

use super::{
    Lane, PeerError, Transport as _,
    grpc::{GrpcTransport, Timing},
    seed::{self, Seed},
};
use crate::config::Raft;

struct Responder;

#[async_trait]
impl Seed for Responder {
    async fn probe(&self, _: v1::ProbeRequest) -> Result<v1::ProbeResponse, PeerError> {
        Ok(v1::ProbeResponse::default())
    }

    async fn enroll(&self, _: v1::EnrollRequest) -> Result<v1::EnrollResponse, PeerError> {
        Ok(v1::EnrollResponse::default())
    }
}

/// A transport, and the address of a server that accepts nothing before [`Rig::serve`].
struct Rig {
    transport: GrpcTransport,
    address: String,
    listener: Option<TcpListener>,
    certificates: Certificates,
    _files: tempfile::TempDir,
}

impl Rig {
    async fn new() -> Self {
        let (files, day) = (tempfile::tempdir().unwrap(), Duration::from_secs(86_400));
        let ca = Authority::new("cluster", 2 * day).unwrap();
        let own = ca.sign(Purpose::Member, "m1", &["localhost".into()], day).unwrap();
        let [ca, certificate, key] =
            [("ca", ca.issued().certificate), ("pem", own.certificate), ("key", own.key)].map(
                |(name, text)| {
                    fs::write(files.path().join(name), text).unwrap();
                    files.path().join(name)
                },
            );
        let certificates = Certificates::open(Files { ca, own: Some((certificate, key)) }).unwrap();
        let (tcp, host) = (HttpConnector::new(), &Expected::Host);
        let connector = Connector::secured(tcp, certificates.clone(), host, HANDSHAKE_MAX).unwrap();
        let transport = GrpcTransport::with(Timing::of(Raft::default().election_max()), connector);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("localhost:{}", listener.local_addr().unwrap().port());
        Self { transport, address, listener: Some(listener), certificates, _files: files }
    }

    /// Starts the server. Returns the number of TCP connections that it has accepted.
    fn serve(&mut self) -> impl Fn() -> usize + use<> {
        let count = Arc::new(AtomicUsize::new(0));
        let counted = count.clone();
        let incoming = TcpIncoming::from(self.listener.take().unwrap()).map_ok(move |tcp| {
            counted.fetch_add(1, SeqCst);
            (tcp, ())
        });
        let acceptor = Acceptor::of_known(Mode::Tls, self.certificates.clone()).unwrap();
        let incoming = acceptor.accept_all(incoming, 16).map_ok(|(accepted, ())| accepted.stream);
        let routes = seed::add_service(Routes::default(), Arc::new(Responder));
        tokio::spawn(Server::builder().add_routes(routes).serve_with_incoming(incoming));
        move || count.load(SeqCst)
    }

    async fn connect(&self, lane: Lane) -> Result<(), PeerError> {
        self.transport.peer(MemberId(1), &self.address, lane).connect().await
    }

    /// Makes a call on the control lane, with a new handle.
    async fn probe(&self) -> Result<(), String> {
        let seed = self.transport.seed(&self.address).unwrap();
        seed.probe(v1::ProbeRequest::default()).await.map(drop).map_err(|error| error.message)
    }
}

#[tokio::test]
async fn each_lane_has_one_connection_that_outlives_its_handles() {
    let mut rig = Rig::new().await;
    let accepted = rig.serve();
    for _ in 0..3 {
        rig.connect(Lane::Control).await.unwrap();
        rig.connect(Lane::Append).await.unwrap();
        rig.probe().await.unwrap();
    }
    assert_eq!(accepted(), 2);
}

#[tokio::test]
async fn a_slow_handshake_is_named_and_outlives_the_calls_that_gave_up() {
    let mut rig = Rig::new().await;
    for _ in 0..2 {
        let error = rig.probe().await.unwrap_err();
        assert!(error.contains("the TLS handshake is not complete yet"), "{error}");
    }
    let accepted = rig.serve();
    rig.connect(Lane::Control).await.unwrap();
    rig.probe().await.unwrap();
    assert_eq!(accepted(), 1);
}

#[tokio::test]
async fn a_failure_names_its_cause() {
    let mut rig = Rig::new().await;
    let reserved = crate::config::ReservedPort::new().unwrap();
    rig.address = reserved.address().to_string();
    let error = rig.connect(Lane::Control).await.unwrap_err();
    assert!(error.message.contains("Connection refused"), "{error}");
}
