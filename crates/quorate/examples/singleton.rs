//! A job that runs on one copy at a time, and continues on another when that copy stops.
//!
//! The three copies run in this process: `cargo run --example singleton`.

#![expect(clippy::print_stdout, reason = "an example shows what happens")]

use std::{net::TcpListener, time::Duration};

use quorate::{Client, JobError, Node, SingletonContext};
use tokio::sync::mpsc;

/// Counts sweeps in the store, so a successor continues where its predecessor stopped.
async fn sweep(
    copy: usize,
    client: Client,
    context: SingletonContext,
    swept: mpsc::Sender<usize>,
) -> Result<(), JobError> {
    let counts = client.values::<u64>("counts/");
    let mut sweeps = counts.get("sweeps").await?.unwrap_or(0);
    loop {
        sweeps += 1;
        // Fenced: the write fails once another copy can lead.
        counts.transaction_of(context.transaction()).put("sweeps", &sweeps).commit().await?;
        println!("copy {copy} did sweep {sweeps} with token {}", context.epoch().token());
        swept.send(copy).await?;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), JobError> {
    let data = tempfile::tempdir()?;
    let sockets =
        (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let seeds = sockets.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    let starts = sockets.into_iter().enumerate().map(|(copy, socket)| {
        let builder = Node::builder("shop", data.path().join(copy.to_string()));
        builder.listen_on(socket).seeds(&seeds).start()
    });
    let mut nodes = futures::future::try_join_all(starts).await?;

    let (swept, mut sweeps) = mpsc::channel(1);
    let candidate = |(copy, node): (usize, &Node)| {
        let (client, swept) = (node.client(), swept.clone());
        node.client()
            .singleton("sweep", move |context| sweep(copy, client.clone(), context, swept.clone()))
    };
    let _candidates: Vec<_> = nodes.iter().enumerate().map(candidate).collect();

    let first = sweeps.recv().await.ok_or("no copy sweeps")?;
    println!("stopping copy {first}");
    nodes.remove(first).shutdown().await;
    while sweeps.recv().await == Some(first) {}
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}

#[test]
fn it_runs() {
    main().expect("the example succeeds");
}
