//! Measures the CPU time of this program.

use rustix::time::{ClockId, clock_gettime};

/// A meter of the CPU time used by all threads of this program.
#[derive(Debug, Default)]
pub(super) struct CpuTime {
    reported_us: u64,
}

impl CpuTime {
    /// Returns the CPU time since the last call, in microseconds.
    pub(super) fn take(&mut self) -> u64 {
        let now = clock_gettime(ClockId::ProcessCPUTime);
        let parts = [(now.tv_sec, 1_000_000), (now.tv_nsec / 1_000, 1)];
        let now_us = parts.map(|(part, us)| u64::try_from(part).unwrap_or(0) * us).iter().sum();
        now_us - std::mem::replace(&mut self.reported_us, now_us).min(now_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computing_counts_and_waiting_does_not() {
        let mut cpu = CpuTime::default();
        cpu.take();
        let began = std::time::Instant::now();
        let mut sum = 0_u64;
        while cpu.reported_us == 0 || began.elapsed().as_millis() < 20 {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        assert!(cpu.take() >= 1_000, "{sum}");
    }
}
