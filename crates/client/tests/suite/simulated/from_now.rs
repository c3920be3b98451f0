//! A watch from now begins at its call, and not at its first read (guarantee 9). A watch as a `Stream`.

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;
use quorate_client::{
    Client, ErrorKind, Reason, Start, Watch, WatchEvent, WatchOptions, sessions::session::Clock,
};
use quorate_core::{Revision, fixtures::name};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, soon},
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

use super::streams::{follow, only_entries};

const SECOND: Duration = Duration::from_secs(1);

async fn write(client: &Client) -> Revision {
    client.put("key", "value").await.unwrap().revision()
}

fn from_now(client: &Client) -> Watch {
    client.watch(only_entries(Start::Now))
}

#[tokio::test(crate = "simulated")]
async fn it_has_exactly_the_later_writes_whatever_its_client_has_seen() {
    let cluster = SimCluster::serving(3).await;
    let writer = cluster.client();
    let idle = cluster.client();
    idle.get("key").await.unwrap();
    write(&writer).await;
    sleep(SECOND).await;
    let mut watches = vec![from_now(&idle)];
    for member in cluster.members() {
        watches.push(from_now(&cluster.client_through(member)));
    }

    let first = write(&writer).await;
    let own = from_now(&writer);
    let second = write(&writer).await;
    sleep(30 * SECOND).await;

    assert_eq!(follow(own, second).await, [second]);
    for watch in watches {
        assert_eq!(follow(watch, second).await, [first, second]);
    }
}

#[tokio::test(crate = "simulated")]
async fn a_new_client_that_is_cut_off_misses_nothing_even_if_its_clock_is_slow() {
    let cluster = SimCluster::serving(3).await;
    let writer = cluster.client();
    write(&writer).await;
    sleep(SECOND).await;
    let program = cluster.program();
    program.set_clock_rate(0.991);
    program.isolate();
    let watch = from_now(&program.client());

    let written = write(&writer).await;
    sleep(30 * SECOND).await;
    program.heal();
    assert_eq!(follow(watch, written).await, [written]);
}

#[tokio::test(crate = "simulated")]
async fn a_coordinator_that_started_after_the_call_replays_what_the_client_has_not_seen() {
    let mut cluster = SimCluster::serving(1).await;
    let member = cluster.members().next().unwrap();
    let writer = cluster.client();
    let before = write(&writer).await;
    let program = cluster.program();
    program.isolate();
    let unaware = from_now(&program.client());
    let aware = from_now(&writer);
    let after = write(&writer).await;

    cluster.crash(member);
    cluster.restart(member).await.unwrap();
    program.heal();
    assert_eq!(follow(aware, after).await, [after]);
    assert_eq!(follow(unaware, after).await, [before, after]);
}

#[tokio::test(crate = "simulated")]
async fn only_the_compaction_of_a_later_write_fails_it_and_ends_its_stream() {
    let cluster = SimCluster::serving(1).await;
    let writer = cluster.client();
    writer.put_setting(&name("history_bytes_max"), "0").await.unwrap();
    let too_late = from_now(&cluster.client());
    write(&writer).await;
    let last = write(&writer).await;
    sleep(SECOND).await;

    let event = from_now(&cluster.client()).next().await.unwrap();
    assert_eq!(event, WatchEvent::Progress { revision: last });
    let events: Vec<_> = soon("the end", too_late.collect()).await;
    assert!(matches!(&events[..], [Err(error)] if error.reason() == Some(Reason::Compacted)));
}

/// Reads the simulated time on any thread. Outside its runtime, tokio's clock is the real one.
#[derive(Debug)]
struct RuntimeClock(Handle, Instant);

impl Clock for RuntimeClock {
    fn now(&self) -> Duration {
        let _entered = self.0.enter();
        self.1.elapsed()
    }
}

#[tokio::test(crate = "simulated")]
async fn it_can_be_opened_outside_a_runtime() {
    let cluster = SimCluster::serving(1).await;
    let clock = Arc::new(RuntimeClock(Handle::current(), Instant::now()));
    let client = cluster.program().client_with(|config| config.clock = clock);
    let watch = std::thread::scope(|scope| scope.spawn(|| from_now(&client)).join().unwrap());
    let written = write(&cluster.client()).await;
    assert_eq!(follow(watch, written).await, [written]);
}

#[tokio::test(crate = "simulated")]
async fn a_stream_is_woken_by_its_timers_and_continues_after_an_outage() {
    let mut cluster = SimCluster::serving(1).await;
    let member = cluster.members().next().unwrap();
    let options = WatchOptions { give_up_after: Some(3 * SECOND), ..only_entries(Start::Now) };
    let (events, mut received) = tokio::sync::mpsc::unbounded_channel();
    // In a task of its own, which nothing else wakes.
    tokio::spawn(cluster.client().watch(options).for_each(move |event| {
        drop(events.send(event));
        std::future::ready(())
    }));
    let mut next = async || soon("an event", received.recv()).await.unwrap();

    next().await.unwrap();
    cluster.pause(member);
    assert_eq!(next().await.unwrap_err().kind(), ErrorKind::Unavailable);
    cluster.resume(member);
    cluster.crash(member);
    assert_eq!(next().await.unwrap_err().kind(), ErrorKind::Unavailable);

    cluster.restart(member).await.unwrap();
    let written = write(&cluster.client()).await;
    while !matches!(next().await, Ok(WatchEvent::Changes { revision, .. }) if revision == written) {
    }
}
