//! Keeps the links that a worker needs, and reports on them.

use std::collections::BTreeMap;

use super::Incarnation;
use crate::directory::Feed;

impl Incarnation {
    /// Maintains links to the workers that own the receivers of local processes, and to those that the cluster names.
    pub(super) fn connect_peers(&mut self) {
        let mut wanted = BTreeMap::new();
        for name in self.running.keys() {
            for (_, peer) in self.directory.receivers(name) {
                if peer != self.own
                    && let Some(address) = self.directory.address(&peer)
                {
                    let address = address.to_owned();
                    wanted.insert(peer, address);
                }
            }
        }
        wanted.append(&mut self.reports.peers());
        self.peers.set(wanted);
        let needs_statuses = self.reports.needs_statuses();
        self.watches.retain(|feed, _| needs_statuses || !matches!(feed, Feed::Statuses(_)));
        let networks = self.placements.keys().filter(|_| needs_statuses).cloned();
        networks.collect::<Vec<_>>().into_iter().for_each(|it| self.watch(Feed::Statuses(it)));
    }

    pub(super) fn on_link_news(&mut self, has_new_links: bool) {
        if has_new_links {
            self.connect_peers();
        }
        self.reports.send(&self.directory, &self.peers);
    }
}
