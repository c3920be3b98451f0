//! An instance that handles several messages concurrently, each in a lane of its own.
//!
//! Invariant: a key is in at most one lane, from when its message is taken until the result is committed and reported. So
//! messages with equal keys stay in order, and each sees the state that the one before it saved. A slow key delays no other.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;

use super::{InstanceOptions, instance::Instance, pause::CallCounter, state::Committer};

/// One lane's handle to the shared table of claimed keys.
#[derive(Debug, Clone)]
pub(super) struct Lane {
    number: usize,
    keys: Arc<Mutex<BTreeMap<Bytes, usize>>>,
    /// Whether messages without a key are ordered too, because they share a state.
    orders_keyless: bool,
}

impl Lane {
    pub(super) fn number(&self) -> usize {
        self.number
    }

    /// Claims a key for this lane. Returns false if another lane holds it.
    pub(super) fn claim(&self, key: &Bytes) -> bool {
        key.is_empty() && !self.orders_keyless
            || *self.keys.lock().entry(key.clone()).or_insert(self.number) == self.number
    }

    fn release(&self) {
        self.keys.lock().retain(|_, lane| *lane != self.number);
    }
}

/// Runs one lane per counter until the process stops, or this instance is scaled away.
pub(super) async fn run(options: InstanceOptions, calls: Vec<CallCounter>) {
    let (keys, orders_keyless) = (Arc::default(), options.maker.keeps_state);
    let committer = Committer::start(&options);
    let new = |(number, calls)| {
        let lane = Lane { number, keys: Arc::clone(&keys), orders_keyless };
        (lane.clone(), Instance::new(options.clone(), calls, committer.clone(), Some(lane)))
    };
    let mut idle: Vec<_> = calls.into_iter().enumerate().map(new).collect();
    let mut busy = FuturesUnordered::new();
    loop {
        let next = idle.last().map(|(lane, _)| lane.clone());
        let claim = |key: &Bytes| next.as_ref().is_some_and(|lane| lane.claim(key));
        tokio::select! {
            biased;
            Some(lane) = busy.next() => idle.push(lane),
            work = options.flow.claim(options.process, options.number, claim), if !idle.is_empty() => {
                let Some(work) = work else { break };
                let (lane, mut instance) = idle.pop().expect("this branch needs an idle lane");
                busy.push(async move {
                    instance.handle_all(vec![work]).await;
                    lane.release();
                    (lane, instance)
                });
            }
        }
    }
    while busy.next().await.is_some() {}
}
