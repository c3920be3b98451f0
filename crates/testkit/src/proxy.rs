//! A proxy before a coordinator that loses replies, or everything, or holds it back.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use rand::RngExt as _;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
    task::JoinHandle,
    time::sleep,
};

/// Of every connection that loses replies: passes them for some time of this, in milliseconds, and so many of them,
/// however slow the machine is ...
const PASSES_MS: std::ops::Range<u64> = 50..600;
const PASSES_MIN: u64 = 25;
/// ... then none for so long, and then the connection breaks.
const LOSES: Duration = Duration::from_millis(30);
const CHUNK: usize = 64 << 10;

/// What a proxy does with connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// Forwards all traffic.
    None,
    /// After a short time, each connection forwards requests but drops responses, and then breaks.
    LoseReplies,
    /// Silently drops all traffic.
    Blackhole,
    /// Delays all traffic until the fault ends, as TCP does during a short outage.
    Hold,
}

/// A TCP proxy on loopback, in front of one coordinator. Dropping it closes its connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    faults: watch::Sender<Faults>,
    counts: Arc<Counts>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Counts {
    broken: AtomicU64,
    lost: AtomicU64,
}

impl Proxy {
    /// Starts to forward to `target`, a `host:port`.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub async fn start(target: String) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let (faults, receiver) = watch::channel(Faults::None);
        let counts = Arc::<Counts>::default();
        let counted = counts.clone();
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let passing = pass(client, target.clone(), receiver.clone(), counted.clone());
                tokio::spawn(passing);
            }
        });
        Ok(Self { address, faults, counts, task })
    }

    /// Its address, as `host:port`.
    #[must_use]
    pub fn endpoint(&self) -> String {
        self.address.to_string()
    }

    /// Sets the fault, for existing connections too.
    pub fn set(&self, faults: Faults) {
        self.faults.send_replace(faults);
    }

    /// How many connections it has broken.
    #[must_use]
    pub fn broken(&self) -> u64 {
        self.counts.broken.load(Ordering::Relaxed)
    }

    /// How many responses it has dropped.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.counts.lost.load(Ordering::Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn pass(
    client: TcpStream,
    target: String,
    faults: watch::Receiver<Faults>,
    counts: Arc<Counts>,
) -> io::Result<()> {
    let mut ended = faults.clone();
    tokio::select! {
        done = both_ways(client, target, faults, counts) => done,
        // The proxy was dropped.
        _ = async { while ended.changed().await.is_ok() {} } => Ok(()),
    }
}

async fn both_ways(
    client: TcpStream,
    target: String,
    mut faults: watch::Receiver<Faults>,
    counts: Arc<Counts>,
) -> io::Result<()> {
    let_through(&mut faults).await;
    let server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::select! {
        done = requests(from_client, to_server, faults.clone()) => done,
        done = replies(from_server, to_client, faults, &counts) => done,
    }
}

/// Waits until nothing is held back.
async fn let_through(faults: &mut watch::Receiver<Faults>) -> Faults {
    if let Ok(faults) = faults.wait_for(|faults| *faults != Faults::Hold).await {
        return *faults;
    }
    // The proxy was dropped, which ends this connection.
    std::future::pending().await
}

async fn requests(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut faults: watch::Receiver<Faults>,
) -> io::Result<()> {
    let mut bytes = vec![0; CHUNK];
    loop {
        let read = from.read(&mut bytes).await?;
        let now = let_through(&mut faults).await;
        if read == 0 {
            return Ok(());
        }
        if now != Faults::Blackhole {
            to.write_all(&bytes[..read]).await?;
        }
    }
}

async fn replies(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut faults: watch::Receiver<Faults>,
    counts: &Counts,
) -> io::Result<()> {
    let mut bytes = vec![0; CHUNK];
    let lose_after = Duration::from_millis(rand::rng().random_range(PASSES_MS));
    let mut lost = std::pin::pin!(sleep(lose_after));
    let (mut losing, mut passed) = (false, 0);
    let mut frames = Frames::default();
    loop {
        tokio::select! {
            () = &mut lost, if *faults.borrow() == Faults::LoseReplies && passed >= PASSES_MIN => {
                if losing {
                    counts.broken.fetch_add(1, Ordering::Relaxed);
                    return Ok(());
                }
                losing = true;
                lost.set(sleep(LOSES));
            }
            read = from.read(&mut bytes) => {
                let read = read?;
                let now = let_through(&mut faults).await;
                if read == 0 {
                    return Ok(());
                }
                let replies = frames.begun(&bytes[..read]);
                if losing || now == Faults::Blackhole {
                    counts.lost.fetch_add(replies, Ordering::Relaxed);
                } else {
                    passed += replies;
                    to.write_all(&bytes[..read]).await?;
                }
            }
        }
    }
}

/// Follows the frames of HTTP/2 (RFC 9113, section 4.1) from a server.
#[derive(Default)]
struct Frames {
    /// The header that is being read.
    header: Vec<u8>,
    /// How much is left of the frame after its header.
    left: usize,
}

impl Frames {
    const HEADER_BYTES: usize = 9;
    const DATA: u8 = 0;

    /// Takes the next bytes. How many messages begin in them: each is a frame of data, or several if it is
    /// large.
    fn begun(&mut self, mut bytes: &[u8]) -> u64 {
        let mut begun = 0;
        while !bytes.is_empty() {
            let skipped = self.left.min(bytes.len());
            self.left -= skipped;
            bytes = &bytes[skipped..];
            let taken = (Self::HEADER_BYTES - self.header.len()).min(bytes.len());
            self.header.extend_from_slice(&bytes[..taken]);
            bytes = &bytes[taken..];
            if let [high, middle, low, kind, ..] = self.header[..]
                && self.header.len() == Self::HEADER_BYTES
            {
                self.left = u32::from_be_bytes([0, high, middle, low]) as usize;
                begun += u64::from(kind == Self::DATA && self.left > 0);
                self.header.clear();
            }
        }
        begun
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_counted_however_the_bytes_are_cut() {
        // Settings, the headers of an answer, its data (which looks like data), no data, its trailers, a second
        // answer and a reset.
        let frame = |kind: u8, flags: u8, payload: &[u8]| {
            let [_, a, b, c] = u32::try_from(payload.len()).unwrap().to_be_bytes();
            [&[a, b, c, kind, flags, 0, 0, 0, 1], payload].concat()
        };
        let inner = frame(0, 0, b"x");
        let bytes = [
            frame(4, 0, &[]),
            frame(1, 4, b"headers"),
            frame(0, 0, &inner),
            frame(1, 5, b"trailers"),
            frame(0, 1, &[]),
            frame(0, 0, &[7; 300]),
            frame(3, 0, &[0; 4]),
        ]
        .concat();
        for size in 1..bytes.len() {
            let mut frames = Frames::default();
            let begun: u64 = bytes.chunks(size).map(|chunk| frames.begun(chunk)).sum();
            assert_eq!((begun, frames.left), (2, 0), "in pieces of {size}");
        }
    }
}
