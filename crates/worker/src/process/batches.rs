//! An instance of a process that handles several messages as one batch.
//!
//! A batch that fails permanently is bisected to isolate the message at fault.

use std::{pin::pin, sync::Arc};

use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::{
    BatchOptions, Failure, InstanceOptions,
    batch_log::{Batch, Group},
    handler::{Attempts, Handler},
};
use crate::{failed::PendingDeadLetter, flow::Work, message::Message};

/// An instance that collects messages into batches and calls its component once per batch.
pub(super) struct BatchInstance {
    pub(super) options: InstanceOptions,
    pub(super) handler: Handler,
}

impl BatchInstance {
    /// Runs until the process stops, or this instance is scaled away.
    pub(super) async fn run(mut self, BatchOptions { messages_max, wait }: BatchOptions) {
        let InstanceOptions { flow, process, number, pause, .. } = self.options.clone();
        while let Some(mut work) = flow.work(process, number, messages_max).await {
            let mut is_due = pin!(timeout(wait, pause.until_flushing()));
            // An instance that is scaled away meanwhile still handles what it has taken.
            while work.len() < messages_max {
                let more = tokio::select! {
                    biased;
                    more = flow.work(process, number, messages_max - work.len()) => more,
                    _ = &mut is_due => None,
                };
                let Some(more) = more else { break };
                work.extend(more);
            }
            let work = self.options.without_dead_letters(work).await;
            if work.is_empty() {
                continue;
            }
            let began = Instant::now();
            pause.working(self.handle_all(work)).await;
            self.options.count_busy(began);
        }
    }

    async fn handle_all(&mut self, work: Vec<Work>) {
        let (mut stack, mut attempts_max) = (vec![work], self.options.attempts_max);
        while let Some(work) = stack.pop() {
            let records = self.options.placement.borrow().downstream.uses_ids;
            let mut groups = self.options.batches.lock().await.group(work, records).into_iter();
            let Some(Group { mut work, recorded }) = groups.next() else { continue };
            stack.extend(groups.rev().map(|group| group.work));
            let max = if work.len() == 1 { self.options.attempts_max } else { attempts_max };
            let result = match recorded {
                Some(batch) => Ok(Some(batch)),
                None => self.handle(&work, records, max).await,
            };
            let InstanceOptions { flow, process, context, .. } = &self.options;
            match result {
                Ok(Some(batch)) => {
                    let sent = batch.outgoing(context.name.process.as_str(), &work[0].message);
                    let tickets = work.iter().map(|it| it.ticket).collect();
                    flow.with(|flow| flow.handled_together(*process, tickets, sent));
                }
                Ok(None) => stack.push(work),
                Err(_) if work.len() > 1 => {
                    let second = work.split_off(work.len() / 2);
                    stack.extend([second, work]);
                    // A crash is expected now, so halves are not retried.
                    attempts_max = 1;
                }
                Err(failure) => self.fail(work.remove(0), failure).await,
            }
        }
    }

    fn fail(
        &mut self,
        Work { ticket, message }: Work,
        Failure { why, .. }: Failure,
    ) -> BoxFuture<'_, ()> {
        let InstanceOptions { flow, process, number, failed, .. } = self.options.clone();
        Box::pin(async move {
            let letters = [PendingDeadLetter { message, why: why.clone(), is_excerpt: false }];
            failed.announce(&letters);
            let (mut rest, retries) = (letters.iter().collect(), || {
                flow.with(|it| it.begin_retries(process, number, |_| true))
            });
            let max = self.options.maker.batch.map_or(1, |batch| batch.messages_max);
            while let Some(work) = failed.store_until(&mut rest, retries).await {
                for batch in work.chunks(max) {
                    self.handle_all(batch.to_vec()).await;
                }
            }
            flow.with(|flow| flow.handled(process, ticket, Err(why)));
        })
    }

    /// Handles a new batch. Returns `None` if another instance has meanwhile recorded a copy of one
    /// of its messages.
    async fn handle(
        &mut self,
        work: &[Work],
        records: bool,
        attempts_max: u32,
    ) -> Result<Option<Arc<Batch>>, Failure> {
        let messages: Vec<&Message> = work.iter().map(|it| &it.message).collect();
        if self.options.maker.drops_keys
            && self.options.placement.borrow().downstream.uses_keys
            && messages.iter().any(|message| !message.key.is_empty())
        {
            return Err(Failure::refuse(
                "this batch command would lose the message's key, which a later process may need; set batch.keys to \
                 \"line\" or \"group\" to keep it, or to \"drop\" if that is intended",
            ));
        }

        let mut attempts = Attempts::new();
        let sent = loop {
            self.options.pause.wait().await;
            match self.handler.call(&messages, None).await {
                Ok(output) => break output.into_parts().0.sent,
                Err(failure) if attempts.is_final(&failure, attempts_max) => return Err(failure),
                Err(failure) => attempts.back_off(&self.options, &failure).await,
            }
        };
        let batch = Arc::new(Batch::new(work, &sent));
        if sent.is_empty() {
            return Ok(Some(batch));
        }
        if records {
            let mut log = self.options.batches.lock().await;
            if log.has_any_of(work) {
                return Ok(None);
            }
            let recorded = log.record(&self.options.store, batch.clone()).await;
            recorded
                .map_err(|error| Failure::refuse(format!("cannot record its batch: {error}")))?;
        }
        Ok(Some(batch))
    }
}
