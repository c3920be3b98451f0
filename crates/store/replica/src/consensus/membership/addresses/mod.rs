//! Finds members whose addresses have changed, and updates the addresses recorded in the
//! membership.
//!
//! ```text
//! every member: its own address is not the recorded one --> tells the others until it is
//!               others are silent --> looks for them where they said, and at the configured addresses
//!                                 --> sends them the membership, which they may need for their readmission
//! the leader:   a member answers where it says it is --> the membership gets that address
//! ```
//!
//! So even if all addresses change, the members find each other through their configuration files,
//! elect a leader, and record the new addresses.
//!
//! Invariants: an address is used only if the process there identifies as that member of this
//! cluster. A recorded address is replaced only if no second process responds under the member's
//! id. The search never waits for a commit, since the quorum may depend on a member that it has yet
//! to find.

mod recorder;
mod search;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use quorate_core::MemberId;
use quorate_proto::v1;
use quorate_storage::MemberAddress;
use quorate_tls::internal::Name;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use self::{recorder::Recorder, search::Search};
use super::{Members, in_contact};
use crate::{
    config::OwnAddress,
    transport::{Transport, directory::Directory},
};
use quorate_platform::log;

/// Interval between reconcile passes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time without a leader before unreachable members are logged, and the interval between such
/// warnings.
const SAY_AFTER: Duration = Duration::from_secs(10);
const SAY_AGAIN: Duration = Duration::from_secs(60);

/// The recorded addresses, by member.
type Recorded = BTreeMap<MemberId, MemberAddress>;

/// Returns the addresses in the latest membership of this member's log, committed or not.
fn recorded(members: &Members) -> Recorded {
    let metrics = members.raft.metrics();
    let metrics = metrics.borrow_watched();
    let nodes = metrics.membership_config.nodes();
    nodes.map(|(id, address)| (MemberId(*id), address.clone())).collect()
}

/// Addresses that members have announced and that differ from the recorded ones.
#[derive(Debug, Default)]
pub(crate) struct Announced(Mutex<Recorded>);

impl Announced {
    /// Maximum number of entries. Each pass drops those of former members and those that are now
    /// recorded.
    const MAX: usize = 100;

    /// Stores the address that a peer announces for itself.
    pub(crate) fn take(&self, sender: v1::PeerMember) {
        let address = MemberAddress { peer: sender.peer_address, client: sender.client_address };
        self.put(MemberId(sender.id), address);
    }

    fn put(&self, id: MemberId, address: MemberAddress) {
        let mut announced = self.0.lock();
        if announced.len() < Self::MAX || announced.contains_key(&id) {
            announced.insert(id, address);
        }
    }

    fn forget(&self, recorded: &Recorded) {
        self.0.lock().retain(|id, address| recorded.get(id).is_some_and(|known| known != address));
    }

    fn all(&self) -> Recorded {
        self.0.lock().clone()
    }
}

/// Dependencies of the address keeper other than `Members`.
pub(crate) struct AddressParts {
    /// A transport that dials exactly the given address, bypassing the directory.
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) announced: Arc<Announced>,
    /// This member's configured address. With seeds, it changes when a name starts to resolve.
    pub(crate) own: watch::Receiver<OwnAddress>,
    /// The peer addresses in the configuration, each with its member id if one is given.
    pub(crate) configured: Vec<(Option<MemberId>, String)>,
    /// The process id that this member reports in [`v1::IdentifyResponse`].
    pub(crate) process: u64,
}

/// The background task that announces this member's address, searches for moved members and, on the
/// leader, records new addresses.
pub(crate) struct AddressKeeper {
    members: Members,
    parts: AddressParts,
    search: Search,
    /// This member's address, as last logged to differ from the recorded one.
    reported: Option<MemberAddress>,
    /// Whether this process was verified to respond at its recorded address.
    reached: bool,
    /// When to log the unreachable members next. `None`: there is a leader.
    warn_at: Option<Instant>,
}

impl AddressKeeper {
    pub(crate) fn new(members: Members, parts: AddressParts) -> Self {
        let search = Search {
            transport: parts.transport.clone(),
            me: members.me,
            cluster: members.cluster,
            call_timeout: members.contact_max,
        };
        Self { members, parts, search, reported: None, reached: false, warn_at: None }
    }

