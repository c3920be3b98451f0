//! A publisher: keeps a number of messages under way, and sends those again that were not acknowledged.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use anyhow::Result;
use async_nats::jetstream::Context;
use bytes::Bytes;
use clap::Args;
use futures::{FutureExt as _, future::BoxFuture};
use tokio::time::{sleep, sleep_until};

use super::{NAME, RETRY_AFTER, arrivals::Arrivals};

/// What a timer may be late.
const TIMER: Duration = Duration::from_millis(2);

/// The load. As with `quorate bench messages`, but that each client has a window of its own.
#[derive(Debug, Clone, Args)]
pub(super) struct Load {
    /// Number of publishers, each with a connection
    #[arg(long, default_value_t = 16)]
    pub(super) clients: u32,
    /// How many messages of each may be without acknowledgement
    #[arg(long, default_value_t = 256)]
    pub(super) window: usize,
    /// Number of messages
    #[arg(long)]
    pub(super) total: u64,
    /// Size of each, at least 16 bytes
    #[arg(long)]
    value_size: usize,
    /// Messages a second, all together [default: as many as possible]
    #[arg(long)]
    rate: Option<u32>,
}

type Sent = BoxFuture<'static, bool>;

/// Publishes the messages whose numbers are this one's turn.
pub(super) async fn publish(
    context: Context,
    load: Load,
    client: u32,
    arrivals: Arc<Arrivals>,
) -> Result<()> {
    let mut under_way: VecDeque<(Bytes, Sent)> = VecDeque::new();
    let numbers = (u64::from(client)..load.total).step_by(load.clients as usize);
    for number in numbers {
        let due = load.rate.map(|rate| {
            arrivals.began + Duration::from_secs(1).mul_f64(to_float(number) / f64::from(rate))
        });
        let mut late = Duration::ZERO;
        if let Some(due) = due {
            sleep_until(due).await;
            // What had to wait counts as sent when it was due.
            late = due.elapsed();
        }
        let at = if late > TIMER {
            arrivals.now_us().saturating_sub(micros(late))
        } else {
            arrivals.now_us()
        };
        let mut data = vec![b'x'; load.value_size.max(16)];
        data[..8].copy_from_slice(&at.to_le_bytes());
        data[8..16].copy_from_slice(&number.to_le_bytes());
        let data = Bytes::from(data);
        under_way.push_back((data.clone(), send(&context, data).await));
        if under_way.len() >= load.window {
            confirm(&context, &mut under_way).await;
        }
    }
    while !under_way.is_empty() {
        confirm(&context, &mut under_way).await;
    }
    Ok(())
}

async fn send(context: &Context, data: Bytes) -> Sent {
    match context.publish(NAME, data).await {
        Ok(acknowledgement) => async move { acknowledgement.await.is_ok() }.boxed(),
        Err(_) => async { false }.boxed(),
    }
}

/// Waits until the oldest message is acknowledged.
async fn confirm(context: &Context, under_way: &mut VecDeque<(Bytes, Sent)>) {
    let Some((data, mut sent)) = under_way.pop_front() else { return };
    while !sent.await {
        sleep(RETRY_AFTER).await;
        sent = send(context, data.clone()).await;
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

#[expect(clippy::cast_precision_loss, reason = "a number of messages, for a time")]
fn to_float(number: u64) -> f64 {
    number as f64
}
