//! Tests the connection map of the user's program once the faults have ended: one link between two copies dies and recovers.
//!
//! Both copies keep their sessions, so only their reports can change the map. `check::program::links` judges.

use quorate_core::{LinkState, MemberId};

use super::world::World;
use crate::{
    check::{coverage::Tracker, program::links::TRUE_WITHIN},
    history::{What, program::ProgramEvent},
    net::{CutSet, Host, nft::Disturbance},
};

impl World {
    /// Waits until a send has crossed from one host to another. Shards that have just moved have not sent anything yet.
    pub(crate) async fn await_send(&self) {
        self.until(TRUE_WITHIN, |it| last_used_link(it).is_some()).await;
    }

    /// Waits until the links agree with what the workers have observed so far. Returns whether they do.
    pub(crate) async fn await_links(&self) -> bool {
        let since = self.recorder.now();
        let agrees = |it: &Tracker| it.links.mismatches(&it.service, since).is_empty();
        let has_agreed = self.until(TRUE_WITHIN, agrees).await;
        self.recorder.add(What::Program(ProgramEvent::LinksAwaited { since }));
        has_agreed
    }

    /// Cuts the link that was last used between two hosts, and heals it. Awaits the map after each step.
    pub(crate) async fn kill_link(&self) -> anyhow::Result<()> {
        let Some([from, to]) = self.tracked(last_used_link) else { return Ok(()) };
        let observes = |tracker: &Tracker, state: LinkState| {
            tracker.links.observations(&tracker.service).iter().any(|it| {
                it.state == state
                    && it.from.holder.host == Some(from)
                    && it.to.holder.host == Some(to)
            })
        };

        let id = self.next_fault();
        let mut ways = CutSet::default();
        ways.both_ways(Host::Node(from), Host::Node(to));
        self.firewall.disturb(id, Disturbance::Cut(ways)).await?;
        self.until(TRUE_WITHIN, |it| observes(it, LinkState::Broken)).await;
        let has_agreed = self.await_links().await;

        self.firewall.heal(id).await?;
        if has_agreed {
            self.until(TRUE_WITHIN, |it| observes(it, LinkState::Up)).await;
            self.await_links().await;
        }
        Ok(())
    }
}

/// Returns the sending and the receiving host of the last send between current owners on two hosts.
fn last_used_link(tracker: &Tracker) -> Option<[MemberId; 2]> {
    let mut observations = tracker.links.observations(&tracker.service);
    observations.sort_by_key(|observation| observation.last);
    let mut hosts = observations.iter().filter_map(|observation| {
        Some([observation.from.holder.host?, observation.to.holder.host?])
    });
    hosts.rfind(|[from, to]| from != to)
}
