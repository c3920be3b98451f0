//! A copy of a service: it serves shards with state, runs a singleton, and is redeployed at times.

use std::{future::pending, sync::Arc};

use parking_lot::Mutex;
use quorate::{JobError, Route, Router, Shard};
use quorate_core::{Key, PartitionId};
use quorate_platform::task;
use rand::RngExt;
use tokio::time::Instant;

use super::{Run, spread};
use crate::simulation::story::{Asked, Claim, End, entry};

/// The name of the singleton.
pub(crate) const SINGLETON: &str = "janitor";

/// The name and the size of the shard set.
pub(crate) const SET: &str = "carts";
pub(crate) const SHARDS: u32 = 4;
const KEYS: u32 = 8;

pub(super) async fn main(mut run: Run) {
    loop {
        let client = run.program.connect_with(spread).with_session_ttl(run.ttl);
        let [job, loader, saver] = [(); 3].map(|()| Arc::new(Mutex::new(run.fork())));
        let singleton = client.singleton(SINGLETON, move |context| {
            job.lock().believe(Claim::Lock(SINGLETON, context.epoch()), move || context.is_held());
            pending()
        });
        let load = move |shard: Shard, _| {
            let claim = Claim::Partition(partition(&shard), shard.epoch());
            loader.lock().believe(claim, move || shard.is_owned());
            async { Ok(()) }
        };
        let save = move |shard: Shard, _| {
            let key = Key::entry(format!("saved/{}", shard.number()));
            let saving = write(&mut saver.lock(), &shard, key);
            async {
                matches!(saving.await, End::Done { .. }).then_some(()).ok_or(JobError::from("no"))
            }
        };
        let set = client.shards(SET, SHARDS).with_state::<(), _, _>(load, save);
        if let Ok(shards) = set.serve_at(format!("copy{}:80", run.number)).await {
            serve(&mut run, &shards.router()).await;
            // It reports the shards that were lost in a fault.
            drop(shards.stop().await);
        }
        singleton.stop().await;
        client.close().await;
        run.rest(20..1_000).await;
    }
}

/// Handles requests until the next deploy. There is none after the load has ended.
async fn serve(run: &mut Run, router: &Router) {
    let deploy = Instant::now() + run.draw(3_000..40_000);
    while Instant::now() < deploy {
        run.rest(20..400).await;
        if !run.is_under_load() {
            return pending().await;
        }
        let key = format!("cart/{}", run.random.random_range(0..KEYS));
        let Some(Route::Local(shard)) = router.try_route(&key) else { continue };
        let (key, mut run) = (Key::entry(key), run.fork());
        task::spawn(async move {
            match run.random.random() {
                true => write(&mut run, &shard, key).await,
                false => read(&run, &shard, key).await,
            }
        });
    }
}

fn write(run: &mut Run, shard: &Shard, key: Key) -> impl Future<Output = End> + use<> {
    let (partition, epoch, value) = (partition(shard), shard.epoch(), run.unique_value());
    let call = shard.put(&key, value.clone());
    run.commit(Asked::Guarded { partition, epoch, key, value }, call)
}

async fn read(run: &Run, shard: &Shard, key: Key) -> End {
    let reading = async {
        let Ok(found) = shard.get(&key).await else { return End::Refused };
        let revision = found.as_ref().map(|it| it.modified).unwrap_or_default();
        End::Done { revision, seen: found.and_then(|it| entry(&it.value)), swapped: false }
    };
    run.scene.story.record(run.number, Asked::OwnerRead { key: key.clone() }, reading).await
}

fn partition(shard: &Shard) -> PartitionId {
    PartitionId::parse(&format!("{SET}/{}", shard.number())).expect("the text is a partition id")
}
