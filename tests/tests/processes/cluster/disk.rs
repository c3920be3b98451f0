//! A cluster whose disks fill up rejects growth, keeps running, and recovers through deletes. A coordinator whose
//! disk fails stops with a message and an exit code, and never continues with what it may have lost.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use quorate_core::MemberId;
use quorate_proto::v1::Consistency;
use quorate_testkit::internal::DEADLINE;
use quorate_tests::{
    calls::Failure,
    cluster::Cluster,
    command::quorate,
    crash::Load,
    volume::Volume,
    wait::{NotYet, try_within},
};

/// Longer than the deadline: one wait here spans the replay or the checkpoint of hundreds of MiB, or
/// hundreds of fsyncs under `strace`.
const DISK_DEADLINE: Duration = Duration::from_secs(90);
const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 256 << 10;
/// More than fit on any of the disks.
const WRITES_MAX: usize = 2_000;

/// A cluster with a volume for each member. The members end before the volumes.
struct Rig {
    cluster: Cluster,
    volumes: Vec<Volume>,
    /// The member that gets the writes, at first the last.
    endpoint: u64,
}

impl Rig {
    /// None: the test is skipped.
    async fn start(
        mount: fn(&Path, &str) -> Result<Volume>,
        sizes: &[&str],
    ) -> Result<Option<Self>> {
        if quorate_skip::missing_programs(&["unshare", "nsenter", "mount"]) {
            return Ok(None);
        }
        let cluster = Cluster::prepare(sizes.len() as u64)?;
        let ids = cluster.ids().into_iter().zip(sizes);
        let volumes = ids.map(|(id, size)| mount(cluster.data_dir(id), size)).collect();
        let mut rig = match volumes {
            Ok(volumes) => Self { cluster, volumes, endpoint: sizes.len() as u64 },
            Err(why) => {
                quorate_skip::platform(format!("cannot mount a volume: {why:#}"));
                return Ok(None);
            }
        };
        rig.spawn_all()?;
        rig.cluster.wait_healthy().await?;
        Ok(Some(rig))
    }

