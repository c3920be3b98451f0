//! Measures how long a source waits, for input or for capacity.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
};

use tokio::time::Instant;

/// Adds the time spent waiting to a counter when dropped, so a cancelled wait counts too.
struct Held<'a> {
    since: Option<Instant>,
    held_us: &'a AtomicU64,
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        if let Some(since) = self.since {
            let micros = u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.held_us.fetch_add(micros, Ordering::Relaxed);
        }
    }
}

/// Awaits `waiting`, and adds the time that it was pending to `held_us`.
pub(super) async fn counted<T>(waiting: impl Future<Output = T>, held_us: &AtomicU64) -> T {
    let (mut waiting, mut held) = (pin!(waiting), Held { since: None, held_us });
    poll_fn(|context| {
        let polled = waiting.as_mut().poll(context);
        if polled.is_pending() {
            held.since.get_or_insert_with(Instant::now);
        }
        polled
    })
    .await
}
