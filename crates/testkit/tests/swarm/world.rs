//! What the copies of one seed share: their database, the misbehaviour of their code, and the oracle.

use std::{
    collections::BTreeMap,
    future::pending,
    ops::Range,
    panic::resume_unwind,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use quorate::{JobError, store::Epoch};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    oracle::Oracle,
    plan::{Callback, Fault, Feature, Plan},
};

pub(crate) const SET: &str = "hits";
pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// The parts of a transfer. Concurrent transfers take turns with them.
const CHUNKS: u32 = 5;

/// The number of hits of each key.
pub(crate) type Counters = BTreeMap<String, u64>;

/// Whoever holds the lock is sending.
type Link = Arc<tokio::sync::Mutex<()>>;

pub(crate) fn keys() -> Vec<String> {
    (0..32).map(|it| format!("key{it}")).collect()
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) oracle: Mutex<Oracle>,
    pub(crate) misbehaviours: Mutex<Vec<Misbehaviour>>,
    /// Whether requests are rare, which makes long waits cheap.
    pub(crate) is_quiet: AtomicBool,
    /// By name, with the highest epoch that has read or written it.
    database: Mutex<BTreeMap<String, (Epoch, Option<Counters>)>>,
    /// By run, and by whether it carries saves.
    links: Mutex<BTreeMap<(usize, bool), Link>>,
    /// How long one load or save needs its link.
    transfer_time: Duration,
    random: Mutex<StdRng>,
}

/// Tells the oracle when a call that misbehaves has ended, also by a cancellation.
struct RunningCall<'a>(&'a World, usize);

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        self.0.oracle.lock().ends(self.1);
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Misbehaviour {
    pub(crate) callback: Callback,
    pub(crate) fault: Fault,
    pub(crate) scope: Scope,
    /// `None` lasts until the operator's last action.
    pub(crate) until: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Shard(u32),
    Run(usize),
    All,
}

/// Where a callback runs: in which run of a copy, and for which shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) run: usize,
    pub(crate) shard: u32,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        Self {
            plan: Plan::draw(&mut random),
            oracle: Mutex::new(Oracle::new()),
            misbehaviours: Mutex::default(),
            is_quiet: AtomicBool::new(false),
            database: Mutex::default(),
            links: Mutex::default(),
            transfer_time: Duration::from_millis(random.random_range(100..1_500)),
            random: Mutex::new(random),
        }
    }

    /// Returns the count that the set is created with.
    pub(crate) fn first_count(&self) -> u32 {
        if self.has(Feature::ManyShards) { 12 } else { 4 }
    }

    /// Lets these callbacks fail in `scope`, for `time` or until the repair.
    pub(crate) fn fail(&self, callbacks: &[Callback], scope: Scope, time: Option<Duration>) {
        let until = time.map(|time| Instant::now() + time);
        for &callback in callbacks {
            let misbehaviour = Misbehaviour { callback, fault: Fault::Fails, scope, until };
            self.misbehaviours.lock().push(misbehaviour);
        }
    }

    /// Returns whether a load or a save is using its link.
    pub(crate) fn is_transferring(&self) -> bool {
        self.links.lock().values().any(|link| link.try_lock().is_err())
    }

    async fn transfer(&self, run: usize, is_save: bool) {
        let link = self.links.lock().entry((run, is_save)).or_default().clone();
        for _ in 0..CHUNKS {
            let _turn = link.lock().await;
            sleep(self.transfer_time / CHUNKS).await;
        }
    }

    /// Only force ends a stop that waits for code that never returns.
    pub(crate) fn forces_stops(&self) -> bool {
        self.plan.faults.contains(&Fault::NeverReturns)
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.plan.features.contains(&feature)
    }

    pub(crate) fn pick<T: Clone>(&self, all: &[T]) -> Option<T> {
        all.choose(&mut *self.random.lock()).cloned()
    }

    pub(crate) fn duration(&self, ms: Range<u64>) -> Duration {
        Duration::from_millis(self.random.lock().random_range(ms))
    }

    pub(crate) async fn rest(&self, ms: Range<u64>) {
        sleep(self.duration(ms)).await;
    }

    /// Awaits a cancel-safe call of the library.
    pub(crate) async fn wait<F: Future>(&self, call: impl Fn() -> F) -> F::Output {
        while self.has(Feature::Cancellation) {
            if let Ok(output) = timeout(self.duration(1..2_000), call()).await {
                return output;
            }
        }
        call().await
    }

    pub(crate) fn fault(&self, callback: Callback, place: Place) -> Option<Fault> {
        let scopes = [Scope::All, Scope::Run(place.run), Scope::Shard(place.shard)];
        let applies = |it: &&Misbehaviour| {
            it.callback == callback
                && scopes.contains(&it.scope)
                && it.until.is_none_or(|until| Instant::now() < until)
        };
        self.misbehaviours.lock().iter().find(applies).map(|it| it.fault)
    }

    /// Does the work of a callback, well or badly.
    pub(crate) async fn work(&self, callback: Callback, place: Place) -> Result<(), JobError> {
        let Some(fault) = self.fault(callback, place) else {
            self.rest(1..100).await;
            if self.has(Feature::SharedLink) && matches!(callback, Callback::Load | Callback::Save)
            {
                self.transfer(place.run, callback == Callback::Save).await;
            }
            return Ok(());
        };
        let call = self.oracle.lock().misbehaves(callback, fault, place);
        let _running = RunningCall(self, call);
        match fault {
            Fault::Slow | Fault::FailsLate => self.rest(1_000..25_000).await,
            Fault::Hangs => {
                while self.fault(callback, place).is_some() {
                    sleep(SECOND).await;
                }
            }
            Fault::NeverReturns => pending().await,
            Fault::Fails | Fault::Panics => {}
        }
        self.oracle.lock().returns(call);
        match fault {
            Fault::Fails | Fault::FailsLate => Err("planted".into()),
            // Unlike `panic!`, it prints nothing.
            Fault::Panics => resume_unwind(Box::new("planted")),
            _ => Ok(()),
        }
    }

    /// Reads from the database, and fences earlier epochs.
    pub(crate) fn read(&self, name: &str, epoch: Epoch) -> Option<Counters> {
        let mut database = self.database.lock();
        let (fence, counters) = database.entry(name.to_owned()).or_insert((epoch, None));
        *fence = epoch.max(*fence);
        counters.clone()
    }

    pub(crate) fn write(&self, name: &str, epoch: Epoch, new: Counters) -> Result<(), JobError> {
        let mut database = self.database.lock();
        if database[name].0 > epoch {
            return Err("fenced".into());
        }
        database.insert(name.to_owned(), (epoch, Some(new)));
        Ok(())
    }
}
