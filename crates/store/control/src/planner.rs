//! Runs planning jobs off the threads of consensus, with bounded concurrency.
//!
//! Invariants: at most `limits.plans_max` jobs of clients (plans and queries) run at a time,
//! including those whose caller has given up; further ones wait until their deadline. The leader's
//! own plans do not wait for them. In a simulation all jobs run inline, so that there is only one
//! thread.
//!
//! A job is not cancelled when its caller gives up. So the jobs for large networks run one at a time: otherwise one
//! client's retries would multiply their memory, and take every place.

use std::sync::Arc;

use quorate_plan::Strategies;
use quorate_platform::task::run_blocking;
use quorate_storage::Executor;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

use crate::activity::{PanicPlace, Panics};

/// Maximum attempts at a plan that concurrent changes keep invalidating, before the conflict is
/// returned.
pub const PLANS_MAX: usize = 4;

/// With this much memory, a coordinator can plan every network that the default settings allow.
const AMPLE_MEMORY_BYTES: u64 = 2 << 30;
/// A plan of the largest networks peaks at five to six times their estimated size, and the store needs room too.
const MEMORY_PER_NETWORK_BYTE: u64 = 8;

/// Runs planning jobs. Clones share the concurrency limit.
#[derive(Debug, Clone)]
pub struct Planner {
    strategies: Arc<Strategies>,
    executor: Executor,
    places: Arc<Semaphore>,
    max: usize,
    /// The one place that a large job needs in addition.
    large: Arc<Semaphore>,
    /// Whether the jobs of this handle are large.
    is_large: bool,
    /// The estimated size of the network that the jobs of this handle are to define, if any.
    network_bytes: u64,
    memory_bytes: u64,
    panics: Panics,
}

/// Why no plan was made. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoPlan {
    /// The planner had no free capacity before the deadline.
    #[error("too many plans are being computed, or another large one: limits.plans_max = {max}")]
    Busy {
        /// The concurrency limit, `limits.plans_max`.
        max: usize,
    },
    /// Planning could exhaust the memory of this coordinator.
    #[error(
        "planning this network needs about {needed_mib} MiB of memory, but this coordinator has {memory_mib} MiB; give it more \
         memory, or define fewer processes, slices or connections"
    )]
    TooLarge {
        /// The memory with which the network would be accepted.
        needed_mib: u64,
        /// The coordinator's memory limit.
        memory_mib: u64,
    },
    /// The job panicked: a bug, most likely in a strategy.
    #[error("the strategy panicked")]
    Panicked,
}

impl Planner {
    /// Creates a planner that runs at most `plans_max` jobs of clients at a time.
    #[must_use]
    pub fn new(strategies: Strategies, executor: Executor, plans_max: usize) -> Self {
        let places = Arc::new(Semaphore::new(plans_max));
        let (strategies, panics) = (Arc::new(strategies), Panics::default());
        let large = Arc::new(Semaphore::new(1));
        Self {
            strategies,
            executor,
            places,
            max: plans_max,
            large,
            is_large: false,
            network_bytes: 0,
            memory_bytes: AMPLE_MEMORY_BYTES,
            panics,
        }
    }

    /// Makes the planner refuse networks that a coordinator with this much memory cannot plan.
    #[must_use]
    pub fn with_memory(self, memory_bytes: u64) -> Self {
        Self { memory_bytes, ..self }
    }

    /// Returns a handle for the definition of a large network of this estimated size.
    pub(crate) fn for_large_network(&self, network_bytes: u64) -> Self {
        Self { network_bytes, ..self.for_large_jobs() }
    }

    /// Returns a handle whose jobs run one at a time.
    pub(crate) fn for_large_jobs(&self) -> Self {
        Self { is_large: true, ..self.clone() }
    }

    /// Returns the panic counters, which the planner shares with its users.
    pub(crate) fn panics(&self) -> &Panics {
        &self.panics
    }

    /// Returns the available partitioning strategies.
    #[must_use]
    pub fn strategies(&self) -> Arc<Strategies> {
        self.strategies.clone()
    }

    /// Runs a client's job once there is capacity.
    ///
    /// # Errors
    /// Fails with [`NoPlan`] if there is no capacity by `deadline`, too little memory, or the job panics.
    pub async fn ask<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NoPlan> {
        let needed = self.network_bytes.saturating_mul(MEMORY_PER_NETWORK_BYTE);
        let needed = needed.min(AMPLE_MEMORY_BYTES);
        if needed > self.memory_bytes {
            let needed_mib = needed.div_ceil(1 << 20);
            return Err(NoPlan::TooLarge { needed_mib, memory_mib: self.memory_bytes >> 20 });
        }

        let acquire = async {
            let turn =
                if self.is_large { Some(self.large.clone().acquire_owned().await?) } else { None };
            self.places.clone().acquire_owned().await.map(|place| (turn, place))
        };
        let place = timeout_at(deadline, acquire).await;
        let Ok(Ok(place)) = place else { return Err(NoPlan::Busy { max: self.max }) };
        // Hold the permit until the job ends, even if the caller has given up.
        self.run(move || {
            let done = work();
            drop(place);
            done
        })
        .await
    }

    /// Runs a job immediately, bypassing the concurrency limit.
    ///
    /// # Errors
    /// [`NoPlan::Panicked`].
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, NoPlan> {
        match self.executor {
            Executor::Tasks => Ok(work()),
            Executor::Threads => run_blocking(work).await.map_err(|error| {
                self.panics.caught(PanicPlace::Plan, error);
                NoPlan::Panicked
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::*;

    fn planner(max: usize) -> Planner {
        Planner::new(Strategies::builtin(), Executor::Threads, max)
    }

    #[tokio::test]
    async fn work_that_nobody_waits_for_keeps_its_place() {
        let planner = planner(1);
        let (go, wait) = mpsc::channel::<()>();
        let (started, begun) = tokio::sync::oneshot::channel();
        let far = Instant::now() + Duration::from_secs(60);
        let asked = planner.clone();
        let given_up = tokio::spawn(async move {
            let work = move || {
                started.send(()).unwrap();
                wait.recv().unwrap();
            };
            asked.ask(far, work).await
        });
        begun.await.unwrap();
        given_up.abort();
        let busy = planner.ask(Instant::now(), || ()).await;
        assert_eq!(busy, Err(NoPlan::Busy { max: 1 }));
        assert_eq!(planner.run(|| 7).await, Ok(7), "the leader's own do not wait");
        go.send(()).unwrap();
        assert_eq!(planner.ask(far, || 8).await, Ok(8));
    }

    #[tokio::test]
    async fn a_panic_is_an_error_and_frees_its_place() {
        let planner = planner(1);
        let far = Instant::now() + Duration::from_secs(60);
        let panicked = planner.ask(far, || panic!("a bug")).await;
        assert_eq!(panicked, Err::<(), _>(NoPlan::Panicked));
        assert_eq!(planner.panics.count(PanicPlace::Plan), 1);
        assert_eq!(planner.ask(far, || 9).await, Ok(9));
    }
}
