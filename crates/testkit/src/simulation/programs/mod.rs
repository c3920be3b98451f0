//! The users' programs. Each is written against the client library's public API, and records what
//! that API tells it.
//!
//! | program | uses | guarantees |
//! | --- | --- | --- |
//! | `caller` | reads, writes and compare-and-swap, with the library's retries or through one member | 1, 5, 6 |
//! | `subscriber` | a watch, which it resumes from its token after a restart | 7 to 12 |
//! | `locker` | sessions and a lock | 13 to 17 |
//! | `worker`, `operator` | the ownership loop and fenced writes; moves, drains and repartitioning | 18 to 22 |
//! | `service` | shards with state, and a singleton | 30, 31, 36 |
//! | `tenant` | a pool, and the lists of the views | 1, 7 |
//!
//! `supervisor` injects the faults of their hosts, and restarts them.

mod caller;
mod locker;
mod operator;
mod service;
mod subscriber;
pub(super) mod supervisor;
mod tenant;
mod worker;

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use quorate_client::{Call, ClientConfig, FirstEndpoint, WriteOutcome, keys::transaction::Commit};
use quorate_core::{Name, TransactionReply};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep};

pub(super) use self::{
    caller::Guesses,
    locker::LOCK,
    service::{SET, SHARDS, SINGLETON},
};
use super::{
    members::Members,
    story::{Asked, Claim, End, Story},
};
use crate::program::SimProgram;

/// The TTLs that programs draw from. The last is the default.
pub(super) const TTLS: [Duration; 3] =
    [Duration::from_secs(2), Duration::from_secs(4), Duration::from_secs(10)];

/// What a program does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Picks a member for each call, and never retries a write.
    DirectCaller,
    Caller,
    Subscriber,
    Locker,
    Worker,
    Operator,
    Service,
    Tenant,
}

/// The programs of a simulation. A program's number is its position here.
pub(super) const ROLES: [Role; 18] = {
    use Role::{Caller, DirectCaller, Locker, Operator, Service, Subscriber, Tenant, Worker};
    [
        Subscriber,
        Subscriber,
        Subscriber,
        DirectCaller,
        DirectCaller,
        Caller,
        Caller,
        Caller,
        Locker,
        Locker,
        Worker,
        Worker,
        Worker,
        Service,
        Service,
        Operator,
        Subscriber,
        Tenant,
    ]
};

/// What all programs of a simulation share.
#[derive(Clone)]
pub(super) struct Scene {
    pub(super) story: Story,
    pub(super) members: Members,
    pub(super) guesses: Guesses,
    /// The longest pause between a caller's calls.
    pub(super) pause_ms_max: u64,
    /// When faults and load end. Programs keep what they hold, and compete for it, until they are killed.
    pub(super) until: Instant,
    /// Whether the programs reach the members through a load balancer.
    pub(super) has_one_address: bool,
}

/// One run of one program.
struct Run {
    number: usize,
    program: SimProgram,
    scene: Scene,
    ttl: Duration,
    random: StdRng,
}

impl Run {
    fn main(self) -> BoxFuture<'static, ()> {
        match ROLES[self.number] {
            Role::DirectCaller => caller::main(self, true).boxed(),
            Role::Caller => caller::main(self, false).boxed(),
            Role::Subscriber => subscriber::main(self).boxed(),
            Role::Locker => locker::main(self).boxed(),
            Role::Worker => worker::main(self).boxed(),
            Role::Operator => operator::main(self).boxed(),
            Role::Tenant => tenant::main(self).boxed(),
            Role::Service => service::main(self).boxed(),
        }
    }

    fn is_under_load(&self) -> bool {
        Instant::now() < self.scene.until
    }

    fn draw(&mut self, ms: Range<u64>) -> Duration {
        Duration::from_millis(self.random.random_range(ms))
    }

    async fn rest(&mut self, ms: Range<u64>) {
        sleep(self.draw(ms)).await;
    }

    /// The same run, for another task.
    fn fork(&mut self) -> Self {
        let (program, scene) = (self.program.clone(), self.scene.clone());
        Self { program, scene, random: StdRng::seed_from_u64(self.random.random()), ..*self }
    }

    /// A value that nobody else writes.
    fn unique_value(&mut self) -> Bytes {
        format!("{}.{:x}", self.number, self.random.random::<u64>()).into()
    }

    /// Records that this program holds something for as long as `is_held` says so.
    fn believe(&self, claim: Claim, is_held: impl Fn() -> bool + Send + 'static) {
        let program = self.program.clone();
        self.scene.story.believe(self.number, claim, move || program.is_alive() && is_held());
    }

    /// Commits a transaction, and records the call.
    fn commit(
        &self,
        asked: Asked,
        call: Call<Commit, TransactionReply>,
    ) -> impl Future<Output = End> + use<> {
        self.scene.story.record(self.number, asked, async {
            match call.await {
                Ok(done) => End::Done {
                    revision: done.revision(),
                    seen: None,
                    swapped: done.value.succeeded,
                },
                Err(error) => failed_write(&error),
            }
        })
    }
}

/// Spreads the programs over the members.
fn spread(config: &mut ClientConfig) {
    config.first = FirstEndpoint::Random;
}

fn failed_write(error: &quorate_client::Error) -> End {
    match error.outcome() {
        WriteOutcome::NotApplied => End::Refused,
        WriteOutcome::Unknown => End::Unknown,
    }
}

fn name(text: &str) -> Name {
    Name::new(text).expect("the text is a valid name")
}
