//! A sharded HTTP service. `POST /carts/ID` adds an item to a cart and returns the number of its items.
//! `GET` only returns that number, which the owner reads without a quorum.
//! Any copy takes the request, and redirects it to the cart's owner.
//!
//! ```text
//! carts DATA_DIR HTTP_ADDRESS PEER_ADDRESS SEED,SEED,SEED [CLIENT_ADDRESS [WEB_UI_ADDRESS]] [--plain]
//!
//! seeds=127.0.0.1:7201,127.0.0.1:7202,127.0.0.1:7203
//! for n in 1 2 3; do carts data/$n 127.0.0.1:808$n 127.0.0.1:720$n $seeds & done
//! curl -L -X POST 127.0.0.1:8081/carts/17
//! ```
//!
//! `--plain` allows addresses other than loopback, on a trusted network. A real service calls `NodeBuilder::tls`.

use axum::{
    extract::{Path, State},
    http::{Method, StatusCode, Uri},
    response::{IntoResponse as _, Redirect, Response},
};
use quorate::{Client, Error, Node, Route, StatefulShards};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Mutex,
};

#[derive(Clone)]
struct Carts {
    client: Client,
    /// Only a shard's owner writes to it, so a local mutex makes read-modify-write atomic.
    shards: StatefulShards<Mutex<()>>,
}

impl Carts {
    async fn serve(&self, cart: &str, method: Method, uri: &Uri) -> Result<Response, Error> {
        let key = format!("carts/{cart}");
        let shard = match self.shards.router().route(&key).await? {
            Route::Local(shard) => shard,
            Route::Remote(owner) => {
                return Ok(Redirect::temporary(&format!("http://{owner}{uri}")).into_response());
            }
        };
        let carts = self.client.values::<u64>("carts/").through(&shard);
        if method != Method::POST {
            return Ok(format!("{}\n", carts.get(cart).await?.unwrap_or(0)).into_response());
        }
        let _turn = self.shards.state(&shard).lock().await;
        let items = carts.get(cart).await?.unwrap_or(0) + 1;
        // Fenced: the write fails if another copy has taken the shard over since the read.
        carts.put(cart, &items).await?;
        Ok(format!("{items}\n").into_response())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_env_filter("warn,quorate=info,openraft=off")
        .init();
    let mut arguments: Vec<String> = std::env::args().skip(1).collect();
    let is_plain = arguments.pop_if(|last| last == "--plain").is_some();
    let [data_dir, http, peer, seeds, optional @ ..] = arguments.as_slice() else {
        return Err("usage: carts DATA_DIR HTTP_ADDRESS PEER_ADDRESS SEEDS [CLIENT_ADDRESS [WEB_UI_ADDRESS]] [--plain]".into());
    };
    let listener = tokio::net::TcpListener::bind(http).await?;

    let mut node = Node::builder("shop", data_dir).listen(peer).seeds(seeds.split(','));
    if let Some(address) = optional.first() {
        node = node.listen_clients(address);
    }
    if let Some(address) = optional.get(1) {
        node = node.listen_http(address);
    }
    if is_plain {
        node = node.plain();
    }
    let node = node.start().await?;
    let client = node.client();
    // A shard's only state is a mutex. A service with a cache would fill it in `load`, and in its standbys.
    let set = client
        .shards("carts", 16)
        .resizable()
        .with_state(async |_, _| Ok(Mutex::new(())), async |_, _| Ok(()));
    let shards =
        set.standbys(1, async |_| Ok(Mutex::new(()))).serve_at(listener.local_addr()?).await?;
    let carts = Carts { client, shards };

    let serve = async |carts: State<Carts>, Path(cart): Path<String>, method, uri: Uri| {
        let served = carts.serve(&cart, method, &uri).await;
        served.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")))
    };
    let app = axum::Router::new().route("/carts/{cart}", axum::routing::post(serve).get(serve));
    let app = app.with_state(carts.clone());
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
        // The server keeps running meanwhile, and redirects to the new owners.
        drop(carts.shards.stop().await); // There is nothing to save.
    };
    tokio::select! {
        served = axum::serve(listener, app).with_graceful_shutdown(stop) => served?,
        failure = node.failed() => return Err(failure.into()),
    }
    node.shutdown().await;
    Ok(())
}
