//! Clients that read, write and swap a few keys, each through any member, without retries.
//!
//! The load is open: a call does not wait for the one before it, so a stalled member keeps getting calls.
//!
//! Invariant: a call whose outcome is not known is told so, and never made again.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_core::internal::etcd::{Compare, EtcdCommand, EtcdReply, Op, Operand, Relation, Txn};
use quorate_node::{
    Coordinator,
    coordinator::{Committed, Fate, Freshness, Unanswered},
    core::{
        Command, Guard, Key, KeyRange, Operation, Precondition, Record, Reply, Test, Transaction,
    },
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    members::{Members, Traffic},
    story::{Asked, End, Story, entry},
};

/// How many keys they share.
const KEYS: u64 = 5;

/// How long a call may take.
pub(super) const CALL_MAX: Duration = Duration::from_secs(4);

/// What the callers of a simulation share: the last values that anybody saw, to be expected.
pub(super) type Guesses = Arc<Mutex<Vec<Bytes>>>;

/// One client.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) number: u64,
    pub(super) members: Members,
    pub(super) guesses: Guesses,
    pub(super) story: Story,
    /// The longest pause between two calls.
    pub(super) pause_ms_max: u64,
}

impl Caller {
    /// Calls until the time is up, and waits for its last calls.
    pub(super) async fn run(self, seed: u64, until: Instant) {
        let mut random = StdRng::seed_from_u64(seed);
        let (mut calls, mut writes) = (JoinSet::new(), 0);
        while Instant::now() < until {
            sleep(Duration::from_millis(random.random_range(5..self.pause_ms_max))).await;
            let asked = draw(self.number, &mut writes, &self.guesses, &mut random);
            let traffic = if asked.value().is_some() { Traffic::All } else { Traffic::Reads };
            let Some(member) = self.members.any_for(traffic, &mut random) else { continue };
            calls.spawn(self.clone().call(member.coordinator, asked, writes % 3 == 0));
        }
        calls.join_all().await;
    }

    async fn call(self, coordinator: Coordinator, asked: Asked, through_etcd: bool) {
        let began = self.story.now();
        let end = ask(&coordinator, &asked, through_etcd).await;
        learn(&asked, &end, &self.guesses);
        self.story.call(self.number, coordinator.member_id(), began, asked, end);
    }
}

fn draw(number: u64, writes: &mut u64, guesses: &Guesses, random: &mut StdRng) -> Asked {
    let at = random.random_range(0..KEYS);
    let key = Key::entry(format!("register/{at}"));
    *writes += 1;
    let value = Bytes::from(format!("{number}.{writes}"));
    match random.random_range(0..10) {
        0..4 => Asked::Read { key },
        4..7 => Asked::Write { key, value },
        _ => {
            let guesses = guesses.lock();
            let expected = usize::try_from(at).ok().and_then(|at| guesses.get(at).cloned());
            Asked::Swap { key, expected: expected.unwrap_or_default(), value }
        }
    }
}

fn learn(asked: &Asked, end: &End, guesses: &Guesses) {
    let End::Done { seen, swapped, .. } = end else { return };
    let value = match asked {
        Asked::Read { .. } => seen.clone(),
        Asked::Swap { .. } if !swapped => None,
        _ => asked.value().cloned(),
    };
    let at = asked.key().bytes.last().map(|digit| usize::from(digit - b'0'));
    if let (Some(value), Some(at)) = (value, at) {
        let mut guesses = guesses.lock();
        let length = guesses.len().max(at + 1);
        guesses.resize(length, Bytes::new());
        guesses[at] = value;
    }
}

async fn ask(coordinator: &Coordinator, asked: &Asked, through_etcd: bool) -> End {
    let deadline = Instant::now() + CALL_MAX;
    let Some(command) = (if through_etcd { etcd_command(asked) } else { command(asked) }) else {
        return match coordinator.read(Freshness::Linearizable, deadline).await {
            Ok(view) => End::Done {
                revision: view.state.revision(),
                seen: view.state.get(asked.key()).and_then(|record| entry(&record.value)),
                swapped: false,
            },
            Err(_) => End::Refused,
        };
    };
    end(coordinator.propose(command, deadline).await)
}

/// What a call writes; None: it reads.
pub(super) fn command(asked: &Asked) -> Option<Command> {
    let value = asked.value()?.clone();
    let record = Record::Entry(value.into());
    let put = Operation::Put { key: asked.key().clone(), record, return_previous: false };
    let mut transaction = Transaction { success: vec![put], ..Transaction::default() };
    match asked {
        Asked::Swap { key, expected, .. } => {
            let (target, test) = (KeyRange::Single(key.clone()), Test::Value(expected.clone()));
            transaction.preconditions = vec![Precondition { target, test }];
        }
        Asked::Guarded { partition, epoch, .. } => {
            transaction.guards = vec![Guard::Partition { id: partition.clone(), epoch: *epoch }];
        }
        Asked::Read { .. } | Asked::Write { .. } | Asked::Once { .. } => {}
    }
    Some(Command::Transaction(transaction))
}

/// The same write or swap as a command of etcd's API.
fn etcd_command(asked: &Asked) -> Option<Command> {
    let (key, value) = (asked.key().bytes.clone(), Some(asked.value()?.clone()));
    let mut txn = Txn::new(
        vec![],
        vec![Op::Put { key, value, lease: Some(0), return_previous: false }],
        vec![],
    );
    if let Asked::Swap { key, expected, .. } = asked {
        let (keys, value) = (KeyRange::Single(key.clone()), Operand::Value(expected.clone()));
        txn.compares.push(Compare::new(keys, Relation::Equal, value));
    }
    Some(Command::Etcd(EtcdCommand::Txn(txn)))
}

/// What the end of a write proves.
pub(super) fn end(answer: Result<Committed, Unanswered>) -> End {
    match answer {
        Ok(Committed { outcome, .. }) => match outcome.result {
            Ok(Reply::Transaction(reply)) => {
                End::Done { revision: outcome.revision, seen: None, swapped: reply.succeeded }
            }
            Ok(Reply::Etcd(EtcdReply::Txn { succeeded, .. })) => {
                End::Done { revision: outcome.revision, seen: None, swapped: succeeded }
            }
            _ => End::Refused,
        },
        Err(error) if error.fate() == Fate::NotApplied => End::Refused,
        Err(_) => End::Unknown,
    }
}
