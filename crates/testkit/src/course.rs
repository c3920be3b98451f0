//! The runtime of a simulation: one thread, paused time, seeded order.
//!
//! Time passes only when nobody has anything left to do, so minutes of elections take
//! milliseconds. Nothing here may depend on the machine: no threads, no real clock, no randomness
//! but the seed's.

use std::{cell::RefCell, collections::BTreeSet, io};

use tokio::runtime::Runtime;

thread_local! {
    static ESCAPED: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Runs a future in simulated time. On one machine and build, a seed determines the execution if each
/// run has a thread of its own.
///
/// # Errors
/// Fails if the runtime cannot be created.
pub fn simulate<T>(seed: u64, simulation: impl Future<Output = T>) -> io::Result<T> {
    Ok(seeded_runtime(seed)?.block_on(simulation))
}

fn seeded_runtime(seed: u64) -> io::Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes())).on_task_spawn(
        |task| {
            let place = task.spawned_at();
            if quorate_platform::task::escapes()
                && !place.file().ends_with("testkit/src/connection.rs")
            {
                ESCAPED.with_borrow_mut(|places| places.insert(place.to_string()));
            }
        },
    );
    quorate_storage::runtime::seed_thread(seed);
    builder.build()
}

/// Takes the source locations at which this thread has spawned tasks that a pause would not stop.
pub(crate) fn escaped_tasks() -> BTreeSet<String> {
    ESCAPED.take()
}

pub mod simulated {
    //! Runs a test in simulated time: `#[tokio::test(crate = "simulated")]`.
    //!
    //! Unlike `start_paused`, it seeds the runtime, so a test takes the same course every time.
    //! `QUORATE_SEED` picks another course, and `RUST_LOG=debug` shows the logs.

    pub use tokio::pin;

    /// The seed of this test run.
    pub(crate) fn seed() -> u64 {
        std::env::var("QUORATE_SEED")
            .map_or(1, |seed| seed.parse().expect("QUORATE_SEED is a number"))
    }

    pub mod runtime {
        //! The part of `tokio::runtime` that the attribute calls.

        use std::{io, time::Duration};

        /// A test that takes this much simulated time is stuck.
        const TEST_MAX: Duration = Duration::from_secs(2 * 60 * 60);

        /// Builds the runtime of one test.
        #[derive(Debug)]
        pub struct Builder(());

        /// The runtime of one test.
        #[derive(Debug)]
        pub struct Runtime(tokio::runtime::Runtime);

        impl Builder {
            /// A simulation always has one thread.
            #[must_use]
            pub fn new_current_thread() -> Self {
                Self(())
            }

            /// A simulation has timers, and no IO.
            #[must_use]
            pub fn enable_all(self) -> Self {
                self
            }

            /// Creates the runtime.
            ///
            /// # Errors
            /// If tokio cannot create it.
            pub fn build(self) -> io::Result<Runtime> {
                if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() {
                    // Another test may have installed one.
                    drop(
                        tracing_subscriber::fmt()
                            .with_env_filter(filter)
                            .with_test_writer()
                            .try_init(),
                    );
                }
                crate::course::seeded_runtime(super::seed()).map(Runtime)
            }
        }

        impl Runtime {
            /// Runs the test.
            ///
            /// # Panics
            /// If it is stuck.
            pub fn block_on<T>(&self, test: impl Future<Output = T>) -> T {
                let ended = self.0.block_on(async { tokio::time::timeout(TEST_MAX, test).await });
                ended.expect("the test is stuck")
            }
        }
    }
}

/// Whether simulations are deterministic, which needs `--cfg tokio_unstable` to seed tokio's scheduler.
#[must_use]
pub const fn repeats() -> bool {
    cfg!(tokio_unstable)
}
