//! A timeout for the messages of a stream that survives the cancellation of a wait.
//!
//! It restarts whenever the connection wakes the reader, and not only with each whole message. Otherwise a reader that
//! seldom polls would never finish a message that is larger than the flow-control window.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures::task::{ArcWake, AtomicWaker, waker_ref};
use tokio::time::{Instant, sleep};

/// For how long the reader of one stream has waited without receiving data.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    since: Option<Instant>,
    arrival: Arc<Arrival>,
}

/// Notes a wakeup, and passes it on.
#[derive(Debug, Default)]
struct Arrival {
    has_data: AtomicBool,
    reader: AtomicWaker,
}

impl Silence {
    /// Returns when a wait that was cancelled would have ended.
    pub(crate) fn deadline(&self, max: Duration) -> Option<Instant> {
        self.since?.checked_add(max)
    }

    /// Waits for a message. Returns `None` once the stream has been silent for `max`. Cancel safe if `message` is.
    pub(crate) async fn limit<T>(
        &mut self,
        max: Duration,
        message: impl Future<Output = T>,
    ) -> Option<T> {
        let mut message = pin!(message);
        let mut timer = pin!(None);
        let received = poll_fn(|context| {
            self.arrival.reader.register(context.waker());
            if self.arrival.has_data.swap(false, Ordering::AcqRel) {
                self.since = None;
            }
            let polled = message.as_mut().poll(&mut Context::from_waker(&waker_ref(&self.arrival)));
            if polled.is_ready() {
                return polled.map(Some);
            }

            let left = max.saturating_sub(self.since.get_or_insert_with(Instant::now).elapsed());
            if left.is_zero() {
                return Poll::Ready(None);
            }
            timer.set(Some(sleep(left)));
            timer.as_mut().as_pin_mut().expect("set above").poll(context).map(|()| None)
        })
        .await;
        self.since = None;
        received
    }
}

impl ArcWake for Arrival {
    fn wake_by_ref(arrival: &Arc<Self>) {
        arrival.has_data.store(true, Ordering::Release);
        arrival.reader.wake();
    }
}
