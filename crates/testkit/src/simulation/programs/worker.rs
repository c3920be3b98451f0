//! Owns partitions through the library's ownership loop, and writes under their epochs.
//!
//! Some writes use an epoch that has ended, as a process does that was paused in the middle of its work.

use std::collections::VecDeque;

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use quorate_client::{Client, OwnedPartition, OwnershipEvent, SessionOptions, WorkerProfile};
use quorate_core::{Key, Name};
use quorate_platform::task;
use rand::{RngExt as _, seq::IteratorRandom as _};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Run, name, operator::NETWORK, spread};
use crate::simulation::story::{Asked, Claim};

/// How many grants a worker remembers.
const REMEMBERED: usize = 8;

/// The name of the worker that the program with this number registers.
pub(super) fn worker_name(number: usize) -> Name {
    name(&format!("worker{number}"))
}

pub(super) async fn main(mut run: Run) {
    let client = run.program.client_with(spread);
    let address = format!("sim:{}", run.random.random::<u16>());
    let profile = WorkerProfile { address, ..WorkerProfile::default() };
    let (profile, options) = (profile.serving([&name(NETWORK)]), SessionOptions::new(run.ttl));
    let mut ownership = client.own_partitions(&worker_name(run.number), profile, options);
    let (mut grants, mut stopping) = (VecDeque::new(), FuturesUnordered::new());
    let mut next_write = Instant::now();
    loop {
        tokio::select! {
            biased;
            Some(partition) = stopping.next() => ownership.release(&partition),
            () = sleep_until(next_write), if run.is_under_load() => {
                next_write = Instant::now() + run.draw(50..1_000);
                write(&mut run, &client, &grants);
            }
            event = ownership.next() => match event {
                Ok(OwnershipEvent::Registered(id)) => {
                    let session = ownership.session().cloned();
                    run.believe(Claim::Session(id), move || session.as_ref().is_some_and(|it| it.is_valid()));
                }
                Ok(OwnershipEvent::Assigned(partition) | OwnershipEvent::Changed(partition)) => {
                    remember(&run, &mut grants, &partition);
                }
                Ok(OwnershipEvent::ReleaseRequested(partition) | OwnershipEvent::Deleted(partition)) => {
                    remember(&run, &mut grants, &partition);
                    stopping.push(sleep(run.draw(0..500)).map(|()| partition));
                }
                // The next call retries after an error.
                Ok(_) | Err(_) => {}
            },
        }
    }
}

fn remember(run: &Run, grants: &mut VecDeque<OwnedPartition>, partition: &OwnedPartition) {
    let (id, epoch) = (partition.id(), partition.epoch());
    if !grants.iter().any(|known| (known.id(), known.epoch()) == (id, epoch)) {
        grants.push_back(partition.clone());
        let partition = partition.clone();
        run.believe(Claim::Partition(id.clone(), epoch), move || partition.may_act());
    }
    while grants.len() > REMEMBERED
        && let Some(ended) = grants.iter().position(|known| !known.may_act())
    {
        grants.remove(ended);
    }
}

fn write(run: &mut Run, client: &Client, grants: &VecDeque<OwnedPartition>) {
    let Some(grant) = grants.iter().choose(&mut run.random) else { return };
    let (partition, epoch) = (grant.id().clone(), grant.epoch());
    let (key, value) = (Key::entry(format!("guarded/{partition}")), run.unique_value());
    let fenced = client.transaction().guard_partition(partition.clone(), epoch);
    let call = fenced.put(&key, value.clone()).commit();
    task::spawn(run.commit(Asked::Guarded { partition, epoch, key, value }, call));
}
