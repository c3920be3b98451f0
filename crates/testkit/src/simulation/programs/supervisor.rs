//! Runs one program, injects the faults of its host, and restarts it after a kill.
//!
//! Faults last about as long as the program's TTL, so that they end just before or after its lease.

use std::time::Duration;

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom as _};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use super::{ROLES, Role, Run, Scene, TTLS};
use crate::{SimNetwork, network::Hold, program::SimProgram};

/// The rates of a lease clock against those of the members: equal, and the limits of the guarantees.
const CLOCK_RATES: [f64; 3] = [0.99, 1.0, 1.01];

/// A program and its host.
pub(crate) struct Supervisor {
    network: SimNetwork,
    run: Run,
    main: JoinHandle<()>,
}

impl Supervisor {
    /// Starts the program with this number.
    pub(in crate::simulation) fn start(
        network: &SimNetwork,
        scene: &Scene,
        number: usize,
        seed: u64,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut program = SimProgram::start(network);
        // A direct caller names the member of each call.
        if scene.has_one_address && ROLES[number] != Role::DirectCaller {
            program = program.behind_one_address();
        }
        program.set_clock_rate(*CLOCK_RATES.choose(&mut random).unwrap_or(&1.0));
        let ttl = match ROLES[number] {
            // That of the session that deduplicates its writes.
            Role::Caller => TTLS[TTLS.len() - 1],
            _ => TTLS[random.random_range(0..TTLS.len())],
        };
        let mut run = Run { number, program, scene: scene.clone(), ttl, random };
        let main = run.fork().main();
        Self { network: network.clone(), main: run.program.spawn(main), run }
    }

    /// Injects faults while the load lasts. The program runs, unharmed, when this returns.
    pub(crate) async fn disturb(mut self) -> Self {
        // These keep the members under load, and the partitions in motion.
        let is_spared = matches!(ROLES[self.run.number], Role::DirectCaller | Role::Operator);
        loop {
            let next = Instant::now() + self.run.draw(1_000..10_000);
            sleep_until(next.min(self.run.scene.until)).await;
            if !self.run.is_under_load() {
                return self;
            }
            if !is_spared {
                self.fault().await;
            }
        }
    }

    async fn fault(&mut self) {
        let (program, random) = (self.run.program.clone(), &mut self.run.random);
        let length = self.run.ttl.mul_f64(random.random_range(0.3..1.6));
        let kind = random.random_range(0..6);
        tracing::debug!(program = self.run.number, kind, ?length, "fault of a program");
        match kind {
            0 => program.pause(),
            1 => program.isolate(),
            2 | 3 => program.lose_responses(),
            4 => {
                self.delay_responses().await;
                program.isolate();
            }
            _ => return self.restart().await,
        }
        sleep_until((Instant::now() + length).min(self.run.scene.until)).await;
        program.heal();
        program.resume();
    }

    /// Holds the responses for about one keep-alive interval, and lets them arrive.
    async fn delay_responses(&mut self) {
        let release = Instant::now() + self.run.ttl.mul_f64(self.run.random.random_range(0.2..0.5));
        for member in self.network.members() {
            let hold = Hold { percent: 100, until: release..=release };
            self.network.hold(member, self.run.program.id(), hold);
        }
        sleep_until(release + Duration::from_millis(1)).await;
    }

    async fn restart(&mut self) {
        self.kill();
        sleep(self.run.draw(0..2_000)).await;
        let seed = self.run.random.random();
        *self = Self::start(&self.network, &self.run.scene, self.run.number, seed);
    }

    /// Kills the program. None ends by itself, unless it panics.
    pub(crate) fn kill(&self) {
        if self.main.is_finished() {
            let number = self.run.number;
            self.run.scene.story.fail(format!("program {number} ({:?}) has ended", ROLES[number]));
        }
        self.run.scene.story.sample();
        self.run.program.kill();
    }
}
