//! The name server of runs with the class `dns`.
//!
//! Owns the hosts' names, and how lookups are answered. It replaces `/etc/resolv.conf` in the run's
//! mount namespace, so coordinators, workers and the client library reach it through the system's
//! resolver, with its default timeouts. Must not know when lookups fail.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::Context;
use quorate_core::MemberId;
use tokio::{net::UdpSocket, sync::watch, task::JoinSet, time::sleep};

use super::{HOSTS_MAX, Host, Port, endpoint, tool};

/// Mounts `/run/resolv.conf` over `/etc/resolv.conf`. That may be a link into `/run`, which is empty here.
pub(crate) const REPLACE_RESOLVER: &str = "f=$(realpath -m /etc/resolv.conf) && \
    case $f in /run/*) mkdir -p \"${f%/*}\" && touch \"$f\";; esac && \
    mount --bind /run/resolv.conf \"$f\"";

const HEADER_BYTES: usize = 12;

/// Response codes (RFC 1035, section 4.1.1).
const NOERROR: u8 = 0;
const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;

/// An address record up to its data: the question's name, type A, class IN, a TTL of 0, four bytes.
const RECORD: [u8; 12] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4];

/// Whether this run has a name server.
static IS_STARTED: AtomicBool = AtomicBool::new(false);

/// How lookups are answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookups {
    /// Correctly, after this delay.
    After(Duration),
    /// With SERVFAIL.
    Fail,
    /// With NXDOMAIN, as if the records had been deleted.
    Missing,
    /// Never.
    Hang,
}

impl Lookups {
    /// Without a fault.
    pub(crate) const HEALTHY: Self = Self::After(Duration::ZERO);
}

/// Serves until it is dropped.
pub(crate) struct NameServer {
    lookups: watch::Sender<Lookups>,
    _task: JoinSet<()>,
}

impl NameServer {
    /// Starts serving on the clients' host. From now on, [`address`] returns names.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let own = Host::Clients.address();
        let socket = UdpSocket::bind((own, 53)).await.context("listen on port 53")?;
        fs::write("/run/resolv.conf", format!("nameserver {own}\n"))?;
        tool::run("sh", &["-c", REPLACE_RESOLVER]).await?;
        let (lookups, current) = watch::channel(Lookups::HEALTHY);
        let mut task = JoinSet::new();
        task.spawn(serve(Arc::new(socket), current));
        IS_STARTED.store(true, Ordering::Relaxed);
        Ok(Self { lookups, _task: task })
    }

    /// Applies to the queries that arrive from now on.
    pub(crate) fn set(&self, lookups: Lookups) {
        self.lookups.send_replace(lookups);
    }
}

/// A host's name.
pub(super) fn name(host: MemberId) -> String {
    format!("node{host}.jepsen.test")
}

/// The `host:port` that the code under test is given: a name if the run has a name server. The
/// harness's own calls use [`endpoint`], so that they measure the cluster and not the resolver.
pub(crate) fn address(host: MemberId, port: Port) -> String {
    if IS_STARTED.load(Ordering::Relaxed) {
        format!("{}:{}", name(host), port.on(host))
    } else {
        endpoint(host, port)
    }
}

async fn serve(socket: Arc<UdpSocket>, lookups: watch::Receiver<Lookups>) {
    let (mut query, mut replies) = ([0; 512], JoinSet::new());
    loop {
        // A datagram that cannot be received or sent counts as lost, and the resolver retries.
        let Ok((length, sender)) = socket.recv_from(&mut query).await else { continue };
        while replies.try_join_next().is_some() {}
        let Some((reply, delay)) = respond(&query[..length], *lookups.borrow()) else { continue };
        let socket = socket.clone();
        replies.spawn(async move {
            sleep(delay).await;
            drop(socket.send_to(&reply, sender).await);
        });
    }
}

/// The response to a query, and its delay. None for a malformed query, or while lookups hang.
fn respond(query: &[u8], lookups: Lookups) -> Option<(Vec<u8>, Duration)> {
    let (mut labels, mut at) = (Vec::new(), HEADER_BYTES);
    while let length @ 1.. = usize::from(*query.get(at)?) {
        labels.push(String::from_utf8_lossy(query.get(at + 1..=at + length)?));
        at += 1 + length;
    }
    // The name's final zero, its type and its class.
    let question = query.get(HEADER_BYTES..at + 5)?;
    let is_ipv4 = question.ends_with(&[0, 1, 0, 1]);
    let asked = labels.join(".");
    let host = (1..=HOSTS_MAX).map(MemberId).find(|host| name(*host) == asked);
    let (code, host, delay) = match lookups {
        Lookups::After(delay) if host.is_some() => (NOERROR, host.filter(|_| is_ipv4), delay),
        Lookups::After(delay) => (NXDOMAIN, None, delay),
        Lookups::Fail => (SERVFAIL, None, Duration::ZERO),
        Lookups::Missing => (NXDOMAIN, None, Duration::ZERO),
        Lookups::Hang => return None,
    };
    // The query's id, the flags of an authoritative response, and the number of records by section.
    let header =
        [query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, host.is_some().into(), 0, 0, 0, 0];
    let mut reply = [&header, question].concat();
    if let Some(host) = host {
        reply.extend(RECORD.into_iter().chain(Host::Node(host).address().octets()));
    }
    Some((reply, delay))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &[u8] = b"id\x01\0\0\x01\0\0\0\0\0\0\x05node2\x06jepsen\x04test\0\0\x01\0\x01";
    const AAAA: &[u8] = b"id\x01\0\0\x01\0\0\0\0\0\0\x05node2\x06jepsen\x04test\0\0\x1c\0\x01";
    const OTHER: &[u8] = b"id\x01\0\0\x01\0\0\0\0\0\0\x05other\x04test\0\0\x01\0\x01";

    /// The response code and the number of answers.
    fn outcome(query: &[u8], lookups: Lookups) -> Option<(u8, u8)> {
        respond(query, lookups).map(|(reply, _)| (reply[3] & 0xf, reply[7]))
    }

    #[test]
    fn a_host_resolves_to_its_address_after_the_delay() {
        let second = Duration::from_secs(1);
        let header = b"id\x85\x80\0\x01\0\x01\0\0\0\0";
        let expected = [header, &A[HEADER_BYTES..], &RECORD, &[10, 99, 0, 2]].concat();
        assert_eq!(respond(A, Lookups::After(second)), Some((expected, second)));
        assert_eq!(outcome(AAAA, Lookups::HEALTHY), Some((NOERROR, 0)));
        assert_eq!(outcome(OTHER, Lookups::HEALTHY), Some((NXDOMAIN, 0)));
    }

    #[test]
    fn no_address_is_returned_during_an_outage() {
        assert_eq!(outcome(A, Lookups::Fail), Some((SERVFAIL, 0)));
        assert_eq!(outcome(A, Lookups::Missing), Some((NXDOMAIN, 0)));
        assert_eq!(outcome(A, Lookups::Hang), None);
    }

    #[test]
    fn a_truncated_query_is_ignored() {
        for length in 0..A.len() {
            assert_eq!(respond(&A[..length], Lookups::HEALTHY), None, "{length}");
        }
    }
}
