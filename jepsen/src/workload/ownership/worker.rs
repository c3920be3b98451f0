//! One simulated worker.
//!
//! Owns its lives: each has a session and a runtime of its own, and does what the ownership loop of the
//! client library tells. Invariant: what it claims to act for, it looked after the session's validity at
//! that very time. Must not know who else there is.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_client::{
    Client as Library, OwnedPartition, Ownership, OwnershipEvent as Told, Reason, Session,
    SessionOptions, WorkerProfile,
};
use quorate_core::{ConnectionObservation, ConnectionReport, Epoch, MemberId, Name, PartitionId};
use quorate_proto::v1::{
    Guard, Operation, PartitionGuard, PutOperation, TransactionRequest, guard, operation,
    store_service_client::StoreServiceClient,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::{Request, transport::Channel};

use super::super::{
    bench::{Actor, Bench, Habit, boot_time, live},
    client::{Effect, Unanswered, entry, stamp},
};
use crate::history::{
    Stamp, What,
    ownership::{GuardedAnswer, GuardedCall, OwnershipEvent, WorkerClaim},
};

/// The time to live of workers' sessions.
const TTL: Duration = Duration::from_secs(2);

/// How often a worker looks whether it may still act, and acts.
const ACT_EVERY: Duration = Duration::from_millis(100);

/// How long after a blow the next one comes, milliseconds.
const BLOW_AFTER_MS: std::ops::Range<u64> = 2_000..7_000;

/// What a worker has of a life before it is struck. Faults of the network end lives early, and must not put off the blow
/// for ever.
const LIFE_MIN: Duration = Duration::from_secs(1);

/// In so many looks it reports connections.
const REPORTED_IN: u32 = 4;

/// How a life ends.
#[derive(Debug, Clone, Copy)]
enum Blow {
    Paused,
    Killed,
    Leaves,
}

/// What a worker acts for: since when, and until when it has looked.
#[derive(Debug, Clone, Copy)]
struct Acting {
    epoch: Epoch,
    from_ms: u64,
    until_ms: u64,
}

/// How a life has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Lost,
    Killed,
    Left,
}

/// What is dropped where no runtime can give anything back.
type Remains = (Library, Session, Ownership);

/// See the module.
pub(super) struct Worker {
    bench: Arc<Bench>,
    name: Name,
    node: MemberId,
    rng: StdRng,
    /// What it acted for when its former life ended.
    had: Vec<(PartitionId, Epoch)>,
    /// When it is struck next, in whichever life.
    struck_at: Option<Instant>,
    /// No more blows.
    calm: CancellationToken,
    stop: CancellationToken,
}

impl Worker {
    pub(super) fn new(
        bench: Arc<Bench>,
        name: Name,
        habit: &Habit,
        calm: CancellationToken,
        stop: CancellationToken,
    ) -> Self {
        let (node, rng) = (habit.node, StdRng::seed_from_u64(habit.seed));
        Self { bench, name, node, rng, had: Vec::new(), struck_at: None, calm, stop }
    }

    pub(super) fn live(mut self) {
        let stop = self.stop.clone();
        live(&stop, async || self.life().await);
    }

    async fn life(&mut self) -> Option<Remains> {
        let client = self.bench.library().ok()?;
        let profile = WorkerProfile { address: "10.99.0.254:1".into(), ..Default::default() };
        let mut ownership =
            client.own_partitions(&self.name, profile, SessionOptions::new(TTL)).with_warm_up();
        let session = self.register(&mut ownership).await?;
        let blow = match self.rng.random_range(0..3) {
            0 => Blow::Paused,
            1 => Blow::Killed,
            _ => Blow::Leaves,
        };
        let mut life = Life {
            worker: self,
            client: client.clone(),
            session: session.clone(),
            acting: BTreeMap::new(),
            blow: Some(blow),
        };
        life.write_as_before().await;
        let end = life.run(&mut ownership).await;
        life.worker.had = life.held();
        life.stop_all();
        match end {
            End::Lost => None,
            End::Killed => Some((client, session, ownership)),
            End::Left => {
                // When the cluster is out of reach the session's end says the same.
                let left = ownership.leave().await;
                drop(left);
                client.close().await;
                None
            }
        }
    }

