//! Holders of one lock, one shard and one GPU, in each of several clusters that replace each other.
//!
//! They behave like the client library: each has a session with the default TTL, and acts only while its lease is valid. The
//! owner of the shard keeps state, so it resumes after an outage if its session has survived.
//!
//! The oracle: when a holder starts or resumes to act, all earlier holders of the same thing have stopped, and had lower epochs.
//! That includes the holders of another cluster, unless this one cannot know of them: no rule helps while two clusters serve out
//! of each other's reach.

use std::{collections::BTreeMap, time::Duration};

use quorate_control::coordinator::Coordinator;
use quorate_core::{
    ClusterId, Command, Entry, Epoch, Holder as AllocationHolder, Key, KeyRange, Operation, Pool,
    PoolPolicy, Precondition, Record, RegisterWorker, Reply, RequestAllocation, Resources,
    SessionId, State, Tenant, Test, Transaction,
    fixtures::{chain, name, partition, resources},
};
use quorate_replica::outcome::Freshness;
use tokio::time::Instant;

use super::world::{SECOND, draw};

const TTL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Thing {
    Lock,
    Shard,
    Gpu,
}

impl Thing {
    pub(super) const ALL: [Self; 3] = [Self::Lock, Self::Shard, Self::Gpu];
}

#[derive(Debug)]
struct Holder {
    thing: Thing,
    cluster: ClusterId,
    session: SessionId,
    /// Just before it sent its last acknowledged keep-alive.
    renewed: Instant,
    has_asked: bool,
    /// Its fencing token, and when it first acted under that.
    grant: Option<(Epoch, Instant)>,
    has_stopped: bool,
}

impl Holder {
    fn is_valid(&self) -> bool {
        !self.has_stopped && self.renewed.elapsed() < TTL * 99 / 100
    }

    fn request(&self) -> Command {
        let session = self.session;
        match self.thing {
            Thing::Lock => {
                let key = Key::entry("lock");
                let target = KeyRange::Single(key.clone());
                let record = Record::Entry(Entry { value: "mine".into(), session: Some(session) });
                Command::Transaction(Transaction {
                    preconditions: vec![Precondition { target, test: Test::Absent }],
                    success: vec![Operation::Put { key, record, return_previous: false }],
                    ..Transaction::default()
                })
            }
            Thing::Shard => Command::RegisterWorker(RegisterWorker {
                name: name(&format!("w{}", session.revision)),
                session,
                address: "127.0.0.1:1".into(),
                capacity: Resources::default(),
                labels: BTreeMap::new(),
            }),
            Thing::Gpu => Command::RequestAllocation(RequestAllocation {
                pool: name("gpus"),
                tenant: name("team"),
                amount: resources([("gpu", 1)]),
                priority: 0,
                holder: AllocationHolder::Session(session),
                epoch: None,
            }),
        }
    }

    /// Returns its fencing token, if it has the thing in `state`.
    fn epoch_in(&self, state: &State) -> Option<Epoch> {
        let mut held = state.bound_to(self.session)?.iter();
        match self.thing {
            Thing::Lock => {
                let revision = state.get(held.next()?)?.created;
                Some(Epoch { restore: self.session.restore, revision })
            }
            Thing::Shard => {
                let shard = state.partition(&partition("carts/0"))?;
                shard.epoch.filter(|_| held.any(|key| key.as_partition().is_some()))
            }
            Thing::Gpu => {
                let allocation = state.allocation(&held.find_map(Key::as_allocation)?)?;
                Some(allocation.grant()?.epoch)
            }
        }
    }
}

/// All holders so far, and what their clusters can know of each other.
#[derive(Debug, Default)]
pub(super) struct Holders {
    all: Vec<Holder>,
    /// When each new cluster was made. It must allow for all holders that were not renewed since.
    made: BTreeMap<ClusterId, Instant>,
    /// When the first cluster could last have asked the second.
    met: BTreeMap<(ClusterId, ClusterId), Instant>,
}

/// Creates the network of the shard and the pool of the GPU.
pub(super) async fn set_up(coordinator: &Coordinator) {
    let tenants = [(name("team"), Tenant { weight: 1, ..Tenant::default() })].into();
    let pool = Pool { capacity: resources([("gpu", 1)]), tenants, policy: PoolPolicy::default() };
    let network = Command::ApplyNetwork(chain("carts", 1));
    for command in [network, Command::PutPool { name: name("gpus"), pool }] {
        let committed = coordinator.propose(command, Instant::now() + 10 * SECOND).await;
        committed.unwrap().outcome.result.unwrap();
    }
}

