//! Reads, writes and swaps a few keys.
//!
//! The load is open: a call does not wait for the one before it, so a stalled member keeps getting calls.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::{Call, Client, Endpoint, call::Operation};
use quorate_core::{Key, MemberId, Revision};
use quorate_etcd_api::etcdserverpb::{self as etcd, kv_client::KvClient};
use quorate_platform::task;
use rand::RngExt;
use tokio::time::timeout;

use super::{Run, failed_write, spread};
use crate::{
    cluster::address,
    rpc::Channel,
    simulation::{
        members::Traffic,
        story::{Asked, End, entry},
    },
};

/// How many keys the callers share.
const KEYS: u64 = 5;

/// The timeout of some calls, which outlasts the session that deduplicates them.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// The last value that any caller saw of each key, which swaps expect.
pub(crate) type Guesses = Arc<Mutex<BTreeMap<Key, Bytes>>>;

/// How a call is made.
enum Way {
    Library(Client, Option<MemberId>, Duration),
    Etcd(Channel, Duration),
}

/// A direct caller picks the member of each call, and makes some of its writes through etcd's API.
pub(super) async fn main(mut run: Run, is_direct: bool) {
    let client = run.program.client_with(|config| {
        spread(config);
        config.exactly_once &= !is_direct;
    });
    let mut channels = BTreeMap::new();
    while run.is_under_load() {
        run.rest(5..run.scene.pause_ms_max).await;
        let (asked, limit) = (draw(&mut run), client.config().timeout);
        let traffic = if asked.value().is_some() { Traffic::All } else { Traffic::Reads };
        let way = match run.scene.members.any_for(traffic, &mut run.random) {
            _ if !is_direct && run.random.random() => {
                Way::Library(client.clone(), None, LONG_TIMEOUT)
            }
            _ if !is_direct => Way::Library(client.clone(), None, limit),
            Some(member) if traffic == Traffic::All && run.random.random() => {
                let channel = channels.entry(member).or_insert_with(|| run.program.channel(member));
                Way::Etcd(channel.clone(), limit)
            }
            Some(member) => Way::Library(client.clone(), Some(member), limit),
            None => continue,
        };
        let call = run.scene.story.record(run.number, asked.clone(), ask(way, asked.clone()));
        let guesses = run.scene.guesses.clone();
        task::spawn(async move {
            let End::Done { seen, swapped, .. } = call.await else { return };
            let value = seen.or(asked.value().filter(|_| swapped).cloned());
            guesses.lock().extend(value.map(|value| (asked.key().clone(), value)));
        });
    }
    std::future::pending().await
}

fn draw(run: &mut Run) -> Asked {
    let key = Key::entry(format!("register/{}", run.random.random_range(0..KEYS)));
    let value = run.unique_value();
    match run.random.random_range(0..10) {
        0..4 => Asked::Read { key },
        4..7 => Asked::Write { key, value },
        _ => {
            let expected = run.scene.guesses.lock().get(&key).cloned().unwrap_or_default();
            Asked::Swap { key, expected, value }
        }
    }
}

async fn ask(way: Way, asked: Asked) -> End {
    let (client, via, limit) = match way {
        Way::Library(client, via, limit) => (client, via, limit),
        Way::Etcd(channel, limit) => {
            let done = timeout(limit, write_as_etcd(channel, asked)).await;
            return done.ok().flatten().unwrap_or(End::Unknown);
        }
    };
    let done = |revision, seen, swapped| End::Done { revision, seen, swapped };
    match asked {
        Asked::Write { key, value } => match route(client.put(key, value), via, limit).await {
            Ok(put) => done(put.revision(), None, true),
            Err(error) => failed_write(&error),
        },
        Asked::Swap { key, expected, value } => {
            let swap = client.transaction().when_value(&key, expected).put(key, value).commit();
            match route(swap, via, limit).await {
                Ok(swap) => done(swap.revision(), None, swap.value.succeeded),
                Err(error) => failed_write(&error),
            }
        }
        read => match route(client.get(read.key()), via, limit).await {
            Ok(got) => done(got.revision(), got.value.and_then(|it| entry(&it.value)), false),
            Err(_) => End::Refused,
        },
    }
}

fn route<O: Operation, T: Send + 'static>(
    call: Call<O, T>,
    via: Option<MemberId>,
    limit: Duration,
) -> Call<O, T> {
    match via.and_then(|id| Endpoint::parse(&address(id).client).ok()) {
        Some(endpoint) => call.via(&endpoint).timeout(limit),
        None => call.timeout(limit),
    }
}

/// Returns `None` if the outcome is unknown.
async fn write_as_etcd(channel: Channel, asked: Asked) -> Option<End> {
    let (key, value) = (asked.key().bytes.clone(), asked.value()?.clone());
    let put = etcd::PutRequest { key: key.clone(), value, ..Default::default() };
    let success =
        vec![etcd::RequestOp { request: Some(etcd::request_op::Request::RequestPut(put)) }];
    let mut txn = etcd::TxnRequest { success, ..Default::default() };
    if let Asked::Swap { expected, .. } = asked {
        let target = etcd::compare::CompareTarget::Value.into();
        let target_union = Some(etcd::compare::TargetUnion::Value(expected));
        txn.compare.push(etcd::Compare { key, target, target_union, ..Default::default() });
    }
    let done = KvClient::new(channel).txn(txn).await.ok()?.into_inner();
    let revision = Revision(done.header?.revision.cast_unsigned());
    Some(End::Done { revision, seen: None, swapped: done.succeeded })
}
