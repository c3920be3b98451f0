//! Resolves host names in the background, and remembers the last good addresses of each.
//!
//! The cache belongs to the process, as the system's resolver does: a connection can be reopened while the name
//! server is down, whichever connector opened it first. A lookup blocks and cannot be cancelled, so it gets a thread of
//! its own, for which no runtime waits at shutdown.
//!
//! Invariants: at most one lookup of a name runs at a time. A failed lookup never removes an address.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, ToSocketAddrs as _},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use tokio::{sync::watch, time::timeout};

/// How long a lookup may delay a connection to a name whose addresses are known.
const FRESH_WAIT_MAX: Duration = Duration::from_millis(100);
/// The age at which the addresses of a name with an open connection are looked up again.
const REFRESH_AFTER: Duration = Duration::from_secs(5);
/// Beyond this many names, those that are not in use are forgotten.
const NAMES_MAX: usize = 4_096;

static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());

/// A host name and its addresses. Clones share them.
#[derive(Debug, Clone)]
pub struct Name(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    host: String,
    lookup: fn(&str) -> io::Result<Vec<IpAddr>>,
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The result of the last successful lookup.
    addresses: Vec<IpAddr>,
    /// Why the last lookup failed.
    failure: Option<String>,
    started_at: Option<Instant>,
    is_running: bool,
}

impl Name {
    /// Returns the cache's entry for the host of a URI, or `None` if that is an IP address.
    pub fn of(host: &str) -> Option<Self> {
        if host.starts_with('[') || host.parse::<IpAddr>().is_ok() {
            return None;
        }
        let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            names.retain(|_, name| Arc::strong_count(&name.0) > 1);
        }
        Some(names.entry(host.to_owned()).or_insert_with(|| Self::new(host, of_system)).clone())
    }

    fn new(host: &str, lookup: fn(&str) -> io::Result<Vec<IpAddr>>) -> Self {
        Self(Arc::new(Shared { host: host.to_owned(), lookup, state: watch::Sender::default() }))
    }

    /// Starts a lookup in the background, unless the last one is recent.
    pub fn refresh(&self) {
        self.start(REFRESH_AFTER);
    }

    /// Whether the last successful lookup returned `address`.
    pub fn has(&self, address: IpAddr) -> bool {
        self.0.state.borrow().addresses.contains(&address)
    }

    /// Returns the name, if it was looked up and no lookup has succeeded yet.
    pub fn unresolved(&self) -> Option<&str> {
        let state = self.0.state.borrow();
        (state.started_at.is_some() && state.addresses.is_empty()).then_some(&self.0.host)
    }

    /// Looks the name up. Returns the last good addresses if that fails or is slow.
    pub(crate) async fn resolve(&self) -> io::Result<Vec<IpAddr>> {
        self.start(Duration::ZERO);
        let mut changes = self.0.state.subscribe();
        let wait_max = match &*changes.borrow() {
            State { addresses, started_at: Some(at), .. } if !addresses.is_empty() => {
                FRESH_WAIT_MAX.saturating_sub(at.elapsed())
            }
            _ => Duration::MAX,
        };
        drop(timeout(wait_max, changes.wait_for(|state| !state.is_running)).await);
        let state = changes.borrow();
        match &state.failure {
            Some(failure) if state.addresses.is_empty() => {
                Err(io::Error::other(format!("cannot resolve {}: {failure}", self.0.host)))
            }
            _ => Ok(state.addresses.clone()),
        }
    }

    fn start(&self, age_min: Duration) {
        let starts = self.0.state.send_if_modified(|state| {
            let is_due = state.started_at.is_none_or(|at| at.elapsed() >= age_min);
            let starts = is_due && !state.is_running;
            if starts {
                (state.started_at, state.is_running) = (Some(Instant::now()), true);
            }
            starts
        });
        if !starts {
            return;
        }
        let shared = self.0.clone();
        let lookup = move || shared.finish((shared.lookup)(&shared.host));
        if let Err(error) = thread::Builder::new().name("quorate-dns".into()).spawn(lookup) {
            self.0.finish(Err(error));
        }
    }
}

impl Shared {
    fn finish(&self, result: io::Result<Vec<IpAddr>>) {
        let host = &self.host;
        let (had_failed, known) = {
            let state = self.state.borrow();
            (state.failure.is_some(), state.addresses.clone())
        };
        match &result {
            _ if known.is_empty() => {}
            Ok(_) if had_failed => {
                tracing::info!(target: "quorate_tls::names", host, "the name resolves again");
            }
            Err(error) if !had_failed => tracing::warn!(
                target: "quorate_tls::names", host, %error, addresses = ?known,
                "cannot resolve a name; using its last known addresses"
            ),
            _ => {}
        }
        self.state.send_modify(|state| {
            state.is_running = false;
            match result {
                Ok(addresses) => (state.addresses, state.failure) = (addresses, None),
                Err(error) => state.failure = Some(error.to_string()),
            }
        });
    }
}

fn of_system(host: &str) -> io::Result<Vec<IpAddr>> {
    let addresses: Vec<_> = (host, 0).to_socket_addrs()?.map(|address| address.ip()).collect();
    if addresses.is_empty() { Err(io::Error::other("it has no address")) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    type Answer = io::Result<Vec<IpAddr>>;

    /// The answers of a name server. A lookup hangs until there is one.
    static ANSWERS: Mutex<Option<mpsc::Receiver<Answer>>> = Mutex::new(None);

    #[tokio::test]
    async fn the_last_good_addresses_outlast_failed_and_hung_lookups() {
        let (server, answers) = mpsc::channel();
        *ANSWERS.lock().unwrap() = Some(answers);
        let name =
            Name::new("m1.test", |_| ANSWERS.lock().unwrap().as_ref().unwrap().recv().unwrap());
        let [old, new]: [IpAddr; 2] = [[127, 0, 0, 1].into(), [127, 0, 0, 2].into()];
        let answer = async |answer: Answer| {
            server.send(answer).unwrap();
            name.0.state.subscribe().wait_for(|state| !state.is_running).await.unwrap();
        };

        server.send(Err(io::Error::other("no server"))).unwrap();
        let error = name.resolve().await.unwrap_err();
        assert_eq!(error.to_string(), "cannot resolve m1.test: no server");

        assert!(timeout(2 * FRESH_WAIT_MAX, name.resolve()).await.is_err());
        assert_eq!(name.unresolved(), Some("m1.test"));
        answer(Ok(vec![old])).await;
        assert_eq!(name.unresolved(), None);
        assert!(name.has(old), "the lookup outlives its caller");

        for _ in 0..3 {
            assert_eq!(name.resolve().await.unwrap(), [old], "while one lookup hangs");
        }
        answer(Err(io::Error::other("no server"))).await;
        assert_eq!(name.resolve().await.unwrap(), [old]);
        answer(Ok(vec![new])).await;
        assert!(name.has(new) && !name.has(old));
    }

    #[test]
    fn an_address_is_no_name() {
        assert!(Name::of("127.0.0.1").is_none() && Name::of("[::1]").is_none());
        assert!(Name::of("localhost").is_some());
    }
}
