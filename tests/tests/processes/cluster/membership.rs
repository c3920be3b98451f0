//! Members that are lost and come back, or are replaced, while clients write: real processes and
//! the commands that people use.

use std::{
    fs::{self, OpenOptions},
    path::PathBuf,
};

use anyhow::{Context, Result, bail, ensure};
use quorate_core::MemberId;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use quorate_tests::{
    cluster::Cluster,
    command::{quorate, start},
    crash::Load,
    wait::NotYet,
};
use rustix::process::Signal;

const CLIENTS: u32 = 6;
/// Acknowledged writes before and after each step.
const WRITES: u64 = 150;
const ID: MemberId = MemberId(3);

/// What a member loses while it is away.
#[derive(Debug, Clone, Copy)]
enum Loss {
    /// The second half of its newest log database.
    Tail,
    /// Everything.
    Disk,
    /// Its newest votes, with what it logged since.
    Vote,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_lost_its_tail_its_disk_or_its_vote_rejoins_under_load() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let load = Load::start(&cluster, CLIENTS);
    for (loss, back_as) in [(Loss::Tail, 4), (Loss::Disk, 5), (Loss::Vote, 6)] {
        load.go_on(WRITES, &cluster).await?;
        lose(&mut cluster, &load, loss).await.with_context(|| format!("{loss:?}"))?;
        cluster.spawn(ID)?;
        let status = cluster.wait_exit(ID, DEADLINE)?;
        let log = cluster.log(ID);
        ensure!(status.code() == Some(1), "{loss:?}: it ended with {status}; {log}");
        ensure!(log.contains("quorate member rejoin"), "{loss:?}: {log}");
        load.go_on(WRITES, &cluster).await?;
        rejoin(&mut cluster, back_as).with_context(|| format!("{loss:?}"))?;
    }
    load.go_on(WRITES, &cluster).await?;
    let report = load.end(&cluster).await?;
    println!("rejoins=3 {report}");
    assert!(report.is_clean(), "{report}\n{}", report.details.join("\n"));
    assert_eq!(voters(&cluster)?, [1, 2, 6]);
    Ok(())
}

/// Stops the member, and takes away what it had.
async fn lose(cluster: &mut Cluster, load: &Load, loss: Loss) -> Result<()> {
    let data = cluster.data_dir(ID).to_owned();
    match loss {
        Loss::Disk => {
            cluster.kill(ID)?;
            cluster.wipe(ID)?;
        }
        Loss::Tail => {
            // Asked to stop it settles its journal, which would bring back what its log has lost.
            ensure!(cluster.stop(ID, DEADLINE)?.success(), "it stops");
            let names =
                fs::read_dir(&data)?.filter_map(|it| it.ok()?.file_name().into_string().ok());
            let newest = names.filter(|name| name.starts_with("log")).max().context("no log")?;
            let file = OpenOptions::new().write(true).open(data.join(newest).join("db"))?;
            file.set_len(file.metadata()?.len() / 2)?;
        }
        Loss::Vote => {
            ensure!(cluster.stop(ID, DEADLINE)?.success(), "it stops");
            let old = fs::read(data.join("durability"))?;
            cluster.spawn(ID)?;
            // It votes for others, and for itself.
            cluster.wait_caught_up(ID).await?;
            for id in [MemberId(1), MemberId(2), ID, MemberId(1)] {
                lead(cluster, id).await?;
                load.go_on(WRITES, cluster).await?;
            }
            ensure!(cluster.stop(ID, DEADLINE)?.success(), "it stops");
            fs::write(data.join("durability"), old)?;
        }
    }
    Ok(())
}

/// Makes a member lead, however often it must be asked.
async fn lead(cluster: &Cluster, id: MemberId) -> Result<()> {
    let target = cluster.coordinator(id).status().await?.member.to_string();
    cluster
        .until(async || {
            if cluster.wait_leader().await? == id {
                return Ok(());
            }
            // Its result is ignored: the next poll shows who leads.
            quorate(cluster, &["member", "transfer", &target])?;
            bail!(NotYet(format!("member {id} does not lead")))
        })
        .await
}

