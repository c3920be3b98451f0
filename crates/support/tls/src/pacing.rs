//! Keeps a burst of handshakes from delaying the runtime's other work, such as heartbeats.
//!
//! A step of a handshake signs and verifies without yielding. All clients reconnect together after an outage, and renew
//! together after a rotation. So one step runs at a time, and the runtime polls its timers and sockets before each.

use std::{future::poll_fn, mem, pin::pin, sync::Arc, task::Poll};

use tokio::{sync::Mutex, task::yield_now};

/// Polls futures one at a time. Clones share the same queue.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pacer(Arc<Mutex<()>>);

impl Pacer {
    /// Polls `future` once per turn. It holds no turn while it waits.
    pub(crate) async fn run<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        loop {
            let turn = self.0.lock().await;
            yield_now().await;
            let polled = poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await;
            if let Poll::Ready(output) = polled {
                return output;
            }
            drop(turn);
            // Suspends once. `future` has registered the waker.
            let mut is_woken = false;
            poll_fn(|_| match mem::replace(&mut is_woken, true) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            })
            .await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        sync::atomic::{AtomicU64, Ordering},
    };

    use futures::{StreamExt as _, stream::FuturesUnordered};
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_the_steps_of_a_burst() {
        let (pacer, beats) = (Pacer::default(), Arc::new(AtomicU64::new(0)));
        let counter = beats.clone();
        tokio::spawn(async move {
            loop {
                counter.fetch_add(1, Ordering::Relaxed);
                yield_now().await;
            }
        });
        let step = || pacer.run(async { beats.load(Ordering::Relaxed) });
        let burst: FuturesUnordered<_> = (0..100).map(|_| step()).collect();
        let seen: BTreeSet<u64> = burst.collect().await;
        assert!(seen.len() >= 50, "{seen:?}");
    }

    #[tokio::test]
    async fn one_that_waits_holds_up_no_other() {
        let (pacer, (sender, receiver)) = (Pacer::default(), oneshot::channel());
        let (received, sent) =
            tokio::join!(pacer.run(receiver), pacer.run(async { sender.send(7) }));
        assert_eq!((received, sent), (Ok(7), Ok(())));
    }
}
