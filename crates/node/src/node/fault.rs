//! Faults that tests plant in a running coordinator. No release build has them.

use super::Node;

/// What goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Consensus panics.
    ConsensusPanics,
    /// Consensus ends by itself.
    ConsensusEnds,
    /// A task does not end when it is asked to.
    TaskHangs,
}

impl Node {
    /// Makes this happen.
    pub async fn plant(&self, fault: Fault) {
        let ended = match fault {
            Fault::ConsensusPanics => {
                self.replica.raft().external_request(|_| panic!("a mistake")).await.is_ok()
            }
            Fault::ConsensusEnds => self.replica.raft().shutdown().await.is_ok(),
            Fault::TaskHangs => {
                self.replica.tasks().spawn(std::future::pending::<()>());
                true
            }
        };
        assert!(ended, "{fault:?} needs a healthy coordinator");
    }
}
