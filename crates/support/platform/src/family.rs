//! Finds what a process has started, even after it has died. The fallback cannot.
//!
//! An orphan has no link to its dead parent. It may also have closed its descriptors, cleared its environment and left its
//! session, and Python's `subprocess` does the first by default. But it keeps its resource limits, which anybody can read in
//! `/proc`. So a process marks itself with a value of `RLIMIT_LOCKS`, which Linux has not enforced since 2.4.25 (`getrlimit(2)`).
//!
//! A mark is a tag and up to three digits. A marked descendant appends its own digit, so it stays in its ancestor's family.
//!
//! Invariant: every error is on the safe side. Two families with the same mark only find each other's members.
//! A descendant escapes only if it resets that limit, as a login does, or if `/proc` hides it.

use std::{
    collections::HashSet,
    fmt, fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    os::unix::fs::MetadataExt as _,
    str::FromStr,
};

use rustix::process::{Pid, getpid};

use crate::other_processes::{file_of, pids, root, stat};

const DIGIT_BITS: u32 = 20;
const DIGITS: u32 = 3;
/// The mark without digits. No real limit is that high.
const TAG: u64 = 1 << 62;
/// The inode of the PID namespace that contains all others: `PROC_PID_INIT_INO`.
const INITIAL_NAMESPACE: u64 = 0xEFFF_FFFC;
/// How often a search lists the processes, while some exit before they can be read.
const PASSES_MAX: usize = 16;

/// A process, called the founder, and its descendants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Family {
    mark: u64,
    /// The inode of the founder's PID namespace.
    namespace: u64,
    founder: i32,
    /// When the founder started, in clock ticks since boot. Process ids are reused.
    started: u64,
}

/// The result of a search for a founder's descendants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Descendants {
    /// All have exited.
    Gone,
    /// This one is running.
    Running(Pid),
    /// This process cannot tell, for example because they are in another container.
    Unknown,
}

/// What `proc_pid_stat(5)` says about a process.
struct Status {
    parent: i32,
    started: u64,
    has_exited: bool,
}

impl Family {
    /// Marks this process, and so all that it starts from now on. Idempotent. Returns `None` if that fails, or if a child that
    /// was started earlier is still running.
    #[must_use]
    pub fn of_this_process() -> Option<Self> {
        let (own, namespace) = (getpid(), own_namespace()?);
        let founder = own.as_raw_nonzero().get();
        let started = Status::of(own)?.started;

        // The digit depends only on the process, so threads that get here together agree, and a fork gets another one.
        let mut hasher = DefaultHasher::new();
        (namespace, founder, started).hash(&mut hasher);
        let mark = extended(lock_limit(own)?, hasher.finish() % ((1 << DIGIT_BITS) - 1) + 1);
        #[cfg(target_os = "linux")]
        crate::linux::set_lock_limit(mark).ok()?;

        let is_unmarked_child = |pid: Pid| {
            Status::of(pid).is_some_and(|it| it.parent == founder && !it.has_exited)
                && lock_limit(pid).is_some_and(|limit| !descends(limit, mark))
        };
        (!pids()?.any(is_unmarked_child)).then_some(Self { mark, namespace, founder, started })
    }

    /// Searches for descendants. Call it once the founder starts no more, and on its machine.
    #[must_use]
    pub fn descendants(&self) -> Descendants {
        let is_visible =
            own_namespace().is_some_and(|own| own == self.namespace || own == INITIAL_NAMESPACE);
        if !is_visible {
            // When the first process of a namespace dies, the kernel kills all others.
            return if self.founder == 1 { Descendants::Gone } else { Descendants::Unknown };
        }

        let mut seen = HashSet::new();
        for _ in 0..PASSES_MAX {
            let Some(listed) = pids() else { break };
            // A process that has exited since the listing may have left a child that is not listed.
            let mut is_complete = true;
            for pid in listed.filter(|pid| seen.insert(*pid)) {
                match lock_limit(pid) {
                    Some(limit) if !descends(limit, self.mark) => {}
                    Some(_) if self.has_running(pid) => return Descendants::Running(pid),
                    _ => is_complete = false,
                }
            }
            if is_complete {
                return Descendants::Gone;
            }
        }
        Descendants::Unknown
    }

