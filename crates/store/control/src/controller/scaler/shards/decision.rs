//! Decides how many shards a process should have. Pure.
//!
//! The rule uses the sum of the shards' loads and not the highest. A hot key keeps one shard busy however many there are, and
//! must not make the count grow without end.

use std::fmt;

use quorate_core::{Settings, internal::SHARDS_MAX};

const WHOLE_PPM: u64 = 1_000_000;
/// Mean load at which backpressure starts to hide the real demand.
const SATURATED_PPM: u64 = 900_000;

/// The observed load of a sharded process, and its options for scaling.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    pub(super) shards: u32,
    /// The sum of the shards' loads.
    pub(super) load_ppm: u64,
    pub(super) target_ppm: u64,
    /// Whether adding instances cannot help: a shard is at its maximum, or its worker is full.
    pub(super) is_confined: bool,
    /// Number of workers that run a shard or could take one.
    pub(super) workers: u32,
}

impl fmt::Display for Demand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mean = self.load_ppm / u64::from(self.shards);
        write!(out, "mean load {}%, target {}%", mean / 10_000, self.target_ppm / 10_000)
    }
}

/// The leader's observations of a process since its shard count last changed.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The shard count, and when this leader first saw it.
    current: (u32, u64),
    /// Since when fewer shards would have sufficed, and the highest count needed in that time.
    low: Option<(u64, u32)>,
}

impl History {
    pub(super) fn decide(&mut self, demand: &Demand, settings: &Settings, now_ms: u64) -> u32 {
        let Demand { shards, load_ppm, target_ppm, is_confined, workers } = *demand;
        if self.current.0 != shards {
            *self = Self { current: (shards, now_ms), low: None };
        }
        let needed = u32::try_from(load_ppm.div_ceil(target_ppm)).unwrap_or(u32::MAX).max(1);
        if needed < shards {
            let (since_ms, most) = self.low.get_or_insert((now_ms, needed));
            *most = needed.max(*most);
            let is_stable = now_ms - *since_ms >= settings.scale_down_stabilisation_ms;
            return if is_stable { *most } else { shards };
        }
        self.low = None;
        let mean_ppm = load_ppm / u64::from(shards);
        let is_high =
            mean_ppm > target_ppm * (WHOLE_PPM + settings.scale_tolerance_ppm) / WHOLE_PPM;
        if !is_high || !is_confined || now_ms - self.current.1 < settings.scale_up_period_ms {
            return shards;
        }
        let wanted = if mean_ppm >= SATURATED_PPM { shards * 2 } else { needed.min(shards * 2) };
        wanted.min(workers).clamp(shards, SHARDS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demand(shards: u32, percent: u64) -> Demand {
        let load_ppm = percent * 10_000;
        Demand { shards, load_ppm, target_ppm: 700_000, is_confined: true, workers: 100 }
    }

    /// The decisions at these seconds.
    fn decide<const N: usize>(passes: [(u64, Demand); N]) -> [u32; N] {
        let mut history = History::default();
        passes.map(|(second, it)| history.decide(&it, &Settings::default(), second * 1_000))
    }

    #[test]
    fn it_grows_only_where_more_workers_help() {
        for (demand, wanted, case) in [
            (demand(4, 400), 8, "saturated"),
            (demand(4, 340), 5, "high"),
            (demand(4, 300), 4, "within the tolerance"),
            (demand(2, 105), 2, "a hot key"),
            (demand(40, 4_000), 64, "the limit"),
            (Demand { workers: 5, ..demand(4, 400) }, 5, "one free worker"),
            (Demand { workers: 2, ..demand(4, 400) }, 4, "workers were lost"),
            (Demand { is_confined: false, ..demand(1, 100) }, 1, "instances come first"),
        ] {
            assert_eq!(decide([(0, demand), (15, demand)]), [demand.shards, wanted], "{case}");
        }
    }

    #[test]
    fn it_shrinks_to_the_peak_of_a_whole_calm_window() {
        let at = |second, percent| (second, demand(4, percent));
        assert_eq!(decide([at(0, 10), at(100, 120), at(299, 0), at(300, 0)]), [4, 4, 4, 2]);
        assert_eq!(decide([at(0, 0), at(100, 250), at(300, 0), at(600, 0)]), [4, 4, 4, 1]);
        assert_eq!(decide([at(0, 0), (300, demand(2, 0))]), [4, 2], "a change restarts it");
    }
}
