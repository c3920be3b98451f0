//! Messages that come evenly and take their time, and what has become of them.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Result;
use quorate_worker::{Components, Failure, Message, Output, Record, Source};
use tokio::time::{Instant, sleep, sleep_until};

/// What is sent, and what has arrived.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// Messages a second; 0: no more.
    pub(crate) rate: AtomicU64,
    /// How long a message takes in each process.
    work: Duration,
    pub(crate) sent: AtomicU64,
    arrived: Mutex<BTreeSet<u64>>,
    /// How many arrived twice.
    pub(crate) again: AtomicU64,
}

/// Sends as many messages as are due, also when it could not for a while.
struct Steady {
    last: u64,
    due: Instant,
    load: Arc<Load>,
}

impl Source for Steady {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        let rate = self.load.rate.load(Ordering::SeqCst);
        if rate > 0 {
            // Whoever asks may be called away, and asks again.
            let due = self.due + Duration::from_secs(1) / u32::try_from(rate)?;
            sleep_until(due).await;
            self.due = due;
        } else if self.last >= self.load.sent.load(Ordering::SeqCst) {
            // Not earlier: after a move, a source must replay what it gave beyond the stored offset.
            return Ok(None);
        }
        self.last += 1;
        self.load.sent.fetch_max(self.last, Ordering::SeqCst);
        let number = self.last.to_le_bytes().to_vec();
        Ok(Some(Record::new(number.clone()).position(number)))
    }
}

/// Takes its time for each message, and hands it on or ends it.
struct Slow {
    load: Arc<Load>,
    hands_on: bool,
}

impl quorate_worker::Process for Slow {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        sleep(self.load.work).await;
        if self.hands_on {
            output.send("out", message.data.clone());
            return Ok(());
        }
        let number = u64::from_le_bytes(message.data[..].try_into()?);
        if !self.load.arrived.lock().expect("nobody panics").insert(number) {
            self.load.again.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }
}

impl Load {
    /// So many messages a second, which take so long in each process.
    pub(crate) fn new(rate: u64, work: Duration) -> Arc<Self> {
        Arc::new(Self { rate: AtomicU64::new(rate), work, ..Self::default() })
    }

    /// `source` sends, `pass` hands on, `slow` ends.
    pub(crate) fn components(self: &Arc<Self>) -> Components {
        let (sends, passes, takes) = (self.clone(), self.clone(), self.clone());
        Components::default()
            .source("source", move |position: Option<&[u8]>| {
                let last = position.map_or(Ok(0), |it| it.try_into().map(u64::from_le_bytes))?;
                Ok(Steady { last, due: Instant::now(), load: sends.clone() })
            })
            .process("pass", move || Slow { load: passes.clone(), hands_on: true })
            .process("slow", move || Slow { load: takes.clone(), hands_on: false })
    }

    /// Messages that were sent and have not arrived.
    pub(crate) fn left(&self) -> u64 {
        let arrived = self.arrived.lock().expect("nobody panics").len() as u64;
        self.sent.load(Ordering::SeqCst).saturating_sub(arrived)
    }
}
