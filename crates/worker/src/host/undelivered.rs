//! Accounts for the messages of a process that reach no handler: they become dead letters.

use std::sync::Arc;

use crate::{
    failed::{DeadLetterQueue, PendingDeadLetter},
    flow::{ProcessId, Undeliverable, Work},
    message::Cause,
    shared_flow::SharedFlow,
};

/// The task that collects a process's undeliverable messages.
pub(super) struct Undelivered {
    pub(super) flow: SharedFlow,
    pub(super) process: ProcessId,
    pub(super) failed: Arc<DeadLetterQueue>,
}

impl Undelivered {
    /// Never returns.
    pub(super) async fn run(self, is_source: bool) {
        tokio::join!(self.keep_outputs(), self.refuse_input(is_source));
    }

    /// Stores each undeliverable output in its receiver's dead-letter queue, since a retry must
    /// send it there.
    async fn keep_outputs(&self) {
        loop {
            let mut all = self.flow.undeliverable(self.process).await;
            all.sort_by(|a, b| a.to.cmp(&b.to));
            for group in all.chunk_by(|a, b| a.to == b.to) {
                let letter = |it: &Undeliverable| PendingDeadLetter {
                    message: it.message.clone(),
                    why: it.why.clone(),
                    is_excerpt: false,
                };
                let letters: Vec<_> = group.iter().map(letter).collect();
                self.failed.of(group[0].to.clone()).store(&letters).await;
                self.flow.with(|flow| flow.abandon(self.process, group));
            }
        }
    }

    async fn refuse_input(&self, is_source: bool) {
        let why = Cause::from("this process is a source and takes no messages");
        while is_source && let Some(work) = self.flow.work(self.process, 0, 256).await {
            let letter = |it: &Work| PendingDeadLetter {
                message: it.message.clone(),
                why: why.clone(),
                is_excerpt: false,
            };
            let letters: Vec<_> = work.iter().map(letter).collect();
            self.failed.store(&letters).await;
            self.flow.with(|flow| {
                work.iter().for_each(|it| flow.handled(self.process, it.ticket, Err(why.clone())))
            });
        }
    }
}
