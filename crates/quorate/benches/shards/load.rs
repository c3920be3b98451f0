//! The read and write load, for any embedded store. `tests/benchmarks/hiqlite` compiles this file too.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use tokio::{runtime::Handle, task::spawn_blocking};

const ROUNDS: usize = 3;
const KEYS: usize = 1_000;
pub(crate) const RUN_FOR: Duration = Duration::from_secs(5);
/// The pause between the writes that accompany reads. It leaves the cores to the readers.
const WRITE_PAUSE: Duration = Duration::from_millis(10);

/// The figures of one round, by name.
pub(crate) type Figures = Vec<(String, f64)>;

/// A client of one member of a cluster.
pub(crate) trait Store: Clone + Send + Sync + 'static {
    /// Writes a value durably.
    fn write(&self, key: &str, value: Vec<u8>) -> impl Future<Output = Result<()>> + Send;

    /// Returns whether a read of the member's own state finds this value.
    fn holds(&self, key: &str, value: &[u8]) -> impl Future<Output = Result<bool>> + Send;
}

/// Runs the rounds, and prints each figure's median and range.
pub(crate) async fn report(round: impl AsyncFn() -> Result<Figures>) -> Result<()> {
    let mut rounds = Vec::new();
    for number in 1..=ROUNDS {
        eprintln!("round {number} of {ROUNDS}");
        rounds.push(round().await?);
    }
    println!("{:<68}{:>10}{:>10}{:>10}", "", "median", "min", "max");
    for (row, (name, _)) in rounds[0].iter().enumerate() {
        let mut values: Vec<f64> = rounds.iter().map(|figures| figures[row].1).collect();
        values.sort_by(f64::total_cmp);
        let (median, min, max) = (values[ROUNDS / 2], values[0], values[ROUNDS - 1]);
        println!("{name:<68}{median:>10.2}{min:>10.2}{max:>10.2}");
    }
    Ok(())
}

pub(crate) async fn measure<S: Store>(leader: &S, follower: &S) -> Result<Figures> {
    fill(leader, follower).await?;
    let mut figures = vec![
        ("local read, µs".to_owned(), 1e6 / read_rate(follower, 1).await?),
        (
            "local reads during writes, two threads against one".to_owned(),
            scaling(leader, follower).await?,
        ),
    ];
    for (role, writer, other) in
        [("the leader", leader, follower), ("a follower", follower, leader)]
    {
        for tasks in [1, 64] {
            let name = format!("durable writes on {role}, {tasks} at a time, 1000/s");
            let (writes, took) = write(writer, other, tasks).await?;
            figures.push((name, writes as f64 / took.as_secs_f64() / 1e3));
        }
    }
    Ok(figures)
}

/// Writes what [`read_rate`] reads.
pub(crate) async fn fill<S: Store>(writer: &S, reader: &S) -> Result<()> {
    for chunk in entries().chunks(50) {
        try_join_all(chunk.iter().map(|(key, value)| async {
            writer.write(key, value.clone()).await?;
            arrives(reader, key, value).await
        }))
        .await?;
    }
    Ok(())
}

/// Returns the reads per second of all threads. Each reads all keys, in an order of its own.
pub(crate) async fn read_rate(store: &impl Store, threads: usize) -> Result<f64> {
    let threads = [7, 13][..threads].iter().map(|stride| {
        let (store, entries) = (store.clone(), entries());
        let read = async move {
            let (began, mut reads) = (Instant::now(), 0);
            while reads % 100 != 0 || began.elapsed() < RUN_FOR {
                let (key, value) = &entries[reads * stride % KEYS];
                ensure!(store.holds(key, value).await?, "{key} has the wrong value");
                reads += 1;
            }
            Ok(reads as f64 / began.elapsed().as_secs_f64())
        };
        spawn_blocking(|| Handle::current().block_on(read))
    });
    try_join_all(threads).await?.into_iter().sum()
}

async fn scaling<S: Store>(writer: &S, reader: &S) -> Result<f64> {
    let is_done = Arc::new(AtomicBool::new(false));
    let write = async {
        let mut writes = 0;
        while !is_done.load(Ordering::Relaxed) {
            writes += 1;
            writer.write("busy", value(writes)).await?;
            tokio::time::sleep(WRITE_PAUSE).await;
        }
        arrives(reader, "busy", &value(writes)).await
    };
    let read = async {
        let (one, two) = (read_rate(reader, 1).await?, read_rate(reader, 2).await?);
        is_done.store(true, Ordering::Relaxed);
        Ok(two / one)
    };
    Ok(tokio::try_join!(read, write)?.0)
}

/// Returns the number of writes and their duration. Each task's last write must reach `other`.
pub(crate) async fn write<S: Store>(
    writer: &S,
    other: &S,
    tasks: usize,
) -> Result<(usize, Duration)> {
    let began = Instant::now();
    let tasks = (0..tasks).map(|task| {
        let (writer, key) = (writer.clone(), format!("written/{task}"));
        tokio::spawn(async move {
            let mut writes = 0;
            while began.elapsed() < RUN_FOR {
                writes += 1;
                writer.write(&key, value(writes)).await?;
            }
            anyhow::Ok((key, writes))
        })
    });
    let written = try_join_all(tasks).await?;
    let (took, mut total) = (began.elapsed(), 0);
    for result in written {
        let (key, writes) = result?;
        arrives(other, &key, &value(writes)).await?;
        total += writes;
    }
    Ok((total, took))
}

async fn arrives(store: &impl Store, key: &str, value: &[u8]) -> Result<()> {
    let began = Instant::now();
    while !store.holds(key, value).await? {
        ensure!(began.elapsed() < Duration::from_secs(30), "the write of {key} is missing");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

fn entries() -> Vec<(String, Vec<u8>)> {
    (0..KEYS).map(|number| (format!("read/{number}"), value(number))).collect()
}

/// Returns 256 bytes that differ for each number.
fn value(number: usize) -> Vec<u8> {
    (number as u64).to_le_bytes().repeat(32)
}
