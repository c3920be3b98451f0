//! The example `carts`, as three processes with default settings, observed with the `quorate` command.

use std::{
    net::SocketAddr,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use quorate_node::config::ReservedPort;
use quorate_testkit::internal::{soon, until};
use quorate_tests::{cluster::binary, command::finish, wait::until_ok};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

const CARTS: u64 = 12;

/// Adds an item, following redirects. Only what the service has certainly not applied is retried.
async fn add_item(mut at: SocketAddr, cart: u64) -> Result<u64> {
    loop {
        let connect = async || TcpStream::connect(at).await.ok();
        let mut stream = until("the service listens", connect).await;
        let request =
            format!("POST /carts/{cart} HTTP/1.1\r\nhost: {at}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        let (head, body) = response.split_once("\r\n\r\n").context("no HTTP response")?;
        match head.lines().find_map(|line| line.strip_prefix("location: http://")) {
            Some(url) => at = url.split('/').next().context("a host")?.parse()?,
            None => return body.trim().parse().with_context(|| response.clone()),
        }
    }
}

/// Waits until `partition list` shows these shares, sorted.
fn shares(endpoint: SocketAddr, expected: &[usize]) -> Result<()> {
    let binary = binary()?;
    until_ok(|| {
        let mut command = Command::new(&binary);
        let listed =
            finish(command.args(["--endpoints", &endpoint.to_string(), "partition", "list"]))?;
        let mut owners: Vec<_> = listed
            .stdout
            .lines()
            .filter(|it| it.starts_with("carts/"))
            .filter_map(|it| it.split_whitespace().find(|it| it.starts_with("carts.")))
            .collect();
        owners.sort_unstable();
        let mut shares: Vec<_> = owners.chunk_by(PartialEq::eq).map(<[_]>::len).collect();
        shares.sort_unstable();
        let is_settled = shares == expected && !listed.stdout.contains("releasing");
        ensure!(is_settled, "the shares are not {expected:?}: {listed:?}");
        Ok(())
    })
}

#[tokio::test]
async fn carts_are_counted_through_a_graceful_stop_and_a_wiped_disk() -> Result<()> {
    let data = tempfile::tempdir()?;
    let reserved = (0..9).map(|_| ReservedPort::new()).collect::<Result<Vec<_>, _>>()?;
    let ports: Vec<_> = reserved.iter().map(ReservedPort::address).collect();
    let (http, peers, clients) = (&ports[..3], &ports[3..6], &ports[6..]);
    let seeds = peers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let program = binary()?.with_file_name("example_carts");
    let start = |copy: usize| {
        let mut command = tokio::process::Command::new(&program);
        command.arg(data.path().join(copy.to_string())).stdin(Stdio::null()).kill_on_drop(true);
        command.args([
            http[copy].to_string(),
            peers[copy].to_string(),
            seeds.clone(),
            clients[copy].to_string(),
        ]);
        let spawned = command.stderr(Stdio::piped()).spawn();
        let mut child = spawned.with_context(|| format!("start {}", program.display()))?;

        // The test harness captures what is printed, but not a child's own output.
        let mut log = BufReader::new(child.stderr.take().context("its log")?).lines();
        tokio::spawn(async move {
            while let Ok(Some(line)) = log.next_line().await {
                eprintln!("{line}");
            }
        });
        anyhow::Ok(child)
    };
    let mut copies = (0..3).map(start).collect::<Result<Vec<_>>>()?;
    let round = async |at: SocketAddr, expected: u64| {
        for cart in 0..CARTS {
            let items = soon("the item is added", add_item(at, cart)).await?;
            ensure!(items == expected, "cart {cart} has {items} items, not {expected}");
        }
        Ok(())
    };
    shares(clients[0], &[5, 5, 6])?;
    round(http[0], 1).await?;

    let pid = copies[0].id().and_then(|id| Pid::from_raw(id.try_into().ok()?)).context("a pid")?;
    kill_process(pid, Signal::TERM)?;
    let status = soon("the copy exits", copies[0].wait()).await?;
    ensure!(status.success(), "a graceful stop exits with 0");
    shares(clients[1], &[8, 8])?;
    round(http[1], 2).await?;

    std::fs::remove_dir_all(data.path().join("0"))?;
    copies[0] = start(0)?;
    shares(clients[0], &[5, 5, 6])?;
    round(http[0], 3).await
}
