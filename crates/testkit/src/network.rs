//! The links between members, and between programs and members: which are cut, held, blocked or slow, and how often they break.
//!
//! A cut or blocked link drops packets, as a firewall does: the sender learns nothing, and its connection
//! breaks after [`Conditions::patience`]. If the link heals before that, the messages still arrive, as TCP
//! retransmits them. A hold only delays: it breaks no connection, however long it lasts.
//!
//! Invariants: nothing passes between a member's former life and anybody. All delays and breaks come
//! from one seeded generator. Must not know what the messages mean.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorate_core::MemberId;
use quorate_platform::task::Process;
use quorate_replica::transport::{Peer, PeerError, PeerErrorKind, Transport};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom as _};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};
use tonic::service::Routes;

use crate::{peer::SimTransport, transcript::Transcript};

/// Connections share a link of limited bandwidth in segments of this size.
const SEGMENT_BYTES: u32 = 16 << 10;

/// Programs have the ids from here on.
const FIRST_PROGRAM: u64 = 1_001;

/// The latency and reliability of all links.
#[derive(Debug, Clone, Copy)]
pub struct Conditions {
    /// The minimum one-way delay.
    pub delay_min: Duration,
    /// The maximum one-way delay.
    pub delay_max: Duration,
    /// How many messages per million break their connection. The sender gets an error, and cannot know
    /// whether the message arrived.
    pub breaks_ppm: u32,
    /// The timeout of a unary call.
    pub call_max: Duration,
    /// How long a stream waits at a cut link before it breaks.
    pub patience: Duration,
}

impl Default for Conditions {
    fn default() -> Self {
        Self {
            delay_min: Duration::from_millis(1),
            delay_max: Duration::from_millis(5),
            breaks_ppm: 0,
            call_max: Duration::from_millis(600),
            patience: Duration::from_millis(1200),
        }
    }
}

/// Message counts, with which a test can check that its faults had an effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Messages that arrived.
    pub delivered: u64,
    /// Messages that a broken connection lost.
    pub broken: u64,
    /// Messages that met a cut link.
    pub stalled: u64,
    /// Links that were cut, counting each direction.
    pub cuts: u64,
}

/// The network of a simulated cluster. A clone is the same network.
#[derive(Clone)]
pub struct SimNetwork {
    shared: Arc<Shared>,
}

struct Shared {
    links: Mutex<Links>,
    /// Tells of every change to cuts and lives.
    changed: watch::Sender<()>,
    transcript: Transcript,
}

struct Links {
    conditions: Conditions,
    random: StdRng,
    /// (from, to).
    cut: BTreeSet<(MemberId, MemberId)>,
    /// (client, server).
    blocked: BTreeSet<(MemberId, MemberId)>,
    /// Whether every attempt to open a connection fails.
    fails_dials: bool,
    /// By (from, to).
    holds: BTreeMap<(MemberId, MemberId), Hold>,
    /// By (from, to).
    bottlenecks: BTreeMap<(MemberId, MemberId), Bottleneck>,
    /// The largest message that passes, by (from, to).
    mtus: BTreeMap<(MemberId, MemberId), u32>,
    lives: BTreeMap<MemberId, Life>,
    serving: BTreeMap<MemberId, Arc<dyn Peer>>,
    /// The client services of the members that have started.
    services: BTreeMap<MemberId, Routes>,
    /// The process of each current life.
    processes: BTreeMap<MemberId, Process>,
    counts: Counts,
    trace: Trace,
}

/// Delays the connections of one link, each until a time of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hold {
    /// The share of the connections that are held, new ones included.
    pub(crate) percent: u32,
    /// Each one's release is drawn from this range.
    pub(crate) until: RangeInclusive<Instant>,
}

struct Bottleneck {
    bytes_per_second: u32,
    busy_until: Instant,
}

/// One direction of one connection.
pub(crate) struct Route {
    pub(crate) from: End,
    pub(crate) to: End,
    is_from_client: bool,
    /// Replaces [`Conditions::patience`].
    pub(crate) patience: Option<Duration>,
    /// The last hold that it met, and the release that was drawn for it.
    held: Option<(Hold, Instant)>,
}

impl Route {
    /// Client to server, and server to client.
    pub(crate) fn both(client: End, server: End) -> [Self; 2] {
        [(client, server, true), (server, client, false)].map(|(from, to, is_from_client)| Self {
            from,
            to,
            is_from_client,
            patience: None,
            held: None,
        })
    }
}

/// The connection has broken.
pub(crate) struct Broken;

/// Counts the lives of a member: a restart begins another one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Life(u64);

/// A member in one of its lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) id: MemberId,
    life: Life,
}

