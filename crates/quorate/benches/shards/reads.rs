//! Routing, writes and reads, on three nodes in this process.

use std::{
    net::TcpListener,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use quorate::{
    Client, Node, Route, Shards,
    store::{Record, Role},
};

use crate::{Figures, SHARDS, load, owner::Owner};

const ROUTES: u32 = 2_000_000;

pub(crate) async fn measure() -> Result<Figures> {
    let data = tempfile::tempdir()?;
    let sockets =
        (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let seeds = sockets.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    let nodes = try_join_all(sockets.into_iter().enumerate().map(|(copy, socket)| {
        let builder = Node::builder("shop", data.path().join(copy.to_string())).listen_on(socket);
        builder.seeds(&seeds).start()
    }))
    .await?;
    let serve = |node: &Node| node.client().shards("carts", SHARDS).serve_at(node.peer_address());
    let copies = try_join_all(nodes.iter().map(serve)).await?;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let mut figures = vec![("route a key, ns".to_owned(), route_ns(&copies[0]).await?)];

    let (leader, follower) =
        (find(&nodes, Role::Leader).await?, find(&nodes, Role::Follower).await?);
    let shard = copies[follower].owned().pop().context("every copy owns a shard")?;
    let (leader, follower) = (&nodes[leader], &nodes[follower]);
    let owner = Owner::new(follower.client(), shard);
    load::fill(&owner, &owner).await?;
    figures.push(("an owner's read, µs".to_owned(), 1e6 / load::read_rate(&owner, 1).await?));
    figures.extend(load::measure(&leader.client(), &follower.client()).await?);

    follower.client().put("key", vec![7; 256]).await?;
    let rate = linearizable_rate(&follower.client()).await?;
    figures.push(("linearizable read on a follower, µs".to_owned(), 1e6 / rate));
    for node in nodes {
        node.shutdown().await;
    }
    Ok(figures)
}

impl load::Store for Client {
    async fn write(&self, key: &str, value: Vec<u8>) -> Result<()> {
        Ok(self.put(key, value).await.map(drop)?)
    }

    async fn holds(&self, key: &str, value: &[u8]) -> Result<bool> {
        Ok(self.get(key).local().await?.value.is_some_and(|found| has_value(&found.value, value)))
    }
}

pub(crate) fn has_value(record: &Record, value: &[u8]) -> bool {
    matches!(record, Record::Entry(entry) if entry.value == value)
}

async fn find(nodes: &[Node], role: Role) -> Result<usize> {
    for (copy, node) in nodes.iter().enumerate() {
        let client = node.client();
        if client.status(&client.endpoints()[0]).await?.value.role == role {
            return Ok(copy);
        }
    }
    anyhow::bail!("no node is a {role:?}")
}

/// A third of the keys are local.
async fn route_ns(shards: &Shards) -> Result<f64> {
    let (router, owned) = (shards.router(), shards.owned());
    let is_owned = |key: &String| owned.iter().any(|shard| shard.number() == router.shard_of(key));
    let keys = (0..1_000).map(|cart| format!("cart/{cart}"));
    let keys: Vec<_> = keys.map(|key| (is_owned(&key), key)).collect();
    let began = Instant::now();
    for (is_local, key) in keys.iter().cycle().take(ROUTES as usize) {
        ensure!(
            matches!(router.route(key).await?, Route::Local(_)) == *is_local,
            "{key} is misrouted"
        );
    }
    Ok(began.elapsed().as_secs_f64() * 1e9 / f64::from(ROUTES))
}

/// Reads per second, one at a time.
async fn linearizable_rate(client: &Client) -> Result<f64> {
    let (began, mut reads) = (Instant::now(), 0);
    while began.elapsed() < load::RUN_FOR {
        let found = client.get("key").await?.value;
        ensure!(found.is_some_and(|it| has_value(&it.value, &[7; 256])), "the value is wrong");
        reads += 1;
    }
    Ok(f64::from(reads) / began.elapsed().as_secs_f64())
}
