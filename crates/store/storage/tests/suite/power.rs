//! A power cut on a real file system: ext4 on a loop device, shut down while a process writes.
//! The same file system also serves to convert a store on a full disk.
//!
//! Needs root, loop devices, `mkfs.ext4` and `python3` (for the ioctl).
//! `QUORATE_POWER_CUTS` sets how many cuts there are.

use std::{
    io::{Read, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use openraft::storage::RaftLogStorage;
use quorate_storage::{Executor, OpenError, Options, Vote};

use crate::{
    conversion::old_directory,
    files::hashes,
    kill::{LARGER_JOURNAL, SMALL_JOURNAL, Worker},
    model::{Ends, Model},
    old_layouts::OldLayout,
    support::{Draw, LARGE_TERM, RAISE, Store, sled_disk, small},
};

/// Shuts a mounted file system down without flushing its log: EXT4_IOC_SHUTDOWN with
/// EXT4_GOING_FLAGS_NOLOGFLUSH. Nothing reaches the device from then on. Says when it is ready, and
/// waits for a byte.
const SHUTDOWN: &str = "import fcntl, os, struct, sys; \
    mount = os.open(sys.argv[1], os.O_RDONLY); \
    os.write(1, b'.'); os.read(0, 1); \
    fcntl.ioctl(mount, 0x8004587d, struct.pack('I', 2))";

/// How many cuts there are.
const CUTS: &str = "QUORATE_POWER_CUTS";

fn command(name: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(name)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("{name}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{name} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}

/// A file system of our own, unmounted at the end.
struct Volume {
    image: PathBuf,
    mount: PathBuf,
}

impl Volume {
    /// Fails if the image cannot be mounted. Any other error is a test failure.
    fn create(dir: &Path) -> Result<Self, String> {
        let volume = Self { image: dir.join("image"), mount: dir.join("mount") };
        std::fs::create_dir(&volume.mount).unwrap();
        std::fs::File::create(&volume.image).unwrap().set_len(1 << 30).unwrap();
        command("mkfs.ext4", &["-q", "-F", &volume.image.display().to_string()]).unwrap();
        volume.mount()?;
        Ok(volume)
    }

    fn mount(&self) -> Result<(), String> {
        let (image, mount) = (self.image.display().to_string(), self.mount.display().to_string());
        command("mount", &["-o", "loop", &image, &mount])
    }

    fn unmount(&self) -> Result<(), String> {
        command("umount", &[&self.mount.display().to_string()])
    }

    /// Makes everything ready, so that the cut itself takes no time.
    fn switch(&self) -> std::io::Result<Switch> {
        let mut child = Command::new("python3")
            .args(["-c", SHUTDOWN])
            .arg(&self.mount)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        if let Some(out) = &mut child.stdout {
            out.read_exact(&mut [0])?;
        }
        Ok(Switch { child })
    }
}

/// Cuts the power of a volume.
struct Switch {
    child: Child,
}

impl Switch {
    fn off(mut self) {
        self.child.stdin.take().unwrap().write_all(b".").unwrap();
        assert!(self.child.wait().unwrap().success(), "the file system was not shut down");
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        // Ended already, unless a test failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Not mounted when it could not be, or when a test failed in between.
        let _ = self.unmount();
    }
}

/// The journal sizes of a store with values of 1 MB, and of one that is cut during its conversion.
const LARGE_VALUES: usize = 256 << 10;
const CONVERTING: usize = 1 << 20;

async fn begin_with_large_values(data: &Path) {
    let options = Options { journal_bytes: LARGE_VALUES, ..small() };
    let mut store = Store::open_with(sled_disk(data), options, Executor::Threads).unwrap();
    store.log.save_vote(&Vote::new(LARGE_TERM, 1)).await.unwrap();
    store.storage.close().await;
}

/// A worker that converts a new store of the in-place layout, at a drawn step of that or just after it.
async fn converting(data: &Path, draw: &mut Draw, model: &mut Model) -> Worker {
    if data.exists() {
        std::fs::remove_dir_all(data).unwrap();
    }
    *model = old_directory(data, OldLayout::InPlace, RAISE).await;
    let mut worker = Worker::start(data, draw.below(1_000), CONVERTING);
    let deadline = Instant::now() + Duration::from_secs(100);
    while !data.join("checkpoints").exists() {
        assert!(Instant::now() < deadline, "the conversion does not begin");
        std::thread::sleep(Duration::from_micros(200));
    }
    match draw.below(3) {
        0 => {}
        1 => std::thread::sleep(Duration::from_micros(draw.below(100_000))),
        _ => worker.follow(1, model),
    }
    worker
}

/// Fills the volume, and frees it step by step until a store of the in-place layout can start.
async fn convert_on_a_full_disk(mount: &Path) {
    let data = mount.join("full");
    let mut model = old_directory(&data, OldLayout::InPlace, RAISE).await;
    let databases = || ["log", "state"].map(|name| hashes(&data.join(name)));
    let before = databases();
    let filler = std::fs::File::create(mount.join("filler")).unwrap();
    let free = quorate_platform::disk_space(mount).unwrap().writable_bytes;
    quorate_platform::allocate(&filler, free - (1 << 20)).unwrap();

    let mut refusals = 0;
    let mut store = loop {
        match Store::open(sled_disk(&data)) {
            Ok(store) => break store,
            Err(OpenError::Io(error)) => assert!(refusals < 50, "{error}"),
            Err(error) => panic!("a full disk is taken for something else: {error}"),
        }
        refusals += 1;
        assert_eq!(databases(), before);
        filler.set_len(filler.metadata().unwrap().len() - (2 << 20)).unwrap();
        filler.sync_all().unwrap();
    };
    assert!(refusals > 0 && !data.join("state").exists(), "{refusals} refusals");
    model.check(&mut store).await;
    store.storage.close().await;
    filler.set_len(0).unwrap();
    filler.sync_all().unwrap();
}

/// Runs in a mount namespace of its own: whoever copied the mounts of this one would keep the file
/// system that was shut down alive, and mounting it again would give the same dead one.
#[tokio::main]
#[expect(clippy::print_stdout, reason = "the parent reads the result")]
async fn cuts() {
    let cuts: u64 = std::env::var(CUTS).unwrap().parse().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let volume = match Volume::create(dir.path()) {
        Ok(volume) => volume,
        Err(why) => return quorate_skip::platform(format!("cannot mount a loop device: {why}")),
    };
    convert_on_a_full_disk(&volume.mount).await;
    let mut stores =
        [SMALL_JOURNAL, LARGER_JOURNAL, LARGE_VALUES, CONVERTING].map(|it| (it, Model::default()));
    begin_with_large_values(&volume.mount.join(LARGE_VALUES.to_string())).await;
    let (mut draw, mut ends, mut entries, mut in_conversion) = (Draw(2), Ends::default(), 0, 0);
    for cut in 0..cuts {
        let (journal_bytes, model) = &mut stores[usize::try_from(cut % 4).unwrap()];
        let data = volume.mount.join(journal_bytes.to_string());
        let switch = volume.switch().unwrap();
        let worker = if *journal_bytes == CONVERTING {
            converting(&data, &mut draw, model).await
        } else {
            let mut worker = Worker::start(&data, cut, *journal_bytes);
            worker.follow_to_moment(&mut draw, model);
            worker
        };
        switch.off();
        worker.kill(model);
        ends.count(model);
        volume.unmount().unwrap();
        volume.mount().unwrap();
        in_conversion += u64::from(data.join("state").exists());
        let mut store = Store::open(sled_disk(&data)).unwrap_or_else(|error| {
            panic!("cut {cut}: {error}");
        });
        model.check(&mut store).await;
        store.storage.close().await;
        entries += std::mem::take(&mut model.entries);
    }
    println!(
        "\npower cuts {ends}, {in_conversion} before a conversion was done, {entries} acknowledged entries"
    );
    assert!(entries > 100 * cuts, "{entries} entries are too few");
    if cuts >= 20 {
        let kinds = [ends.after_full, ends.after_checkpoint, ends.after_purge];
        assert!(kinds.iter().all(|&count| count >= cuts / 10), "too few of one kind");
        assert!(ends.in_checkpoint + ends.in_purge > 0, "none in between");
        assert!(in_conversion > 0, "none during a conversion");
    }
}

#[test]
#[ignore = "slow"]
fn acknowledged_entries_survive_power_cuts_of_a_file_system() {
    const INSIDE: &str = "QUORATE_POWER_CUTS_INSIDE";
    if std::env::var_os(INSIDE).is_some() {
        return cuts();
    }
    if quorate_skip::missing_programs(&["unshare", "mount", "mkfs.ext4", "python3"]) {
        return;
    }
    let cuts = std::env::var(CUTS).unwrap_or_else(|_| "4".into());
    let output = Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .arg(std::env::current_exe().unwrap())
        .args([
            "--ignored",
            "--exact",
            "power::acknowledged_entries_survive_power_cuts_of_a_file_system",
            "--nocapture",
        ])
        .env(CUTS, cuts)
        .env(INSIDE, "1")
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if err.contains("unshare failed") {
        return quorate_skip::platform(format!("cannot create a mount namespace: {err}"));
    }
    println!("{out}{err}");
    assert!(output.status.success(), "{out}{err}");
    assert!(err.contains("skipped (platform)") || out.contains("power cuts "), "{out}{err}");
}
