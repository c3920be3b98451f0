//! Divides the process's file descriptors between storage, peers and the listeners.
//!
//! Invariants: all listeners together leave [`RESERVED`] descriptors to storage and peers. Clients and HTTP share the
//! rest, but clients always leave enough for probes, and HTTP takes at most half.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use quorate_platform::process::descriptors_max;

/// Descriptors reserved for storage, logs, webhooks and connections between members. Capped at half
/// of the limit.
const RESERVED: usize = 256;
/// Number of HTTP connections that stay possible however many clients are connected.
const HTTP_MIN: usize = 32;
const HTTP_MAX: usize = 1_024;
const PENDING_MAX: usize = 1_024;

/// The file descriptor budget of one coordinator's listeners. Clones share the counts.
#[derive(Debug, Clone)]
pub struct Descriptors {
    /// The process's file descriptor limit.
    pub limit: usize,
    /// The size of each queue of pending connections: the TLS handshakes of a listener, and the connections to the peer
    /// address that have made no call.
    pub pending_max: usize,
    /// The budget for client and HTTP connections together.
    shared: usize,
    clients: Arc<AtomicUsize>,
    http: Arc<AtomicUsize>,
}

/// Counts an open connection until it is dropped.
#[derive(Debug)]
pub struct Descriptor(Arc<AtomicUsize>);

impl Descriptors {
    /// Derives the budget from the process's current soft limit.
    pub fn of_process(has_tls: bool) -> Self {
        let limit = descriptors_max().and_then(|it| it.try_into().ok());
        Self::within(limit.unwrap_or(usize::MAX), has_tls)
    }

    fn within(limit: usize, has_tls: bool) -> Self {
        let pending_max = (limit / 16).clamp(1, PENDING_MAX);
        let queues = if has_tls { 4 } else { 1 };
        let shared = (limit - RESERVED.min(limit / 2)).saturating_sub(queues * pending_max).max(4);
        Self { limit, pending_max, shared, clients: Arc::default(), http: Arc::default() }
    }

    /// Returns the current limit on client connections.
    pub fn clients_max(&self) -> usize {
        self.shared.saturating_sub(self.http.load(Relaxed).max(HTTP_MIN.min(self.shared / 4)))
    }

    /// Returns the current limit on HTTP connections.
    pub fn http_max(&self) -> usize {
        self.shared.saturating_sub(self.clients.load(Relaxed)).min(self.shared / 2).min(HTTP_MAX)
    }

    /// Counts a client connection. Returns `None` if `max` or the descriptor budget is reached.
    pub fn client(&self, max: usize) -> Option<Descriptor> {
        let max = max.min(self.clients_max());
        self.clients.try_update(Relaxed, Relaxed, |open| (open < max).then_some(open + 1)).ok()?;
        Some(Descriptor(self.clients.clone()))
    }

    /// Counts an HTTP connection. The caller closes those beyond [`Self::http_max`].
    pub fn http(&self) -> Descriptor {
        self.http.fetch_add(1, Relaxed);
        Descriptor(self.http.clone())
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_leave_the_reserve_in_whichever_order_they_fill() {
        for (limit, has_tls) in
            [(64, true), (256, false), (1_024, false), (1_024, true), (9_999, true)]
        {
            for http_is_first in [false, true] {
                let all = Descriptors::within(limit, has_tls);
                let fill_http = || (0..all.http_max()).map(|_| all.http()).collect::<Vec<_>>();
                let early = http_is_first.then(fill_http);
                let clients: Vec<_> = std::iter::from_fn(|| all.client(usize::MAX)).collect();
                let http = early.unwrap_or_else(fill_http);
                let pending = all.pending_max * if has_tls { 4 } else { 1 };
                assert_eq!(clients.len() + http.len() + pending, limit - RESERVED.min(limit / 2));
                assert!(http.len() >= HTTP_MIN.min(limit / 16) && clients.len() >= http.len());
            }
        }
    }
}
