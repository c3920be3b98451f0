//! Records when the machine itself is too slow for a run's deadlines.
//!
//! A thread repeats a fixed piece of work: it sleeps, computes and syncs a file. A timer alone
//! would miss a shortage of CPU, because the scheduler favors threads that only sleep.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::Path,
    thread,
    time::Duration,
};

use anyhow::Context as _;
use rustix::time::{ClockId, clock_gettime};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::history::{What, record::Recorder};

const SLEEP: Duration = Duration::from_secs(1);
/// Several time slices.
const COMPUTE: Duration = Duration::from_millis(10);
/// A thread that needs longer gets less than 5% of a core.
const COMPUTE_WITHIN: Duration = Duration::from_millis(200);
/// Nearly an election timeout.
const SYNC_WITHIN: Duration = Duration::from_millis(500);

/// Probes the CPU, and the disk of `dir`, until the result is dropped.
pub(crate) fn watch(dir: &Path, recorder: Recorder) -> anyhow::Result<DropGuard> {
    let path = dir.join("disk-probe");
    let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;

    let stop = CancellationToken::new();
    let guard = stop.clone().drop_guard();
    thread::Builder::new().name("machine".to_owned()).spawn(move || {
        while !stop.is_cancelled() {
            let since = recorder.now();
            thread::sleep(SLEEP);
            let enough = cpu_time() + COMPUTE;
            while cpu_time() < enough {}
            let computed = recorder.now();
            // A disk that fails also fails the history, which reports it.
            let _ = file.write_all_at(&[0], 0).and_then(|()| file.sync_data());
            if computed.since(since) > SLEEP + COMPUTE_WITHIN
                || recorder.now().since(computed) > SYNC_WITHIN
            {
                recorder.add(What::Starved { since });
            }
        }
    })?;
    Ok(guard)
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("CPU time is not negative")
}