async fn commit(coordinator: &Coordinator, command: Command) -> Option<Reply> {
    let committed = coordinator.propose(command, Instant::now() + TIMEOUT).await;
    committed.ok()?.outcome.result.ok()
}

impl Holders {
    pub(super) fn note_made(&mut self, cluster: ClusterId) {
        self.made.insert(cluster, Instant::now());
    }

    /// Notes that `cluster` has had the chance to learn what `other` has granted so far.
    pub(super) fn note_meeting(&mut self, cluster: ClusterId, other: ClusterId) {
        self.met.insert((cluster, other), Instant::now());
    }

    /// Returns the tokens of those who now hold something in `cluster`.
    pub(super) fn held(&self, cluster: ClusterId) -> BTreeMap<Thing, Epoch> {
        let acting = self.all.iter().filter(|it| it.cluster == cluster && it.is_valid());
        acting.filter_map(|holder| Some((holder.thing, holder.grant?.0))).collect()
    }

    /// Makes one holder of this cluster release what it has, so that another takes its place.
    pub(super) async fn release(&mut self, coordinator: &Coordinator) {
        let thing = Thing::ALL[usize::try_from(draw() % 3).unwrap()];
        if let Some(index) = self.current(coordinator.cluster_id(), thing) {
            self.all[index].has_stopped = true;
            commit(coordinator, Command::CloseSession { id: self.all[index].session }).await;
        }
    }

    /// Lets the holders of the coordinator's cluster take one step. Fails with a description if one breaks the oracle.
    pub(super) async fn step(&mut self, coordinator: &Coordinator) -> Result<(), String> {
        for thing in Thing::ALL {
            match self.current(coordinator.cluster_id(), thing) {
                Some(index) => self.renew(index, coordinator).await?,
                None => self.open(thing, coordinator).await,
            }
        }
        Ok(())
    }

    fn current(&self, cluster: ClusterId, thing: Thing) -> Option<usize> {
        self.all
            .iter()
            .rposition(|it| it.cluster == cluster && it.thing == thing && !it.has_stopped)
    }

    async fn open(&mut self, thing: Thing, coordinator: &Coordinator) {
        let renewed = Instant::now();
        let open = Command::OpenSession { ttl_ms: TTL.as_secs() * 1_000, label: "".into() };
        if let Some(Reply::OpenSession { id: session, .. }) = commit(coordinator, open).await {
            self.all.push(Holder {
                thing,
                cluster: coordinator.cluster_id(),
                session,
                renewed,
                has_asked: false,
                grant: None,
                has_stopped: false,
            });
        }
    }

    async fn renew(&mut self, index: usize, coordinator: &Coordinator) -> Result<(), String> {
        let holder = &mut self.all[index];
        let was_valid = holder.is_valid();
        if !was_valid && holder.thing != Thing::Shard {
            holder.has_stopped = true;
            return Ok(());
        }

        let sent = Instant::now();
        let renewal = tokio::time::timeout(TIMEOUT, coordinator.keep_alive(vec![holder.session]));
        let Ok(Ok(ended)) = renewal.await else { return Ok(()) };
        if !ended.is_empty() {
            holder.has_stopped = true;
            return Ok(());
        }
        let read = coordinator.read(Freshness::Linearizable, Instant::now() + TIMEOUT);
        let Ok(view) = read.await else { return Ok(()) };
        holder.renewed = sent;

        let Some(epoch) = holder.epoch_in(&view.state) else {
            holder.has_stopped = holder.grant.is_some();
            if holder.grant.is_none() && (!holder.has_asked || holder.thing == Thing::Lock) {
                holder.has_asked = commit(coordinator, holder.request()).await.is_some();
            }
            return Ok(());
        };
        if was_valid && holder.grant.is_some() {
            return Ok(());
        }
        holder.grant.get_or_insert((epoch, Instant::now()));
        self.check(index, epoch)
    }

    /// Checks a holder that starts or resumes to act.
    fn check(&self, index: usize, epoch: Epoch) -> Result<(), String> {
        let holder = &self.all[index];
        for (other_index, other) in self.all.iter().enumerate() {
            let Some((other_epoch, granted)) = other.grant else { continue };
            let has_met = self.met.get(&(holder.cluster, other.cluster)) >= Some(&granted);
            let is_former = self.made.get(&holder.cluster) >= Some(&other.renewed);
            let is_known = other.cluster == holder.cluster || has_met || is_former;
            if other_index == index || other.thing != holder.thing || !is_known {
                continue;
            }

            if other.is_valid() {
                return Err(format!("two holders act: {holder:?} and {other:?}"));
            }
            if other_epoch >= epoch {
                return Err(format!("an epoch has gone back: {holder:?} after {other:?}"));
            }
        }
        Ok(())
    }
}
