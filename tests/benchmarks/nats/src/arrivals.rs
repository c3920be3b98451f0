//! What has arrived, and how long it took.

use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;
use serde_json::{Value, json};
use tokio::time::Instant;

/// See the module.
#[derive(Debug)]
pub(super) struct Arrivals {
    /// The time that all times count from.
    pub(super) began: Instant,
    seen: Mutex<Seen>,
}

#[derive(Debug)]
struct Seen {
    /// By number.
    is_there: Vec<bool>,
    left: u64,
    again: u64,
    latencies: Histogram<u64>,
    first_us: Option<u64>,
    last_us: u64,
    longest_pause_us: u64,
}

impl Arrivals {
    pub(super) fn new(total: u64) -> Result<Self> {
        let seen = Seen {
            is_there: vec![false; usize::try_from(total)?],
            left: total,
            again: 0,
            latencies: Histogram::new(3)?,
            first_us: None,
            last_us: 0,
            longest_pause_us: 0,
        };
        Ok(Self { began: Instant::now(), seen: Mutex::new(seen) })
    }

    pub(super) fn now_us(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).left == 0
    }

    /// Takes a message.
    pub(super) fn take(&self, data: &[u8]) -> Result<()> {
        let (sent_us, number) = data.split_at_checked(8).context("a message is too short")?;
        let sent_us = u64::from_le_bytes(sent_us.try_into()?);
        let number =
            u64::from_le_bytes(number.get(..8).context("a message is too short")?.try_into()?);
        let now_us = self.now_us();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let at = usize::try_from(number)?;
        ensure!(at < seen.is_there.len(), "nobody has sent message {number}");
        if std::mem::replace(&mut seen.is_there[at], true) {
            seen.again += 1;
            return Ok(());
        }
        seen.left -= 1;
        seen.latencies.record(now_us.saturating_sub(sent_us))?;
        let pause = seen.first_us.map_or(0, |_| now_us.saturating_sub(seen.last_us));
        seen.longest_pause_us = seen.longest_pause_us.max(pause);
        seen.first_us.get_or_insert(sent_us);
        seen.last_us = now_us;
        Ok(())
    }

    /// The result, with the names that `quorate bench` has.
    #[expect(clippy::cast_precision_loss, reason = "a rate, for people")]
    pub(super) fn report(&self, clients: u32) -> Value {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let took_us = seen.last_us.saturating_sub(seen.first_us.unwrap_or(0)).max(1);
        let count = seen.is_there.len() as u64 - seen.left;
        json!({
            "op": "messages",
            "clients": clients,
            "total": count,
            "errors": seen.left,
            "ops_per_second": count as f64 / (took_us as f64 / 1e6),
            "p50_us": seen.latencies.value_at_quantile(0.5),
            "p99_us": seen.latencies.value_at_quantile(0.99),
            "longest_pause_us": seen.longest_pause_us,
            "arrived_again": seen.again,
        })
    }
}