enum Link {
    Open,
    Cut,
    HeldUntil(Instant),
    /// One of the two ends is no more.
    Gone,
}

impl SimNetwork {
    /// A network without cuts.
    #[must_use]
    pub fn new(seed: u64, conditions: Conditions) -> Self {
        let links = Links {
            conditions,
            random: StdRng::seed_from_u64(seed),
            cut: BTreeSet::new(),
            blocked: BTreeSet::new(),
            fails_dials: false,
            holds: BTreeMap::new(),
            bottlenecks: BTreeMap::new(),
            mtus: BTreeMap::new(),
            lives: BTreeMap::new(),
            serving: BTreeMap::new(),
            services: BTreeMap::new(),
            processes: BTreeMap::new(),
            counts: Counts::default(),
            trace: Trace::new(),
        };
        let (links, changed) = (Mutex::new(links), watch::Sender::new(()));
        Self { shared: Arc::new(Shared { links, changed, transcript: Transcript::default() }) }
    }

    /// Cuts every link between the two groups, both ways.
    pub fn partition(&self, one: &[MemberId], other: &[MemberId]) {
        let pairs = one.iter().flat_map(|a| other.iter().map(|b| (*a, *b)));
        for (a, b) in pairs.filter(|(a, b)| a != b) {
            self.cut_one_way(a, b);
            self.cut_one_way(b, a);
        }
    }

    /// Cuts the link from one member to another, in that direction only.
    pub fn cut_one_way(&self, from: MemberId, to: MemberId) {
        self.change(|links| {
            if links.cut.insert((from, to)) {
                links.counts.cuts += 1;
            }
        });
        tracing::debug!(%from, %to, "cut a link");
    }

    /// Drops the packets of connections that `client` opens to `server`. Those opened by `server` work.
    pub(crate) fn block(&self, client: MemberId, server: MemberId) {
        self.change(|links| links.blocked.insert((client, server)));
        tracing::debug!(%client, %server, "blocked connections");
    }

    /// Lets no new connection open, as if no name resolved. Open connections keep working.
    #[cfg(test)]
    pub(crate) fn fail_dials(&self) {
        self.change(|links| links.fails_dials = true);
    }

    pub(crate) fn fails_dials(&self) -> bool {
        self.shared.links.lock().fails_dials
    }

    /// Holds what one member sends to another.
    pub(crate) fn hold(&self, from: MemberId, to: MemberId, hold: Hold) {
        self.change(|links| links.holds.insert((from, to), hold));
        tracing::debug!(%from, %to, "held a link");
    }

    /// Limits the bandwidth from one member to another.
    pub(crate) fn throttle(&self, from: MemberId, to: MemberId, bytes_per_second: u32) {
        let bottleneck = Bottleneck { bytes_per_second, busy_until: Instant::now() };
        self.change(|links| links.bottlenecks.insert((from, to), bottleneck));
        tracing::debug!(%from, %to, bytes_per_second, "throttled a link");
    }

    /// Drops the messages of over `bytes` from one member to another, as a wrong MTU does.
    #[cfg(test)]
    pub(crate) fn limit_mtu(&self, from: MemberId, to: MemberId, bytes: u32) {
        self.change(|links| links.mtus.insert((from, to), bytes));
    }

    /// Whether each of the two can open connections to the other.
    pub(crate) fn connects(&self, one: MemberId, other: MemberId) -> bool {
        let links = self.shared.links.lock();
        let is_open = |pair| !links.cut.contains(pair) && !links.blocked.contains(pair);
        [(one, other), (other, one)].iter().all(is_open)
    }

    /// Heals all links.
    pub fn heal(&self) {
        self.change(|links| links.fails_dials = false);
        self.heal_where(|_, _| true);
    }

    /// Mends the links between members, and leaves those of programs as they are.
    pub(crate) fn heal_members(&self) {
        self.heal_where(|one, other| !is_program(one) && !is_program(other));
    }

    /// Mends the links between the pairs that `chosen` accepts.
    pub(crate) fn heal_where(&self, chosen: impl Fn(MemberId, MemberId) -> bool) {
        let stays = |(one, other): &(MemberId, MemberId)| !chosen(*one, *other);
        self.change(|links| {
            links.cut.retain(stays);
            links.blocked.retain(stays);
            links.holds.retain(|pair, _| stays(pair));
            links.bottlenecks.retain(|pair, _| stays(pair));
            links.mtus.retain(|pair, _| stays(pair));
        });
        tracing::debug!("mended links");
    }

    /// Sets the conditions of all links.
    pub fn set_conditions(&self, conditions: Conditions) {
        self.change(|links| links.conditions = conditions);
    }

