//! Methods that are cancel safe lose no event and make progress, even if they are cancelled at every poll.

use std::time::Duration;

use quorate::{Error, ShardEvent, Standby};
use quorate_testkit::{
    SimCluster,
    internal::{cancelling, simulated, soon},
};
use tokio::sync::mpsc;

use crate::{
    common::{candidate, local, started},
    connect,
};

#[tokio::test(crate = "simulated")]
async fn followed_values_and_maps_change() {
    let cluster = SimCluster::serving(3).await;
    let client = connect(&cluster);
    let mut value = client.follow::<Option<u32>>("limits/a").await.unwrap();
    let mut map = client.values::<u32>("limits/").follow().await.unwrap();
    let (value, map, written) = tokio::join!(
        cancelling("the value", async || value.changed().await),
        cancelling("the map", async || map.changed().await),
        async { client.put("limits/a", "5").await },
    );
    written.unwrap();
    map.unwrap();
    assert_eq!(*value.unwrap(), Some(5));
}

#[tokio::test(crate = "simulated")]
async fn a_shard_is_gained_warmed_up_and_handed_off() {
    let cluster = SimCluster::serving(3).await;
    let set = || connect(&cluster).shards("s", 1).warm_up(Duration::from_secs(3_600));
    let mut old = set().serve_at("old").await.unwrap();
    let gained = cancelling("a grant", async || old.next().await).await;
    let Some(ShardEvent::Gained(shard)) = gained else { panic!("{gained:?}") };

    let new = set().serve_at("new").await.unwrap();
    old.stop();
    drop(cancelling("a warm-up", async || new.warm_ups().next().await).await.unwrap());
    cancelling("the handoff", async || shard.leaving().await).await;
    let mut next = async || cancelling("an event", async || old.next().await).await;
    assert!(matches!(next().await, Some(ShardEvent::Leaving(_))));
    assert!(next().await.is_none());
}

#[tokio::test(crate = "simulated")]
async fn an_owner_reports_its_loss_and_its_standby_ends() {
    let cluster = SimCluster::serving(3).await;
    let (sender, mut standbys) = mpsc::unbounded_channel();
    let follow = move |standby: Standby| {
        standby.set_ready(true);
        drop(sender.send(standby));
        std::future::pending()
    };
    let serve = async |client: quorate::Client, address| {
        let set =
            client.shards("s", 1).with_state(async |_, _: Option<()>| Ok(()), async |_, _| Ok(()));
        set.standbys(1, follow.clone()).serve_at(address).await.unwrap()
    };
    let program = cluster.program();
    let owner = serve(program.connect(), "a").await;
    drop(local(&owner.router(), "key").await);
    let _other = serve(connect(&cluster), "b").await;
    let standby = soon("a standby", standbys.recv()).await.unwrap();

    program.isolate();
    cancelling("the promotion", async || standby.ended().await).await;
    program.heal();
    let loss = cancelling("the loss", async || owner.lost().await).await;
    assert!(matches!(loss, Error::StateLost { .. }));
}

#[tokio::test(crate = "simulated")]
async fn a_singleton_is_asked_to_stop() {
    let cluster = SimCluster::serving(3).await;
    let (log, mut jobs) = mpsc::unbounded_channel();
    let singleton = candidate(&connect(&cluster), 0, &log);
    let (_, context) = started(&mut jobs).await;
    tokio::join!(cancelling("the stop", async || context.stopping().await), singleton.stop());
}
