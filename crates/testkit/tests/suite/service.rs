//! Tests of a service as a user writes them. docs/guides/fault-tests.md shows the first.

use quorate_testkit::TestService;

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

#[tokio::test]
async fn a_cart_survives_its_owners() -> Outcome {
    let mut copies = TestService::start(3, async |client, copy| {
        let set = client.shards("carts", 12).with_state(async |_, _| Ok(()), async |_, _| Ok(()));
        Ok(set.serve_at(format!("copy{copy}:80")).await?)
    })
    .await?;
    copies.until(&[0, 1, 2], |carts| carts.owned().len() == 4).await?;
    let shard = copies.service(0).owned().remove(0);
    shard.put("cart/17", "two books").await?;

    copies.partition(&[&[0]]);
    copies.until(&[1, 2], |carts| carts.owned().len() == 6).await?;
    copies.heal();
    assert!(shard.put("cart/17", "stale").await.is_err());

    copies.kill(1).await;
    copies.restart(&[1]).await?;
    assert_eq!(copies.client(1).get("cart/17").await?.value.unwrap().version, 1);
    Ok(())
}

#[tokio::test]
async fn a_killed_copy_saves_nothing_and_a_stopped_one_does() -> Outcome {
    let mut copies = TestService::start(3, async |client, copy| {
        let save = move |shard: quorate::Shard, _| async move {
            shard.put(format!("saved/{copy}"), "").await?;
            Ok(())
        };
        let set = client.shards(&format!("own{copy}"), 1).with_state(async |_, _| Ok(()), save);
        Ok((set.serve_at("copy:80").await?, tokio::spawn(std::future::pending::<()>())))
    })
    .await?;
    copies.until(&[0, 1, 2], |(set, _)| set.owned().len() == 1).await?;
    let task = copies.service(1).1.abort_handle();
    copies.restart(&[0]).await?;
    for copy in [1, 2, 0] {
        copies.kill(copy).await;
    }
    assert!(task.is_finished());
    copies.restart(&[0, 1]).await?;
    assert!(copies.client(0).get("saved/0").await?.value.is_some());
    assert!(copies.client(0).get("saved/1").await?.value.is_none());
    Ok(())
}

#[test]
fn a_paused_owner_is_fenced() -> Outcome {
    use quorate_testkit::{SimCluster, SimOptions, simulate};
    use tokio::time::{Duration, sleep};

    simulate(7, async {
        let cluster = SimCluster::start(SimOptions { seed: 7, ..SimOptions::default() }).await?;
        let program = cluster.program();
        let set = program
            .connect()
            .shards("carts", 1)
            .with_state(async |_, _| Ok(()), async |_, _| Ok(()));
        let carts = program.run(set.serve_at("copy:80")).await?;
        sleep(Duration::from_secs(10)).await;
        let shard = carts.owned().remove(0);
        program.pause();
        sleep(Duration::from_secs(60)).await;
        program.resume();
        assert!(shard.put("cart/17", "stale").await.is_err());
        Ok(())
    })?
}
