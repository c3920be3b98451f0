//! A batch job that competes with the partitions for the pool's licences.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use quorate::pools::{PoolGrant, Units};
use quorate_testkit::SimProgram;
use tokio::time::sleep;

use crate::{
    units::{LICENCE, POOL},
    world::World,
};

/// Longer than a seed. Without a limit, a request that begins during an outage fails.
const WAIT_MAX: Duration = Duration::from_secs(600);

pub(crate) struct Job {
    pub(crate) program: SimProgram,
    grant: Arc<OnceLock<PoolGrant>>,
}

impl Job {
    /// Starts a job that waits for licences, works for a while, and ends.
    pub(crate) fn start(world: &World, program: SimProgram, tenant: &str, licences: u64) -> Self {
        let job = Self { program: program.clone(), grant: Arc::default() };
        let client = program.connect();
        let acquire = client.pool(POOL).acquire([(LICENCE, licences)]).tenant(tenant);
        let world = world.clone();
        let slot = job.grant.clone();
        job.program.spawn(async move {
            match acquire.timeout(WAIT_MAX).await {
                Ok(grant) => {
                    world.count("a job is granted");
                    let grant = slot.get_or_init(|| grant);
                    sleep(Duration::from_millis(200) + world.millis(0..4_000)).await;
                    // After an error, the licences return when the session expires.
                    drop(grant.release().await);
                }
                Err(error) => world.violation("a job is refused", &format!("{error:?}")),
            }
            program.kill();
        });
        job
    }

    /// Returns the units that it may use now.
    pub(crate) fn units(&self) -> Option<Units> {
        let grant = self.grant.get().filter(|grant| self.program.is_alive() && grant.is_held())?;
        Some(grant.all_units().clone())
    }

    pub(crate) fn was_granted(&self) -> bool {
        self.grant.get().is_some()
    }
}
