//! What a member has stored about a rival cluster opens, and still decides which cluster serves.
//!
//! A cluster of one member wrote `orders` = 8 after its backup. The cluster that was restored from that backup wrote 9.
//!
//! | data directory | as recorded |
//! | --- | --- |
//! | `rivals-restored-data` | the restored cluster, which served |
//! | `rivals-yielded-data` | the former cluster, after it had yielded to the restored one |
//! | `rivals-chosen-data` | the same, after an operator chose it while the restored one was stopped |
//!
//! The file `rivalry` has the yield and the choice, and the state has the last write. A backup has no rivalry.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use prost::Message as _;
use quorate_core::ClusterId;
use quorate_proto::v1::Rivalry;
use quorate_storage::internal::RIVALRY;
use quorate_tests::wait::until_ok;
use serde_json::{Value, json};

use crate::stored::{
    Release,
    holders::expect,
    member::{CONFIG, Member},
    store::{self, BACKUP, DATA},
};

const RESTORED_DATA: &str = "rivals-restored-data";
const YIELDED_DATA: &str = "rivals-yielded-data";
const CHOSEN_DATA: &str = "rivals-chosen-data";

#[test]
#[ignore = "slow"]
fn a_member_that_had_yielded_waits_until_it_is_chosen() -> Result<()> {
    for &release in Release::WITH_GATE {
        let mut former = unpack(release, YIELDED_DATA)?;
        let rivalry = read_rivalry(&former)?;
        let report = rivalry.yields_to.first().context("the member has not yielded")?;
        let rival = ClusterId(report.cluster_id).to_string();
        let own = ClusterId(rivalry.cluster_id).to_string();

        // A restored cluster at an address that this member does not know would count as a drill.
        let seeds = vec![former.peer().to_string(), report.peer_address.clone()];
        former.configure("cluster", "seeds", seeds)?;

        // The rival does not run, so only its stored report can make this member wait.
        former.spawn()?;
        let cause = format!("replaced by cluster {rival} at {}", report.peer_address);
        wait_suspended(&former, &cause)?;
        let refused = former.run(&format!("choose {own} --peer {}", former.peer()))?;
        assert!(refused.code == 1 && refused.stderr.contains("--rival-stopped"), "{refused:?}");

        let chosen = choose(&former)?;
        assert_eq!(chosen["cluster_id"], own);
        assert_eq!(chosen["rejected_cluster_ids"], json!([rival]));
        wait_orders(&former, "8")?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn released_last_writes_decide_between_rivals() -> Result<()> {
    for &release in Release::WITH_GATE {
        let mut former = unpack(release, YIELDED_DATA)?;
        let mut restored = unpack(release, RESTORED_DATA)?;
        // Without this file, the verdict depends only on the states and the lineage.
        fs::remove_file(former.folder().join(DATA).join(RIVALRY))?;

        introduce(&former, &restored)?;

        former.start()?;
        restored.spawn()?;
        wait_suspended(&former, "both have data of their own")?;
        wait_orders(&restored, "9")?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_released_choice_stops_the_rejected_cluster() -> Result<()> {
    for &release in Release::WITH_GATE {
        let mut former = unpack(release, CHOSEN_DATA)?;
        let mut restored = unpack(release, RESTORED_DATA)?;
        let rivalry = read_rivalry(&former)?;
        let choice = rivalry.choice.context("no choice is stored")?;
        assert_eq!(choice.chosen_cluster_id, rivalry.cluster_id);
        introduce(&former, &restored)?;

        // Without the choice, the restored cluster would continue.
        former.start()?;
        restored.spawn()?;
        let chosen = ClusterId(choice.chosen_cluster_id);
        wait_suspended(&restored, &format!("cluster {chosen}, which was chosen"))?;
        wait_orders(&former, "8")?;
    }
    Ok(())
}

/// Lets two clusters diverge and meet, and stores what their members left when they were killed.
pub(crate) fn record(release: Release) -> Result<()> {
    let mut former = prepare()?;
    let mut restored = prepare()?;
    former.start()?;
    former.wait_newest_level()?;
    former.succeed("kv put orders 7")?;
    former.succeed(&format!("snapshot save {BACKUP}"))?;
    former.succeed("kv put orders 8")?;
    former.kill();

    introduce(&former, &restored)?;
    fs::copy(former.folder().join(BACKUP), restored.folder().join(BACKUP))?;
    restored.succeed(&format!(
        "snapshot restore {BACKUP} --config {CONFIG} --data-dir {DATA} --lease-wait 0s"
    ))?;
    restored.start()?;
    restored.succeed("kv put orders 9")?;

    former.spawn()?;
    until_ok(|| {
        ensure!(!read_rivalry(&former)?.yields_to.is_empty(), "the former cluster has not yielded");
        Ok(())
    })?;
    former.kill();
    restored.kill();
    store::pack(&former.folder().join(DATA), &release.path(YIELDED_DATA))?;
    store::pack(&restored.folder().join(DATA), &release.path(RESTORED_DATA))?;

    former.spawn()?;
    wait_suspended(&former, "replaced by cluster")?;
    choose(&former)?;
    wait_orders(&former, "8")?;
    former.kill();
    store::pack(&former.folder().join(DATA), &release.path(CHOSEN_DATA))
}

/// Chooses a member's cluster while its rival is stopped, and returns the response.
fn choose(member: &Member) -> Result<Value> {
    let cluster = ClusterId(read_rivalry(member)?.cluster_id);
    let line = format!("choose {cluster} --rival-stopped --peer {}", member.peer());
    member.succeed(&line)?.json()?.pop().context("no response")
}

/// Waits until a member serves nothing, and gives a reason that contains `cause`.
fn wait_suspended(member: &Member, cause: &str) -> Result<()> {
    until_ok(|| {
        let status = member.run("status")?;
        let is_suspended = status.code == 4 && status.stdout.contains(cause);
        ensure!(is_suspended, "expected it to wait with {cause:?}: {status:?}");
        Ok(())
    })
}

fn wait_orders(member: &Member, value: &str) -> Result<()> {
    until_ok(|| expect(member, "kv get orders", "/value", json!([value])))
}

fn read_rivalry(member: &Member) -> Result<Rivalry> {
    let bytes = fs::read(member.folder().join(DATA).join(RIVALRY))?;
    Ok(Rivalry::decode(bytes.as_slice())?)
}

/// Makes both members the seeds of each, so that they find each other.
fn introduce(former: &Member, restored: &Member) -> Result<()> {
    let seeds = vec![former.peer().to_string(), restored.peer().to_string()];
    former.configure("cluster", "seeds", seeds.clone())?;
    restored.configure("cluster", "seeds", seeds)
}

fn prepare() -> Result<Member> {
    let member = Member::prepare_with(&["rivals"])?;
    member.configure("advertise", "peer", member.peer().to_string())?;
    member.configure("advertise", "client", member.client().to_string())?;
    Ok(member)
}

fn unpack(release: Release, data: &str) -> Result<Member> {
    let member = prepare()?;
    store::unpack(&release.path(data), &member.folder().join(DATA))?;
    Ok(member)
}
