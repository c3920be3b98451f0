//! A usage limiter. `POST /use/USER` counts one use and returns the count. A user who exceeds their limit is
//! blocked for a minute, and then starts from zero. `PUT /limits/USER/N` sets a limit.
//!
//! Counters are in the memory of their shard's owner, to which any other copy forwards. They stay exact
//! through a rolling restart and a stop of all copies. A crash loses the uses since the last handoff.
//!
//! ```text
//! limiter DATA_DIR HTTP_ADDRESS PEER_ADDRESS SEED...
//!
//! for n in 1 2 3; do limiter data/$n 127.0.0.1:808$n 127.0.0.1:720$n 127.0.0.1:720{1,2,3} & done
//! curl -X POST 127.0.0.1:8081/use/ada
//! ```

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::{Path, State},
    http::{Request, StatusCode, Uri},
    response::{IntoResponse as _, Response},
    routing::{get, post, put},
};
use hyper_util::{client::legacy::Client as HttpClient, rt::TokioExecutor};
use quorate::{Client, FollowedMap, JobError, Node, Route, Shard, ShardGuard, StatefulShards};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Mutex,
    time::timeout,
};

const DEFAULT_LIMIT: u64 = 1_000_000;
const BLOCKED_FOR: Duration = Duration::from_secs(60);
const REQUEST_MAX: Duration = Duration::from_secs(30);

/// The uses of one shard's users.
type Counts = BTreeMap<String, u64>;

#[derive(Clone)]
struct Limiter {
    client: Client,
    limits: FollowedMap<u64>,
    shards: StatefulShards<Mutex<Counts>>,
}

impl Limiter {
    async fn start(client: Client, address: &str) -> Result<Self, JobError> {
        let counts = client.values::<Counts>("counts/");
        let stored = move |shard: Shard| (counts.through(&shard), shard.number().to_string());
        let loaded = stored.clone();
        let load = move |shard, _| {
            let (counts, key) = loaded(shard);
            async move { Ok(Mutex::new(counts.get(&key).await?.unwrap_or_default())) }
        };
        let save = move |shard, state: Arc<Mutex<Counts>>| {
            let (counts, key) = stored(shard);
            async move { Ok(counts.put(&key, &*state.lock().await).await.map(drop)?) }
        };
        let shards = client.shards("usage", 64).with_state(load, save).serve_at(address).await?;
        Ok(Self { limits: client.values("limits/").follow().await?, shards, client })
    }

    async fn route(&self, user: &str, uri: &Uri) -> Result<Response, JobError> {
        let router = self.shards.router();
        loop {
            let owner = match router.route(user).await? {
                Route::Local(shard) => return self.count(&shard, user).await,
                Route::Remote(owner) => owner,
            };
            if let Some(response) = forward(&owner, uri).await? {
                return Ok(response);
            }
            router.wait_for_move(user, &owner, Duration::from_secs(1)).await;
        }
    }

    async fn count(&self, shard: &ShardGuard, user: &str) -> Result<Response, JobError> {
        let blocked = self.client.values::<bool>("blocked/").through(shard);
        let mut counts = self.shards.state(shard).lock().await;
        if blocked.get(user).await?.is_none() {
            let used = counts.entry(user.to_owned()).or_default();
            if *used < self.limits.get(user).map_or(DEFAULT_LIMIT, |limit| *limit) {
                *used += 1;
                return Ok(format!("{used}\n").into_response());
            }
            blocked.with_ttl(BLOCKED_FOR).put(user, &true).await?;
        }
        counts.remove(user);
        Ok(StatusCode::TOO_MANY_REQUESTS.into_response())
    }
}

/// Returns `None` if the request was not sent. After any other failure, a retry could count twice. Connections
/// are not reused, because an owner that stops closes them with an unknown outcome.
async fn forward(owner: &str, uri: &Uri) -> Result<Option<Response>, JobError> {
    let request = Request::post(format!("http://{owner}{}", uri.path())).body(Body::empty())?;
    match HttpClient::builder(TokioExecutor::new()).build_http().request(request).await {
        Err(error) if error.is_connect() => Ok(None),
        response => Ok(Some(response?.map(Body::new))),
    }
}

fn unavailable(error: impl std::fmt::Display) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}

fn app(limiter: Limiter) -> axum::Router {
    type App = State<Limiter>;
    let count = async |app: App, Path(user): Path<String>, uri: Uri| {
        timeout(REQUEST_MAX, app.route(&user, &uri))
            .await
            .map_err(unavailable)?
            .map_err(unavailable)
    };
    let set_limit = async |app: App, Path((user, limit)): Path<(String, u64)>| {
        app.client.values("limits/").put(&user, &limit).await.map(drop).map_err(unavailable)
    };
    let ready =
        async |app: App| app.client.is_ready().await.then_some(()).ok_or(unavailable("not ready"));
    axum::Router::new()
        .route("/use/{user}", post(count))
        .route("/limits/{user}/{limit}", put(set_limit))
        .route("/metrics", get(async |app: App| app.client.metrics().render()))
        .route("/ready", get(ready))
        .with_state(limiter)
}

#[tokio::main]
async fn main() -> Result<(), JobError> {
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr);
    log.with_env_filter("warn,quorate=info,openraft=off").init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [data_dir, http, peer, seeds @ ..] = arguments.as_slice() else {
        return Err("usage: limiter DATA_DIR HTTP_ADDRESS PEER_ADDRESS SEED...".into());
    };
    let listener = tokio::net::TcpListener::bind(http).await?;

    let node = Node::builder("limiter", data_dir).listen(peer).seeds(seeds).start().await?;
    let limiter = Limiter::start(node.client(), http).await?;

    let mut terminate = signal(SignalKind::terminate())?;
    let (close, closed) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(listener, app(limiter.clone()));
    let server =
        tokio::spawn(server.with_graceful_shutdown(async { drop(closed.await) }).into_future());
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
        failure = node.failed() => return Err(failure.into()),
    }
    // The server keeps running meanwhile, and forwards to the new owners.
    let saved = limiter.shards.stop().await;
    drop(close);
    server.await??;
    node.shutdown().await;
    Ok(saved?)
}
