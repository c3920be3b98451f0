//! A sharded write-through cache. Each shard has a standby, which follows its owner's writes through a change stream, so a
//! failover need not load anything. With `quorate dev` running:
//!
//!     cargo run --example cache -- 127.0.0.1:7101 127.0.0.1:8081    # and again with 8082
//!     curl -L -X PUT 127.0.0.1:8081/ann -d pears
//!     curl -L 127.0.0.1:8082/ann

use std::collections::BTreeMap;

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::{Method, StatusCode},
    response::{IntoResponse as _, Redirect, Response},
};
use quorate::{
    Client, JobError, Route, Shard, Standby, StatefulShards,
    store::{Filter, Key, Kind, Record, Revision, Start, Watch, WatchEvent, WatchOptions},
};
use tokio::sync::Mutex;

/// One shard's entries as of a revision, and the stream of their changes.
struct Cache(BTreeMap<Key, Record>, Revision, Watch);

impl Cache {
    fn new(client: &Client, shard: u32) -> Self {
        let key_prefix = format!("cache/{shard}/").into();
        let filter = Filter { kinds: vec![Kind::Entry], key_prefix, ..Filter::default() };
        let options = WatchOptions { start: Start::Snapshot, filter, ..WatchOptions::default() };
        Self(BTreeMap::new(), Revision(0), client.watch(options))
    }

    /// Applies changes up to a revision. Cancel-safe.
    async fn reach(&mut self, wanted: Revision) -> Result<(), JobError> {
        let Self(entries, at, watch) = self;
        while *at < wanted {
            let event = watch.next().await?;
            if let WatchEvent::Snapshot { records, .. } = event {
                entries.extend(records.into_iter().map(|(key, it)| (key, it.value.clone())));
                continue;
            }
            *at = event.revision();
            let WatchEvent::Changes { changes, .. } = event else { continue };
            let written = changes.into_iter().filter_map(|it| Some((it.key, it.current?)));
            entries.extend(written.map(|(key, it)| (key, it.value.clone())));
        }
        Ok(())
    }

    async fn put(&mut self, shard: &Shard, key: Key, value: Bytes) -> Result<(), JobError> {
        self.reach(shard.put(key, value).await?.revision()).await
    }
}

async fn follow(client: Client, standby: Standby) -> Result<Mutex<Cache>, JobError> {
    let mut cache = Cache::new(&client, standby.number());
    cache.reach(Revision(1)).await?;
    standby.set_ready(true);
    tokio::select! {
        () = standby.ended() => {}
        failed = cache.reach(Revision(u64::MAX)) => failed?,
    }
    Ok(cache.into())
}

async fn load(
    client: Client,
    shard: Shard,
    warm: Option<Mutex<Cache>>,
) -> Result<Mutex<Cache>, JobError> {
    let mut cache = warm.map_or_else(|| Cache::new(&client, shard.number()), Mutex::into_inner);
    // All writes of earlier owners precede this one in the stream.
    cache.put(&shard, Key::entry(format!("cache/{}/", shard.number())), Bytes::new()).await?;
    Ok(cache.into())
}

type Shards = State<StatefulShards<Mutex<Cache>>>;

async fn handle(shards: Shards, method: Method, Path(name): Path<String>, body: Bytes) -> Response {
    let unavailable = |error: String| (StatusCode::SERVICE_UNAVAILABLE, error).into_response();
    let shard = match shards.router().route(&name).await {
        Ok(Route::Local(shard)) => shard,
        Ok(Route::Remote(at)) => {
            return Redirect::temporary(&format!("//{at}/{name}")).into_response();
        }
        Err(error) => return unavailable(error.to_string()),
    };
    let key = Key::entry(format!("cache/{}/{name}", shard.number()));
    let mut cache = shards.state(&shard).lock().await;
    if method == Method::PUT
        && let Err(error) = cache.put(&shard, key.clone(), body).await
    {
        shard.give_back(&error);
        return unavailable(error.to_string());
    }
    match cache.0.get(&key) {
        Some(Record::Entry(entry)) => entry.value.clone().into_response(),
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

#[tokio::main]
async fn main() -> Result<(), JobError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [cluster, http] = &arguments[..] else { return Err("usage: cache CLUSTER ADDRESS".into()) };
    let listener = tokio::net::TcpListener::bind(http).await?;
    let client = Client::connect([cluster])?;
    let (set, own) = (client.shards("cache", 16), client.clone());
    let set = set.with_state(move |it, warm| load(own.clone(), it, warm), async |_, _| Ok(()));
    let set = set.without_periodic_saves().standbys(1, move |it| follow(client.clone(), it));
    let shards = set.serve_at(http).await?;
    let app = axum::Router::new().route("/{name}", axum::routing::get(handle).put(handle));
    tokio::spawn(axum::serve(listener, app.with_state(shards.clone())).into_future());
    tokio::signal::ctrl_c().await?;
    Ok(shards.stop().await?)
}
