//! The example `limiter`, as three processes with default settings. Its counters are only in memory.

use std::{cell::Cell, net::SocketAddr, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use quorate_node::config::ReservedPort;
use quorate_tests::cluster::binary;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    process::{Child, Command},
    time::{sleep, timeout},
};

const USERS: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the status and the body.
async fn request(at: SocketAddr, line: &str) -> Result<(u16, String)> {
    let mut stream = TcpStream::connect(at).await?;
    stream
        .write_all(format!("{line} HTTP/1.1\r\nhost: {at}\r\nconnection: close\r\n\r\n").as_bytes())
        .await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").context("no HTTP response")?;
    Ok((head.split(' ').nth(1).context("a status")?.parse()?, body.to_owned()))
}

/// Retries until the response has this status. Returns its body, and the number of other responses.
async fn until(at: SocketAddr, line: &str, status: u16) -> (String, u64) {
    let mut failures = 0;
    loop {
        match request(at, line).await {
            Ok((found, body)) if found == status => return (body, failures),
            _ => failures += 1,
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn serves_shards(at: SocketAddr) {
    until(at, "GET /ready", 200).await;
    let owns = |line: &str| line.starts_with("quorate_shards_owned") && !line.ends_with(" 0");
    while !until(at, "GET /metrics", 200).await.0.lines().any(owns) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Counts one use for each user. Only a failed request, whose outcome is unknown, may add another.
async fn round(at: SocketAddr, counts: &mut [u64]) -> Result<()> {
    for (user, count) in counts.iter_mut().enumerate() {
        let (body, unknown) = until(at, &format!("POST /use/{user}"), 200).await;
        let expected = *count + 1..=*count + 1 + unknown;
        *count = body.trim().parse()?;
        ensure!(expected.contains(count), "user {user} has {count} uses, not {expected:?}");
    }
    Ok(())
}

async fn stop(copy: &mut Child) -> Result<()> {
    let pid = copy.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).context("a pid")?;
    kill_process(pid, Signal::TERM)?;
    ensure!(copy.wait().await?.success(), "a copy that has saved all exits with 0");
    Ok(())
}

async fn run() -> Result<()> {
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
                sleep(POLL_INTERVAL).await;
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

    until(http[0], "PUT /limits/0/1", 200).await;
    until(http[1], "POST /use/0", 429).await;
    Ok(())
}

#[tokio::test]
async fn the_limiter_is_exact_through_a_rolling_restart_and_stops_of_all_copies() -> Result<()> {
    timeout(Duration::from_secs(300), run()).await.context("the service made no progress")?
}
