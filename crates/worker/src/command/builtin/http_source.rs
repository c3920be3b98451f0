//! A source that emits the body of each POST to `/`.
//!
//! Invariants: by default, a post gets 2xx only when its message is finished, so a crash loses none that was acknowledged.
//! A 202 follows only after the source's runner has taken the post, so nothing accepted waits in a queue here.
//! Bodies are bounded in size and in the time that they may take to arrive; large ones also share a memory budget.

use std::{net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use axum::{
    Router,
    body::{Body, HttpBody as _},
    extract::{ConnectInfo, State},
    http::{HeaderMap, StatusCode, Uri, header::RETRY_AFTER},
    response::{IntoResponse as _, Response},
    routing::post,
};
use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http_body_util::BodyExt as _;
use serde::Deserialize;
use tokio::{
    net::TcpListener,
    sync::{Semaphore, SemaphorePermit, mpsc, oneshot},
    time::{Instant, timeout, timeout_at},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    KEY_HEADER,
    http_server::{Incoming, ServerOptions, Transport},
};
use crate::{
    process::Failure,
    source::{AnySource, Item, Record},
};

/// Memory for the bodies of waiting posts. Further posts are not read until there is capacity.
const WAITING_BYTES_MAX: u32 = 128 << 20;
/// A body needs a reservation only beyond this size, so that stalled uploads do not block ordinary posts.
const UNRESERVED_BYTES_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of an oversized body is read and discarded. Most clients see the 413 only after they have sent it all.
const DISCARD_BYTES_MAX: usize = 64 << 20;
/// How long the last responses may take to leave after the source has ended.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// When a post gets its response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in super::super) enum Respond {
    /// 202, when the message is in this worker's memory. A crash loses it.
    Accepted,
    /// 200 or 422, when the message and all its downstream messages are finished.
    #[default]
    Finished,
}

/// A message, and the channel that reports that the runner has taken it.
type Post = (Item, oneshot::Sender<()>);

/// An HTTP server whose requests are the records of a source.
pub(super) struct HttpSource {
    posts: mpsc::Receiver<Post>,
    closed: CancellationToken,
}

/// State shared by the request handlers.
struct Intake {
    posts: mpsc::Sender<Post>,
    closed: CancellationToken,
    waiting_bytes: Semaphore,
    bytes_max: usize,
    respond: Respond,
    server: ServerOptions,
}

pub(super) fn listen(address: SocketAddr) -> Result<TcpListener, Failure> {
    let listener = quorate_platform::net::listen(address)
        .map_err(|error| Failure::retry(format!("cannot listen on {address}: {error}")))?;
    Ok(TcpListener::from_std(listener)?)
}

impl HttpSource {
    pub(super) fn serve(
        (incoming, server): (Incoming, ServerOptions),
        respond: Respond,
        bytes_max: usize,
        tasks: &TaskTracker,
    ) -> Self {
        let ((sender, posts), closed) = (mpsc::channel(1), CancellationToken::new());
        let waiting_bytes = Semaphore::new(WAITING_BYTES_MAX as usize);
        let intake = Arc::new(Intake {
            posts: sender,
            closed: closed.clone(),
            waiting_bytes,
            bytes_max,
            respond,
            server,
        });
        let routes = Router::new().route("/", post(handle)).with_state(intake.clone());
        let routes = routes.into_make_service_with_connect_info::<Transport>();
        let server =
            axum::serve(incoming, routes).with_graceful_shutdown(closed.clone().cancelled_owned());
        tasks.spawn(async move {
            // The server retries failed accepts, and never returns an error.
            let mut server = pin!(server.into_future());
            tokio::select! {
                _ = &mut server => {}
                () = intake.posts.closed() => drop(timeout(FLUSH_TIMEOUT, server).await),
            }
        });
        Self { posts, closed }
    }

    async fn take(&mut self) -> Option<Item> {
        loop {
            let (item, taken) = self.closed.run_until_cancelled(self.posts.recv()).await??;
            // A client that gave up will post again: taking this copy too would duplicate it.
            if taken.send(()).is_ok() {
                return Some(item);
            }
        }
    }
}

impl AnySource for HttpSource {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Item>, Failure>> {
        self.take().map(Ok).boxed()
    }

    fn close(&mut self) -> bool {
        self.closed.cancel();
        true
    }

    fn has_caught_up(&self) -> Option<bool> {
        Some(true)
    }
}

