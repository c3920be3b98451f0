//! Three hiqlite nodes in one process, under the load of `cargo bench -p quorate`.
//!
//! `LogSync::Immediate` syncs the Raft log before an append is acknowledged, as Quorate does. Every
//! other setting is hiqlite's default.

#[path = "../../../../crates/quorate/benches/shards/load.rs"]
mod load;

use std::{net::TcpListener, time::Duration};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use hiqlite::{Client, LogSync, Node, NodeConfig, Row};
use tokio::time::{sleep, timeout};

struct Value(Vec<u8>);

impl From<&mut Row<'_>> for Value {
    fn from(row: &mut Row<'_>) -> Self {
        Self(row.get("value"))
    }
}

impl load::Store for Client {
    async fn write(&self, key: &str, value: Vec<u8>) -> Result<()> {
        let sql = "INSERT OR REPLACE INTO entries VALUES ($1, $2)";
        ensure!(self.execute(sql, vec![key.into(), value.into()]).await? == 1, "no row changed");
        Ok(())
    }

    async fn holds(&self, key: &str, value: &[u8]) -> Result<bool> {
        let sql = "SELECT value FROM entries WHERE key = $1";
        let found: Vec<Value> = self.query_map(sql, vec![key.into()]).await?;
        Ok(found.first().is_some_and(|found| found.0 == value))
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let data = tempfile::tempdir()?;
    let nodes = nodes()?;
    let start = async {
        let clients = try_join_all(nodes.iter().map(|node| {
            hiqlite::start_node(NodeConfig {
                node_id: node.id,
                nodes: nodes.clone(),
                listen_addr_api: "127.0.0.1".into(),
                listen_addr_raft: "127.0.0.1".into(),
                data_dir: format!("{}/{}", data.path().display(), node.id).into(),
                wal_sync: LogSync::Immediate,
                secret_raft: "only for a benchmark".into(),
                secret_api: "only for a benchmark".into(),
                ..NodeConfig::default()
            })
        }))
        .await?;
        prepare(&clients).await.map(|()| clients)
    };
    let clients = timeout(Duration::from_secs(120), start).await.context("no cluster formed")??;
    load::report(async || {
        let leader = clients[0].metrics_db().await?.current_leader.context("no leader")?;
        let leader = usize::try_from(leader)?;
        load::measure(&clients[leader - 1], &clients[leader % 3]).await
    })
    .await?;
    data.close()?;
    // The data is gone, so there is nothing for a graceful shutdown to save.
    std::process::exit(0)
}

/// Returns three members with free loopback ports.
fn nodes() -> Result<Vec<Node>> {
    let mut sockets = Vec::new();
    let mut address = || {
        let socket = TcpListener::bind("127.0.0.1:0")?;
        let address = socket.local_addr()?.to_string();
        sockets.push(socket);
        anyhow::Ok(address)
    };
    (1..=3).map(|id| Ok(Node { id, addr_raft: address()?, addr_api: address()? })).collect()
}

/// Waits until all three vote and have the table.
async fn prepare(clients: &[Client]) -> Result<()> {
    for client in clients {
        client.wait_until_healthy_db().await;
        while client.metrics_db().await?.membership_config.voter_ids().count() < 3 {
            sleep(Duration::from_millis(100)).await;
        }
    }
    let sql = "CREATE TABLE entries (key TEXT PRIMARY KEY, value BLOB) WITHOUT ROWID";
    clients[0].execute(sql, vec![]).await?;
    for client in clients {
        while load::Store::holds(client, "", &[]).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}
