//! The clients of the HTTP source, and the operator who empties the dead-letter queue of their sink.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use quorate_client::{Client as Library, entries};
use quorate_core::Record;
use quorate_worker::{WorkerLimits, failed_prefix, internal::DeadLetter};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpSocket, TcpStream},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{super::bench::Bench, LOOK_EVERY, NETWORK, name};
use crate::history::{What, message::MessageEvent};

/// A source needs a token in a cluster with TLS.
pub(super) const TOKEN: &str = "token-of-the-source";
pub(super) const CLIENTS: usize = 24;
const POST_EVERY: Duration = Duration::from_millis(50);
const RESPONSE_MAX: Duration = Duration::from_secs(10);
/// How long a full dead-letter queue stays full, so that further messages fail meanwhile.
const FULL_FOR: Duration = Duration::from_secs(2);

/// The addresses at which the workers run the source. Each has its own, because a paused worker keeps its port.
#[derive(Debug, Default)]
pub(super) struct Posts {
    /// Bound without listening: a source can bind the port by its number, but port 0 never yields it.
    reserved: Vec<(TcpSocket, SocketAddr)>,
    last: AtomicU64,
}

impl Posts {
    pub(super) fn new(workers: usize) -> io::Result<Self> {
        let mut posts = Self::default();
        for _ in 0..workers {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            let address = socket.local_addr()?;
            posts.reserved.push((socket, address));
        }
        Ok(posts)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.reserved.iter().map(|(_, address)| *address)
    }

    /// One client. It never repeats a post, since that would be a new message.
    pub(super) async fn post(self: Arc<Self>, bench: Arc<Bench>, stop: CancellationToken) {
        while !stop.is_cancelled() {
            sleep(POST_EVERY).await;
            for (_, address) in &self.reserved {
                let Ok(stream) = TcpStream::connect(*address).await else { continue };
                let post = self.last.fetch_add(1, Ordering::SeqCst) + 1;
                let response =
                    stop.run_until_cancelled(timeout(RESPONSE_MAX, request(stream, post)));
                let status = response.await.and_then(Result::ok).flatten();
                bench.recorder.add(What::Message(MessageEvent::Posted { post, status }));
            }
        }
    }
}

/// Returns the status of the response, if there is one.
async fn request(mut stream: TcpStream, post: u64) -> Option<u16> {
    let body = post.to_string();
    let text = format!(
        "POST / HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {TOKEN}\r\n\
         Message-Key: {body}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(text.as_bytes()).await.ok()?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).await.ok()?;
    line.split(' ').nth(1)?.parse().ok()
}

/// Empties the sink's dead-letter queue whenever it is full.
pub(super) async fn operate(bench: Arc<Bench>, stop: CancellationToken) {
    let Ok(client) = bench.library() else { return };
    let queue = failed_prefix(&name(NETWORK), Some(&name("store")));
    let capacity = WorkerLimits::default().failed_messages_max;
    let work = async {
        loop {
            sleep(5 * LOOK_EVERY).await;
            let count = client.count(entries(queue.clone())).await;
            if count.is_ok_and(|count| count.value >= capacity) {
                sleep(FULL_FOR).await;
                let letters = list_failed(&bench, &client).await.unwrap_or_default();
                for some in letters.chunks(100) {
                    // A letter that stays is listed again.
                    join_all(some.iter().map(|letter| letter.delete(&client))).await;
                }
            }
        }
    };
    stop.run_until_cancelled(work).await;
    client.close().await;
}

/// Reads the sink's dead-letter queue, and records what it has.
pub(super) async fn list_failed(bench: &Bench, client: &Library) -> Option<Vec<DeadLetter>> {
    let letters = DeadLetter::list(client, &name(NETWORK), Some(&name("store"))).await.ok()?;
    let posts = letters.iter().filter_map(|letter| parsed(&letter.message.data)).collect();
    bench.recorder.add(What::Message(MessageEvent::Listed { posts }));
    Some(letters)
}

/// Reads how often each post is counted.
pub(super) async fn counts(client: &Library) -> Option<BTreeMap<String, u64>> {
    let prefix = format!("networks/{NETWORK}/state/tally/");
    let mut counts = BTreeMap::new();
    for (key, record) in client.range(entries(prefix.clone())).all().await.ok()?.value {
        let Record::Entry(entry) = &record.value else { return None };
        let post = String::from_utf8_lossy(&key.bytes[prefix.len()..]).into_owned();
        counts.insert(post, parsed(&entry.value)?);
    }
    Some(counts)
}

fn parsed(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}