    fn spawn_all(&mut self) -> Result<()> {
        for (id, volume) in self.cluster.ids().into_iter().zip(&self.volumes) {
            let entering = volume.entering();
            self.cluster
                .spawn_under(id, &entering.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    async fn crash_and_restart(&mut self) -> Result<()> {
        self.cluster.kill_all()?;
        self.spawn_all()?;
        self.cluster.wait_healthy().await.map(drop)
    }

    /// Retries and fails over as a client would: a member without space for its log serves nothing.
    /// Some: the disks are full.
    async fn put(&mut self, key: &str, number: usize) -> Result<Option<Failure>> {
        let written = try_within(DISK_DEADLINE, async || {
            let coordinator = self.cluster.coordinator(MemberId(self.endpoint));
            let Err(failure) = coordinator.put(key, &value(number)).await else { return Ok(None) };
            if failure.reason == "NO_QUORUM" {
                self.endpoint = self.endpoint % self.volumes.len() as u64 + 1;
            }
            if failure.reason == "QUOTA_EXCEEDED" {
                ensure!(failure.rule.starts_with("disk of member") && failure.not_applied());
                return Ok(Some(failure));
            }
            self.ensure_running()?;
            bail!(NotYet(failure.to_string()))
        });
        written.await.with_context(|| self.cluster.logs())
    }

    /// Reads from the leader, and retries as a client would: after a crash, it may still be replaying its log.
    async fn get(&self, key: &str) -> Result<Option<Bytes>> {
        let found = try_within(DISK_DEADLINE, async || {
            let coordinator = self.cluster.coordinator(self.cluster.wait_leader().await?);
            let found = coordinator.get(key, Consistency::Linearizable).await;
            Ok(found.map_err(|failure| NotYet(failure.to_string()))?)
        });
        found.await.with_context(|| self.cluster.logs())
    }

    /// Adds keys from this number on until that is rejected. Returns the first that was not added.
    async fn fill(&mut self, from: usize) -> Result<usize> {
        for number in from..WRITES_MAX {
            if let Some(failure) = self.put(&format!("k/{number:04}"), number).await? {
                self.show(&format!("write {number} fails: {failure}"))?;
                return Ok(number);
            }
        }
        bail!("no write was rejected")
    }

    async fn ensure_kept(&self, count: usize) -> Result<()> {
        for number in 0..count {
            let found = self.get(&format!("k/{number:04}")).await?;
            ensure!(found.is_some_and(|it| it == value(number)), "write {number} is lost");
        }
        Ok(())
    }

    fn ensure_running(&mut self) -> Result<()> {
        ensure!(self.cluster.ended()?.is_empty(), "a member exited\n{}", self.cluster.logs());
        Ok(())
    }

    /// Runs a command that must succeed, and returns all that it prints.
    fn run(&self, line: &str) -> Result<String> {
        let ran = quorate(&self.cluster, &line.split(' ').collect::<Vec<_>>())?;
        print!("$ quorate {line}\n{}{}", ran.stderr, ran.stdout);
        ensure!(ran.code == 0, "{ran:?}\n{}", self.cluster.logs());
        Ok(ran.stderr + &ran.stdout)
    }

    fn free_mib(&self) -> Result<Vec<u64>> {
        self.volumes.iter().map(|volume| Ok(volume.free_bytes()? / MIB)).collect()
    }

    fn show(&self, event: &str) -> Result<()> {
        println!("{event}; free MiB: {:?}", self.free_mib()?);
        Ok(())
    }

    async fn until(
        &mut self,
        what: &str,
        holds: impl AsyncFn(&mut Self) -> Result<bool>,
    ) -> Result<()> {
        let reached = try_within(DISK_DEADLINE, async || {
            let is_reached = holds(self).await?;
            self.ensure_running()?;
            ensure!(is_reached, NotYet(what.to_owned()));
            Ok(())
        });
        reached.await.with_context(|| self.cluster.logs())?;
        self.show(what)
    }

    async fn until_writes_resume(&mut self) -> Result<()> {
        self.until("writes resume", async |rig| Ok(rig.put("after", 0).await?.is_none())).await
    }

    /// Waits until they hold only the history, which may take a sixteenth of a 256 MiB disk.
    async fn until_checkpoints_are_small(&mut self) -> Result<()> {
        let are_small = async |rig: &mut Self| {
            let mut largest = 0_f64;
            for id in rig.cluster.ids() {
                largest =
                    largest.max(rig.cluster.metric(id, "quorate_storage_checkpoint_bytes").await?);
            }
            Ok(largest < 17e6)
        };
        self.until("the checkpoints are small", are_small).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn ext4_volumes_that_fill_together_are_emptied_by_deletes() -> Result<()> {
    let Some(mut rig) = Rig::start(Volume::mount_ext4, &["256m"; 3]).await? else { return Ok(()) };
    rig.show("started")?;
    let count = rig.fill(0).await?;
    ensure!(count >= 150, "only {count} writes");
    ensure!(rig.run("quota set 1GiB")?.contains("warning: this quota is above"));
    // Both write more than a disk holds.
    for number in 0..1_100 {
        rig.put(&format!("k/{:04}", number % count), number % count).await?;
        rig.put(&format!("k/{:04}", count + number % 8), count + number % 8).await?;
    }
    rig.show("275 MiB of overwrites and 275 MiB of further writes later")?;
    rig.crash_and_restart().await?;
    rig.ensure_kept(count).await?;
    rig.show("all members were killed and restarted, and lost nothing")?;
    rig.fill(count).await?;
    rig.run("lock job -- true")?;
    let alerts =
        async |rig: &mut Rig| Ok(quorate(&rig.cluster, &["health"])?.stdout.contains("disk-1"));
    rig.until("the alert is raised", alerts).await?;

    let full = rig.free_mib()?;
    rig.run("kv delete --prefix k/")?;
    rig.until_checkpoints_are_small().await?;
    let is_free = async |rig: &mut Rig| {
        Ok(rig.free_mib()?.iter().zip(&full).all(|(now, full)| *now >= full + 32))
    };
    rig.until("the space is free", is_free).await?;
    rig.until_writes_resume().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_reserve_outlasts_another_program_that_fills_every_disk() -> Result<()> {
    let Some(mut rig) = Rig::start(Volume::mount, &["256m"; 3]).await? else { return Ok(()) };
    // So much that the reserve cannot also hold a whole checkpoint.
    for number in 0..200 {
        ensure!(rig.put(&format!("k/{number:04}"), number).await?.is_none());
    }
    // A member may exit if the disk fills in the middle of a write to its log.
    for id in rig.cluster.ids() {
        rig.cluster.wait_caught_up(id).await?;
    }
    let foreign = rig.volumes.iter().map(Volume::fill).collect::<Result<Vec<_>>>()?;
    let count = rig.fill(200).await?;
    for number in 0..300 {
        rig.put("k/0000", 0).await?;
        rig.put("more", number).await?;
    }
    rig.volumes.iter().try_for_each(|volume| volume.fill().map(drop))?;
    // A member that lags at the crash may have no space for the checkpoint that it needs, until data is deleted.
    rig.cluster.kill_all()?;
    rig.spawn_all()?;
    rig.ensure_kept(count).await?;
    rig.run("lock job -- true")?;
    rig.run("kv delete --prefix k/")?;
    rig.until_checkpoints_are_small().await?;
    rig.cluster.wait_healthy().await?;
    foreign.iter().try_for_each(fs::remove_file)?;
    rig.until_writes_resume().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_restarts_after_another_program_has_taken_all_that_it_freed() -> Result<()> {
    let Some(mut rig) = Rig::start(Volume::mount, &["256m"]).await? else { return Ok(()) };
    for number in 0..40 {
        ensure!(rig.put(&format!("k/{number:04}"), number).await?.is_none());
    }

    // Small overwrites are never refused, and every 64th makes the member free some of its reserve.
    // In the end it may wait or exit.
    let coordinator = rig.cluster.coordinator(MemberId(1));
    for _ in 0..1_000 {
        if coordinator.put("small", b"value").await.is_err() {
            break;
        }
        rig.volumes[0].fill()?;
    }

    rig.cluster.kill_all()?;
    rig.volumes[0].fill()?;
    rig.spawn_all()?;
    rig.ensure_kept(40).await?;
    rig.run("kv delete --prefix k/")?;

    // A start must not leave the reserve to the other program either.
    for _ in 0..3 {
        rig.cluster.kill_all()?;
        rig.volumes[0].fill()?;
        rig.spawn_all()?;
        ensure!(rig.get("small").await?.is_some());
        rig.show("restarted")?;
    }
    rig.run("kv delete small")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_small_disk_stops_neither_writes_nor_its_member() -> Result<()> {
    let sizes = ["128m", "1g", "1g"];
    let Some(mut rig) = Rig::start(Volume::mount, &sizes).await? else { return Ok(()) };
    let small = MemberId(1);
    lead(&rig.cluster, small).await?;
    for number in 0..600 {
        ensure!(rig.put(&format!("k/{number:04}"), number).await?.is_none(), "write {number}");
    }
    rig.ensure_running()?;
    ensure!(rig.cluster.wait_leader().await? != small);
    for hundred in 0..6 {
        rig.run(&format!("kv delete --prefix k/0{hundred}"))?;
    }
    let has_caught_up = async |rig: &mut Rig| {
        rig.put("after", 0).await?;
        Ok(rig.cluster.coordinator(small).get("after", Consistency::Local).await?.is_some())
    };
    rig.until("the small member has caught up", has_caught_up).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_start_without_space_leaves_nothing_behind_and_loses_nothing() -> Result<()> {
    let Some(mut rig) = Rig::start(Volume::mount, &["1g"]).await? else { return Ok(()) };
    for number in 0..100 {
        ensure!(rig.put(&format!("k/{number:04}"), number).await?.is_none());
    }
    rig.cluster.kill_all()?;
    // Another program has taken the reserve, and the space of the database that the start rebuilds.
    let root = rig.volumes[0].root();
    drop(fs::remove_dir_all(root.join("recovery.tmp")));
    fs::remove_dir_all(root.join("log"))?;
    rig.volumes[0].resize("40m")?;
    let free = rig.volumes[0].free_bytes()?;
    for _ in 0..2 {
        rig.spawn_all()?;
        let status = rig.cluster.wait_exit(MemberId(1), DISK_DEADLINE)?;
        let log = rig.cluster.logs();
        ensure!(status.code() == Some(1) && log.contains("No space left on device"), "{log}");
        ensure!(rig.volumes[0].free_bytes()? >= free, "the failed start keeps space");
    }
    rig.volumes[0].resize("140m")?;
    rig.spawn_all()?;
    rig.cluster.wait_healthy().await?;
    rig.ensure_kept(100).await?;
    rig.run("kv delete --prefix k/")?;
    rig.until_writes_resume().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_member_exports_its_resources_and_the_last_backup() -> Result<()> {
    const BACKUP: &str = "quorate_last_backup_timestamp_seconds";
    let mut rig = Rig { cluster: Cluster::start(3).await?, volumes: Vec::new(), endpoint: 3 };
    let times = async |rig: &Rig| {
        let mut times = Vec::new();
        for id in rig.cluster.ids() {
            times.push(rig.cluster.metric(id, BACKUP).await.ok());
        }
        times
    };
    rig.until("no backup", async |rig| Ok(times(rig).await == [Some(0.0); 3])).await?;
    rig.run(&format!("snapshot save {}", rig.cluster.folder().join("backup").display()))?;
    let is_known = async |rig: &mut Rig| {
        let times = times(rig).await;
        Ok(times[0] > Some(1e9) && times == [times[0]; 3])
    };
    rig.until("all know the backup", is_known).await?;
    rig.cluster.kill_all()?;
    rig.cluster.ids().into_iter().try_for_each(|id| rig.cluster.spawn(id))?;
    rig.until("all remember the backup", is_known).await?;
    for (used, max) in [
        ("quorate_process_open_fds", "quorate_process_max_fds"),
        ("quorate_process_resident_memory_bytes", "quorate_process_memory_limit_bytes"),
        ("quorate_disk_free_bytes", "quorate_disk_size_bytes"),
    ] {
        let metric = async |name| rig.cluster.metric(MemberId(1), name).await;
        ensure!((1.0..metric(max).await?).contains(&metric(used).await?), "{used}");
    }
    Ok(())
}

fn value(number: usize) -> Vec<u8> {
    number.to_be_bytes().repeat(VALUE_BYTES / size_of::<usize>())
}

/// The failing call, what it fails with, and from which call on.
const FAULTS: [(&str, &str, u32); 3] =
    [("fdatasync", "EIO", 400), ("pwrite64", "ENOSPC", 400), ("pwrite64", "EIO", 200)];
const CLIENTS: u32 = 6;
const WRITES: u64 = 150;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_leader_whose_disk_fails_stops_and_the_others_go_on() -> Result<()> {
    if quorate_skip::missing_programs(&["strace"]) {
        return Ok(());
    }
    let mut cluster = Cluster::start(3).await?;
    let load = Load::start(&cluster, CLIENTS);
    for ((call, error, when), id) in FAULTS.into_iter().zip(cluster.ids()) {
        cluster.stop(id, DEADLINE)?;
        let trace = format!("trace={call}");
        let inject = format!("inject={call}:error={error}:when={when}+");
        // As a grandchild, so that the coordinator itself is the child that is waited for.
        let strace = ["strace", "-D", "-f", "-qq", "-o", "/dev/null", "-e", &trace, "-e", &inject];
        cluster.spawn_under(id, &strace)?;
        cluster.wait_caught_up(id).await?;
        lead(&cluster, id).await?;
        let says = if error == "EIO" { "Input/output error" } else { "No space left on device" };
        ensures_stopped(&mut cluster, id, says).with_context(|| format!("{call} {error}"))?;
        load.go_on(WRITES, &cluster).await?;
        cluster.spawn(id)?;
        cluster.wait_caught_up(id).await?;
    }
    load.go_on(WRITES, &cluster).await?;
    let report = load.end(&cluster).await?;
    println!("failed_disks={} {report}", FAULTS.len());
    assert!(report.is_clean(), "{report}\n{}", report.details.join("\n"));
    Ok(())
}

/// Makes a member lead, unless its disk fails before.
async fn lead(cluster: &Cluster, id: MemberId) -> Result<()> {
    cluster
        .until(async || {
            if cluster.wait_leader().await? == id || cluster.coordinator(id).status().await.is_err()
            {
                return Ok(());
            }
            // Its result is ignored: the next poll shows who leads.
            quorate(cluster, &["member", "transfer", &id.to_string()])?;
            bail!(NotYet(format!("member {id} does not lead")))
        })
        .await
}

/// The process ends by itself, in time, with exit code 1 and a message.
fn ensures_stopped(cluster: &mut Cluster, id: MemberId, says: &str) -> Result<()> {
    let status = cluster.wait_exit(id, DISK_DEADLINE)?;
    let log = cluster.log(id);
    ensure!(status.code() == Some(1), "it ended with {status}; {log}");
    ensure!(log.contains("this coordinator has stopped") && log.contains(says), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_data_directory_opens_below_a_parent_that_cannot_be_listed() -> Result<()> {
    if quorate_skip::missing_programs(&["setpriv"]) {
        return Ok(());
    }
    let mut cluster = Cluster::prepare(1)?;
    let id = MemberId(1);
    fs::create_dir_all(cluster.data_dir(id))?;
    let parent = cluster.data_dir(id).parent().context("it has a parent")?.to_owned();
    // Modes bind root only once it has dropped its capabilities.
    let unprivileged: &[&str] = match rustix::process::geteuid().is_root() {
        true => &["setpriv", "--bounding-set=-all", "--inh-caps=-all"],
        false => &[],
    };

    fs::set_permissions(&parent, fs::Permissions::from_mode(0o311))?;
    let started = async {
        cluster.spawn_under(id, unprivileged)?;
        cluster.wait_healthy().await.map(drop)
    };
    let started = started.await;
    fs::set_permissions(&parent, fs::Permissions::from_mode(0o700))?;
    started
}
