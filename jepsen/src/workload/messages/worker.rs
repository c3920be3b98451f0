//! One worker, and what its processes do.

use std::{
    future::Future,
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use quorate_client::SessionOptions;
use quorate_core::Name;
use quorate_worker::{
    Components, Failure, Message, Output, Process, Record, Source, WorkerError, WorkerOptions,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{
    super::bench::{Bench, boot_time, live},
    Supply,
    posts::TOKEN,
};
use crate::history::{
    What,
    message::{Handling, MessageEvent, OUTAGE, is_refused, key_of},
};

/// The time to live of workers' sessions.
pub(super) const TTL: Duration = Duration::from_secs(2);
/// How long after its start, or its last blow, a worker is struck, milliseconds.
pub(super) const BLOW_AFTER_MS: std::ops::Range<u64> = 4_000..14_000;
/// How long there is between two messages of the source.
const MESSAGE_EVERY: Duration = Duration::from_millis(10);

/// A worker that runs. Dropped outside of a runtime it is gone without a word.
type Life = Pin<Box<dyn Future<Output = Result<(), WorkerError>> + Send>>;

/// See the module.
pub(super) struct Worker {
    bench: Arc<Bench>,
    name: Name,
    /// Where it runs the HTTP source.
    address: SocketAddr,
    rng: StdRng,
    supply: Arc<Supply>,
    /// No more blows.
    calm: CancellationToken,
    stop: CancellationToken,
}

impl Worker {
    pub(super) fn new(
        bench: Arc<Bench>,
        name: Name,
        address: SocketAddr,
        seed: u64,
        supply: Arc<Supply>,
        calm: CancellationToken,
        stop: CancellationToken,
    ) -> Self {
        Self { bench, name, address, rng: StdRng::seed_from_u64(seed), supply, calm, stop }
    }

    pub(super) fn live(mut self) {
        let stop = self.stop.clone();
        live(&stop, async || self.life().await);
    }

    async fn life(&mut self) -> Option<Life> {
        let client = self.bench.library().ok()?;
        let mut options = WorkerOptions::new(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0));
        // All workers run on the harness's host, which has no server certificate.
        options.address = Some(options.listen.to_string());
        options.secures_links = Some(false);
        options.session = SessionOptions::new(TTL);
        // It stands still with its thread alone.
        options.aborts_when_stuck = false;
        let (leave, stop) = (CancellationToken::new(), self.stop.clone());
        let worker =
            quorate_worker::Worker::new(client, self.name.clone(), options, self.components());
        let left = leave.clone();
        let end = async move {
            tokio::select! {
                () = left.cancelled() => {}
                () = stop.cancelled() => {}
            }
        };
        let mut life: Life = Box::pin(worker.run(end, |_| {}));
        loop {
            let blow_at =
                Instant::now() + Duration::from_millis(self.rng.random_range(BLOW_AFTER_MS));
            tokio::select! {
                // It could not go on, or has left: the next one follows.
                _ = &mut life => {
                    sleep(TTL / 4).await;
                    return None;
                }
                () = sleep_until(blow_at), if !self.calm.is_cancelled() && !leave.is_cancelled() => {}
            }
            match self.rng.random_range(0..3) {
                0 => {
                    self.tell_struck("killed");
                    return Some(life);
                }
                1 => {
                    self.tell_struck("paused");
                    // The thread, and with it everything of the worker.
                    std::thread::sleep(2 * TTL);
                }
                _ => {
                    self.tell_struck("leaves");
                    leave.cancel();
                }
            }
        }
    }

    fn tell_struck(&self, how: &str) {
        let (worker, how) = (self.name.to_string(), how.to_owned());
        self.bench.recorder.add(What::Message(MessageEvent::Struck { worker, how }));
    }

    fn components(&self) -> Components {
        let supply = self.supply.clone();
        let numbers = move |position: Option<&[u8]>| -> Result<Numbers, Failure> {
            let last = match position {
                Some(position) => std::str::from_utf8(position)?.parse()?,
                None => 0,
            };
            Ok(Numbers { last, supply: supply.clone() })
        };
        let step = |process: &'static str| {
            let (bench, worker) = (self.bench.clone(), self.name.to_string());
            move || Step { process, bench: bench.clone(), worker: worker.clone() }
        };
        let count = step("count");
        let tally = step("tally");
        let posts = format!(
            "[posts]\nsource = {{ http = '{}' }}\nserver.bearer_token = '{TOKEN}'",
            self.address
        );
        Components::default()
            .source("numbers", numbers)
            .process("work", step("work"))
            .process("count", move || Count(count()))
            .process("sink", step("sink"))
            .process("detour", || Detour)
            .process("tally", move || Count(tally()))
            .process("store", step("store"))
            .with_file(posts.into_bytes())
            .expect("the table is valid")
    }
}

/// Numbers, from a position on.
struct Numbers {
    last: u64,
    supply: Arc<Supply>,
}

impl Source for Numbers {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        sleep(MESSAGE_EVERY).await;
        let (number, end) = (self.last + 1, self.supply.last.load(Ordering::SeqCst));
        if end > 0 && number > end {
            return Ok(None);
        }
        self.last = number;
        self.supply.handed_in.fetch_max(number, Ordering::SeqCst);
        Ok(Some(Record::new(number.to_string()).key(key_of(number)).position(number.to_string())))
    }
}

/// A process that writes down what it does.
struct Step {
    process: &'static str,
    bench: Arc<Bench>,
    worker: String,
}

impl Step {
    fn number(message: &Message) -> Result<u64, Failure> {
        std::str::from_utf8(&message.data)?.parse().map_err(Failure::refuse)
    }

    fn handled(&self, number: u64, from_us: u64) {
        let (process, worker) = (self.process.to_owned(), self.worker.clone());
        let handling = Handling { process, number, worker, from_us, until_us: now_us() };
        self.bench.recorder.add(What::Message(MessageEvent::Handled(handling)));
    }
}

impl Process for Step {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let (from_us, number) = (now_us(), Self::number(message)?);
        if self.process == "store" && OUTAGE.contains(&number) {
            return Err(Failure::refuse("the store is down"));
        }
        // Long enough for a copy to be beside it.
        sleep(Duration::from_millis(1)).await;
        self.handled(number, from_us);
        if self.process == "work" && is_refused(number) {
            return Err(Failure::refuse("as it is to be"));
        }
        output.send("out", message.data.clone()).key(message.key.clone());
        Ok(())
    }
}

/// Changes nothing but the ids of the messages after it.
struct Detour;

impl Process for Detour {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        output.send("out", message.data.clone()).key(message.key.clone());
        Ok(())
    }
}

/// Counts the messages of each key, and sends them on.
struct Count(Step);

impl Process for Count {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let before = output.parsed_state::<u64>()?.unwrap_or(0);
        output.save((before + 1).to_string());
        self.0.handle(message, output).await
    }
}

fn now_us() -> u64 {
    u64::try_from(boot_time().as_micros()).unwrap_or(u64::MAX)
}
