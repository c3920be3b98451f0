//! A worker of the demo. It serves both sets, and receives visits over TCP: a shop's name and a newline, which it acknowledges
//! with a newline.

use std::{io, time::Duration};

use anyhow::Result;
use quorate::{Client, JobError, Route, Router, Shard, internal};
use quorate_platform::log;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    runtime::Handle,
    time::{sleep, timeout},
};

use super::{SHOPS, TOTALS, TOTALS_COUNT, VISITS};
use crate::{context::Context, signals::StopSignal};

/// The session TTL, after which a dead worker's shards fail over.
const TTL: Duration = Duration::from_secs(5);
/// The interval between two visits of a shop.
const VISIT_EVERY: Duration = Duration::from_millis(100);
/// How long either end waits for the other.
const PATIENCE: Duration = Duration::from_secs(2);
/// The longest name of a shard, and a newline.
const LINE_BYTES_MAX: u64 = 256;

/// Runs the worker until its standard input ends, or a signal stops it.
///
/// # Errors
/// Fails if it cannot listen, or cannot join the sets.
pub(in crate::dev) async fn run(context: &Context, name: &str) -> Result<()> {
    let mut stop = StopSignal::install()?.with_stdin()?;
    let client = internal::from_raw(context.client()?, Handle::current()).with_session_ttl(TTL);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;

    let totals = client.shards(TOTALS, TOTALS_COUNT).identity(name).label("host", name);
    let totals = totals.serve_at(address).await?;
    let router = totals.router();
    let shops = client.named_shards(SHOPS).identity(name).label("host", name).units("gpu", ["0"]);
    let shops = shops.with_task(move |shop| send_visits(shop, router.clone()));
    let shops = shops.serve_at(address).await?;

    let router = totals.router();
    let leaving = async {
        stop.requested().await;
        shops.leave().await;
        totals.leave().await;
    };
    tokio::select! {
        () = leaving => Ok(()),
        result = count_visits(&listener, &client, &router) => Ok(result?),
    }
}

/// Sends the visits of one shop to the shard that counts them, and reports whether its owner can be reached.
async fn send_visits(shop: Shard, totals: Router) -> Result<(), JobError> {
    while !shop.is_leaving() {
        if let Some(peer) = totals.try_peer(shop.name()) {
            match timeout(PATIENCE, send(peer.address(), shop.name())).await {
                Ok(Ok(())) => shop.report_up(&peer),
                Ok(Err(error)) => shop.report_broken(&peer, error),
                Err(elapsed) => shop.report_broken(&peer, elapsed),
            }
        }
        sleep(VISIT_EVERY).await;
    }
    Ok(())
}

async fn send(address: &str, shop: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("{shop}\n").as_bytes()).await?;
    stream.read_u8().await.map(drop)
}

/// Counts one visit at a time, so no two updates of a count overlap.
async fn count_visits(listener: &TcpListener, client: &Client, totals: &Router) -> io::Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        if let Ok(Err(error)) = timeout(PATIENCE, count(stream, client, totals)).await {
            log::info!(%error, "a visit was not counted");
        }
    }
}

async fn count(mut stream: TcpStream, client: &Client, totals: &Router) -> Result<()> {
    let mut line = String::new();
    BufReader::new((&mut stream).take(LINE_BYTES_MAX)).read_line(&mut line).await?;
    stream.write_all(b"\n").await?;

    let Some(shop) = line.strip_suffix('\n') else { return Ok(()) };
    if let Some(Route::Local(shard)) = totals.try_route(shop) {
        // Fenced: the write fails if another worker has taken the shard over since the read.
        let counts = client.values::<u64>(VISITS).through(&shard);
        counts.put(shop, &counts.get(shop).await?.unwrap_or(0).saturating_add(1)).await?;
    }
    Ok(())
}
