//! Increments and reads of carts, over HTTP, at copies of the example service `carts`.
//!
//! A client leaves a slow request open and continues as a new process. Closing the connection would
//! cancel the handler, and the late write of a paused owner is what fencing must reject.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_client::internal::resize;
use quorate_core::{MemberId, Name};
use rand::RngExt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::oneshot,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    Load, Patience, Settling,
    bench::{Actor, Bench, Habit},
    policies,
};
use crate::{
    check::shards::is_spread,
    cluster::roster,
    history::{
        Stage, Stamp, Step, What,
        shards::{CartAnswer, CartCall, SHARDS},
    },
    net::{Port, endpoint},
};

/// The shard set of the service.
const NETWORK: &str = "carts";
/// Half of the requests go to so many carts, so that requests for one cart overlap.
const HOT_CARTS: usize = 8;
const READ_SHARE: f64 = 0.4;
const REDIRECTS_MAX: usize = 4;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than any fault.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(25);
/// A client continues without the response after this long.
const SLOW: Duration = Duration::from_millis(500);
/// The pause before each resize, so that faults meet it.
const GROW_AFTER: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The workload.
#[derive(Clone)]
pub(crate) struct Carts {
    bench: Arc<Bench>,
    ids: Arc<[u32]>,
}

/// What an HTTP response means.
#[derive(Debug, PartialEq, Eq)]
enum Response<'a> {
    Counted(u64),
    /// To this `host:port`.
    Redirect(&'a str),
    /// Also a 503: the service does not say whether its write was applied.
    Unknown(String),
}

impl Carts {
    /// One cart in each shard.
    pub(crate) fn new(bench: Arc<Bench>) -> Self {
        let shard = |id: &u32| crc32fast::hash(format!("carts/{id}").as_bytes()) % SHARDS;
        let ids = (0..SHARDS).filter_map(|number| (0..u32::MAX).find(|id| shard(id) == number));
        Self { bench, ids: ids.collect() }
    }

    async fn client(self, habit: Habit, stop: CancellationToken) {
        let mut pace = Actor::new(&self.bench, &habit, Some(habit.node));
        let mut open = JoinSet::new();
        while !stop.is_cancelled() {
            let among = if pace.rng.random_bool(0.5) { HOT_CARTS } else { self.ids.len() };
            let cart = self.ids[pace.rng.random_range(0..among)];
            let call = if pace.rng.random_bool(READ_SHARE) {
                CartCall::Read { cart }
            } else {
                CartCall::Increment { cart }
            };
            let (carts, (done, step)) = (self.clone(), oneshot::channel());
            open.spawn(async move { drop(done.send(carts.request(habit.node, call).await)) });
            let step = timeout(SLOW, step).await.ok().and_then(Result::ok);
            pace.rest(&self.bench, step.as_ref().map_or(Stage::Ok, Step::stage), &stop).await;
            while open.try_join_next().is_some() {}
        }
        // Requests that are still open afterwards have no end in the history: their outcome is unknown.
        drop(timeout(habit.answer_within, open.join_all()).await);
    }

    /// One recorded request, as a process of its own.
    async fn request(&self, node: MemberId, call: CartCall) -> Step<CartAnswer> {
        let actor = Actor::onlooker(&self.bench, node);
        self.bench.record(&actor, call, What::Cart, self.follow_redirects(node, call)).await
    }

    async fn follow_redirects(&self, mut host: MemberId, call: CartCall) -> Step<CartAnswer> {
        for _ in 0..=REDIRECTS_MAX {
            let text = match send(host, call).await {
                Ok(text) => text,
                Err(step) => return step,
            };
            let owner = match parse(&text) {
                Response::Counted(count) => {
                    return Step::Ok {
                        answer: CartAnswer::Counted { count },
                        stamp: Stamp::of_host(host),
                    };
                }
                Response::Unknown(error) => return Step::Info { error },
                Response::Redirect(owner) => owner,
            };
            match self.bench.nodes.iter().find(|node| endpoint(**node, Port::Service) == owner) {
                Some(node) => host = *node,
                None => return Step::Fail { error: format!("unknown owner {owner}") },
            }
        }
        Step::Fail { error: "redirect loop".to_owned() }
    }

    /// Grows the set. Returns whether all its shards are served.
    async fn grow(&self, count: u32) -> bool {
        let Some((client, set)) = self.bench.library().ok().zip(Name::new(NETWORK).ok()) else {
            return false;
        };
        resize(&client, &set, count, |_| {}).await.is_ok()
    }

