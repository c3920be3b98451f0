//! Faults that tests inject into a running coordinator. Release builds do not include them.

use super::Node;

/// A fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Consensus panics.
    ConsensusPanics,
    /// Consensus stops unexpectedly.
    ConsensusEnds,
    /// A task ignores the shutdown signal.
    TaskHangs,
}

impl Node {
    /// Injects `fault` into this coordinator.
    pub async fn plant(&self, fault: Fault) {
        let ended = match fault {
            Fault::ConsensusPanics => {
                self.replica.inner.raft().external_request(|_| panic!("a mistake")).await.is_ok()
            }
            Fault::ConsensusEnds => self.replica.inner.raft().shutdown().await.is_ok(),
            Fault::TaskHangs => {
                self.replica.inner.tasks().spawn(std::future::pending::<()>());
                true
            }
        };
        assert!(ended, "{fault:?} needs a healthy coordinator");
    }
}
