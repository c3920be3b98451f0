//! The rolling upgrade test: coordinators and workers of the last release are replaced one by one, under load.
//!
//! 1. Under old coordinators, a library program of each release starts, and each worker is upgraded and rolled back.
//! 2. Under mixed workers, each coordinator is upgraded (the first also rolled back). In every mixed state,
//!    leadership is transferred between all pairs, and each member is killed while it leads. The feature
//!    level rises after the last upgrade, and not before. The leader then converts the shard sets that no old worker serves.
//! 3. Under new coordinators, the workers are upgraded, with rollbacks in between.
//! 4. The job's stateful processes are sharded, and another old program starts.
//!
//! All connections use mutual TLS, with certificates that the old release issued.
//!
//! Meanwhile the programs and a stateful job run, and clients write, with and without sessions, and follow the change stream
//! on every member ([`crate::crash::Load`]). Afterwards nothing acknowledged is lost, the counts of the programs and the job
//! are exact, all replicas are equal, and the old release refuses data of a higher level with a message.

mod job;
mod leaders;
mod once;
mod programs;
mod sets;
mod tls;
pub mod worker;

use std::{collections::BTreeMap, fmt, path::Path};

use anyhow::{Context, Result, bail, ensure};
use quorate_core::{Level, MemberId};
use quorate_proto::v1::{IdentifyRequest, raft_service_client::RaftServiceClient};
use quorate_testkit::internal::DEADLINE;

use crate::{
    calls::{self, Status},
    cluster::Cluster,
    crash::{Load, different_states},
    wait::{NotYet, try_within},
};
use job::Job;
use once::Once;
use programs::Programs;
use sets::Sets;
use tls::Tls;

/// Clients that write without a session, and with one.
const CLIENTS: u32 = 2;
const SESSIONS: u32 = 2;
/// Acknowledged writes between two steps.
const WRITES_PER_STEP: u64 = 300;

/// Coordinator replacements before the last one, which raises the feature level.
const COORDINATORS: &[(MemberId, Release)] = &[
    (MemberId(1), Release::New),
    (MemberId(1), Release::Old),
    (MemberId(1), Release::New),
    (MemberId(2), Release::New),
];

/// Worker replacements before the coordinators are upgraded. They leave `w3` new.
const WORKERS_BEFORE: &[Replacement] = &[
    ("w1", Shutdown::Kill, Release::New),
    ("w1", Shutdown::Graceful, Release::Old),
    ("w2", Shutdown::Kill, Release::New),
    ("w2", Shutdown::Kill, Release::Old),
    ("w3", Shutdown::Kill, Release::New),
    ("w3", Shutdown::Graceful, Release::Old),
    ("w3", Shutdown::Graceful, Release::New),
];
/// Worker replacements afterwards. A rollback stands for a partition that moves to a worker that is still old.
const WORKERS_AFTER: &[Replacement] = &[
    ("w3", Shutdown::Kill, Release::Old),
    ("w1", Shutdown::Graceful, Release::New),
    ("w1", Shutdown::Kill, Release::Old),
    ("w2", Shutdown::Graceful, Release::New),
    ("w3", Shutdown::Kill, Release::New),
    ("w1", Shutdown::Kill, Release::New),
];
/// After resharding.
const WORKERS_RESHARDED: &[Replacement] = &[("w3", Shutdown::Kill, Release::New)];

/// A worker, how it ends, and the release that replaces it.
type Replacement = (&'static str, Shutdown, Release);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    Graceful,
    Kill,
}

#[derive(Debug, Clone, Copy)]
enum Release {
    Old,
    New,
}

#[derive(Debug, Clone, Copy)]
struct Binaries<'a> {
    old: &'a Path,
    new: &'a Path,
}

/// What uses the cluster while its coordinators are replaced.
#[derive(Clone, Copy)]
struct Clients<'a> {
    load: &'a Load,
    job: &'a Job<'a>,
    programs: &'a Programs<'a>,
}

impl Clients<'_> {
    /// Waits until the job and the programs have advanced. Returns a summary.
    fn progress(self) -> Result<String> {
        let job = self.job.progress()?;
        let programs = self.programs.progress()?;
        Ok(format!("acked={}; {job}; {programs}", self.load.acknowledged()))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Old => "old",
            Self::New => "new",
        })
    }
}

impl<'a> Binaries<'a> {
    fn of(self, release: Release) -> &'a Path {
        match release {
            Release::Old => self.old,
            Release::New => self.new,
        }
    }
}

