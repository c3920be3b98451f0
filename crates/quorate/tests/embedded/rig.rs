//! Copies of a service in this process.

use std::{net::SocketAddr, path::PathBuf};

use futures::future::try_join_all;
use quorate::{Client, Node, NodeBuilder, config::ReservedPort};
use quorate_testkit::internal::DEADLINE;
use tempfile::TempDir;

/// Data directories and peer addresses that outlive restarts.
pub(crate) struct Rig {
    data: TempDir,
    ports: Vec<ReservedPort>,
    seeds: usize,
}

impl Rig {
    /// Also reserves an address for one copy that is not a seed.
    pub(crate) fn new(seeds: usize) -> Self {
        let ports = (0..=seeds).map(|_| ReservedPort::new().unwrap()).collect();
        Self { data: tempfile::tempdir().unwrap(), ports, seeds }
    }

    pub(crate) fn dir(&self, copy: usize) -> PathBuf {
        self.data.path().join(copy.to_string())
    }

    pub(crate) fn peer(&self, copy: usize) -> SocketAddr {
        self.ports[copy].address()
    }

    pub(crate) fn builder(&self, copy: usize) -> NodeBuilder {
        let seeds = (0..self.seeds).map(|seed| self.peer(seed));
        let builder = Node::builder("shop", self.dir(copy)).listen(self.peer(copy)).seeds(seeds);
        // By default, a start waits forever.
        builder.start_timeout(DEADLINE)
    }

    pub(crate) async fn start(&self) -> Vec<Node> {
        try_join_all((0..self.seeds).map(|copy| self.builder(copy).start())).await.unwrap()
    }
}

/// A cluster of one, with a client address.
pub(crate) async fn single() -> (Rig, Node) {
    let rig = Rig::new(1);
    let node = rig.builder(0).listen_clients("127.0.0.1:0").start().await.unwrap();
    (rig, node)
}

/// A client in what could be another process.
pub(crate) fn remote(node: &Node) -> Client {
    Client::connect([node.client_address().unwrap().to_string()]).unwrap()
}
