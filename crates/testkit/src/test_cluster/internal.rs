//! What the project's own tests need beyond the documented API: whole nodes, TLS and new members.
//! Not part of the released API. Ids are plain numbers, and an id that does not fit is a panic.

use quorate_core::MemberId;
use quorate_node::{
    Node,
    config::{Config, Member, Security},
};

use super::{Life, Mode, TestCluster, TestClusterError};

#[doc(hidden)]
impl TestCluster {
    /// Like [`TestCluster::start_with`], but members call each other directly and have several
    /// threads, as in production. `partition` and `pause` have no effect on them.
    pub async fn start_direct(
        members: u64,
        change: impl Fn(&mut Config) + Send + Sync + 'static,
    ) -> Result<Self, TestClusterError> {
        Self::launch(members, Mode::Direct, Box::new(change)).await
    }

    /// A member that runs.
    pub fn node(&self, id: u64) -> &Node {
        self.lives[&MemberId(id)].node()
    }

    /// The members that run.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.lives.values().map(Life::node)
    }

    /// What a member starts with.
    pub fn config(&self, id: u64) -> Config {
        self.config_at(&self.places[&MemberId(id)])
    }

    /// Sets the TLS configuration for the member's next starts.
    pub fn secure(&mut self, id: u64, security: Security) {
        self.places.get_mut(&MemberId(id)).expect("a member").security = security;
    }

    /// Makes the member serve etcd's API from its next start on.
    pub fn serve_etcd(&mut self, id: u64) {
        self.places.get_mut(&MemberId(id)).expect("a member").serves_etcd = true;
    }

    /// Reserves addresses for a new member, which joins the others when `restart` starts it.
    pub fn newcomer(&mut self, id: u64) -> Result<Member, TestClusterError> {
        self.reserve(MemberId(id))
    }

    /// Starts all members that do not run, concurrently.
    pub async fn start_stopped(&mut self) -> Result<(), TestClusterError> {
        let stopped: Vec<_> = self.members().filter(|id| !self.lives.contains_key(id)).collect();
        self.begin(&stopped).await
    }
}
