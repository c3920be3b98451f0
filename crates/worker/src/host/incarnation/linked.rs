//! Keeps the links that a worker needs, and reports on them.

use std::collections::BTreeMap;

use super::Incarnation;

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
    }

    pub(super) fn on_link_news(&mut self, has_new_links: bool) {
        if has_new_links {
            self.connect_peers();
        }
        self.reports.send(&self.peers);
    }
}
