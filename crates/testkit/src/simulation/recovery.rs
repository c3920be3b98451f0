//! Checks that everything recovers once the faults have ended, as the programs see it.

use std::time::Duration;

use quorate_core::Revision;
use tokio::time::{Instant, sleep};

use super::{
    programs::{LOCK, ROLES, Role, SET, SHARDS, SINGLETON},
    story::{At, Claim, Story, Told},
};
use crate::SimCluster;

/// How long it may take, when nothing is wrong any more, until everything works again.
pub(super) const RECOVERY_MAX: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Every member takes a write, every watch passes that write, every locker gets the lock again,
/// every worker has a session, a copy runs the singleton, and every shard is served.
pub(super) async fn check(cluster: &SimCluster, story: &Story) -> Result<(), String> {
    let (healed, mut revision) = (story.now(), Revision(0));
    for id in cluster.members() {
        let client = cluster.client_through(id);
        let written = client.put(format!("fresh/{id}"), "x").timeout(RECOVERY_MAX).await;
        let failed = |error| format!("member {id} takes no write after healing: {error}");
        revision = written.map_err(failed)?.revision();
        client.close().await;
    }
    let give_up = Instant::now() + RECOVERY_MAX;
    loop {
        let now = story.now();
        story.sample();
        let Some(missing) = missing(&story.told(), (healed, now), revision) else { return Ok(()) };
        if Instant::now() >= give_up {
            return Err(format!("{RECOVERY_MAX:?} after healing, {missing}"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn missing(told: &Told, (healed, now): (At, At), revision: Revision) -> Option<String> {
    let since = |at| told.beliefs.iter().filter(move |belief| belief.until > at);
    let problem = |(number, role): (usize, &Role)| {
        match role {
        Role::Subscriber => {
            let position = told.streams.get(&number).map(|it| it.position).unwrap_or_default();
            (position < revision)
                .then(|| format!("subscriber {number} is at {position}, not {revision}"))
        }
        Role::Locker => {
            let mut held = since(healed).filter(|it| it.program == number);
            (!held.any(|it| matches!(it.claim, Claim::Lock(LOCK, _))))
                .then(|| format!("locker {number} has not got the lock"))
        }
        Role::Worker => (!since(now).any(|it| it.program == number))
            .then(|| format!("worker {number} is not registered")),
        Role::Service => (!since(now).any(|it| matches!(it.claim, Claim::Lock(SINGLETON, _))))
            .then(|| "no copy runs the singleton".to_owned())
            .or_else(|| {
                let is_shard = |claim: &Claim| matches!(claim, Claim::Partition(id, _) if id.network.as_str() == SET);
                let served = since(now).filter(|it| is_shard(&it.claim)).count();
                (served < SHARDS as usize).then(|| format!("{served} of {SHARDS} shards are served"))
            }),
        Role::DirectCaller | Role::Caller | Role::Operator | Role::Tenant => None,
    }
    };
    ROLES.iter().enumerate().find_map(problem)
}
