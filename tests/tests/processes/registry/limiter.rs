//! The example `limiter`, as three processes with default settings. Its counters are only in memory.

use std::{cell::Cell, net::SocketAddr, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use quorate_node::config::ReservedPort;
use quorate_testkit::internal::{soon, until};
use quorate_tests::{calls, cluster::binary};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, Command},
    time::sleep,
};

const USERS: usize = 100;
/// The pause between two rounds of requests during a restart.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// Retries until the response has this status. Returns its body, and the number of other responses.
async fn request(at: SocketAddr, line: &str, status: u16) -> (String, u64) {
    let mut failures = 0;
    until(&format!("{line} at {at} has status {status}"), async || {
        match calls::http(at, line).await {
            Ok((found, body)) if found == status => Some((body, failures)),
            _ => {
                failures += 1;
                None
            }
        }
    })
    .await
}

async fn serves_shards(at: SocketAddr) {
    request(at, "GET /ready", 200).await;
    let owns = |line: &str| line.starts_with("quorate_shards_owned") && !line.ends_with(" 0");
    let owns_shards = async || request(at, "GET /metrics", 200).await.0.lines().any(owns);
    until("the copy owns shards", owns_shards).await;
}

/// Counts one use for each user. Only a failed request, whose outcome is unknown, may add another.
async fn round(at: SocketAddr, counts: &mut [u64]) -> Result<()> {
    for (user, count) in counts.iter_mut().enumerate() {
        let (body, unknown) = request(at, &format!("POST /use/{user}"), 200).await;
        let expected = *count + 1..=*count + 1 + unknown;
        *count = body.trim().parse()?;
        ensure!(expected.contains(count), "user {user} has {count} uses, not {expected:?}");
    }
    Ok(())
}

async fn stop(copy: &mut Child) -> Result<()> {
    let pid = copy.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).context("a pid")?;
    kill_process(pid, Signal::TERM)?;
    let status = soon("the copy exits", copy.wait()).await?;
    ensure!(status.success(), "a copy that has saved all exits with 0");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_limiter_is_exact_through_a_rolling_restart_and_stops_of_all_copies() -> Result<()> {
    let data = tempfile::tempdir()?;
    let reserved = (0..6).map(|_| ReservedPort::new()).collect::<Result<Vec<_>, _>>()?;
    let ports: Vec<_> = reserved.iter().map(ReservedPort::address).collect();
    let (http, peers) = ports.split_at(3);
    let start = async |copy: usize| {
        let mut command = Command::new(binary()?.with_file_name("example_limiter"));
        command.arg(data.path().join(copy.to_string())).stdin(Stdio::null()).kill_on_drop(true);
        command.args([http[copy], peers[copy]].iter().chain(peers).map(ToString::to_string));
        let child = command.spawn().context("cargo build --bin example_limiter")?;
        serves_shards(http[copy]).await;
        anyhow::Ok(child)
    };
    let start_all = || futures::future::try_join_all((0..3).map(&start));
    let (mut copies, mut counts) = (start_all().await?, [0; USERS]);
    round(http[0], &mut counts).await?;

    for (copy, child) in copies.iter_mut().enumerate() {
        let is_back = Cell::new(false);
        let restart = async {
            stop(child).await?;
            *child = start(copy).await?;
            is_back.set(true);
            anyhow::Ok(())
        };
        let traffic = async {
            while !is_back.get() {
                round(http[(copy + 1) % 3], &mut counts).await?;
                sleep(ROUND_INTERVAL).await;
            }
            Ok(())
        };
        tokio::try_join!(restart, traffic)?;
    }

    for copy in &mut copies {
        stop(copy).await?;
    }
    copies = start_all().await?;
    round(http[1], &mut counts).await?;

    futures::future::try_join_all(copies.iter_mut().map(stop)).await?;
    let _copies = start_all().await?;
    round(http[2], &mut counts).await?;

    request(http[0], "PUT /limits/0/1", 200).await;
    request(http[1], "POST /use/0", 429).await;
    Ok(())
}