/// Runs the command, and the member as soon as it may start.
fn rejoin(cluster: &mut Cluster, back_as: u64) -> Result<()> {
    let (config, data) = (path(cluster.config(ID))?, path(cluster.data_dir(ID))?);
    let rejoining =
        start(cluster, &["member", "rejoin", "--config", &config, "--data-dir", &data])?;
    let note = PathBuf::from(&data).join("member.toml");
    // There may be one of an earlier time.
    let is_noted =
        || fs::read_to_string(&note).is_ok_and(|it| it.contains(&format!("= {back_as}")));
    until_blocking(&format!("{} has the new id", note.display()), is_noted);
    cluster.spawn(ID)?;
    let ran = rejoining.ended()?;
    let rows = ran.json().with_context(|| cluster.logs())?;
    let row = rows.first().context("a row")?;
    ensure!(row["member_id"] == back_as && row["state"] == "voter", "{row}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_dead_leader_is_replaced_under_load_by_a_member_that_counts_for_the_quorum() -> Result<()>
{
    let mut cluster = Cluster::start(3).await?;
    let (dead, new) = (MemberId(3), MemberId(4));
    lead(&cluster, dead).await?;
    cluster.kill(dead)?;
    let load = Load::start(&cluster, CLIENTS);
    load.go_on(WRITES, &cluster).await?;
    cluster.newcomer(new)?;
    let (peer, client) = (cluster.peer(new).to_string(), cluster.endpoint(new).to_string());
    let replace = ["member", "replace", "3", "4", "--peer", &peer, "--client", &client];
    let replacing = start(&cluster, &replace)?;
    cluster.spawn(new)?;
    let ran = replacing.ended()?;
    ensure!(ran.code == 0, "{ran:?}\n{}", cluster.logs());
    load.go_on(WRITES, &cluster).await?;
    assert_eq!(voters(&cluster)?, [1, 2, 4]);

    // With one of the old ones away nothing is acknowledged without the new one.
    let other = cluster.wait_leader().await?;
    let other = if other == new { MemberId(1) } else { other };
    cluster.kill(other)?;
    load.go_on(WRITES, &cluster).await?;
    cluster.spawn(other)?;
    load.go_on(WRITES, &cluster).await?;
    let report = load.end(&cluster).await?;
    println!("replaced=1 {report}");
    assert!(report.is_clean(), "{report}\n{}", report.details.join("\n"));

    // The dead one comes back, is told, and ends.
    cluster.spawn(dead)?;
    let status = cluster.wait_exit(dead, DEADLINE)?;
    let log = cluster.log(dead);
    ensure!(status.code() == Some(1) && log.contains("member 3 was removed"), "{status}: {log}");
    Ok(())
}

/// A leader considers a member reachable for the longest election timeout after its last response.
/// That is made so long that the paused learner still counts as reachable, and only lags.
const LONG_ELECTION_TIMEOUT: &str = "\
[raft]
election_ms_min = 600
election_ms_max = 20000
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_reachable_learner_that_lags_is_not_promoted() -> Result<()> {
    let mut cluster = Cluster::start_with(1, LONG_ELECTION_TIMEOUT).await?;
    let (leader, learner) = (cluster.coordinator(MemberId(1)), MemberId(2));
    cluster.newcomer(learner)?;
    let (peer, client) = (cluster.peer(learner).to_string(), cluster.endpoint(learner).to_string());
    quorate(&cluster, &["member", "add", "2", "--peer", &peer, "--client", &client])?.json()?;
    cluster.spawn(learner)?;
    cluster
        .until(async || {
            let state = state(&cluster, learner)?;
            ensure!(state == "learner", NotYet(format!("the new member is {state:?}")));
            Ok(())
        })
        .await?;
    cluster.wait_caught_up(learner).await?;

    cluster.signal(learner, Signal::STOP)?;
    for number in 0..200 {
        leader.put(&format!("k{number}"), b"v").await?;
    }
    let refused = quorate(&cluster, &["member", "promote", "2"])?;
    cluster.signal(learner, Signal::CONT)?;
    let said = ["member 2 has not caught up", "at most 50 are allowed", "PRECONDITION_FAILED"];
    ensure!(
        refused.code == 1 && said.iter().all(|it| refused.stderr.contains(it)),
        "a learner that lags: {refused:?}"
    );
    assert_eq!(state(&cluster, learner)?, "learner", "nothing was changed");
    let promoted = quorate(&cluster, &["member", "promote", "2", "--wait"])?;
    ensure!(promoted.code == 0, "{promoted:?}");
    assert_eq!(voters(&cluster)?, [1, 2]);
    Ok(())
}

fn state(cluster: &Cluster, id: MemberId) -> Result<String> {
    let rows = quorate(cluster, &["member", "list"])?.json()?;
    let row = rows.iter().find(|row| row["member_id"] == id.get());
    Ok(row.and_then(|row| row["state"].as_str()).unwrap_or_default().to_owned())
}

fn voters(cluster: &Cluster) -> Result<Vec<u64>> {
    let rows = quorate(cluster, &["member", "list"])?.json()?;
    let voters = rows.iter().filter(|row| row["state"] == "voter");
    voters.map(|row| row["member_id"].as_u64().context("an id")).collect()
}

fn path(path: &std::path::Path) -> Result<String> {
    Ok(path.to_str().context("a readable path")?.to_owned())
}
