//! Finds the victim and the moment of a fault for the user's program, and when it has done its job.
//!
//! Every wait is bounded. If the moment does not come, the fault strikes anyway, and the coverage
//! shows what it hit.

use std::time::Duration;

use quorate_core::MemberId;
use tokio::time::{Instant, sleep};

use super::{
    moves::{gathered, movable, movable_from, rotated},
    schedule::workers::{Aim, Moment},
    world::World,
};
use crate::{
    check::coverage::Tracker,
    history::{Nanos, Observation},
};

/// How long a fault waits for the program to recover from the one before. Longer than the TTL.
const RECOVER_WITHIN: Duration = Duration::from_secs(12);
/// How long it waits for its preferred victim to work and, below, for any.
const PREFERRED_WITHIN: Duration = Duration::from_secs(2);
const WORK_WITHIN: Duration = Duration::from_secs(8);
/// Work within this time shows that the program has recovered.
const JUST_NOW: Duration = Duration::from_millis(500);
const HANDOFF_WITHIN: Duration = Duration::from_secs(5);
/// The period over which the work of owners is compared.
const BUSY_OVER: Duration = Duration::from_secs(3);
/// An owner is busy with a third of the busiest one's work.
const BUSY_RATIO: usize = 3;
const TRIGGER_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The longest that a fault waits for its victim's session to expire.
pub(super) const EXPIRE_WITHIN: Duration = Duration::from_secs(70);
/// The time for successors to load, and then for them to overlap with a stale owner.
const SUCCEED_WITHIN: Duration = Duration::from_secs(5);
const OVERLAP: Duration = Duration::from_millis(1_500);
const BETWEEN_ROUND_TRIPS: Duration = Duration::from_millis(200);

impl World {
    /// Returns the victim at the moment at which it should be struck.
    pub(super) async fn take_aim(&self, aim: &Aim) -> MemberId {
        let recently = self.recorder.now().minus(BUSY_OVER);
        // Some programs work only when they gain a shard.
        let is_idle = self.tracked(|it| it.activity.last_success().is_some_and(|at| at < recently));
        if aim.after_round_trip || (is_idle && aim.moment == Moment::Work) {
            self.round_trip().await;
        }
        let owner = self.make_busy(&aim.hosts).await;
        match aim.moment {
            Moment::Work => self.await_work_of(owner, &aim.hosts).await,
            Moment::Release | Moment::Load => self.await_handoff(owner, aim.moment).await,
        }
    }

    /// Waits until every copy is back, every shard is served, and work continues. Returns false if work
    /// has stopped, which the next restart or grant could hide.
    pub(super) async fn await_recovery(&self) -> bool {
        self.until(RECOVER_WITHIN, |it| {
            it.service.has_all_copies() && it.service.unserved().is_none()
        })
        .await;
        let since = self.recorder.now().minus(JUST_NOW);
        if self.tracked(|it| it.is_undisturbed(since) && !it.has_stopped()) {
            self.observe(Observation { since, is_last: false }).await;
        }
        !self.tracked(Tracker::has_stopped)
    }

    /// Waits until a struck host has lost these shards, and their next owners have worked. Until its
    /// session expires, the other copies exchange theirs.
    pub(super) async fn await_failover(&self, victim: MemberId, shards: &[String]) {
        let has_expired = |it: &Tracker| {
            shards
                .iter()
                .all(|shard| it.service.owner(shard).is_none_or(|it| it.host != Some(victim)))
        };
        let round_trips = async {
            loop {
                sleep(BETWEEN_ROUND_TRIPS).await;
                self.round_trip().await;
            }
        };
        tokio::select! {
            _ = self.until(EXPIRE_WITHIN, has_expired) => {}
            () = round_trips => {}
        }
        self.until(SUCCEED_WITHIN, |it| {
            shards.iter().all(|shard| it.service.server(shard).is_some())
        })
        .await;
        self.let_work(shards).await;
        sleep(OVERLAP).await;
    }

