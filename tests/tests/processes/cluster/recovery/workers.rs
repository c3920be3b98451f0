//! After a restore, whatever owns something registers again or exits.

use std::{fs, time::Duration};

use quorate::{Client, Route};
use quorate_client::ClientConfig;
use quorate_core::{Epoch, Name};
use quorate_proto::Reason;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use quorate_worker::{Caller, CallerOptions};
use tokio::{runtime::Runtime, sync::watch};

use crate::cluster::recovery::site::{Process, Site};

const WORKER: &str =
    "exec quorate worker run --name w1 --ttl 3s --listen 127.0.0.1:0 --components c.toml";

/// Restores a backup that is many revisions older than what clients have seen.
fn go_back(site: &Site, running: Process) -> Process {
    site.succeed("quorate snapshot save backup");
    site.succeed("for n in $(seq 30); do quorate kv put later $n; done");
    drop(running);
    site.wipe(1);
    site.succeed("quorate snapshot restore backup --config 1.toml");
    site.serve(1)
}

#[test]
#[ignore = "slow"]
fn worker_commands_register_again_or_exit() {
    let site = Site::with_seeds(1);
    let running = site.serve(1);
    fs::write(site.path("c.toml"), "[out]\nsink = { file = 'out' }").unwrap();
    fs::write(site.path("n.toml"), "[[processes]]\nid = 'out'\ncomponent = 'out'").unwrap();
    site.succeed("quorate network apply n.toml --name n");
    let mut worker = site.start(WORKER);
    site.succeed("echo before | quorate network send n out");
    let mut idle = site.start("exec quorate worker register --name w2 --ttl 5m --capacity cpu=0");
    until_blocking("it is registered", || idle.stdout().contains("registered"));
    site.succeed("quorate worker drain w2");

    let runtime = Runtime::new().unwrap();
    let caller = runtime.block_on(async {
        let client = Client::connect([site.client(1)]).unwrap();
        let [network, process] = ["n", "out"].map(|name| Name::new(name).unwrap());
        Caller::new(&client, &network, &process, CallerOptions::default()).await.unwrap()
    });

    let running = go_back(&site, running);
    assert!(idle.code().is_some_and(|code| code != 0));
    site.succeed("echo after | quorate network send n out");
    assert_eq!(fs::read_to_string(site.path("out")).unwrap(), "before\nafter\n");
    let refused = runtime.block_on(caller.request("", "stale", DEADLINE)).unwrap_err();
    assert!(refused.to_string().contains("the cluster was restored"), "{refused}");

    // An empty cluster has none of its networks: somebody must look at that.
    drop(running);
    site.wipe(1);
    let _running = site.serve(1);
    assert!(worker.code().is_some_and(|code| code != 0));
    assert!(worker.stderr().contains("WRONG_CLUSTER"));
}

#[test]
#[ignore = "slow"]
fn a_client_of_the_former_cluster_changes_nothing() {
    let (site, runtime) = (Site::with_seeds(1), Runtime::new().unwrap());
    let _entered = runtime.enter();
    let running = site.serve(1);
    let idle = site.start("exec quorate worker register --name w --ttl 5m --capacity cpu=0");
    until_blocking("it is registered", || idle.stdout().contains("registered"));
    let config = ClientConfig::new([site.client(1)]);
    let clients = [config.clone(), config.without_exactly_once()]
        .map(|config| quorate_client::Client::new(config).unwrap());
    for client in &clients {
        runtime.block_on(async { client.put("k", "before").await }).unwrap();
    }

    let _running = go_back(&site, running);
    let name = Name::new("w").unwrap();
    for client in &clients {
        let refusals = runtime.block_on(async {
            [
                client.put("k", "pipelined").await.unwrap_err(),
                client.put("k", "unary ".repeat(20_000)).await.unwrap_err(),
                client.leave_worker(&name, None).await.unwrap_err(),
                client.drain_worker(&name).await.unwrap_err(),
            ]
        });
        for refusal in refusals {
            assert_eq!(refusal.reason(), Some(Reason::WrongCluster), "{refusal}");
        }
    }
    site.succeed("test \"$(quorate kv get k)\" = before");
    site.succeed("quorate worker list | grep '^w ' | grep -v drain");
}