    /// The message counts so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.shared.links.lock().counts
    }

    /// A hash of all messages, with their times and outcomes. Identical executions have the same one.
    #[must_use]
    pub fn trace(&self) -> u64 {
        self.shared.links.lock().trace.hash.finish()
    }

    /// Begins a member's next life; the transport is its way out.
    pub(crate) fn begin_life(&self, id: MemberId) -> Arc<dyn Transport> {
        Arc::new(SimTransport::new(self.clone(), self.next_life(id)))
    }

    /// Adds a host for a program.
    pub(crate) fn begin_program(&self) -> End {
        let last = self.shared.links.lock().lives.keys().next_back().map_or(0, |id| id.get());
        self.next_life(MemberId(FIRST_PROGRAM.max(last + 1)))
    }

    fn next_life(&self, id: MemberId) -> End {
        self.change(|links| {
            links.processes.insert(id, Process::default());
            let life = links.lives.entry(id).or_default();
            life.0 += 1;
            End { id, life: *life }
        })
    }

    /// The process of a member's or a program's latest life.
    pub(crate) fn process(&self, id: MemberId) -> Process {
        self.shared.links.lock().processes.get(&id).cloned().unwrap_or_default()
    }

    /// Every member that has ever run.
    pub(crate) fn members(&self) -> Vec<MemberId> {
        self.shared.links.lock().lives.keys().copied().filter(|id| !is_program(*id)).collect()
    }

    /// The record of the messages, for golden traces.
    pub(crate) fn transcript(&self) -> &Transcript {
        &self.shared.transcript
    }

    /// A member in its current life.
    #[cfg(test)]
    pub(crate) fn end_of(&self, id: MemberId) -> End {
        End { id, life: self.shared.links.lock().lives.get(&id).copied().unwrap_or_default() }
    }

    /// From now on others reach the member.
    pub(crate) fn serve(&self, id: MemberId, peer: Arc<dyn Peer>) {
        self.change(|links| links.serving.insert(id, peer));
    }

    /// From now on programs reach the member.
    pub(crate) fn serve_clients(&self, id: MemberId, routes: Routes) {
        self.change(|links| links.services.insert(id, routes));
    }

    /// Whether a member accepts the connections of programs.
    pub(crate) fn listens(&self, id: MemberId) -> bool {
        self.shared.links.lock().services.contains_key(&id)
    }

    /// A random one of the members that do.
    pub(crate) fn any_listening(&self) -> Option<MemberId> {
        let links = &mut *self.shared.links.lock();
        links.services.keys().copied().choose(&mut links.random)
    }

    /// Refuses new calls of programs. Those in flight continue.
    pub(crate) fn refuse_clients(&self, id: MemberId) {
        drop(self.change(|links| links.services.remove(&id)));
    }

    /// Ends a member's or a program's life: all its connections break.
    pub(crate) fn end_life(&self, id: MemberId) {
        self.refuse_clients(id);
        self.change(|links| {
            links.serving.remove(&id);
            links.lives.entry(id).or_default().0 += 1;
        });
    }

    /// Who serves under this id now. A refusal takes its time, as any answer does.
    pub(crate) async fn reach(&self, id: MemberId) -> Result<(End, Arc<dyn Peer>), PeerError> {
        self.find(id, |links| links.serving.get(&id).cloned()).await
    }

    /// Like [`Self::reach`], for the client services.
    pub(crate) async fn reach_services(&self, id: MemberId) -> Result<(End, Routes), PeerError> {
        self.find(id, |links| links.services.get(&id).cloned()).await
    }

    async fn find<T>(
        &self,
        id: MemberId,
        server: impl FnOnce(&Links) -> Option<T>,
    ) -> Result<(End, T), PeerError> {
        {
            let links = self.shared.links.lock();
            if let Some(server) = server(&links) {
                let life = links.lives.get(&id).copied().unwrap_or_default();
                return Ok((End { id, life }, server));
            }
        }
        tokio::time::sleep(self.draw().0).await;
        Err(PeerError::new(PeerErrorKind::Unreachable, "connection refused"))
    }

    pub(crate) fn call_max(&self) -> Duration {
        self.shared.links.lock().conditions.call_max
    }

    /// Returns when the next message of a route arrives, which was sent at `sent_at`.
    pub(crate) async fn carry(
        &self,
        route: &mut Route,
        sent_at: Instant,
        bytes: u32,
    ) -> Result<(), Broken> {
        let (from, to) = (route.from, route.to);
        let (delay, breaks, patience) = self.draw();
        self.transmit(from.id, to.id, bytes).await;
        sleep_until(sent_at + delay).await;
        let mut changed = self.shared.changed.subscribe();
        let mut give_up = None;
        loop {
            changed.mark_unchanged();
            // The sender is in the network itself: `changed` lives as long as this call.
            match self.link(route, bytes) {
                Link::Gone => return Err(Broken),
                Link::Open if breaks => {
                    self.pass(from, to, "broken", |counts| counts.broken += 1);
                    return Err(Broken);
                }
                Link::Open => {
                    self.pass(from, to, "delivered", |counts| counts.delivered += 1);
                    return Ok(());
                }
                Link::HeldUntil(release) => drop(timeout_at(release, changed.changed()).await),
                Link::Cut => {
                    let give_up = *give_up.get_or_insert_with(|| {
                        self.pass(from, to, "stalled", |counts| counts.stalled += 1);
                        Instant::now() + route.patience.unwrap_or(patience)
                    });
                    drop(timeout_at(give_up, changed.changed()).await.map_err(|_| Broken)?);
                }
            }
        }
    }

    /// Takes the time that the link's bandwidth needs for these bytes.
    async fn transmit(&self, from: MemberId, to: MemberId, mut bytes: u32) {
        while bytes > 0 {
            let segment = bytes.min(SEGMENT_BYTES);
            let done_at = {
                let mut links = self.shared.links.lock();
                let Some(link) = links.bottlenecks.get_mut(&(from, to)) else { return };
                link.busy_until = link.busy_until.max(Instant::now())
                    + Duration::from_secs(1) * segment / link.bytes_per_second;
                link.busy_until
            };
            sleep_until(done_at).await;
            bytes -= segment;
        }
    }

    /// Waits until one of the two ends is no more.
    pub(crate) async fn gone(&self, from: End, to: End) {
        let mut changed = self.shared.changed.subscribe();
        while self.lives(from, to) && changed.changed().await.is_ok() {}
    }

    /// Whether both ends are in their current life.
    pub(crate) fn lives(&self, from: End, to: End) -> bool {
        let links = self.shared.links.lock();
        [from, to].iter().all(|end| links.lives.get(&end.id) == Some(&end.life))
    }

    fn link(&self, route: &mut Route, bytes: u32) -> Link {
        if !self.lives(route.from, route.to) {
            return Link::Gone;
        }
        let links = &mut *self.shared.links.lock();
        let pair = (route.from.id, route.to.id);
        let opened = if route.is_from_client { pair } else { (pair.1, pair.0) };
        let is_too_large = links.mtus.get(&pair).is_some_and(|mtu| bytes > *mtu);
        if links.cut.contains(&pair) || links.blocked.contains(&opened) || is_too_large {
            return Link::Cut;
        }
        let Some(hold) = links.holds.get(&pair) else { return Link::Open };
        route.held.take_if(|(met, _)| met != hold);
        let (_, release) = route.held.get_or_insert_with(|| {
            let (first, last) = (*hold.until.start(), *hold.until.end());
            let release = first + links.random.random_range(Duration::ZERO..=last - first);
            let is_held = links.random.random_ratio(hold.percent, 100);
            (hold.clone(), if is_held { release } else { Instant::now() })
        });
        if *release > Instant::now() { Link::HeldUntil(*release) } else { Link::Open }
    }

    fn draw(&self) -> (Duration, bool, Duration) {
        let mut links = self.shared.links.lock();
        let Conditions { delay_min, delay_max, breaks_ppm, patience, .. } = links.conditions;
        let delay = links.random.random_range(delay_min..=delay_max.max(delay_min));
        let breaks = links.random.random_range(0..1_000_000) < breaks_ppm;
        (delay, breaks, patience)
    }

    fn pass(&self, from: End, to: End, what: &'static str, count: impl FnOnce(&mut Counts)) {
        let mut links = self.shared.links.lock();
        count(&mut links.counts);
        links.trace.add(from.id, to.id, what);
    }

    fn change<T>(&self, change: impl FnOnce(&mut Links) -> T) -> T {
        let result = change(&mut self.shared.links.lock());
        self.shared.changed.send_replace(());
        result
    }
}

/// Whether this id belongs to a program rather than a member.
pub(crate) fn is_program(id: MemberId) -> bool {
    id.get() >= FIRST_PROGRAM
}

/// What passed, folded into one number.
struct Trace {
    started: Instant,
    hash: DefaultHasher,
}

impl Trace {
    fn new() -> Self {
        Self { started: Instant::now(), hash: DefaultHasher::new() }
    }

    fn add(&mut self, from: MemberId, to: MemberId, what: &'static str) {
        let at = self.started.elapsed();
        tracing::trace!(?at, %from, %to, what, "message");
        (at.as_nanos(), from, to, what).hash(&mut self.hash);
    }
}
