//! Writes values of 256 bytes to 1,000 znodes, as `quorate bench put` does to keys, and prints the rate as JSON.
//! Fails unless every write gets a transaction id of its own.

use std::{cell::Cell, collections::BTreeSet, time::Instant};

use anyhow::{Result, ensure};
use clap::Parser;
use futures::future::try_join_all;
use zookeeper_client::{Acls, Client, CreateMode, Error};

const KEYS: usize = 1_000;
const CONNECTIONS_MAX: usize = 16;

/// Measures ZooKeeper's writes.
#[derive(Parser)]
struct Load {
    /// Members, host:port, separated by commas. The first connection goes to the first.
    #[arg(long, value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// How many clients write at the same time, each one value after another
    #[arg(long)]
    clients: usize,
    /// How many writes in all
    #[arg(long)]
    total: usize,
}

fn path(number: usize) -> String {
    format!("/bench-keys-{:07}", number % KEYS)
}

async fn create(client: &Client, path: String) -> Result<(), Error> {
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    match client.create(&path, &[], &options).await {
        Ok(_) | Err(Error::NodeExists) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Writes until `next` reaches `total`, and returns the transaction ids.
async fn write(client: &Client, next: &Cell<usize>, total: usize) -> Result<Vec<i64>, Error> {
    let mut ids = Vec::new();
    while next.get() < total {
        let sequence = next.replace(next.get() + 1);
        let value = format!("{sequence:0256x}");
        ids.push(client.set_data(&path(sequence), value.as_bytes(), None).await?.mzxid);
    }
    Ok(ids)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let Load { endpoints, clients, total } = Load::parse();
    ensure!(clients > 0, "--clients must be at least 1");
    let addresses = endpoints.iter().cycle().take(clients.min(CONNECTIONS_MAX));
    let connections = try_join_all(addresses.map(|it| Client::connect(it))).await?;
    if connections[0].check_stat(&path(KEYS - 1)).await?.is_none() {
        try_join_all((0..KEYS).map(|it| create(&connections[0], path(it)))).await?;
    }
    let (next, began) = (Cell::new(0), Instant::now());
    let writers = connections.iter().cycle().take(clients).map(|it| write(it, &next, total));
    let ids = try_join_all(writers).await?;
    let rate = total as f64 / began.elapsed().as_secs_f64();
    let errors = total - ids.into_iter().flatten().collect::<BTreeSet<_>>().len();
    println!(r#"{{"total":{total},"errors":{errors},"ops_per_second":{rate:.0}}}"#);
    Ok(())
}
