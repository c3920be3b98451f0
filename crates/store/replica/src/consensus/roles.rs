//! The Raft handle, and notifications of its role.
//!
//! openraft's server metrics include the time of the leader's last message, so on a follower they change with every
//! append. One task follows them, and wakes the others only for what they wait for.

use std::ops::Deref;

use openraft::{ServerState, async_runtime::watch::WatchReceiver as _};
use quorate_storage::{StateMachine, StoredMembership, TypeConfig, Vote};
use tokio::sync::watch;

use crate::opaque::Opaque;

/// The openraft handle, instantiated with our types.
pub(crate) type Inner = openraft::Raft<TypeConfig, StateMachine>;

/// A cloneable handle to this member's Raft node.
#[derive(Clone)]
pub(crate) struct Raft {
    inner: Opaque<Inner>,
    roles: watch::Receiver<()>,
}

/// Notifies of changes of role, vote, leader and membership.
pub(crate) struct RoleChanges(watch::Receiver<()>);

type Role = (ServerState, Vote, Option<u64>, std::sync::Arc<StoredMembership>);

impl Raft {
    /// Returns the handle, and the work that notifies of changes. That ends with consensus, and returns why.
    pub(crate) fn new(inner: Inner) -> (Self, impl Future<Output = String> + Send + 'static) {
        let ((changed, roles), mut metrics) = (watch::channel(()), inner.metrics());
        let mut server = inner.server_metrics();
        let following = async move {
            let mut known = None::<Role>;
            loop {
                {
                    // These are published last, so all others show the change too.
                    let now = metrics.borrow_and_update();
                    if let Err(error) = &now.running_state {
                        return format!("consensus stopped: {error}");
                    }
                    let members = now.membership_config.clone();
                    let role = Some((now.state, now.vote, now.current_leader, members));
                    if role != known {
                        known = role;
                        changed.send_replace(());
                    }
                }
                // The server metrics change less often, but are published first.
                let is_current = {
                    let now = server.borrow_and_update();
                    known
                        == Some((
                            now.state,
                            now.vote,
                            now.current_leader,
                            now.membership_config.clone(),
                        ))
                };
                if is_current && server.changed().await.is_ok() {
                    continue;
                }
                if metrics.changed().await.is_err() {
                    return "consensus stopped".to_owned();
                }
            }
        };
        (Self { inner: Opaque::new(inner), roles }, following)
    }

    /// Subscribes to the changes. The first notification is for the current state.
    pub(crate) fn roles(&self) -> RoleChanges {
        let mut roles = self.roles.clone();
        roles.mark_changed();
        RoleChanges(roles)
    }
}

impl Deref for Raft {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.inner
    }
}

impl RoleChanges {
    /// Waits for the next change. Returns false if consensus has stopped. Cancel safe.
    pub(crate) async fn next(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}