    /// Returns whether a process is a descendant that has not exited.
    #[must_use]
    pub fn has_running(&self, pid: Pid) -> bool {
        let is_founder = |status: &Status| {
            pid.as_raw_nonzero().get() == self.founder && status.started == self.started
        };
        lock_limit(pid).is_some_and(|limit| descends(limit, self.mark))
            && Status::of(pid).is_some_and(|status| !status.has_exited && !is_founder(&status))
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}/{}", self.mark, self.namespace, self.founder, self.started)
    }
}

impl FromStr for Family {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.splitn(4, '/');
        let mut next = || parts.next().unwrap_or_default();
        Ok(Self {
            mark: next().parse()?,
            namespace: next().parse()?,
            founder: next().parse()?,
            started: next().parse()?,
        })
    }
}

impl Status {
    fn of(pid: Pid) -> Option<Self> {
        let line = stat(pid)?;
        let line = String::from_utf8_lossy(&line);
        // The name may contain spaces and parentheses. The third field follows it.
        let fields: Vec<&str> = line.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).copied();
        // A process is shown as a zombie as soon as its first thread has ended.
        let has_exited = matches!(field(3)?, "Z" | "X") && matches!(field(20)?, "0" | "1");
        Some(Self {
            parent: field(4)?.parse().ok()?,
            started: field(22)?.parse().ok()?,
            has_exited,
        })
    }
}

fn own_namespace() -> Option<u64> {
    Some(fs::metadata(root()?.join("self/ns/pid")).ok()?.ino())
}

/// Returns the soft `RLIMIT_LOCKS` of a process, or `None` if it is gone.
fn lock_limit(pid: Pid) -> Option<u64> {
    let limits = fs::read_to_string(file_of(pid, "limits")?).ok()?;
    let values = limits.lines().find_map(|line| line.strip_prefix("Max file locks"))?;
    Some(values.split_whitespace().next()?.parse().unwrap_or(u64::MAX))
}

/// Returns the number of bits that follow the last digit of a mark. No digit is 0.
fn free_bits(mark: u64) -> u32 {
    (mark.trailing_zeros() / DIGIT_BITS).min(DIGITS) * DIGIT_BITS
}

/// Returns the mark of a process that has this limit. If no digit is free, the process shares its ancestor's mark.
fn extended(limit: u64, digit: u64) -> u64 {
    let mark = if descends(limit, TAG) { limit } else { TAG };
    let free = free_bits(mark);
    let last_digit = (mark >> free) & ((1 << DIGIT_BITS) - 1);
    if free == 0 || (mark != TAG && last_digit == digit) {
        return mark;
    }
    mark | digit << (free - DIGIT_BITS)
}

/// Returns whether a limit is this mark, or an extension of it.
fn descends(limit: u64, mark: u64) -> bool {
    limit >> free_bits(mark) == mark >> free_bits(mark)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_descendant_with_its_own_mark_stays_in_the_family_and_its_sibling_does_not_join() {
        let parent = extended(u64::MAX, 4);
        let [child, sibling] = [1 << 19, 7].map(|digit| extended(parent, digit));
        assert!(descends(child, parent) && descends(sibling, parent));
        assert!(
            !descends(parent, child) && !descends(sibling, child) && !descends(u64::MAX, parent)
        );
        assert_eq!([extended(parent, 4), extended(sibling, 7)], [parent, sibling]);

        let deepest = extended(child, 2);
        assert!(deepest != child && descends(deepest, parent));
        assert_eq!(extended(deepest, 3), deepest);
    }
}
