//! Every request is applied exactly once, and answered with what came of it, while replies are
//! lost, leaders are killed, and members come back by an installed checkpoint: real processes, a
//! thousand requests in flight, and a checker over what was answered and told.

mod load;
mod repeats;
mod story;
mod verdict;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_client::{Client, ClientConfig, SessionOptions};
use quorate_core::{LogIndex, MemberId, SessionId};
use quorate_testkit::{Faults, Proxy};
use quorate_tests::{
    cluster::Cluster,
    crash::Report,
    is_long,
    wait::{NotYet, try_until},
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use self::{load::Load, repeats::Repeats};

/// How much is done, and what must have come of it at least.
struct Extent {
    requests: u64,
    kills: u64,
    installs_min: u64,
    /// Messages with replies that were lost. Each has many.
    dropped_min: u64,
    repeats_min: usize,
}

const SHORT: Extent =
    Extent { requests: 2_000, kills: 2, installs_min: 1, dropped_min: 1, repeats_min: 30 };
const LONG: Extent =
    Extent { requests: 10_000, kills: 5, installs_min: 3, dropped_min: 5, repeats_min: 100 };
/// A checkpoint every few entries, of a few requests each, so that a member that was away for
/// [`ENTRIES_AWAY`] finds the log purged. What is written while it gets a checkpoint is kept.
const SETTINGS: &str = "\
[raft]
checkpoint_entries = 60
kept_entries = 1000
purge_entries = 1
batch_commands_max = 16
";
const ENTRIES_AWAY: u64 = 1_200;
/// Far longer than a failover, so that no session expires.
const TTL: Duration = Duration::from_secs(60);
/// How long a phase, and a request in it, may take. Longer than the deadline, since a phase is
/// thousands of requests whose responses are lost.
const PHASE: Duration = Duration::from_secs(120);

/// What was done to the cluster.
#[derive(Debug, Default)]
struct Done {
    kills: u64,
    installs: u64,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_request_is_applied_twice_and_none_is_lost() -> Result<()> {
    let extent = if is_long() { LONG } else { SHORT };
    let mut cluster = Cluster::start_with(3, SETTINGS).await?;
    let direct = client(cluster.endpoints().split(','))?;
    let session = direct.open_session(SessionOptions::new(TTL)).await?;
    let ended = ended_session(&direct).await?;
    let by_hand = direct.open_session(SessionOptions::new(TTL)).await?;
    let mut repeats = Repeats::new(by_hand.id(), ended);
    let (finish, finished) = watch::channel(None);
    let story = tokio::spawn(story::follow(direct.clone(), finished));

    let mut proxies = Vec::new();
    for id in cluster.ids() {
        proxies.push(Proxy::start(cluster.endpoint(id).to_string()).await?);
    }
    let client = client(proxies.iter().map(Proxy::endpoint))?;
    client.put("warm", "up").await?;
    proxies.iter().for_each(|proxy| proxy.set(Faults::LoseReplies));
    let load = Load::start(client.clone(), session.clone(), ended);

    let (mut done, began) = (Done::default(), Instant::now());
    for kill in 0..extent.kills {
        reach(load.answered(), extent.requests * kill / extent.kills, &cluster).await?;
        repeats.round(&cluster.coordinator(cluster.wait_leader().await?)).await?;
        kill_leader(&mut cluster, &mut done, &mut repeats)
            .await
            .with_context(|| format!("kill {kill}\n{}", cluster.logs()))?;
        let answered = *load.answered().borrow();
        println!("kill {kill} is over after {:?}: {answered} requests", began.elapsed());
    }
    reach(load.answered(), extent.requests, &cluster).await?;
    proxies.iter().for_each(|proxy| proxy.set(Faults::None));
    let answers = timeout(PHASE, load.end()).await.context("requests without an answer")?;

    cluster.wait_healthy().await?;
    repeats.acknowledge(&cluster.coordinators()).await?;
    let (last, _) = cluster.coordinators()[0].entries(load::PREFIX).await?;
    finish.send_replace(Some(last));
    let story = timeout(PHASE, story).await.context("the stream stands still")???;
    let mut members = Vec::new();
    for coordinator in cluster.coordinators() {
        let (_, records) = coordinator.entries(load::PREFIX).await?;
        members.push((coordinator.id, story::entries(&records)?));
    }
    let dropped: u64 = proxies.iter().map(Proxy::lost).sum();
    let Done { kills, installs } = done;
    let verdict = Report { kills: kills.try_into()?, ..verdict::judge(&answers, &story, &members) };
    println!(
        "{verdict} installs={installs} dropped_replies={dropped} repeats={}",
        repeats.repeated
    );
    assert!(verdict.is_clean(), "{verdict}\n{}", verdict.details.join("\n"));
    assert!(
        answers.len() as u64 >= extent.requests
            && kills >= extent.kills
            && installs >= extent.installs_min
            && dropped >= extent.dropped_min
            && repeats.repeated > extent.repeats_min,
        "too little was done"
    );
    bound_entries_end(&cluster, session).await
}

fn client(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Result<Client> {
    let mut config = ClientConfig::new(endpoints).with_timeout(PHASE);
    config.exactly_once_ttl = TTL;
    // What is lost is noticed at once, by its connection; what waits among so many is not lost.
    config.attempt_timeout = Duration::from_secs(20);
    Ok(Client::new(config)?)
}

async fn ended_session(client: &Client) -> Result<SessionId> {
    let session = client.open_session(SessionOptions::new(TTL)).await?;
    session.close().await?;
    Ok(session.id())
}

async fn reach(mut answered: watch::Receiver<u64>, requests: u64, cluster: &Cluster) -> Result<()> {
    let reached = timeout(PHASE, answered.wait_for(|count| *count >= requests)).await;
    let reached = reached.is_ok_and(|reached| reached.is_ok());
    let count = *answered.borrow();
    ensure!(reached, "{count} of {requests} requests in {PHASE:?}\n{}", cluster.logs());
    Ok(())
}

/// Kills the leader, starts it again when the others have purged what it lacks, sees a checkpoint
/// installed, and repeats what was sent before: to a member that was there all the time, and with
/// the one that was not in the lead.
async fn kill_leader(cluster: &mut Cluster, done: &mut Done, repeats: &mut Repeats) -> Result<()> {
    let victim = cluster.wait_leader().await?;
    cluster.kill(victim)?;
    done.kills += 1;
    let leader = cluster.wait_leader().await?;
    // A busy one does not always say in time.
    let mut purged_at = None;
    try_until(async || {
        let LogIndex(at) =
            applied(cluster, leader).await.map_err(|it| NotYet(format!("{it:#}")))?;
        let wanted = *purged_at.get_or_insert(at + ENTRIES_AWAY);
        ensure!(at >= wanted, NotYet(format!("entry {at} of {wanted} after the kill of {victim}")));
        Ok(())
    })
    .await?;
    cluster.spawn(victim)?;
    cluster.wait_caught_up(victim).await?;
    let installed = cluster.metric(victim, "quorate_storage_installs_total").await?;
    done.installs += u64::from(installed >= 1.0);
    repeats.again(&cluster.coordinator(leader)).await?;
    lead(cluster, victim).await?;
    repeats.again(&cluster.coordinator(victim)).await
}

async fn applied(cluster: &Cluster, id: MemberId) -> Result<LogIndex> {
    Ok(cluster.coordinator(id).status().await?.applied)
}

/// Makes a member the leader, however often it must be asked.
async fn lead(cluster: &Cluster, id: MemberId) -> Result<()> {
    try_until(async || {
        if cluster.wait_leader().await? == id {
            return Ok(());
        }
        // Its result is ignored: the next poll shows who leads.
        let _ = cluster.coordinator(id).lead().await;
        bail!(NotYet(format!("member {id} does not lead")))
    })
    .await
}

/// What is bound to a session goes with it, all at one revision.
async fn bound_entries_end(cluster: &Cluster, session: quorate_client::Session) -> Result<()> {
    let any = &cluster.coordinators()[0];
    let prefix = format!("{}bound/", load::PREFIX);
    ensure!(any.entries(&prefix).await?.1.len() as u64 == load::KEYS, "all are there");
    session.close().await?;
    ensure!(any.entries(&prefix).await?.1.is_empty(), "they outlive their session");
    Ok(())
}
