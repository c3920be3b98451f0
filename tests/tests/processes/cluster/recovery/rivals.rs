//! A restored or recovered member beside members that still run. The simulation has the partitions.

use quorate::Node;
use quorate_testkit::internal::{DEADLINE, until_blocking};
use tokio::runtime::Runtime;

use crate::cluster::recovery::site::{Process, Site};

const CONTESTED: &str = "another cluster serves";
const REPLACED: &str = "its cluster was replaced";

#[test]
#[ignore = "slow"]
fn a_restore_beside_a_quorum_is_refused_does_not_serve_and_raises_an_alert() {
    let site = Site::with_ids();
    let [_first, _second, third] = site.form();
    site.succeed("quorate snapshot save backup && quorate kv put orders 8");
    // While member 3 runs, another directory can only be a drill.
    site.succeed("quorate snapshot restore backup --config 3.toml --data-dir data/4");
    drop(third);
    site.wipe(3);
    site.start("quorate snapshot restore backup --config 3.toml").fails(1, "not lost its quorum");

    for _ in 0..2 {
        site.start("exec quorate serve --config 3.toml --data-dir data/4").fails(1, CONTESTED);
    }
    assert_eq!([1, 2].map(|machine| site.get(machine, "orders")), ["8"; 2]);
    until_blocking("the alert", || {
        site.succeed("quorate health || true").contains("rival_cluster")
    });
}

#[test]
#[ignore = "slow"]
fn a_restore_is_refused_while_a_minority_has_newer_data() {
    let site = Site::with_ids();
    let [first, second, third] = site.form();
    site.succeed("quorate snapshot save backup && quorate kv put orders 8");
    assert_eq!(site.get(1, "orders"), "8");
    drop((second, third));
    site.wipe(2);
    site.wipe(3);
    let restore = "quorate snapshot restore backup --config 2.toml --config 3.toml";
    site.start(restore).fails(1, "may have newer data");
    let restored = site.json(&format!("{restore} --force")).remove(0);
    assert_eq!(restored["data_dirs"], serde_json::json!([site.data(2), site.data(3)]));
    let _restored = [site.serve(2), site.serve(3)];
    first.fails(1, REPLACED);
    assert_eq!(site.get(2, "orders"), "7");
}

#[test]
#[ignore = "slow"]
fn a_former_majority_that_already_serves_is_replaced_only_by_force() {
    let site = Site::with_seeds(3);
    let (seeds, learner) = (site.form(), site.serve(4));
    assert_eq!(site.get(4, "orders"), "7");
    drop((seeds, learner));
    let recovered = site.succeed("quorate recover --data-dir data/4 --yes");
    assert!(recovered.contains(&format!(" is {}", site.data(4).display())), "{recovered}");

    let former = [site.serve(1), site.serve(2)];
    site.succeed("quorate kv put orders 8");
    site.serve(4).fails(1, CONTESTED);
    assert_eq!(site.get(1, "orders"), "8");

    site.start("quorate recover --config 4.toml --yes").fails(1, "--force");
    site.succeed("quorate recover --config 4.toml --yes --force");
    let _recovered = site.serve(4);
    former.into_iter().for_each(|it| it.fails(1, REPLACED));
    site.start("quorate recover --config 3.toml --yes").fails(1, "was already replaced");
    (1..=3).for_each(|machine| site.wipe(machine));
    let _seeds = [1, 2, 3].map(|machine| site.serve(machine));
    site.await_voters(4, 3);
    assert_eq!(site.get(1, "orders"), "7");
}

/// Restores machine 3, and starts it. It has `orders` = 9, and the stopped former cluster 8. Returns that one's id.
fn diverge(site: &Site) -> (Process, String) {
    let running = site.form();
    site.succeed("quorate snapshot save backup && quorate kv put orders 8");
    let former = site.json("quorate status")[0]["cluster_id"].as_str().unwrap().to_owned();
    site.start(&format!("quorate choose {former} --config 1.toml")).fails(1, "no rival");
    drop(running);

    site.wipe(3);
    site.succeed("quorate snapshot restore backup --config 3.toml");
    let restored = site.serve(3);
    site.succeed("quorate kv put orders 9");
    (restored, former)
}

#[test]
#[ignore = "slow"]
fn clients_pass_over_waiting_members_until_they_are_chosen() {
    let site = Site::with_seeds(3);
    let (restored, former) = diverge(&site);
    let _former = [site.serve(1), site.serve(2)].map(Process::waits);
    assert_eq!(site.succeed("quorate kv get orders --consistency local"), "9\n");
    assert!(site.succeed("quorate status 2>&1").contains(&format!("quorate choose {former}")));
    until_blocking("the alert", || {
        site.succeed("quorate health --output json || true").contains("both have data of their own")
    });

    site.start("quorate choose 0000000000000001 --config 1.toml").fails(1, "no member of cluster");
    site.succeed(&format!("quorate choose {former} --config 3.toml"));
    let _restored = restored.waits();
    assert_eq!(site.succeed("quorate kv get orders"), "8\n");
}

#[test]
#[ignore = "slow"]
fn an_embedded_node_becomes_ready_when_its_cluster_is_chosen() {
    let site = Site::with_seeds(3);
    let (_restored, former) = diverge(&site);
    let name =
        quorate_replica::restore::read_backup(&site.path("backup")).unwrap().origin.cluster_name;
    let _second = site.serve(2).waits();

    let runtime = Runtime::new().unwrap();
    let node = Node::builder(&name, site.data(1)).listen(site.peer(1)).start_timeout(DEADLINE);
    let starting = runtime.spawn(node.seeds([1, 2, 3].map(|seed| site.peer(seed))).start());
    let choose = format!("quorate choose {former} --peer {}", site.peer(1));
    until_blocking("the choice", || site.start(&choose).code() == Some(0));

    runtime.block_on(async {
        let node = starting.await.unwrap().unwrap();
        assert_eq!(node.client().value("orders").await.unwrap().unwrap(), "8");
        node.shutdown().await;
    });
}