    /// Registers as soon as no session that lives has the name.
    async fn register(&self, ownership: &mut Ownership) -> Option<Session> {
        loop {
            let told = tokio::select! {
                () = self.stop.cancelled() => return None,
                told = ownership.next() => told,
            };
            let worker = self.name.to_string();
            match told {
                Ok(Told::Registered(session)) => {
                    let session = session.to_string();
                    self.tell(OwnershipEvent::Registered { worker, session });
                    return ownership.session().cloned();
                }
                Err(error) if error.reason() == Some(Reason::AlreadyExists) => {
                    self.tell(OwnershipEvent::NameTaken { worker });
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    fn tell(&self, event: OwnershipEvent) {
        self.bench.recorder.add(What::Ownership(event));
    }
}

/// From a registration to its end.
struct Life<'a> {
    worker: &'a mut Worker,
    client: Library,
    session: Session,
    acting: BTreeMap<PartitionId, Acting>,
    blow: Option<Blow>,
}

impl Life<'_> {
    /// Works until the session is lost, or it leaves, or is killed.
    async fn run(&mut self, ownership: &mut Ownership) -> End {
        let mut ticks = interval(ACT_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let after = Duration::from_millis(self.worker.rng.random_range(BLOW_AFTER_MS));
        let now = Instant::now();
        let struck_at = (*self.worker.struck_at.get_or_insert(now + after)).max(now + LIFE_MIN);
        let (calm, stop) = (self.worker.calm.clone(), self.worker.stop.clone());
        loop {
            let strikes = self.blow.is_some() && !calm.is_cancelled();
            tokio::select! {
                biased;
                () = stop.cancelled() => return End::Left,
                () = sleep_until(struck_at), if strikes => {
                    let Some(blow) = self.blow.take() else { continue };
                    self.worker.struck_at = None;
                    self.tell_struck(blow);
                    match blow {
                        Blow::Killed => return End::Killed,
                        Blow::Leaves => return End::Left,
                        Blow::Paused => self.stand_still().await,
                    }
                }
                told = ownership.next() => match told {
                    Ok(Told::SessionLost(_)) | Err(_) => return End::Lost,
                    Ok(told) => self.obey(told, ownership),
                },
                _ = ticks.tick() => self.act().await,
            }
        }
    }

    /// Looks whether it may act, and if so does something for one of its partitions.
    async fn act(&mut self) {
        // Before it looks: what it finds holds at this time, whatever delays it.
        let now = now_ms();
        if !self.session.is_valid() {
            return;
        }
        self.acting.values_mut().for_each(|acting| acting.until_ms = now.max(acting.from_ms));
        let count = self.acting.len();
        if count > 0 {
            let at = self.worker.rng.random_range(0..count);
            let one = self.acting.iter().nth(at).map(|(id, acting)| (id.clone(), acting.epoch));
            if let Some((id, epoch)) = one {
                self.write(&id, epoch).await;
            }
        }
        if self.worker.rng.random_range(0..REPORTED_IN) == 0 {
            self.report().await;
        }
    }

    /// Says of connections of its partitions that they are up, or broken. Only those of the grants that it
    /// has are heard.
    async fn report(&mut self) {
        let Ok(found) = self.client.list_connections(None).local().await else { return };
        let session = self.session.id();
        let mut reports = Vec::new();
        for connection in found.value {
            let Some(status) = connection.status else { continue };
            if status.from.session == session || status.to.session == session {
                let seen = match self.worker.rng.random_range(0..4) {
                    0 => ConnectionObservation::Broken("as chance will have it".to_owned()),
                    _ => ConnectionObservation::Up,
                };
                let (from_epoch, to_epoch) = (status.from.epoch, status.to.epoch);
                reports.push(ConnectionReport { id: connection.id, from_epoch, to_epoch, seen });
            }
        }
        if !reports.is_empty() {
            // Whatever comes of it is in the change stream.
            let _ = self.client.report_connections(session, reports).await;
        }
    }

    /// The thread, and with it the keep-alives. Then it writes for everything that it had, without
    /// a look at its session: the guard must refuse what is not its own any more.
    async fn stand_still(&mut self) {
        std::thread::sleep(2 * TTL);
        for (id, epoch) in self.held() {
            self.write(&id, epoch).await;
        }
    }

    /// Writes for what its former life had. The name was free for it to come back, so that life's
    /// session is over: the guard must refuse all of it.
    async fn write_as_before(&mut self) {
        for (id, epoch) in std::mem::take(&mut self.worker.had) {
            self.write(&id, epoch).await;
        }
    }

    fn held(&self) -> Vec<(PartitionId, Epoch)> {
        self.acting.iter().map(|(id, acting)| (id.clone(), acting.epoch)).collect()
    }

    fn obey(&mut self, told: Told, ownership: &mut Ownership) {
        match told {
            Told::Assigned(partition) | Told::Changed(partition) => self.begin(&partition),
            Told::ReleaseRequested(partition) | Told::Deleted(partition) => {
                self.stop(partition.id());
                ownership.release(&partition);
            }
            Told::Lost(partition) => self.stop(partition.id()),
            // The other moves wait for their timeout.
            Told::WarmUp(partition) if self.worker.rng.random_bool(0.7) => {
                ownership.ready(partition.id())
            }
            _ => {}
        }
    }

    fn begin(&mut self, partition: &OwnedPartition) {
        let (now, id, epoch) = (now_ms(), partition.id(), partition.epoch());
        // Whoever stood still in between must not believe what it read before.
        let new = self.acting.get(id).is_none_or(|acting| acting.epoch != epoch);
        if new && partition.may_act() {
            self.stop(id);
            self.acting.insert(id.clone(), Acting { epoch, from_ms: now, until_ms: now });
        }
    }

    fn stop(&mut self, id: &PartitionId) {
        let Some(Acting { epoch, from_ms, until_ms }) = self.acting.remove(id) else { return };
        let worker = format!("{} {}", self.worker.name, self.session.id());
        let (partition, epoch) = (id.to_string(), epoch.to_string());
        let claim = WorkerClaim { worker, partition, epoch, from_ms, until_ms };
        self.worker.tell(OwnershipEvent::Claim(claim));
    }

    fn stop_all(&mut self) {
        let all: Vec<PartitionId> = self.acting.keys().cloned().collect();
        for id in all {
            self.stop(&id);
        }
    }

    /// A write that the cluster does only while the partition is owned in this epoch.
    async fn write(&self, id: &PartitionId, epoch: Epoch) {
        let bench = &self.worker.bench;
        let (partition, value) = (id.to_string(), bench.fresh_value());
        let call = GuardedCall::Guarded { partition, epoch: epoch.to_string(), value };
        let actor = Actor::onlooker(bench, self.worker.node);
        let mut client = bench.client(self.worker.node);
        let request = client.request(transaction(&call, epoch));
        let sending = client.ask(Effect::Write, |store| commit(store, request));
        bench.record(&actor, call, What::Guarded, sending).await;
    }

    fn tell_struck(&self, blow: Blow) {
        let how = match blow {
            Blow::Paused => "paused",
            Blow::Killed => "killed",
            Blow::Leaves => "leaves",
        };
        let worker = self.worker.name.to_string();
        self.worker.tell(OwnershipEvent::Struck { worker, how: how.to_owned() });
    }
}

fn transaction(call: &GuardedCall, epoch: Epoch) -> TransactionRequest {
    let (partition, _, value) = call.parts();
    let put = PutOperation {
        key: Some(entry(&format!("effect/{partition}"))),
        value: value.to_string().into_bytes().into(),
        ..PutOperation::default()
    };
    let guarded = PartitionGuard { partition: partition.to_owned(), epoch: Some(epoch.into()) };
    TransactionRequest {
        success: vec![Operation { operation: Some(operation::Operation::Put(put)) }],
        guards: vec![Guard { guard: Some(guard::Guard::Partition(guarded)) }],
        ..TransactionRequest::default()
    }
}

async fn commit(
    mut store: StoreServiceClient<Channel>,
    request: Request<TransactionRequest>,
) -> Result<(GuardedAnswer, Stamp), Unanswered> {
    let response = store.transaction(request).await?.into_inner();
    Ok((GuardedAnswer::Written, stamp(response.header.as_ref())?))
}

fn now_ms() -> u64 {
    u64::try_from(boot_time().as_millis()).unwrap_or(u64::MAX)
}
