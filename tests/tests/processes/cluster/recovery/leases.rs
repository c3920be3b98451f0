//! A lock whose holder is cut off during a recovery. The simulation has the default waits.

use std::fs;

use quorate_testkit::internal::until_blocking;

use crate::cluster::recovery::site::Site;

#[test]
#[ignore = "slow"]
fn a_lock_is_granted_only_after_its_former_holder_has_stopped() {
    let site = Site::with_seeds(3);
    let running = site.form();
    // It never reaches the recovered member.
    let holder = site.start(&format!(
        "exec quorate lock job --ttl 6s --endpoints {} -- sh -c 'while :; do echo old >> log; sleep 0.05; done'",
        site.client(2)
    ));
    until_blocking("it holds the lock", || site.path("log").exists());
    site.succeed(&format!("quorate kv list --endpoints {}", site.client(1)));
    drop(running);
    site.succeed("quorate recover --config 1.toml --yes");
    let _recovered = site.serve(1);
    assert_eq!(site.get(1, "orders"), "7");
    site.succeed("quorate lock job -- sh -c 'echo new >> log; sleep 0.2'");
    assert_eq!(fs::read_to_string(site.path("log")).unwrap().lines().last(), Some("new"));
    drop(holder);
}
