//! Outbound links to the workers that own the receivers of this worker's processes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorate_client::internal::Denials;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    flow::PeerId,
    link::{CallError, Identity, connect},
    shared_flow::SharedFlow,
};

/// The minimum and maximum reconnect backoff. A worker that has just been granted a partition may
/// not be listening yet.
const RETRY_MIN: Duration = Duration::from_millis(20);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// The maximum backoff after a refusal, which may concern only one of the link's networks.
const REFUSED_RETRY_MAX: Duration = Duration::from_secs(1);
/// A sender counts as denied once all its attempts have been denied for this long.
const DENIED_AFTER: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A link is failing once it has kept breaking for `FAILING_AFTER`, and has recovered once it has
/// stayed up for `RECOVERED_AFTER`.
const FAILING_AFTER: Duration = Duration::from_secs(10);
const RECOVERED_AFTER: Duration = Duration::from_secs(12);

/// The state of an outbound link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LinkState {
    /// The link carries messages.
    Up,
    /// The link is down, for this reason.
    Broken(String),
}

/// The outbound links of a worker or caller, each kept up by a reconnecting task.
#[derive(Debug)]
pub(crate) struct Peers {
    flow: SharedFlow,
    identity: Identity,
    tasks: BTreeMap<PeerId, (String, AbortOnDropHandle<()>)>,
    states: Arc<States>,
}

#[derive(Debug, Default)]
struct States {
    all: Mutex<BTreeMap<PeerId, LinkState>>,
    outages: Mutex<BTreeMap<PeerId, Outage>>,
    /// The recent denials by each peer, with the latest cause.
    denials: Mutex<BTreeMap<PeerId, (Denials, String)>>,
    changed: Notify,
}

/// A series of failures of one link.
#[derive(Debug)]
struct Outage {
    first: Instant,
    last: Instant,
    why: String,
}

/// A view of the links' failures.
#[derive(Debug, Clone)]
pub(crate) struct LinkHealth(Arc<States>);

impl LinkHealth {
    /// Returns why a link is currently down, if one is.
    pub(crate) fn broken(&self) -> Option<String> {
        self.0.all.lock().iter().find_map(|(peer, state)| match state {
            LinkState::Up => None,
            LinkState::Broken(why) => Some(format!("worker {} is unreachable: {why}", peer.worker)),
        })
    }

    /// Returns why a worker keeps denying this sender, if one does.
    pub(crate) fn denied(&self) -> Option<String> {
        let all = self.0.denials.lock();
        let (peer, (_, why)) = all.iter().find(|(_, (it, _))| it.have_lasted(DENIED_AFTER))?;
        Some(format!("cannot send to worker {}: {why}", peer.worker))
    }

    /// Returns the links that stay down or keep breaking, with the latest cause.
    pub(crate) fn failing(&self) -> BTreeMap<PeerId, String> {
        let mut outages = self.0.outages.lock();
        outages.retain(|_, it| it.last.elapsed() < RECOVERED_AFTER);
        let long = outages.iter().filter(|(_, it)| it.last - it.first >= FAILING_AFTER);
        long.map(|(peer, outage)| (peer.clone(), outage.why.clone())).collect()
    }
}

impl States {
    fn deny(&self, peer: &PeerId, why: &str) {
        let mut all = self.denials.lock();
        let (denials, cause) = all.entry(peer.clone()).or_default();
        denials.record();
        why.clone_into(cause);
    }

    fn set(&self, peer: &PeerId, state: LinkState) {
        if let LinkState::Broken(why) = &state {
            let (mut outages, now) = (self.outages.lock(), Instant::now());
            let first = outages.get(peer).map_or(now, |outage| outage.first);
            outages.insert(peer.clone(), Outage { first, last: now, why: why.clone() });
        }
        self.all.lock().insert(peer.clone(), state);
        self.changed.notify_one();
    }
}

impl Peers {
    pub(crate) fn new(flow: SharedFlow, identity: Identity) -> Self {
        Self { flow, identity, tasks: BTreeMap::new(), states: Arc::default() }
    }

    /// Keeps links to exactly the peers in `wanted`, at the given addresses.
    pub(crate) fn set(&mut self, wanted: BTreeMap<PeerId, String>) {
        let stays = |peer: &PeerId, address: &String| wanted.get(peer) == Some(address);
        self.tasks.retain(|peer, (address, _)| stays(peer, address));
        let known: BTreeSet<PeerId> = self.tasks.keys().cloned().collect();
        self.states.all.lock().retain(|peer, _| known.contains(peer));
        self.states.outages.lock().retain(|peer, _| known.contains(peer));
        self.states.denials.lock().retain(|peer, _| known.contains(peer));
        for (peer, address) in wanted {
            if known.contains(&peer) {
                continue;
            }
            let (flow, identity) = (self.flow.clone(), self.identity.clone());
            let task =
                keep_link(flow, identity, peer.clone(), address.clone(), self.states.clone());
            self.tasks.insert(peer, (address, AbortOnDropHandle::new(tokio::spawn(task))));
        }
    }

    /// Returns the state of the link to a peer, or `None` if it is not known yet.
    pub(crate) fn state(&self, peer: &PeerId) -> Option<LinkState> {
        self.states.all.lock().get(peer).cloned()
    }

    /// Returns the address at which a peer is dialed.
    pub(crate) fn address(&self, peer: &PeerId) -> Option<&String> {
        self.tasks.get(peer).map(|(address, _)| address)
    }

    pub(crate) fn health(&self) -> LinkHealth {
        LinkHealth(self.states.clone())
    }

    /// Waits until the state of a link is updated.
    pub(crate) async fn changed(&self) {
        self.states.changed.notified().await;
    }
}

/// Keeps a link to a peer up, reconnecting with backoff.
async fn keep_link(
    flow: SharedFlow,
    identity: Identity,
    peer: PeerId,
    address: String,
    states: Arc<States>,
) {
    let mut pause = RETRY_MIN;
    loop {
        let connected =
            connect(flow.clone(), &identity, peer.clone(), &address, CONNECT_TIMEOUT).await;
        let was_up = connected.is_ok();
        let why = match connected {
            Ok(link) => {
                states.set(&peer, LinkState::Up);
                link.run().await
            }
            Err(why) => why,
        };
        tracing::debug!(worker = %peer.worker, address, %why, "no link");
        states.set(&peer, LinkState::Broken(why.to_string()));
        pause = match &why {
            CallError::Denied(why) => {
                states.deny(&peer, why);
                (pause * 2).min(REFUSED_RETRY_MAX)
            }
            CallError::Refused(_) if was_up => (pause * 2).min(REFUSED_RETRY_MAX),
            _ if was_up => RETRY_MIN,
            _ => (pause * 2).min(RETRY_MAX),
        };
        sleep(pause).await;
    }
}
