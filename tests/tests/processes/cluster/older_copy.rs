//! A restarted member asks the voters whether its data is current. An older copy is refused, and nothing acknowledged
//! is lost; current data is admitted, also if the voters have changed meanwhile.

use std::{fs, path::Path};

use anyhow::{Result, ensure};
use quorate_core::MemberId;
use quorate_testkit::internal::{DEADLINE, until};
use quorate_tests::{
    cluster::Cluster,
    command::{put, quorate, start},
};

const ID: MemberId = MemberId(3);

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// A cluster whose third member is stopped, and has what it had before the last writes.
async fn put_back() -> Result<Cluster> {
    let mut cluster = Cluster::start(3).await?;
    put(&cluster, "orders", "1")?;
    cluster.wait_caught_up(ID).await?;
    ensure!(cluster.stop(ID, DEADLINE)?.success(), "it stops");
    let older = cluster.folder().join("older");
    copy(cluster.data_dir(ID), &older)?;
    cluster.spawn(ID)?;
    cluster.wait_healthy().await?;
    for value in 2..20 {
        put(&cluster, "orders", &value.to_string())?;
    }
    cluster.wait_healthy().await?;
    cluster.kill(ID)?;
    cluster.wipe(ID)?;
    copy(&older, cluster.data_dir(ID))?;
    Ok(cluster)
}

fn expect_refusal(cluster: &mut Cluster) -> Result<()> {
    let status = cluster.wait_exit(ID, DEADLINE)?;
    let log = cluster.log(ID);
    ensure!(status.code() == Some(1), "it ended with {status}; {log}");
    ensure!(log.contains("member 3 has lost data") && log.contains("member rejoin"), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_older_copy_is_refused_while_the_others_serve() -> Result<()> {
    let mut cluster = put_back().await?;
    cluster.spawn(ID)?;
    expect_refusal(&mut cluster)?;
    put(&cluster, "orders", "20")
}

/// Without the leader that knew it best, and after all others were restarted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_older_copy_does_not_help_to_elect_a_leader() -> Result<()> {
    let mut cluster = put_back().await?;
    let (one, two) = (MemberId(1), MemberId(2));
    let leader = cluster.wait_leader().await?;
    let other = if leader == one { two } else { one };
    cluster.kill(leader)?;
    ensure!(cluster.stop(other, DEADLINE)?.success(), "it stops");
    cluster.spawn(ID)?;
    cluster.spawn(other)?;
    expect_refusal(&mut cluster)?;
    cluster.spawn(leader)?;
    cluster.wait_healthy().await?;
    let ran = quorate(&cluster, &["kv", "get", "orders"])?;
    ensure!(ran.stdout.contains("19"), "{}", ran.stdout);
    Ok(())
}

/// A cluster whose third member was killed with current data.
async fn with_third_down() -> Result<Cluster> {
    let mut cluster = Cluster::start(3).await?;
    cluster.wait_caught_up(ID).await?;
    cluster.kill(ID)?;
    Ok(cluster)
}

/// Replaces a running voter with a new one, and kills it.
async fn replace(cluster: &mut Cluster, old: u64, new: u64) -> Result<()> {
    let id = MemberId(new);
    cluster.newcomer(id)?;
    let (peer, client) = (cluster.peer(id).to_string(), cluster.endpoint(id).to_string());
    let (from, to) = (old.to_string(), new.to_string());
    let replace = ["member", "replace", &from, &to, "--peer", &peer, "--client", &client];
    let replacing = start(cluster, &replace)?;
    cluster.spawn(id)?;
    let ran = replacing.ended()?;
    ensure!(ran.code == 0, "{ran:?}\n{}", cluster.logs());
    cluster.kill(MemberId(old))?;
    cluster.wait_healthy().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_older_copy_is_refused_by_voters_that_it_never_knew() -> Result<()> {
    let mut cluster = put_back().await?;
    replace(&mut cluster, 1, 4).await?;
    replace(&mut cluster, 2, 5).await?;
    cluster.spawn(ID)?;
    expect_refusal(&mut cluster)?;
    put(&cluster, "orders", "20")
}

/// Of the voters that it knows, one was removed and the other is down. There is no leader without its vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn current_data_forms_a_quorum_with_a_voter_that_it_never_knew() -> Result<()> {
    let mut cluster = with_third_down().await?;
    replace(&mut cluster, 1, 4).await?;
    put(&cluster, "orders", "1")?;
    cluster.kill(MemberId(2))?;
    ensure!(cluster.stop(MemberId(4), DEADLINE)?.success(), "it stops");
    cluster.spawn(MemberId(4))?;
    cluster.spawn(ID)?;
    cluster.wait_healthy().await?;
    put(&cluster, "orders", "2")
}

/// Its configuration file names only the former addresses.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn current_data_is_admitted_by_voters_that_have_moved() -> Result<()> {
    let mut cluster = with_third_down().await?;
    for (moved, other) in [(MemberId(1), MemberId(2)), (MemberId(2), MemberId(1))] {
        cluster.kill(moved)?;
        cluster.relocate(moved, &[other])?;
        cluster.spawn(moved)?;
        cluster.wait_healthy().await?;
    }
    cluster.spawn(ID)?;
    cluster.wait_healthy().await?;
    put(&cluster, "orders", "1")
}

/// Nobody knows where it is, and its log names nobody who is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_that_moved_says_why_it_waits_and_finds_new_voters_by_its_configuration()
-> Result<()> {
    let mut cluster = with_third_down().await?;
    replace(&mut cluster, 1, 4).await?;
    replace(&mut cluster, 2, 5).await?;
    cluster.relocate(ID, &[])?;
    cluster.spawn(ID)?;
    let expected = [
        "data is current; until then".into(),
        format!("member 1 at {} (", cluster.peer(MemberId(1))),
    ];
    let says_why = async || expected.iter().all(|it| cluster.log(ID).contains(it));
    until("the log says why it waits", says_why).await;
    cluster.kill(ID)?;
    let mut config = fs::read_to_string(cluster.config(ID))?;
    for (old, new) in [(1, 4), (2, 5)] {
        let [old, new] = [old, new].map(|id| format!("\"{}\"", cluster.peer(MemberId(id))));
        config = config.replace(&old, &new);
    }
    fs::write(cluster.config(ID), config)?;
    cluster.spawn(ID)?;
    cluster.wait_healthy().await.map(drop)
}