    /// Runs until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let recorder = Recorder {
            members: self.members.clone(),
            announced: self.parts.announced.clone(),
            search: self.search.clone(),
        };
        let looking = async {
            loop {
                self.reconcile().await;
                self.members.ticker.every(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = looking => {}
            () = recorder.run() => {}
        }
    }

    async fn reconcile(&mut self) {
        let recorded = recorded(&self.members);
        for (id, address) in &recorded {
            self.parts.directory.record(*id, &address.peer);
        }
        self.parts.announced.forget(&recorded);
        let silent = self.silent(&recorded);
        let finding = futures::future::join_all(silent.iter().map(|id| self.find(*id, &recorded)));
        tokio::join!(biased; finding, self.notify(&silent));
        self.warn_unreachable(&recorded).await;
        self.announce(&recorded).await;
    }

    /// Returns the members that may have moved: on the leader, those that do not respond; without a
    /// leader, all others; on a follower, none.
    fn silent(&self, recorded: &Recorded) -> Vec<MemberId> {
        let (me, limit) = (self.members.me, self.members.contact_max);
        let others = recorded.keys().copied().filter(|id| *id != me);
        match self.members.contact.leader() {
            None => others.collect(),
            Some(leader) if leader == me => {
                let metrics = self.members.raft.metrics();
                let metrics = metrics.borrow_watched();
                others.filter(|id| !in_contact(&metrics, id.get(), limit)).collect()
            }
            Some(_) => Vec::new(),
        }
    }

    /// Searches for a member that does not respond at its last known address.
    async fn find(&self, id: MemberId, recorded: &Recorded) {
        let Some(now) = self.parts.directory.address(id) else { return };
        let announced = self.parts.announced.all().remove(&id).map(|address| address.peer);
        let mut places = search::places(id, &now, announced, recorded, &self.parts.configured);
        // If there is a leader, members that have moved reach it and announce their address.
        if self.members.contact.leader().is_none() {
            places.extend(search::places_of_others(id, recorded));
        }
        if places.is_empty() || self.search.process(id, &now).await.is_some() {
            return;
        }
        if let Some(found) = self.search.first(id, &places).await {
            log::info!(member = %id, address = found, previous = now, "found a member at a new address");
            self.parts.directory.found(id, &found);
        }
    }

    /// Sends the membership to members that may have restarted with an older one, for their readmission.
    async fn notify(&self, silent: &[MemberId]) {
        let logged = self.members.raft.metrics().borrow_watched().membership_config.clone();
        // No member can hold an older membership than the initial one.
        if logged.log_id().is_none_or(|it| it.index == 0) {
            return;
        }
        let places = silent.iter().filter_map(|id| Some((*id, self.parts.directory.address(*id)?)));
        let reported = places.map(|(id, address)| self.search.notify(id, address, &logged));
        futures::future::join_all(reported).await;
    }

    /// After a long time without a leader, logs the unreachable members and what to do if they
    /// moved.
    async fn warn_unreachable(&mut self, recorded: &Recorded) {
        if self.members.contact.leader().is_some() {
            self.warn_at = None;
            return;
        }
        let now = Instant::now();
        if *self.warn_at.get_or_insert(now + SAY_AFTER) > now {
            return;
        }
        self.warn_at = Some(now + SAY_AGAIN);
        let others = recorded.keys().filter(|id| **id != self.members.me);
        let (directory, search) = (&self.parts.directory, &self.search);
        let asked = others.map(|id| async move {
            let at = directory.address(*id)?;
            let cause = search.reach(*id, &at).await.err()?;
            Some(format!("member {id} at {at} ({cause})"))
        });
        let missing: Vec<_> =
            futures::future::join_all(asked).await.into_iter().flatten().collect();
        let election_ms_min = self.members.raft.config().election_timeout_min;
        if missing.is_empty() {
            log::warn!(
                slowest_response = ?now.elapsed(),
                "this member is in contact with no leader although all members respond. If \
                 `quorate status` shows one, check this member's disk and its peer port. If not: \
                 an election needs a round trip and an fsync within raft.election_ms_min \
                 ({election_ms_min} ms), so raise the election timeouts for slower links or disks"
            );
        } else {
            log::warn!(
                missing = missing.join(", "),
                "this member has no leader, and some members are unreachable: start them. If they were \
                 moved or replaced, list the current members in this member's configuration file \
                 (cluster.initial_members, join or seeds) and restart this member. If they run, \
                 `missing` gives the cause for each; the round trip must be below \
                 raft.election_ms_min ({election_ms_min} ms)"
            );
        }
    }

    /// Announces this member's address to the others, if it differs from the recorded one.
    async fn announce(&mut self, recorded: &Recorded) {
        let me = self.members.me;
        let Some(known) = recorded.get(&me) else { return };
        let Some(own) = self.own(known).await else {
            self.reported = None;
            return;
        };
        if self.reported.as_ref() != Some(&own) {
            log::warn!(
                member = %me, address = %own, recorded = %known,
                "this member's address differs from the recorded one; the leader will update it"
            );
            self.reported = Some(own.clone());
        }
        self.parts.announced.put(me, own.clone());
        let places = recorded.keys().filter(|id| **id != me);
        let places = places.filter_map(|id| Some((*id, self.parts.directory.address(*id)?)));
        let mut places: Vec<_> = places.collect();
        // The recorded members may have been replaced while this one was down.
        for (_, address) in &self.parts.configured {
            if self.members.contact.leader().is_none() && *address != own.peer {
                places.push((MemberId(0), address.clone()));
            }
        }
        let reported =
            places.into_iter().map(|(id, address)| self.search.announce(id, address, &own));
        futures::future::join_all(reported).await;
    }

    /// Returns this member's address, if it differs from the recorded one.
    async fn own(&mut self, recorded: &MemberAddress) -> Option<MemberAddress> {
        let OwnAddress { peer, client, listens } = self.parts.own.borrow().clone();
        let named = MemberAddress {
            peer: peer.clone().unwrap_or_else(|| recorded.peer.clone()),
            client: client.clone().unwrap_or_else(|| recorded.client.clone()),
        };
        if named != *recorded {
            return Some(named);
        }
        // The listen address need not be the one that peers dial, so use it only if the recorded
        // address does not reach this process.
        let (peer, client) = listens.filter(|_| peer.is_none() && !self.reached)?;
        let listens = Some(MemberAddress { peer, client }).filter(|listens| listens != recorded)?;
        let answers = self.search.process(self.members.me, &recorded.peer).await;
        // A name server that is down is no reason to give up a name that the configuration still has.
        let name = recorded.peer.rsplit_once(':').and_then(|(host, _)| Name::of(host));
        let is_configured = self.parts.configured.iter().any(|(_, it)| *it == recorded.peer);
        if is_configured && name.is_some_and(|name| name.unresolved().is_some()) {
            return None;
        }
        self.reached = answers == Some(self.parts.process);
        (!self.reached).then_some(listens)
    }
}
