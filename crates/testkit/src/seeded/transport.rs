//! Routes by address, since member ids are not known in advance. `m3:7201` and `m3.alias:7201` are
//! machine 3, whose number is its id in the [`SimNetwork`].

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use parking_lot::Mutex;
use quorate_core::MemberId;
use quorate_node::internal::Seed;
use quorate_proto::v1;
use quorate_replica::transport::{Lane, Peer, PeerError, PeerErrorKind, Transport};

use crate::{
    connection::Channel,
    network::{End, SimNetwork},
};

/// The seed service of each running machine.
pub(super) type Services = Arc<Mutex<BTreeMap<u64, Arc<dyn Seed>>>>;

pub(super) fn address(machine: u64) -> String {
    format!("m{machine}:7201")
}

fn machine_at(address: &str) -> u64 {
    let host = address.split(['.', ':']).next().unwrap();
    host.trim_start_matches('m').parse().unwrap()
}

#[derive(Clone)]
pub(super) struct MachineTransport {
    network: SimNetwork,
    services: Services,
    from: End,
    peers: Arc<dyn Transport>,
}

impl MachineTransport {
    /// Begins the machine's next life.
    pub(super) fn new(network: &SimNetwork, services: &Services, machine: u64) -> Self {
        let peers = network.begin_life(MemberId(machine));
        let from = network.end_of(MemberId(machine));
        Self { network: network.clone(), services: services.clone(), from, peers }
    }
}

impl Transport for MachineTransport {
    fn peer(&self, _id: MemberId, address: &str, lane: Lane) -> Arc<dyn Peer> {
        self.peers.peer(MemberId(machine_at(address)), address, lane)
    }

    fn seed(&self, address: &str) -> Option<Arc<dyn Seed>> {
        let (machine, channel) = (machine_at(address), Channel::new(&self.network, self.from));
        Some(Arc::new(RemoteSeed { transport: self.clone(), channel, machine }))
    }
}

struct RemoteSeed {
    transport: MachineTransport,
    channel: Channel,
    machine: u64,
}

impl RemoteSeed {
    async fn call<T: Send + 'static, F>(
        &self,
        call: impl FnOnce(Arc<dyn Seed>) -> F,
    ) -> Result<T, PeerError>
    where
        F: Future<Output = Result<T, PeerError>> + Send + 'static,
    {
        let MachineTransport { network, services, .. } = &self.transport;
        let to = network.end_of(MemberId(self.machine));
        let service = services.lock().get(&self.machine).cloned();
        let refused = || PeerError::new(PeerErrorKind::Unreachable, "connection refused");
        let service = service.ok_or_else(refused)?;
        self.channel.connect(to).await?.call(call(service)).await
    }
}

#[async_trait]
impl Seed for RemoteSeed {
    async fn probe(&self, request: v1::ProbeRequest) -> Result<v1::ProbeResponse, PeerError> {
        self.call(|seed| async move { seed.probe(request).await }).await
    }

    async fn enroll(&self, request: v1::EnrollRequest) -> Result<v1::EnrollResponse, PeerError> {
        self.call(|seed| async move { seed.enroll(request).await }).await
    }
}