/// Upgrades a cluster from `old` to `new`, and reports each step. Blocks its thread at times, so it needs a
/// multi-threaded runtime.
///
/// # Errors
/// A violated guarantee.
pub async fn replace_one_by_one(
    old: &Path,
    new: &Path,
    say: &mut impl FnMut(String),
) -> Result<()> {
    let binaries = Binaries { old, new };
    let mut cluster = Cluster::prepare(3)?;
    cluster.use_binary(old);
    Tls::of(&cluster).enable(&mut cluster)?;
    for id in cluster.ids() {
        cluster.spawn(id)?;
    }
    let old_level = wait_raised(&cluster).await?;
    cluster.wait_healthy().await?;
    tls::check_plaintext_is_refused(&cluster).await?;
    say(format!(
        "all coordinators are old: feature level {old_level}, mutual TLS, plaintext is refused"
    ));
    let once = Once::start(&cluster, SESSIONS).await?;
    let mut job = Job::start(&cluster, binaries)?;
    let load = Load::start(&cluster, CLIENTS);
    let sets = Sets::start(&cluster, binaries)?;
    let mut programs = Programs::new(&cluster, binaries)?;
    programs.start("old", Release::Old)?;
    say(programs.start("new", Release::New)?);
    replace_workers(&mut job, WORKERS_BEFORE, say)?;
    job.apply(Release::New)?;

    let clients = Clients { load: &load, job: &job, programs: &programs };
    let kills = mix_coordinators(&mut cluster, clients, binaries, old_level, say).await?;
    restart(&mut cluster, MemberId(3), new).await?;
    let new_level = wait_raised(&cluster).await?;
    say(format!("coordinator 3 is new: feature level {new_level}; {}", clients.progress()?));
    say(sets.check_converted()?);

    job.apply(Release::Old)?;
    job.apply(Release::New)?;
    replace_workers(&mut job, WORKERS_AFTER, say)?;
    job.reshard(2)?;
    say(format!("resharded: {}", job.progress()?));
    replace_workers(&mut job, WORKERS_RESHARDED, say)?;
    say(programs.start("late-old", Release::Old)?);
    let sets = sets.end()?;
    let programs = programs.end()?;
    let job = job.end().await?;
    load.go_on(WRITES_PER_STEP, &cluster).await?;
    same_states(&mut cluster).await?;
    let once = once.end().await?;
    let mut report = load.end(&cluster).await?;
    report.kills = kills;
    ensure!(report.is_clean(), "{report}\n{}\n{}", report.details.join("\n"), cluster.logs());
    if new_level > old_level {
        too_late(&mut cluster, binaries, new_level, say).await?;
    } else {
        restart(&mut cluster, MemberId(3), old).await?;
        same_hashes(&cluster).await?;
        say("the feature level is unchanged, and a coordinator can still be rolled back".to_owned());
    }
    say(format!("coordinators: feature level {old_level} -> {new_level}, {report}"));
    say(once);
    say(job);
    say(programs);
    say(sets);
    Ok(())
}

fn replace_workers(
    job: &mut Job<'_>,
    replacements: &[Replacement],
    say: &mut impl FnMut(String),
) -> Result<()> {
    for &(name, how, by) in replacements {
        let ended = if how == Shutdown::Kill { "killed" } else { "stopped" };
        let step = format!("worker {name} {ended}, restarted as {by}");
        let summary = job.replace(name, how, by).and_then(|()| job.progress());
        say(format!("{step}: {}", summary.with_context(|| step.clone())?));
    }
    Ok(())
}

/// Stops a member as an operator does and starts it again with this binary.
async fn restart(cluster: &mut Cluster, id: MemberId, binary: &Path) -> Result<()> {
    let ended = cluster.stop(id, DEADLINE)?;
    ensure!(ended.success(), "member {id} ended with {ended}\n{}", cluster.log(id));
    cluster.use_binary(binary);
    cluster.spawn(id)?;
    cluster.wait_caught_up(id).await
}

