//! `recover` and `member rejoin`: what survives, who stays out, and what is refused.

use std::{fs, time::Duration};

use quorate::Node;
use quorate_client::{Client, ClientConfig};
use quorate_replica::restore::read_backup;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use tokio::runtime::Runtime;

use crate::cluster::recovery::site::{Process, Site};

#[test]
#[ignore = "slow"]
fn entries_that_are_not_known_to_be_committed_survive() {
    let (site, runtime) = (Site::with_ids(), Runtime::new().unwrap());
    let [first, second, third] = site.form();
    site.succeed("quorate member transfer 1");
    runtime.block_on(async {
        let client = Client::new(ClientConfig::new([site.client(1)])).unwrap();
        client.put("acknowledged", "1").timeout(DEADLINE).await.unwrap();
        drop((second, third));
        client.put("in-doubt", "2").timeout(Duration::from_secs(3)).await.unwrap_err();
    });
    let local =
        format!("quorate kv get in-doubt --consistency local --endpoints {}", site.client(1));
    assert_eq!(site.start(&local).code(), Some(3), "it was never applied");
    drop(first);

    site.succeed("quorate snapshot save backup --data-dir data/1");
    let saved = read_backup(&site.path("backup")).unwrap().state;
    assert!(saved.get(&quorate_core::Key::entry("in-doubt")).is_some());
    let recovered = site.json("quorate recover --config 1.toml --yes").remove(0);
    assert!(recovered["revision"].as_u64().unwrap() > saved.revision().get());
    assert_eq!(recovered["former_cluster_id"], saved.identity().cluster_id.to_string());
    assert!(recovered["restore_epoch"].as_u64().unwrap() > 0);
    let _first = site.serve(1);
    assert_eq!(["acknowledged", "in-doubt"].map(|key| site.get(1, key)), ["1", "2"]);

    // One comes back with its old data, and one without.
    site.serve(3).waits();
    site.wipe(2);
    site.serve(2).fails(1, "quorate member rejoin");
    let _others = [3, 2].map(|machine| {
        let rejoin = site.start(&format!("quorate member rejoin --config {machine}.toml"));
        until_blocking("it is added", || rejoin.stderr().contains("start the coordinator"));
        let serving = site.serve(machine);
        assert_eq!(rejoin.succeeds(), format!("coordinator {machine} is back as a voter\n"));
        serving
    });
    site.await_voters(3, 3);
    assert_eq!(site.get(3, "in-doubt"), "2");
}

#[test]
#[ignore = "slow"]
fn a_member_that_joins_later_keeps_former_members_out_too() {
    let site = Site::with_seeds(3);
    drop(site.form());
    site.succeed("quorate recover --config 1.toml --yes");
    site.wipe(2);
    let (recovered, _joined) = (site.serve(1), site.serve(2));
    site.succeed(&format!("quorate status --wait 30s --endpoints {}", site.client(1)));
    site.succeed(&format!("quorate kv put new 1 --endpoints {}", site.client(1)));
    assert_eq!(site.get(2, "new"), "1");
    drop(recovered);
    site.serve(3).waits();
}

#[test]
#[ignore = "slow"]
fn former_members_stay_out_until_they_are_wiped() {
    let site = Site::with_seeds(3);
    drop(site.form());
    site.succeed("echo yes | quorate recover --config 3.toml");
    // A second recovery does not forget the first cluster.
    site.succeed("quorate recover --config 3.toml --yes");
    let recovered = site.serve(3);
    site.await_voters(3, 1);

    let (former, _wiped) = ([site.serve(1), site.serve(2)], site.serve(4));
    drop(former.map(Process::waits));
    site.succeed(&format!("quorate kv put new 1 --endpoints {}", site.client(3)));
    assert_eq!(site.get(4, "new"), "1");
    drop(recovered);
    site.serve(1).waits();

    site.wipe(1);
    site.wipe(2);
    let _all = [1, 2, 3].map(|machine| site.serve(machine));
    site.await_voters(1, 3);
    assert_eq!([site.get(1, "orders"), site.get(2, "new")], ["7", "1"]);
}

