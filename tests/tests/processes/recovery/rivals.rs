//! A restored or recovered member beside members that still run. The simulation has the partitions.

use quorate_testkit::internal::until_blocking;

use crate::recovery::site::Site;

const CONTESTED: &str = "another cluster serves";
const REPLACED: &str = "its cluster was replaced";

#[test]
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
