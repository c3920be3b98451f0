//! The accepting side: monitors the clients of open connections, and serves their renewals.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::Notify,
    time::sleep,
};
use tokio_rustls::server::TlsStream;

use super::{Binding, OTHER_HOLDER, RENEWED, SLEEP_MAX, UNKNOWN_CONNECTION};
use crate::{
    certificate::Certificate,
    clients::{ClientCertificates, InUse},
    handshake::Peer,
    naming::is_same_holder,
    refusal::Refusal,
    reload::{Certificates, lock},
};

/// The open connections of an acceptor, by binding. Clones share state.
#[derive(Clone, Default)]
pub(crate) struct Connections {
    open: Arc<Mutex<HashMap<Binding, Option<Arc<Client>>>>>,
    /// Where the clients' certificates are recorded, if they are.
    clients: Option<ClientCertificates>,
}

/// The client of a connection, if it presented a certificate.
struct Client {
    peer: Mutex<Peer>,
    in_use: Mutex<Option<InUse>>,
    renewed: Notify,
}

/// Removes a connection when its monitor is dropped.
struct Registration(Connections, Binding);

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.0.open).remove(&self.1);
    }
}

/// Omits the bindings, which are secret.
impl std::fmt::Debug for Connections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Connections").field(&lock(&self.open).len()).finish()
    }
}

impl Connections {
    pub(crate) fn recording(clients: ClientCertificates) -> Self {
        Self { open: Arc::default(), clients: Some(clients) }
    }

    fn record(&self, peer: &Peer) -> Option<InUse> {
        Some(self.clients.as_ref()?.connect(Certificate::read(peer.leaf())?))
    }

    /// Registers a connection. The future completes when the client's certificate is no longer
    /// valid.
    pub(crate) fn monitor(
        &self,
        binding: Binding,
        peer: Option<Peer>,
        certificates: Certificates,
    ) -> impl Future<Output = Refusal> + Send + use<> {
        let client = peer.map(|peer| {
            let in_use = Mutex::new(self.record(&peer));
            Arc::new(Client { peer: Mutex::new(peer), in_use, renewed: Notify::new() })
        });
        lock(&self.open).insert(binding, client.clone());
        let registration = Registration(self.clone(), binding);
        async move {
            let _registration = registration;
            let Some(client) = client else { return std::future::pending().await };
            loop {
                let now = certificates.now();
                let remaining = match lock(&client.peer).remaining(&now) {
                    Ok(remaining) => remaining,
                    Err(refusal) => return refusal,
                };
                tokio::select! {
                    () = sleep(remaining.min(SLEEP_MAX)) => {}
                    () = certificates.replaced(&now) => {}
                    () = client.renewed.notified() => {}
                }
            }
        }
    }

    /// Serves a renewal by `peer`.
    pub(crate) async fn renew(
        &self,
        mut stream: TlsStream<TcpStream>,
        peer: Option<Peer>,
    ) -> io::Result<()> {
        let mut binding = Binding::default();
        stream.read_exact(&mut binding).await?;
        let known = lock(&self.open).get(&binding).cloned();
        let reply = match (known, peer) {
            (None, _) => UNKNOWN_CONNECTION,
            (Some(None), None) => RENEWED,
            (Some(Some(client)), Some(peer)) => client.renew(peer, self),
            _ => OTHER_HOLDER,
        };
        stream.write_u8(reply).await?;
        stream.shutdown().await
    }
}

impl Client {
    fn renew(&self, renewed: Peer, connections: &Connections) -> u8 {
        let mut peer = lock(&self.peer);
        if !is_same_holder(peer.leaf(), renewed.leaf()) {
            return OTHER_HOLDER;
        }
        *lock(&self.in_use) = connections.record(&renewed);
        *peer = renewed;
        self.renewed.notify_one();
        RENEWED
    }
}
