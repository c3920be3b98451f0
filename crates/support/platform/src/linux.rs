//! The calls that only Linux has.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::MetadataExt as _,
    },
    sync::LazyLock,
    time::Duration,
};

use rustix::{
    fs::{Advice, fadvise},
    time::{
        ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec,
        clock_gettime, timerfd_create, timerfd_settime,
    },
};

/// Returns false if the portable fallback was selected. Read once, so that a process never mixes
/// two clocks.
pub(crate) fn is_selected() -> bool {
    static IS_SELECTED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("QUORATE_PLATFORM").is_none_or(|it| it != "portable"));
    *IS_SELECTED
}

pub(crate) fn boot_time() -> Duration {
    read(ClockId::Boottime)
}

pub(crate) fn thread_time() -> Duration {
    read(ClockId::ThreadCPUTime)
}

pub(crate) fn set_thread_niceness(niceness: i32) -> io::Result<()> {
    Ok(rustix::process::setpriority_process(Some(rustix::thread::gettid()), niceness)?)
}

pub(crate) fn drop_cached_pages(file: &File) {
    // This is only advice: a failure affects performance, not correctness.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}

pub(crate) fn lock_identity(file: &File) -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let (boot, file) = (boot.trim(), file.metadata().ok()?);
    (!boot.is_empty()).then(|| format!("{boot}/{}/{}", file.dev(), file.ino()))
}

/// Sets the soft `RLIMIT_LOCKS` of this process.
pub(crate) fn set_lock_limit(limit: u64) -> io::Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    Ok(setrlimit(Resource::Locks, Rlimit { current: Some(limit), ..getrlimit(Resource::Locks) })?)
}

/// Creates a non-blocking `timerfd` on the boot clock.
pub(crate) fn timer() -> io::Result<OwnedFd> {
    Ok(timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?)
}

/// Arms a [`timer`] for an absolute time.
pub(crate) fn set_timer(timer: impl AsFd, at: Duration) {
    // Zero would disarm the timer.
    let at = at.max(Duration::from_nanos(1));
    let it_value = Timespec::try_from(at).unwrap_or(Timespec { tv_sec: i64::MAX, tv_nsec: 0 });
    let value = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
    let set = timerfd_settime(timer, TimerfdTimerFlags::ABSTIME, &value);
    set.expect("a timer of ours takes every time");
}

fn read(clock: ClockId) -> Duration {
    // Neither clock is ever negative.
    clock_gettime(clock).try_into().unwrap_or_default()
}