    /// After an outage, the registry lists owners that have given up. Waits until each has been
    /// replaced, or has worked again.
    pub(super) async fn await_owners(&self) {
        let since = self.recorder.now();
        let is_current = |it: &Tracker| {
            let mut old =
                it.service.grants().filter(|it| it.until.is_none() && it.from.time < since);
            old.all(|grant| grant.holder.host.is_some_and(|host| it.work_of(host, since).total > 0))
        };
        self.until(RECOVER_WITHIN, is_current).await;
    }

    /// Returns a busy owner. That is the first host, as the seed chose, if it can be given work.
    async fn make_busy(&self, hosts: &[MemberId]) -> MemberId {
        let chosen = hosts[0];
        let since = self.recorder.now();
        let busy = self.tracked(|it| busy_owner(it, hosts, since));
        // If responses name no host, only an owner of all shards is sure to serve the next write.
        let is_anonymous = self.tracked(Tracker::has_anonymous_responses);
        if busy == chosen && !is_anonymous {
            return chosen;
        }

        let home = self.tracked(|it| {
            if is_anonymous { movable(it, since) } else { movable_from(it, busy, since) }
        });
        self.visit(&self.tracked(|it| gathered(&it.service, &home, chosen))).await;
        if self.until(PREFERRED_WITHIN, |it| it.has_worked(chosen, since)).await {
            return chosen;
        }
        // A kill would restart a copy that has stopped working, and so hide it.
        self.visit(&home).await;
        busy
    }

    async fn await_work_of(&self, preferred: MemberId, hosts: &[MemberId]) -> MemberId {
        for (within, hosts) in [(PREFERRED_WITHIN, &[preferred][..]), (WORK_WITHIN, hosts)] {
            let since = self.recorder.now();
            let worker =
                |it: &Tracker| hosts.iter().copied().find(|host| it.has_worked(*host, since));
            if let Some(host) = self.trigger(within, worker).await {
                return host;
            }
            // A rare act is still recent now, and would not be after a longer wait.
            if self.tracked(|it| {
                !it.activity.has_writes()
                    && it.work_of(preferred, since.minus(PREFERRED_WITHIN)).total > 0
            }) {
                break;
            }
        }
        self.tracked(|it| busy_owner(it, hosts, self.recorder.now()))
    }

    async fn await_handoff(&self, owner: MemberId, moment: Moment) -> MemberId {
        let since = self.recorder.now();
        let away = self.tracked(|it| rotated(&it.service, &movable_from(it, owner, since), 1));
        if away.is_empty() {
            return owner;
        }
        let victim = |it: &Tracker| {
            if moment == Moment::Release {
                let has_begun = |shard: &String| {
                    it.service.server(shard).is_none_or(|it| it.host != Some(owner))
                };
                away.keys().any(has_begun).then_some(owner)
            } else {
                away.keys()
                    .filter_map(|shard| it.service.owner(shard)?.host)
                    .find(|it| *it != owner)
            }
        };
        // The change stream can be faster than the response.
        let refused = async {
            if !self.request_moves(&away).await.is_empty() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            victim = self.trigger(HANDOFF_WITHIN, victim) => victim.unwrap_or(owner),
            () = refused => owner,
        }
    }

    async fn trigger(
        &self,
        within: Duration,
        victim: impl Fn(&Tracker) -> Option<MemberId>,
    ) -> Option<MemberId> {
        let until = Instant::now() + within;
        loop {
            let found = self.tracked(&victim);
            if found.is_some() || Instant::now() >= until {
                return found;
            }
            sleep(TRIGGER_POLL_INTERVAL).await;
        }
    }
}

/// The first of the hosts that is a busy owner. Small differences in load do not change the choice.
pub(crate) fn busy_owner(tracker: &Tracker, hosts: &[MemberId], now: Nanos) -> MemberId {
    let load = |host: &MemberId| {
        let work = tracker.work_of(*host, now.minus(BUSY_OVER));
        if tracker.activity.has_writes() { work.writes } else { work.total }
    };
    let busiest = hosts.iter().map(load).max().unwrap_or(0);
    let is_busy =
        |host: &&MemberId| tracker.service.may_own(**host) && BUSY_RATIO * load(host) >= busiest;
    *hosts.iter().find(is_busy).unwrap_or(&hosts[0])
}
