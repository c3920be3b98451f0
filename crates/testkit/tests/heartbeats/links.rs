//! The paths between the workers, and the oracle of connections. It knows only what the senders have observed.
//!
//! No link is ever in a state that its sender has not observed. `records` also checks that the map catches up.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate::{Client, Peer, Router};
use quorate_core::{Link, LinkState, State};
use quorate_testkit::SimProgram;
use tokio::time::sleep;

use crate::{
    role::Role,
    world::{Finding, TOTALS, TOTALS_SHARDS, World, address},
};

pub(crate) const INVENTED: &str = "a link shows what nobody has observed";
/// Enough to have a key in each shard of the hashed set.
const KEYS: u8 = 40;

/// The error of a send that has failed.
pub(crate) type Outcome = Result<(), String>;

/// From a sender's address to a receiver's.
type Path = (String, String);

#[derive(Default)]
pub(crate) struct Links {
    /// The runs of the workers, by address.
    listeners: BTreeMap<String, Vec<SimProgram>>,
    dead: BTreeSet<Path>,
    observed: BTreeMap<Path, BTreeSet<Outcome>>,
    pub(crate) findings: Vec<Finding>,
}

/// Sends to every shard of the hashed set, for one worker.
pub(crate) struct Sender {
    world: World,
    address: String,
    router: Router,
}

impl Links {
    pub(crate) fn listen(&mut self, role: Role, program: &SimProgram) {
        self.listeners.entry(address(role.name)).or_default().push(program.clone());
    }

    /// Takes the addresses of two workers.
    pub(crate) fn cut(&mut self, from: String, to: String) {
        self.dead.insert((from, to));
    }

    pub(crate) fn heal(&mut self) {
        self.dead.clear();
    }

    pub(crate) fn is_dead(&self, from: &str, to: &str) -> bool {
        self.dead.contains(&(from.to_owned(), to.to_owned()))
    }

    /// The error names the receiver, so a report that is stored for another worker is recognised.
    fn send(&mut self, from: &str, to: &str) -> Outcome {
        let outcome = if self.is_dead(from, to) {
            Err(format!("{to} does not respond"))
        } else if !self.listeners[to].iter().any(SimProgram::is_alive) {
            Err(format!("{to} refuses connections"))
        } else {
            Ok(())
        };
        self.observed.entry((from.to_owned(), to.to_owned())).or_default().insert(outcome.clone());
        outcome
    }

    pub(crate) fn check(&mut self, state: &State) {
        for (id, link) in state.all::<Link>() {
            let shown = match link.state() {
                LinkState::Up => Ok(()),
                LinkState::Broken => Err(link.error().unwrap().to_owned()),
                _ => continue,
            };
            let observed = self.observed.get(&(link.from.address.clone(), link.to.address.clone()));
            if !observed.is_some_and(|outcomes| outcomes.contains(&shown)) {
                let text = format!("{id} is {shown:?}, but its sender has seen {observed:?}");
                self.findings.push(Finding { rule: INVENTED, text });
            }
        }
    }
}

impl Sender {
    pub(crate) async fn connect(world: &World, role: Role, client: &Client) -> Self {
        loop {
            // It fails during an outage.
            match client.shards(TOTALS, TOTALS_SHARDS).resizable().router().await {
                Ok(router) => {
                    return Self { world: world.clone(), address: address(role.name), router };
                }
                Err(_) => sleep(Duration::from_secs(1)).await,
            }
        }
    }

    /// Waits a moment, and sends once to each shard that has a route. The outcomes arrive late enough for a route to be outdated.
    pub(crate) async fn send_to_all(&self) -> Vec<(Peer, Outcome)> {
        let peers = (0..KEYS).filter_map(|key| self.router.try_peer([key]));
        let peers: BTreeMap<_, _> = peers.map(|peer| (peer.partition().clone(), peer)).collect();
        sleep(self.world.millis(300..1_200)).await;

        let mut outcomes = Vec::new();
        for peer in peers.into_values() {
            let outcome = self.world.links().send(&self.address, peer.address());
            outcomes.push((peer, outcome));
        }
        outcomes
    }
}
