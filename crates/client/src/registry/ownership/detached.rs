//! A holder without IO, for tests that apply commands to a state directly.

use std::{sync::Arc, time::Duration};

use quorate_core::{Name, SessionId};
use quorate_proto::convert::WatchEvent;
use tokio::time::Instant;

use super::{
    holder::HolderOptions,
    holdings::Holdings,
    lifecycle::{Directive, Lifecycle, Notice},
};
use crate::sessions::session::{BootClock, Lease};

/// The real lifecycle of one session. Its caller is the cluster, the clock and the host.
#[derive(Debug)]
pub struct DetachedHolder {
    /// Takes the host's answers.
    pub lifecycle: Lifecycle,
    holdings: Holdings,
}

impl DetachedHolder {
    /// Creates the holder of a registered worker.
    #[must_use]
    pub fn new(worker: Name, session: SessionId, options: &HolderOptions) -> Self {
        let lease = Lease::new(session, Duration::ZERO, None, Arc::new(BootClock));
        let mut holdings = Holdings::new(worker, Arc::new(lease));
        holdings.warms_up = options.stop_warm_up.is_some();
        Self { lifecycle: Lifecycle::new(options), holdings }
    }

    /// Applies an event of the worker's change stream.
    pub fn observe(&mut self, event: WatchEvent, now: Instant) {
        self.holdings.apply(event, now).into_iter().for_each(|it| self.lifecycle.apply(it, now));
    }

    /// Stops after an announcement. It waits this long for the cluster to request the releases.
    pub fn stop(&mut self, wait: Duration, now: Instant) {
        self.lifecycle.begin_stop();
        self.lifecycle.exit(now);
        self.lifecycle.announced(true, Some(wait), now);
    }

    /// Returns what the host must do next, if anything.
    pub fn directive(&mut self, now: Instant) -> Option<Directive> {
        self.lifecycle.tick(now);
        self.lifecycle.directives.pop_front()
    }

    /// Returns what the cluster must be told.
    pub fn notices(&mut self) -> Vec<Notice> {
        for notice in &self.lifecycle.notices {
            if let Notice::Release(partition) | Notice::GiveBack(partition, _) = notice {
                self.holdings.stopped(partition);
            }
        }
        std::mem::take(&mut self.lifecycle.notices)
    }
}