#[test]
#[ignore = "slow"]
fn shards_singletons_and_followed_values_continue() {
    let (site, runtime) = (Site::with_seeds(1), Runtime::new().unwrap());
    let _entered = runtime.enter();
    let running = site.serve(1);
    site.succeed("quorate kv put limit 1");
    let client =
        Client::connect([site.client(1)]).unwrap().with_session_ttl(Duration::from_secs(5));
    let limit = runtime.block_on(client.follow::<u64>("limit")).unwrap();
    let shards = runtime.block_on(client.shards("carts", 1).serve_at("127.0.0.1:1")).unwrap();
    let gateway = runtime.block_on(client.shards("carts", 1).router()).unwrap();
    let (led, leads) = watch::channel(None);
    let _singleton = client.singleton("sweep", move |context| {
        let led = led.clone();
        async move {
            context.transaction().put("swept", "yes").commit().await?;
            led.send_replace(Some(context.epoch().restore.get()));
            std::future::pending().await
        }
    });
    until_blocking("both run", || leads.borrow().is_some() && !shards.owned().is_empty());

    let _running = go_back(&site, running);
    site.succeed("quorate kv put limit 2");
    until_blocking("the followed value", || *limit.get() == 2);
    until_blocking("the singleton", || *leads.borrow() > Some(0));
    until_blocking("the shard", || shards.owned().iter().any(|it| it.epoch().restore.get() > 0));
    runtime.block_on(async { shards.owned()[0].put("cart", "1").await }).unwrap();
    until_blocking("the route", || matches!(gateway.try_route("a"), Some(Route::Remote(_))));
}

#[test]
#[ignore = "slow"]
fn locks_and_grants_with_a_long_ttl_are_lost_as_soon_as_their_holders_reach_the_new_cluster() {
    let site = Site::with_seeds(1);
    let running = site.serve(1);
    site.succeed("quorate pool create gpus --capacity gpu=1");
    let mut jobs = ["lock job", "pool run gpus --amount gpu=1"].map(|hold| {
        site.start(&format!("exec quorate {hold} --ttl 50m -- sh -c 'echo holds; exec sleep 3000'"))
    });
    until_blocking("both jobs run", || jobs.iter().all(|job| job.stdout().contains("holds")));

    let _running = go_back(&site, running);
    for job in &mut jobs {
        assert!(job.code().is_some_and(|code| code != 0), "{}", job.stderr());
    }
}

#[test]
#[ignore = "slow"]
fn a_copy_that_followed_a_recovery_follows_the_switch_back() {
    let site = Site::with_seeds(3);
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let [first, second, third] = site.form();
    let client = Client::connect([1, 2, 3].map(|machine| site.client(machine))).unwrap();
    let shards = runtime.block_on(client.shards("carts", 1).serve_at("127.0.0.1:1")).unwrap();
    let epoch_above = |lower: Option<Epoch>| {
        let held = || shards.owned().first().map(|shard| shard.epoch());
        until_blocking("a higher epoch", || held() > lower);
        held()
    };
    let original = epoch_above(None);

    drop(third);
    site.succeed("quorate kv put orders 8");
    drop((first, second));
    site.succeed("quorate recover --config 3.toml --yes --lease-wait 0s");
    let recovered = site.serve(3);
    let followed = epoch_above(original);

    let _majority = [site.serve(1), site.serve(2)];
    let _recovered = recovered.waits();
    epoch_above(followed);
    // The host's own client has never left the original cluster.
    assert_eq!(runtime.block_on(async { client.value("orders").await }).unwrap().unwrap(), "8");
}