    /// Records the membership. Returns whether it is complete.
    async fn record_roster(&self) -> bool {
        let Some(roster) = roster::read(&self.bench.nodes).await else { return false };
        let is_complete = roster.is_complete(self.bench.nodes.len());
        self.bench.recorder.add(What::Roster(roster));
        is_complete
    }

    /// Increments every cart. Returns whether all were served, and by all copies.
    async fn sweep(&self) -> bool {
        let mut requests = JoinSet::new();
        for (cart, node) in self.ids.iter().zip(self.bench.nodes.iter().cycle()) {
            let (carts, cart, node) = (self.clone(), *cart, *node);
            requests.spawn(async move {
                (cart, carts.request(node, CartCall::Increment { cart }).await)
            });
        }
        let served = requests.join_all().await.into_iter().filter_map(|(cart, step)| match step {
            Step::Ok { stamp, .. } => Some((cart, stamp.member)),
            _ => None,
        });
        let owners: BTreeMap<u32, MemberId> = served.collect();
        owners.len() == self.ids.len() && is_spread(&owners, self.bench.nodes.len())
    }
}

impl Load for Carts {
    fn start(&mut self, clients: &mut JoinSet<()>, stop: &CancellationToken) {
        for habit in &self.bench.habits {
            clients.spawn(self.clone().client(*habit, stop.clone()));
        }
        clients.spawn(policies::operate(self.bench.clone(), NETWORK, stop.clone()));
        let carts = self.clone();
        let growing = async move {
            for count in [SHARDS / 2, SHARDS] {
                sleep(GROW_AFTER).await;
                while !carts.grow(count).await {
                    sleep(POLL_INTERVAL).await;
                }
            }
        };
        clients.spawn(stop.clone().run_until_cancelled_owned(growing).map(drop));
        let (carts, stop) = (self.clone(), stop.clone());
        clients.spawn(async move {
            while stop.run_until_cancelled(carts.record_roster()).await.is_some() {
                sleep(POLL_INTERVAL).await;
            }
        });
    }

    fn settle(&mut self, patience: Patience) -> Settling<'_> {
        Box::pin(async move {
            policies::withdraw(&self.bench, NETWORK, &patience).await;
            while patience.is_left() {
                // Until the set has grown, no sweep is recorded, and the check of the end fails.
                let is_served =
                    timeout(GROW_AFTER, self.grow(SHARDS)).await == Ok(true) && self.sweep().await;
                if self.record_roster().await && is_served {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}

/// The whole response, or how the request ends without one.
async fn send(host: MemberId, call: CartCall) -> Result<String, Step<CartAnswer>> {
    let address = endpoint(host, Port::Service);
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&address)).await;
    let mut stream = connected
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|error| Step::Fail { error: format!("not connected: {error}") })?;
    let (method, cart) = match call {
        CartCall::Increment { cart } => ("POST", cart),
        CartCall::Read { cart } => ("GET", cart),
    };
    let request =
        format!("{method} /carts/{cart} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    let mut text = String::new();
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut text).await
    };
    match timeout(RESPONSE_TIMEOUT, exchange).await {
        Ok(Ok(_)) => Ok(text),
        Ok(Err(error)) => Err(Step::Info { error: error.to_string() }),
        Err(_) => Err(Step::Info { error: "timeout".to_owned() }),
    }
}

fn parse(text: &str) -> Response<'_> {
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    let location = head.lines().find_map(|line| line.strip_prefix("location: http://"));
    match (head.split(' ').nth(1), body.strip_suffix('\n'), location) {
        (Some("200"), Some(count), _) => Response::Counted(count.parse().unwrap_or(0)),
        (Some("307"), _, Some(url)) => Response::Redirect(url.split('/').next().unwrap_or(url)),
        (Some(status), Some(message), _) => Response::Unknown(format!("{status} {message}")),
        _ => Response::Unknown("incomplete response".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_response_is_a_count_or_a_redirect() {
        assert_eq!(parse("HTTP/1.1 200 OK\r\na: b\r\n\r\n17\n"), Response::Counted(17));
        let redirect = "HTTP/1.1 307 Temporary Redirect\r\nlocation: http://h:1/carts/3\r\n\r\n";
        assert_eq!(parse(redirect), Response::Redirect("h:1"));
        for text in ["", "HTTP/1.1 200 OK\r\n\r\n1", "HTTP/1.1 503 Unavailable\r\n\r\nno quorum\n"]
        {
            assert!(matches!(parse(text), Response::Unknown(_)), "{text:?}");
        }
    }
}
