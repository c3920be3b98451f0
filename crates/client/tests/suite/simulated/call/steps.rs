//! The round trips and fsyncs that an operation waits for, one after the other.
//!
//! Each operation runs once with slow links and once with slow disks. Nothing else takes simulated time, except a few timers of
//! a millisecond, so the duration is the count. Clients are connected before they are timed.

use std::time::Duration;

use quorate_client::{Client, SessionOptions, internal::lock_in_new_session};
use quorate_core::{MemberId, PoolChange, fixtures::name};
use quorate_testkit::{Conditions, SimCluster, internal::simulated};
use tokio::time::{Instant, sleep};

const STEP: Duration = Duration::from_millis(40);
const SETTLE: Duration = Duration::from_millis(500);

/// A cluster whose leader is its last endpoint.
struct Far {
    cluster: SimCluster,
    leader: MemberId,
    follower: MemberId,
}

impl Far {
    async fn start(round_trip: Duration, fsync: Duration) -> Self {
        let cluster = SimCluster::serving(3).await;
        let (follower, leader) = (MemberId(1), MemberId(3));
        cluster.client().transfer_leader(Some(leader)).await.unwrap();

        let (delay_min, delay_max) = (round_trip / 2, round_trip / 2);
        cluster.network().set_conditions(Conditions { delay_min, delay_max, ..Default::default() });
        cluster.members().for_each(|id| cluster.slow_disk(id, fsync).unwrap());
        sleep(SETTLE).await;
        Self { cluster, leader, follower }
    }

    /// Returns a client that has made its TCP handshake, and remembers nothing else.
    async fn new_client(&self, member: MemberId) -> Client {
        let client = self.cluster.client_through(member);
        client.status(&client.endpoints()[0]).await.unwrap();
        sleep(4 * SETTLE).await;
        client
    }

    /// Returns a client that has written before.
    async fn client(&self, member: MemberId) -> Client {
        let client = self.new_client(member).await;
        client.put("warm", "up").await.unwrap();
        client
    }
}

/// Returns the round trips and the fsyncs of what `measure` times.
async fn steps(measure: impl AsyncFn(&Far) -> Duration) -> [u128; 2] {
    let mut counts = [0; 2];
    for (count, (round_trip, fsync)) in
        counts.iter_mut().zip([(STEP, Duration::ZERO), (Duration::ZERO, STEP)])
    {
        let far = Far::start(round_trip, fsync).await;
        let took = measure(&far).await;
        *count = (took + STEP * 3 / 4).as_millis() / STEP.as_millis();
        far.cluster.shutdown().await;
    }
    counts
}

async fn timed<T, E: std::fmt::Debug>(work: impl IntoFuture<Output = Result<T, E>>) -> Duration {
    sleep(SETTLE).await;
    let began = Instant::now();
    let _result = work.await.unwrap();
    began.elapsed()
}

#[tokio::test(crate = "simulated")]
async fn a_first_write_opens_its_session_in_the_same_log_entry() {
    let first = async |far: &Far| timed(far.new_client(far.leader).await.put("a", "1")).await;
    assert_eq!(steps(first).await, [3, 1]);
    let later = async |far: &Far| timed(far.client(far.leader).await.put("a", "1")).await;
    assert_eq!(steps(later).await, [2, 1]);
}

#[tokio::test(crate = "simulated")]
async fn a_follower_reads_as_quickly_as_the_leader() {
    let on_leader = async |far: &Far| timed(far.client(far.leader).await.get("a")).await;
    assert_eq!(steps(on_leader).await, [2, 0]);
    let on_follower = async |far: &Far| timed(far.client(far.follower).await.get("a")).await;
    assert_eq!(steps(on_follower).await, [2, 0]);
}

#[tokio::test(crate = "simulated")]
async fn writes_follow_the_leader_and_reads_stay_where_they_are() {
    let put = async |far: &Far| {
        let client = far.cluster.client();
        for leader in [MemberId(2), far.leader] {
            far.cluster.client().transfer_leader(Some(leader)).await.unwrap();
            for _ in 0..2 {
                timed(client.put("a", "1")).await;
            }
            sleep(SETTLE).await;
            assert_eq!(client.put("a", "1").await.unwrap().header.member_id, leader);
            assert_eq!(client.get("a").await.unwrap().header.member_id, far.follower);
        }
        timed(client.put("a", "1")).await
    };
    assert_eq!(steps(put).await, [2, 1]);
}

#[tokio::test(crate = "simulated")]
async fn a_free_lock_takes_one_write() {
    let in_session = async |far: &Far| {
        let client = far.client(far.leader).await;
        let session = client.open_session(SessionOptions::default()).await.unwrap();
        timed(session.lock_at("lock")).await
    };
    assert_eq!(steps(in_session).await, [2, 1]);

    let as_command = async |far: &Far| {
        let client = far.new_client(far.leader).await;
        timed(async {
            let lock = lock_in_new_session(&client, SessionOptions::default(), "lock", None).await;
            lock.unwrap().session().close().await
        })
        .await
    };
    assert_eq!(steps(as_command).await, [6, 3]);
}

#[tokio::test(crate = "simulated")]
async fn a_handoff_takes_one_write_however_long_the_queue_is() {
    let slowest = async |far: &Far| {
        let client = far.client(far.leader).await;
        let session = client.open_session(SessionOptions::default()).await.unwrap();
        let mut held = session.lock_at("lock").await.unwrap();
        let mut waiters = Vec::new();
        for _ in 0..4 {
            let session = session.clone();
            waiters.push(tokio::spawn(async move { session.lock_at("lock").await.unwrap() }));
            sleep(SETTLE).await;
        }

        let mut slowest = Duration::ZERO;
        for waiter in waiters {
            let began = Instant::now();
            let (released, next) = tokio::join!(held.release(), waiter);
            slowest = slowest.max(began.elapsed());
            held = released.map(|()| next.unwrap()).unwrap();
            sleep(SETTLE).await;
        }
        slowest
    };
    assert_eq!(steps(slowest).await, [2, 1]);
}

#[tokio::test(crate = "simulated")]
async fn a_free_slot_takes_a_request_and_a_grant() {
    let acquire = async |far: &Far| {
        let pool = far.client(far.leader).await.pool("slots");
        let mut settings = PoolChange::default();
        settings.capacity.insert(name("slot"), 1);
        pool.create(&settings).await.unwrap();
        timed(pool.acquire([("slot", 1)])).await
    };
    assert_eq!(steps(acquire).await, [3, 2]);
}