/// Upgrades all coordinators but the last, with one rollback, and changes leaders in every mixed state.
/// Returns the number of killed leaders.
async fn mix_coordinators(
    cluster: &mut Cluster,
    clients: Clients<'_>,
    binaries: Binaries<'_>,
    level: Level,
    say: &mut impl FnMut(String),
) -> Result<u32> {
    let mut releases: BTreeMap<_, _> =
        cluster.ids().into_iter().map(|id| (id, Release::Old)).collect();
    let mut kills = 0;
    for &(id, release) in COORDINATORS {
        restart(cluster, id, binaries.of(release)).await?;
        releases.insert(id, release);
        let changes = if releases.values().any(|release| matches!(release, Release::New)) {
            kills += u32::try_from(releases.len())?;
            let changes = leaders::change(cluster, clients.load, binaries, &releases).await;
            changes.with_context(|| format!("with the coordinators {releases:?}"))?
        } else {
            clients.load.go_on(WRITES_PER_STEP, cluster).await?;
            "rolled back".to_owned()
        };
        let index = same_states(cluster).await?;
        for coordinator in cluster.running() {
            let status = coordinator.status().await?;
            ensure!(status.level == level, "raised too early: {status:?}");
        }
        let progress = clients.progress()?;
        say(format!(
            "coordinator {id} is {release}: {changes}; same states at {index}, {progress}"
        ));
    }
    Ok(kills)
}

/// Waits until all members are at the highest level that they know, and returns it.
async fn wait_raised(cluster: &Cluster) -> Result<Level> {
    cluster
        .until(async || {
            let mut statuses: Vec<Status> = Vec::new();
            for coordinator in cluster.running() {
                statuses.extend(coordinator.status().await.ok());
            }
            let raised =
                statuses.iter().filter(|status| status.level == status.level_known).count();
            ensure!(raised == cluster.ids().len(), NotYet(format!("not raised: {statuses:?}")));
            Ok(statuses[0].level)
        })
        .await
}

/// Waits until all members tell what their states were after one log entry that is newer than the last
/// one of now, and compares. Gives the entry.
async fn same_states(cluster: &mut Cluster) -> Result<u64> {
    let mut since = 0;
    for coordinator in cluster.running() {
        since = since.max(coordinator.status().await?.last_log.get());
    }
    // Members record their states only at some entries, so this waits for many more writes.
    try_within(2 * DEADLINE, async || {
        let ended = cluster.ended()?;
        ensure!(ended.is_empty(), "members {ended:?} have ended\n{}", cluster.logs());
        let mut states: BTreeMap<u64, Vec<(u64, u64)>> = BTreeMap::new();
        for id in cluster.ids() {
            for (index, state) in marks(cluster, id).await.unwrap_or_default() {
                states.entry(index).or_default().push(state);
            }
        }
        let members = cluster.ids().len();
        let common =
            states.iter().rev().find(|(index, all)| **index > since && all.len() == members);
        let (index, all) =
            common.ok_or_else(|| NotYet(format!("no common entry after {since}: {states:?}")))?;
        ensure!(all.iter().all(|one| *one == all[0]), "states differ after {index}: {all:?}");
        Ok(*index)
    })
    .await
}

/// What a member says of its state after some log entries: revision and hash.
async fn marks(cluster: &Cluster, id: MemberId) -> Result<BTreeMap<u64, (u64, u64)>> {
    let peer = calls::connect_tls(id, cluster.peer(id), Tls::of(cluster).member(id))?;
    let request = IdentifyRequest { to: id.get(), ..IdentifyRequest::default() };
    let answer = RaftServiceClient::new(peer.channel()).identify(calls::timed(request)).await?;
    let marks = answer.into_inner().marks.into_iter();
    Ok(marks.map(|mark| (mark.log_index, (mark.revision, mark.state_hash))).collect())
}

/// Once the level was raised, the old release cannot come back: it ends and says why; the new one goes on
/// with the same data.
async fn too_late(
    cluster: &mut Cluster,
    Binaries { old, new }: Binaries<'_>,
    level: Level,
    say: &mut impl FnMut(String),
) -> Result<()> {
    let Some(id) = cluster.ids().pop() else { bail!("a cluster has members") };
    cluster.stop(id, DEADLINE)?;
    cluster.use_binary(old);
    cluster.spawn(id)?;
    let ended = cluster.wait_exit(id, DEADLINE)?;
    ensure!(!ended.success(), "the old release ended well after the level was raised");
    let log = cluster.log(id);
    let reason = format!("written at feature level {level}");
    let said = log.lines().rfind(|line| line.contains(&reason));
    let said = said.with_context(|| format!("it does not say why: {log}"))?;
    say(format!("back to the old release: {ended}: {}", said.trim()));
    cluster.use_binary(new);
    cluster.spawn(id)?;
    same_hashes(cluster).await?;
    say("the new release goes on with its data".to_owned());
    Ok(())
}

/// Waits until all members are at the same log index, and compares their states.
async fn same_hashes(cluster: &Cluster) -> Result<()> {
    let different = different_states(cluster).await?;
    ensure!(different.is_empty(), "{different:?}");
    Ok(())
}
