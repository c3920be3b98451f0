//! Backups through pipes, restores on one member, and deleted values.

use quorate_testkit::internal::until_blocking;

use crate::cluster::recovery::site::Site;

#[test]
fn a_backup_goes_through_pipes_whole_or_fails() {
    let site = Site::with_seeds(1);
    let running = site.serve(1);
    // Larger than a pipe's buffer.
    site.succeed("for n in 1 2 3 4; do quorate kv put k$n $(head -c 60000 /dev/urandom | base64 | tr -d '\\n'); done");
    for save in ["- | cat > saved", "/dev/stdout > saved", ">(cat > saved) && wait $!"] {
        site.succeed(&format!("rm -f saved; quorate snapshot save {save}"));
        assert_eq!(site.json("cat saved | quorate snapshot inspect -")[0]["kinds"]["entry"], 4);
    }
    site.succeed(
        "mkfifo pipe; quorate snapshot save pipe & quorate snapshot inspect pipe && wait $!",
    );
    assert!(!site.path("-").exists());
    site.start("quorate snapshot save - | head -c 1").fails(1, "cannot write the backup");
    site.start("quorate snapshot save - > /dev/full").fails(1, "cannot write the backup");

    drop(running);
    site.wipe(1);
    site.start("head -c 99999 saved | quorate snapshot restore - --config 1.toml")
        .fails(1, "truncated");
    assert_eq!(site.succeed("ls data/1"), "lost+found\n");
}

#[test]
#[ignore = "slow"]
fn a_restore_with_seeds_accepts_what_a_waiting_seed_left_and_the_others_join() {
    let site = Site::with_seeds(3);
    let running = site.form();
    site.succeed("quorate snapshot save backup");
    drop(running);
    site.wipe(1);
    site.wipe(2);
    let waiting = site.serve(2);
    until_blocking("it waits", || site.data(2).join("founding").exists());
    site.start("quorate snapshot restore backup --config 2.toml").fails(1, "in use");
    drop(waiting);
    let restore = "quorate snapshot restore backup --config 2.toml --config 1.toml";
    site.start(&format!("{restore} --cluster-id 0123456789abcdef --restore-epoch 1"))
        .fails(2, "restore one coordinator only");
    site.succeed(restore);

    let _running = [site.serve(1), site.serve(2)];
    assert_eq!(site.get(1, "orders"), "7");
    site.serve(3).waits();
    site.wipe(3);
    let _third = site.serve(3);
    site.await_voters(3, 3);
}

#[test]
#[ignore = "slow"]
fn a_restore_sets_old_data_aside_lists_the_accounts_and_raises_the_revision_each_time() {
    let site = Site::with_seeds(3);
    let running = site.form();
    site.succeed(
        "quorate role set shop --allow 'read keys' && quorate account set web --role shop",
    );
    site.succeed("quorate account token web --id ci --file token && quorate snapshot save backup");
    let lost = site.json("quorate kv put orders 8").remove(0);
    site.succeed("mkdir data/1/certificates && touch data/1/certificates/ca.key data/4/notes");
    drop(running);

    site.start("quorate snapshot restore backup --config 4.toml").fails(1, "not empty");
    let restore = "quorate snapshot restore backup --config 1.toml";
    let said = site.succeed(&format!("{restore} --config 2.toml --config 3.toml"));
    assert!(said.contains("account web: roles shop; tokens ci"), "{said}");
    assert_eq!(said.matches("old data is kept in").count(), 3, "{said}");
    site.succeed("ls data/{1,2,3}/removed-1/identity data/1/certificates/ca.key");

    let mut revisions = vec![lost["revision"].as_u64().unwrap()];
    for command in [restore, "quorate recover --config 1.toml --yes", restore] {
        revisions.push(site.json(command)[0]["revision"].as_u64().unwrap());
    }
    assert!(revisions.is_sorted_by(|one, next| one < next), "{revisions:?}");

    let _running = [1, 2, 3].map(|machine| site.serve(machine));
    site.await_voters(3, 3);
    assert_eq!(site.get(3, "orders"), "7");
}

#[test]
#[ignore = "slow"]
fn one_initial_member_is_restored_alone_and_another_rejoins() {
    let site = Site::with_ids();
    let running = site.form();
    site.succeed("quorate snapshot save backup");
    drop(running);
    site.wipe(2);
    site.succeed("quorate snapshot restore backup --config 2.toml --alone");
    let _second = site.serve(2);
    let rejoin = site.start("quorate member rejoin --config 1.toml");
    until_blocking("it is added", || rejoin.stderr().contains("start the coordinator"));
    // Interrupted, it continues.
    drop(rejoin);
    let _first = site.serve(1);
    site.succeed("quorate member rejoin --config 1.toml");
    site.await_voters(1, 2);
    assert_eq!(site.get(1, "orders"), "7");
}

#[test]
#[ignore = "slow"]
fn the_history_shows_a_deleted_value_that_was_written_before_it_began() {
    let site = Site::with_seeds(1);
    let running = site.serve(1);
    site.succeed("quorate kv put orders precious");
    drop(running);
    site.succeed("quorate recover --config 1.toml --yes");
    let _running = site.serve(1);
    site.succeed("quorate kv delete orders");
    assert!(site.succeed("quorate history orders").contains("(was precious)"));
    assert_eq!(site.json("quorate history orders")[0]["changes"][0]["previous"], "precious");
}