impl Drop for HttpSource {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

impl Intake {
    /// Reads a post and offers it to the source. Never returns after the offer, so that the memory
    /// reservation stays held.
    async fn offer(&self, key: Bytes, body: Body, post: impl FnOnce(Record) -> Post) -> Response {
        let (data, _memory) = match self.read(body, key.len()).await {
            Ok(read) => read,
            Err(refusal) => return refusal.into_response(),
        };
        // Sending fails only if the source is closed, which the handler notices.
        let _ = self.posts.send(post(Record::new(data).key(key))).await;
        std::future::pending().await
    }

    async fn read(
        &self,
        mut body: Body,
        key_bytes: usize,
    ) -> Result<(Vec<u8>, Option<SemaphorePermit<'_>>), (StatusCode, String)> {
        let (max, declared) = (self.bytes_max, body.size_hint());
        let (mut data, mut bytes, mut memory) = (Vec::new(), key_bytes, None);
        let mut deadline = Instant::now() + BODY_TIMEOUT;
        let late = |_| (StatusCode::REQUEST_TIMEOUT, "the body is incomplete\n".to_owned());
        let is_hopeless = declared.lower() > (max + DISCARD_BYTES_MAX) as u64;
        while !is_hopeless
            && bytes <= max + DISCARD_BYTES_MAX
            && let Some(frame) = timeout_at(deadline, body.frame()).await.map_err(late)?
        {
            let frame = frame.map_err(|error| (StatusCode::BAD_REQUEST, format!("{error}\n")))?;
            let chunk = frame.into_data().unwrap_or_default();
            bytes += chunk.len();
            if bytes > UNRESERVED_BYTES_MAX && memory.is_none() {
                let whole = declared.upper().unwrap_or(u64::MAX).min(max as u64);
                let whole = u32::try_from(whole).unwrap_or(u32::MAX).min(WAITING_BYTES_MAX);
                memory = self.waiting_bytes.acquire_many(whole).await.ok();
                deadline = Instant::now() + BODY_TIMEOUT;
            }
            if bytes <= max {
                data.extend_from_slice(&chunk);
            }
        }
        if is_hopeless || bytes > max {
            let why = format!("key and body are larger than message_bytes_max ({max} bytes)\n");
            return Err((StatusCode::PAYLOAD_TOO_LARGE, why));
        }
        Ok((data, memory))
    }
}

async fn handle(
    State(intake): State<Arc<Intake>>,
    ConnectInfo(transport): ConnectInfo<Transport>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Response {
    if let Some(refusal) = intake.server.refusal(transport, &uri, &headers).await {
        return refusal;
    }
    let key = Bytes::copy_from_slice(headers.get(KEY_HEADER).map_or(&[], |it| it.as_bytes()));
    let ((report, mut taken), (receipt, finished)) = (oneshot::channel(), oneshot::channel());
    let receipt = (intake.respond == Respond::Finished).then_some(receipt);
    let post = |record| (Item::Message { record, detail: Bytes::new(), receipt }, report);
    let unavailable = |why: &'static str| {
        (StatusCode::SERVICE_UNAVAILABLE, [(RETRY_AFTER, "1")], why).into_response()
    };
    let is_taken = tokio::select! {
        taken = &mut taken => taken.is_ok(),
        // The post may have been taken just before the source was closed, but not after.
        () = intake.closed.cancelled() => taken.try_recv().is_ok(),
        refusal = intake.offer(key, body, post) => return refusal,
    };
    if !is_taken {
        return unavailable("the source is stopping; the message was not accepted\n");
    } else if intake.respond == Respond::Accepted {
        return StatusCode::ACCEPTED.into_response();
    }
    match finished.await {
        Ok(None) => StatusCode::OK.into_response(),
        Ok(Some(why)) => (StatusCode::UNPROCESSABLE_ENTITY, format!("{why}\n")).into_response(),
        Err(_) => unavailable("the source stopped; the message may or may not be processed\n"),
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::client::legacy::connect::HttpConnector;
    use quorate_client::access::security::Security;
    use quorate_tls::{Authority, Certificates, Connector, Expected, Files, Purpose};
    use tokio::{
        io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
        net::TcpStream,
    };
    use tonic::codegen::Service as _;

    use super::*;

    const SMALL: &str = "content-length: 4\r\n\r\ntext";

    fn source(respond: Respond) -> (HttpSource, SocketAddr) {
        source_with(respond, ServerOptions::default())
    }

    fn source_with(respond: Respond, server: ServerOptions) -> (HttpSource, SocketAddr) {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let incoming = server.accept(listener, &Security::default()).unwrap();
        (HttpSource::serve((incoming, server), respond, 5, &TaskTracker::new()), address)
    }

    async fn send(address: SocketAddr, rest: &str) -> TcpStream {
        request(TcpStream::connect(address).await.unwrap(), rest).await
    }

    async fn request<S: AsyncWrite + Unpin>(mut stream: S, rest: &str) -> S {
        let request = format!("POST / HTTP/1.1\r\nhost: localhost\r\nmessage-key: k\r\n{rest}");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    async fn status(mut stream: impl AsyncRead + Unpin) -> u16 {
        let mut start = [0; 12];
        timeout(BODY_TIMEOUT, stream.read_exact(&mut start)).await.unwrap().unwrap();
        str::from_utf8(&start[9..]).unwrap().parse().unwrap()
    }

    #[tokio::test]
    async fn on_a_stop_exactly_the_taken_posts_are_accepted() {
        let (mut source, address) = source(Respond::Accepted);
        let first = send(address, SMALL).await;
        let Some(Item::Message { record, .. }) = source.take().await else { panic!("no post") };
        assert_eq!(record, Record::new("text").key("k"));
        let second = send(address, SMALL).await;
        while source.posts.is_empty() {
            tokio::task::yield_now().await;
        }
        assert!(source.close() && source.take().await.is_none());
        assert_eq!((status(first).await, status(second).await), (202, 503));
    }

    #[tokio::test]
    async fn by_default_the_response_waits_for_the_result() {
        let (mut source, address) = source(Respond::default());
        for (result, expected) in [(Some(None), 200), (Some(Some("no".into())), 422), (None, 503)] {
            let client = send(address, SMALL).await;
            let Some(Item::Message { receipt, .. }) = source.take().await else {
                panic!("no post")
            };
            if let Some((receipt, result)) = receipt.zip(result) {
                receipt.send(result).unwrap();
            }
            assert_eq!(status(client).await, expected);
        }
    }

    #[tokio::test]
    async fn with_tls_and_a_token_only_its_holder_can_post() {
        let (dir, day) = (tempfile::tempdir().unwrap(), Duration::from_secs(86_400));
        let authority = Authority::new("ca", day).unwrap();
        let own = authority.sign(Purpose::Member, "127.0.0.1", &[], day).unwrap();
        let mut table = "bearer_token = 't'\n".to_owned();
        let ca = authority.issued().certificate;
        for (name, pem) in [("ca_file", ca), ("certificate", own.certificate), ("key", own.key)] {
            std::fs::write(dir.path().join(name), pem).unwrap();
            table += &format!("tls.{name} = {:?}\n", dir.path().join(name));
        }
        let server = ServerOptions::new(toml::from_str(&table).unwrap()).unwrap();
        let (mut source, address) = source_with(Respond::Accepted, server);
        let with_token = format!("authorization: Bearer t\r\n{SMALL}");
        assert_eq!(status(send(address, &with_token).await).await, 400);

        let ca = Certificates::open(Files { ca: dir.path().join("ca_file"), own: None }).unwrap();
        let connector = Connector::secured(HttpConnector::new(), ca, &Expected::Host, day).unwrap();
        let post = async |rest| {
            let stream = connector.clone().call(format!("http://{address}").parse().unwrap());
            request(stream.await.unwrap().into_inner(), rest).await
        };
        assert_eq!(status(post(SMALL).await).await, 401);
        assert!(source.posts.is_empty());
        let client = post(&with_token).await;
        assert!(source.take().await.is_some());
        assert_eq!(status(client).await, 202);
    }

    #[tokio::test]
    async fn foreign_oversized_and_broken_posts_are_refused() {
        let (source, address) = source(Respond::Accepted);
        for (rest, expected) in [
            ("content-length: 5\r\n\r\n12345", 413),
            ("origin: http://other.test\r\ncontent-length: 1\r\n\r\n1", 403),
            ("content-length: 9999999999\r\n\r\n", 413),
            ("transfer-encoding: chunked\r\n\r\n3\r\nabc\r\n3\r\nabc\r\n0\r\n\r\n", 413),
            ("transfer-encoding: chunked\r\n\r\n3\r\nabc\r\nnonsense", 400),
        ] {
            assert_eq!(status(send(address, rest).await).await, expected, "{rest}");
        }
        assert!(source.posts.is_empty());
    }
}
