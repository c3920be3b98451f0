//! A TCP proxy that delays every byte by a fixed time, so that processes on one machine seem far apart.
//!
//! ```text
//! delay-links ONE_WAY_US LISTEN=TARGET...
//! ```
//!
//! It prints `ready` once it listens, and exits when its standard input closes, so it cannot outlive its parent.
//!
//! Each direction of a connection has a thread that reads and notes when the bytes are due. One thread delivers for all
//! of them. The delay is the same everywhere, so a FIFO queue is also ordered by due time, and one wake-up serves every
//! chunk that is due.
//!
//! It does not delay TCP's handshake, limit bandwidth or drop packets. A receiver that stops reading stalls all links
//! until `WRITE_TIMEOUT` closes its connection, so this proxy does not suit tests that pause a process.

use std::{
    env, fs,
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::ExitCode,
    sync::{
        Arc,
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::{Duration, Instant},
};

const USAGE: &str = "usage: delay-links ONE_WAY_US LISTEN=TARGET...   (addresses as IP:PORT)";
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// When the queue is full, the readers block, and TCP passes the backpressure on to the senders.
const QUEUED_CHUNKS_MAX: usize = 4_096;
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Connections to `listen` are forwarded to `target`.
struct Link {
    listen: SocketAddr,
    target: SocketAddr,
}

/// The result of one read. No bytes mean the end of the stream.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
    destination: Arc<TcpStream>,
}

/// The sending side of the queue that all connections share.
#[derive(Clone)]
struct DelayQueue {
    delay: Duration,
    chunks: SyncSender<Chunk>,
}

impl Link {
    fn parse(text: &str) -> Option<Self> {
        let (listen, target) = text.split_once('=')?;
        Some(Self { listen: listen.parse().ok()?, target: target.parse().ok()? })
    }
}

impl DelayQueue {
    fn accept_all(&self, listener: &TcpListener, target: SocketAddr) {
        for client in listener.incoming().flatten() {
            // The target may not listen yet. The client then sees its connection close, and retries.
            let _ = self.connect(client, target);
        }
    }

    fn connect(&self, client: TcpStream, target: SocketAddr) -> io::Result<()> {
        let client = Arc::new(client);
        let server = Arc::new(TcpStream::connect(target)?);
        for stream in [&client, &server] {
            stream.set_nodelay(true)?;
            stream.set_write_timeout(Some(WRITE_TIMEOUT))?;
        }

        for (source, destination) in [(client.clone(), server.clone()), (server, client)] {
            let queue = self.clone();
            thread::spawn(move || queue.read_all(&source, &destination));
        }
        Ok(())
    }

    fn read_all(&self, mut source: &TcpStream, destination: &Arc<TcpStream>) {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        loop {
            let length = match source.read(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // A reset is forwarded as the end of the stream.
                Err(_) => 0,
            };
            let chunk = Chunk {
                due: Instant::now() + self.delay,
                bytes: buffer[..length].to_vec(),
                destination: Arc::clone(destination),
            };
            if self.chunks.send(chunk).is_err() || length == 0 {
                return;
            }
        }
    }
}

fn main() -> ExitCode {
    let Some((delay, links)) = parse_arguments() else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    if let Err(error) = run(delay, &links) {
        eprintln!("delay-links: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn parse_arguments() -> Option<(Duration, Vec<Link>)> {
    let mut arguments = env::args().skip(1);
    let delay = Duration::from_micros(arguments.next()?.parse().ok()?);
    let links: Vec<Link> = arguments.map(|text| Link::parse(&text)).collect::<Option<_>>()?;
    (!links.is_empty()).then_some((delay, links))
}

fn run(delay: Duration, links: &[Link]) -> io::Result<()> {
    // By default Linux lets a sleep last 50 µs longer. New threads inherit this setting.
    if let Err(error) = fs::write("/proc/self/timerslack_ns", "1") {
        eprintln!("delay-links: delays are less accurate, as the timer slack is not set: {error}");
    }

    let (sender, receiver) = mpsc::sync_channel(QUEUED_CHUNKS_MAX);
    thread::spawn(move || deliver_all(receiver));
    for &Link { listen, target } in links {
        let listener = TcpListener::bind(listen)
            .map_err(|error| io::Error::other(format!("cannot listen on {listen}: {error}")))?;
        let queue = DelayQueue { delay, chunks: sender.clone() };
        thread::spawn(move || queue.accept_all(&listener, target));
    }

    writeln!(io::stdout(), "ready")?;
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

fn deliver_all(chunks: Receiver<Chunk>) {
    for chunk in chunks {
        thread::sleep(chunk.due.saturating_duration_since(Instant::now()));

        // A shutdown fails only if the connection has ended already.
        let mut destination = &*chunk.destination;
        if chunk.bytes.is_empty() {
            let _ = destination.shutdown(Shutdown::Write);
        } else if destination.write_all(&chunk.bytes).is_err() {
            let _ = destination.shutdown(Shutdown::Both);
        }
    }
}
