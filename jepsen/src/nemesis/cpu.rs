//! Starves coordinators of CPU, for the class `cpu`.
//!
//! Like a cgroup's CPU quota, but without privileges or busy loops: in every period a process runs
//! for one slice, and is stopped for the rest. The slices follow the CPU time that it has used, so
//! its share does not depend on the number of cores or on other load. Must not know the schedule.

use std::{fs, thread, time::Duration};

use futures::future::{join_all, try_join_all};
use quorate_core::MemberId;
use rustix::process::Pid;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep},
};

use super::world::{Span, World};
use crate::{cluster::node::Node, history::FaultId};

/// The share of one core that each coordinator gets.
const PERCENT: u32 = 3;

/// The default period of a cgroup's quota.
const PERIOD: Duration = Duration::from_millis(100);

/// A slice spends this fraction of the credit, which smooths the 10 ms steps of the measurement.
const SLICES_PER_CREDIT: u32 = 16;

/// The credit of a new process, and the most that an idle one can save.
const CREDIT_MAX: Duration = Duration::from_millis(160);

/// How long starved coordinators may take to serve again after a restart. An unoptimised leader of
/// five needs nearly its whole share for heartbeats, and has taken up to a minute.
const SERVE_WITHIN: Duration = Duration::from_secs(120);

/// The CPU time that one process has been granted so far.
#[derive(Default)]
struct Quota {
    pid: Option<Pid>,
    granted: Duration,
}

/// Starves `hosts`. Without `restarted`, that lasts for the span, under the workload. Otherwise the
/// workload is suspended, those members are killed and started, and every host must accept a write.
pub(super) async fn starve(
    world: &World,
    fault: FaultId,
    span: &Span,
    hosts: &[MemberId],
    restarted: &[MemberId],
) -> anyhow::Result<()> {
    let meanwhile = async {
        if restarted.is_empty() {
            span.pass().await;
            return Ok(());
        }
        world.cluster.on(restarted).for_each(|node| node.hold_down(fault));
        world.kill(restarted).await?;
        for node in world.cluster.on(restarted) {
            node.let_up(fault)?;
            node.pause(fault)?;
        }
        let writes = world.cluster.on(hosts).map(|node| require_write(world, node));
        span.abandon.run_until_cancelled(join_all(writes)).await;
        Ok(())
    };
    let suspend = |is_suspended| {
        world.probes.suspend_load(is_suspended);
        world.monitor.suspend(is_suspended);
    };
    suspend(!restarted.is_empty());
    let done = tokio::select! {
        done = meanwhile => done,
        failed = try_join_all(world.cluster.on(hosts).map(|node| throttle(node, fault))) => {
            failed.map(drop)
        }
    };
    suspend(false);
    world.cluster.on(hosts).try_for_each(|node| node.resume(fault)).and(done)
}

async fn require_write(world: &World, node: &Node) {
    if !world.probes.write_until(node.host, Instant::now() + SERVE_WITHIN).await {
        let within = format!("within {SERVE_WITHIN:?} of a restart");
        world.accuse(node, format!("accepted no write {within}, with {PERCENT}% of a core"));
    }
}

/// Runs until it is dropped or fails, and may leave the process stopped.
async fn throttle(node: &Node, fault: FaultId) -> anyhow::Result<()> {
    let (mut quota, mut last) = (Quota::default(), Instant::now());
    loop {
        node.pause(fault)?;
        sleep(PERIOD).await;
        let Some((pid, used)) = node.pid().and_then(|pid| Some((pid, cpu_time(pid)?))) else {
            continue;
        };
        let slice = quota.slice(pid, used, last.elapsed());
        last = Instant::now();
        if !slice.is_zero() {
            node.resume(fault)?;
            // Tokio's timers are too coarse for a slice.
            block_in_place(|| thread::sleep(slice));
        }
    }
}

impl Quota {
    /// How long a process may run now, given its total CPU time and the time since the last call.
    fn slice(&mut self, pid: Pid, used: Duration, elapsed: Duration) -> Duration {
        if self.pid.replace(pid) != Some(pid) {
            self.granted = used + CREDIT_MAX;
        }
        self.granted = (self.granted + elapsed * PERCENT / 100).min(used + CREDIT_MAX);
        self.granted.saturating_sub(used) / SLICES_PER_CREDIT
    }
}

fn cpu_time(pid: Pid) -> Option<Duration> {
    parse_cpu_time(&fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?)
}

/// The sum of `utime` and `stime`, which count hundredths of a second (`proc_pid_stat(5)`).
fn parse_cpu_time(stat: &str) -> Option<Duration> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (ticks()? + ticks()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Milliseconds of CPU in 100 s for a busy process that gets `cores` while it runs.
    fn used_ms(quota: &mut Quota, pid: i32, before: Duration, cores: f64) -> u128 {
        let mut used = before;
        for _ in 0..1_000 {
            let measured =
                Duration::from_millis(u64::try_from(used.as_millis() / 10 * 10).unwrap());
            used += quota.slice(Pid::from_raw(pid).unwrap(), measured, PERIOD).mul_f64(cores);
        }
        (used - before).as_millis()
    }

    #[test]
    fn the_share_holds_on_any_machine_and_across_restarts() {
        let mut quota = Quota::default();
        for (pid, before, cores) in [(2, 60, 1.0), (3, 0, 8.0), (4, 5, 0.5)] {
            let used = used_ms(&mut quota, pid, Duration::from_secs(before), cores);
            assert!((2_900..3_200).contains(&used), "{used} ms with {cores} cores");
        }
    }

    #[test]
    fn an_idle_process_saves_little() {
        let slice = Quota::default().slice(Pid::INIT, Duration::ZERO, Duration::from_secs(600));
        assert_eq!(slice, CREDIT_MAX / SLICES_PER_CREDIT);
    }

    #[test]
    fn user_and_system_time_are_added() {
        let stat = "7 (a) b) T 1 7 7 0 -1 4194304 90 0 0 0 120 30 5 5 20 0 9";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_millis(1_500)));
        assert_eq!(parse_cpu_time("7 (a) T 1"), None);
    }
}