#[test]
#[ignore = "slow"]
fn the_survivor_with_the_newest_log_is_named_and_another_is_refused() {
    let site = Site::with_seeds(3);
    let ([first, second, third], learner) = (site.form(), site.serve(4));
    assert_eq!(site.get(4, "orders"), "7");
    drop(learner);
    site.succeed("quorate kv put orders 8");
    assert_eq!(site.get(1, "orders"), "8");
    drop((first, second, third));

    let (_first, learner) = (site.serve(1), site.serve(4));
    let status = format!("quorate status --endpoints {},{}", site.client(1), site.client(4));
    until_blocking("both respond", || {
        let mut asked = site.start(&status);
        asked.code() == Some(4) && asked.stderr().contains("recover coordinator")
    });
    let rows = site.succeed(&format!("{status} --output json || true"));
    let rows = rows.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let rows: Vec<_> = rows.filter(|row| row["last_log_term"].is_u64()).collect();
    let [voter, behind] = &rows[..] else { panic!("{rows:?}") };
    assert!(voter["last_log_index"].as_u64() > behind["last_log_index"].as_u64());
    site.start(&status).fails(4, &format!("recover coordinator {},", voter["member_id"]));
    drop(learner);
    site.start("quorate recover --data-dir data/4 --yes").fails(1, "has a newer log");
}

#[test]
#[ignore = "slow"]
fn what_is_refused_changes_nothing() {
    let site = Site::with_ids();
    let [first, second, third] = site.form();
    let recover = "quorate recover --config 3.toml --yes";
    site.start(recover).fails(1, "stop the coordinator first");
    site.start("quorate snapshot save - --data-dir data/3").fails(1, "stop the coordinator first");
    drop(third);
    site.start(recover).fails(1, "has not lost its quorum");
    for unwritable in ["data/3", "data/3/lock"] {
        site.succeed(&format!("chmod a-w {unwritable}"));
        // Root, if it could not drop its capabilities, writes anyway.
        if site.start(&format!("test -w {unwritable}")).code() != Some(0) {
            site.start(recover).fails(1, "Permission denied");
            site.start("quorate member rejoin --config 3.toml").fails(1, "nothing was changed");
        }
        site.succeed(&format!("chmod u+w {unwritable}"));
    }
    site.await_voters(1, 3);

    drop((first, second));
    site.start("quorate recover --config 3.toml").fails(1, "not confirmed");
    site.start("echo no | quorate recover --config 3.toml").fails(1, "not confirmed");
    site.start("quorate recover --config 2.toml --data-dir data/3")
        .fails(2, "belongs to coordinator 3");
    site.start("quorate recover --data-dir data/4 --yes").fails(1, "no member's data");
    assert_eq!(fs::read_dir(site.data(4)).unwrap().count(), 1);
    let _running = [site.serve(2), site.serve(3)];
    assert_eq!(site.get(3, "orders"), "7");
}

#[test]
#[ignore = "slow"]
fn an_embedded_node_is_recovered_and_restored_without_a_file() {
    let (site, runtime) = (Site::with_seeds(3), Runtime::new().unwrap());
    let run_all = |check: &dyn Fn(&[Node])| {
        let nodes = runtime.block_on(futures::future::join_all([1, 2, 3].map(|machine| {
            let node = Node::builder("shop", site.data(machine)).listen(site.peer(machine));
            node.seeds([1, 2, 3].map(|seed| site.peer(seed))).start_timeout(DEADLINE).start()
        })));
        let nodes: Vec<_> = nodes.into_iter().map(Result::unwrap).collect();
        check(&nodes);
        runtime.block_on(futures::future::join_all(nodes.into_iter().map(Node::shutdown)));
    };
    let all_have_it = |nodes: &[Node]| {
        for node in nodes {
            assert_eq!(runtime.block_on(node.client().value("orders")).unwrap().unwrap(), "7");
        }
    };
    run_all(&|nodes| {
        runtime.block_on(async { nodes[0].client().put("orders", "7").await }).unwrap();
        all_have_it(nodes);
    });
    site.wipe(1);
    site.wipe(3);
    fs::write(site.data(2).join("host.db"), "the service's own").unwrap();
    site.succeed("quorate recover --data-dir data/2 --yes && test -f data/2/host.db");
    run_all(&all_have_it);

    site.wipe(3);
    site.succeed(
        "quorate snapshot save - --data-dir data/1 | quorate snapshot restore - --data-dir data/3",
    );
    site.wipe(1);
    site.wipe(2);
    run_all(&all_have_it);
}
