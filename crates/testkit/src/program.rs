//! A user's program on a host of its own: the real client library, over the simulated network.
//!
//! Invariant: a killed program runs no code again, not even destructors, and its connections are reset.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_client::{
    Client, ClientConfig, Endpoint, access::security::Security, internal::Embedding,
    sessions::session::Clock,
};
use quorate_core::MemberId;
use quorate_platform::task::{self, Process};
use tokio::{task::JoinHandle, time::Instant};

use crate::{
    cluster::{address, member_at},
    network::{End, SimNetwork},
    rpc::{Channel, Server},
};

/// The address of the load balancer in front of the members.
const BALANCER: &str = "balancer:7100";

/// One run of a program. Clones are the same run.
///
/// Its clients work from any task. A pause or a kill stops the tasks that [`SimProgram::spawn`] has
/// started, and those that the library has started from them.
#[derive(Clone)]
pub struct SimProgram {
    network: SimNetwork,
    end: End,
    process: Process,
    clock: Arc<LeaseClock>,
    has_one_address: bool,
}

impl SimProgram {
    pub(crate) fn start(network: &SimNetwork) -> Self {
        let end = network.begin_program();
        let clock = Arc::new(LeaseClock(Mutex::new((Instant::now(), Duration::ZERO, 1.0))));
        let process = network.process(end.id);
        Self { network: network.clone(), end, process, clock, has_one_address: false }
    }

    /// Gives its clients only the address of a load balancer, which passes each connection to a random member that runs.
    #[must_use]
    #[doc(hidden)]
    pub fn behind_one_address(self) -> Self {
        Self { has_one_address: true, ..self }
    }

    /// Its host's id in the [`SimNetwork`].
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.end.id
    }

    /// A client of all members, with the default configuration.
    #[must_use]
    #[doc(hidden)]
    pub fn client(&self) -> Client {
        self.client_with(|_| {})
    }

    /// A client with another configuration.
    ///
    /// # Panics
    /// If the configuration is invalid.
    #[doc(hidden)]
    pub fn client_with(&self, change: impl FnOnce(&mut ClientConfig)) -> Client {
        let (config, embedding) = self.configure(change);
        embedding.client(config, Security::default()).expect("the configuration is valid")
    }

    /// What `quorate::Client::connect` returns: a client with shards, singletons and followed values.
    #[must_use]
    pub fn connect(&self) -> quorate::Client {
        self.connect_with(|_| {})
    }

    /// Like [`SimProgram::connect`], with another configuration.
    ///
    /// # Panics
    /// If the configuration is invalid.
    #[doc(hidden)]
    pub fn connect_with(&self, change: impl FnOnce(&mut ClientConfig)) -> quorate::Client {
        let (config, embedding) = self.configure(change);
        quorate::internal::on_current_runtime(config, embedding)
            .expect("the configuration is valid")
    }

    /// A connection to one member, for generated gRPC clients.
    #[must_use]
    #[doc(hidden)]
    pub fn channel(&self, member: MemberId) -> Channel {
        Channel::open(&self.network, self.end, Server::Member(member), &ClientConfig::default())
    }

    fn configure(&self, change: impl FnOnce(&mut ClientConfig)) -> (ClientConfig, Embedding) {
        let mut endpoints = vec![BALANCER.to_owned()];
        if !self.has_one_address {
            endpoints = self.network.members().into_iter().map(|id| address(id).client).collect();
        }
        // The default label is the name of the test's executable.
        let mut config = ClientConfig::new(endpoints).with_label("program");
        config.clock = self.clock.clone();
        change(&mut config);
        let (network, end, timeouts) = (self.network.clone(), self.end, config.clone());
        let mut embedding = Embedding::default();
        // The names of the user and the machine would change the size of log entries, and so the course of a seed.
        embedding.job = Some(quorate_core::Job::default());
        embedding.in_process = Some(Arc::new(move |endpoint: &Endpoint| {
            let server = match endpoint.as_str() {
                BALANCER => Server::Balancer,
                // No member has the id 0, so other addresses refuse connections.
                address => Server::Member(member_at(address).unwrap_or(MemberId(0))),
            };
            Channel::open(&network, end, server, &timeouts).0
        }));
        (config, embedding)
    }

    /// Starts a task of this program.
    pub fn spawn<F: Future<Output: Send> + Send + 'static>(
        &self,
        work: F,
    ) -> JoinHandle<F::Output> {
        self.process.enter(|| task::spawn(work))
    }

    /// Runs `work` in the caller's task, as code of this program.
    pub async fn run<F: IntoFuture>(&self, work: F) -> F::Output {
        self.process.clone().run(work.into_future()).await
    }

    /// Stops its tasks, as `SIGSTOP` does. Its connections stay open, and its clock runs.
    pub fn pause(&self) {
        self.process.pause();
    }

    /// Lets a paused program continue.
    pub fn resume(&self) {
        if self.is_alive() {
            self.process.resume();
        }
    }

    /// Ends it, as `SIGKILL` does.
    pub fn kill(&self) {
        self.process.pause();
        self.network.end_life(self.id());
    }

    /// Returns whether it has not been killed.
    #[must_use]
    #[doc(hidden)]
    pub fn is_alive(&self) -> bool {
        self.network.lives(self.end, self.end)
    }

    /// Drops all packets between it and the members.
    pub fn isolate(&self) {
        self.network.partition(&[self.id()], &self.network.members());
    }

    /// Drops all packets to it. Its requests on open connections still arrive.
    #[doc(hidden)]
    pub fn lose_responses(&self) {
        self.network.members().into_iter().for_each(|it| self.network.cut_one_way(it, self.id()));
    }

    /// Heals its links.
    pub fn heal(&self) {
        self.network.heal_where(|one, other| [one, other].contains(&self.id()));
    }

    /// From now on, its lease clock advances by `rate` seconds in each second of the members.
    #[doc(hidden)]
    pub fn set_clock_rate(&self, rate: f64) {
        let reading = self.clock.now();
        *self.clock.0.lock() = (Instant::now(), reading, rate);
    }
}

/// When the rate was last set, the reading at that time, and the rate.
#[derive(Debug)]
struct LeaseClock(Mutex<(Instant, Duration, f64)>);

impl Clock for LeaseClock {
    fn now(&self) -> Duration {
        let (since, reading, rate) = *self.0.lock();
        reading + since.elapsed().mul_f64(rate)
    }
}
