//! A pipeline of four processes, simulated in steps of one second. No message is lost: under
//! backpressure, messages queue before the first process.

use super::load::Load;

/// Each process's name and cost per message in microseconds.
pub(super) const STAGES: [(&str, f64); 4] =
    [("read", 1_000.0), ("parse", 4_000.0), ("count", 3_000.0), ("store", 1_000.0)];
/// Indices of the stage whose cost rises in the slowdown scenario, and of the stage that needs
/// per-key ordering.
const SLOW: usize = 1;
const KEYED: usize = 2;
/// Queue capacity of every process except the first.
const QUEUE_MAX: f64 = 5_000.0;
const SECOND_US: f64 = 1_000_000.0;
/// Target utilization of an instance.
const TARGET: f64 = 0.7;

/// The processing capacity of one process.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Power {
    pub(super) instances: u32,
    /// Relative speed. 0 while the process is starting.
    pub(super) speed: f64,
}

/// Cumulative counters of one process.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Done {
    pub(super) handled: f64,
    pub(super) busy_us: f64,
    /// Time spent blocked by backpressure.
    pub(super) held_us: f64,
}

#[derive(Debug, Default)]
pub(super) struct Flow {
    /// Queue length of each process.
    pub(super) waiting: [f64; STAGES.len()],
    pub(super) done: [Done; STAGES.len()],
}

impl Flow {
    /// Simulates one second.
    pub(super) fn run(&mut self, load: &Load, second: u64, powers: &[Power; STAGES.len()]) {
        self.waiting[0] += (load.rate)(second);
        for at in (0..STAGES.len()).rev() {
            let Power { instances, speed } = powers[at];
            if speed == 0.0 {
                continue;
            }
            let cost_us = cost_us(load, second, at) / speed;
            let mut can = f64::from(instances) * SECOND_US / cost_us;
            if at == KEYED && load.hot > 0.0 {
                // A single instance receives all messages of the hot key.
                can = can.min(SECOND_US / cost_us / load.hot);
            }
            let room = self.waiting.get(at + 1).map_or(f64::INFINITY, |queue| QUEUE_MAX - queue);
            let could = self.waiting[at].min(can);
            let handled = could.min(room.max(0.0));
            self.waiting[at] -= handled;
            if let Some(next) = self.waiting.get_mut(at + 1) {
                *next += handled;
            }
            let done = &mut self.done[at];
            done.handled += handled;
            done.busy_us += handled * cost_us;
            done.held_us += if could > 0.0 { (1.0 - handled / could) * SECOND_US } else { 0.0 };
        }
    }

    /// Estimates the queueing delay of a new message in seconds, at the current arrival rate.
    pub(super) fn delay_s(&self, load: &Load, second: u64) -> f64 {
        self.waiting.iter().sum::<f64>() / (load.rate)(second)
    }
}

fn cost_us(load: &Load, second: u64, stage: usize) -> f64 {
    STAGES[stage].1 * if stage == SLOW { (load.cost)(second) } else { 1.0 }
}

/// Returns how many instances each process needs at `rate`, on workers of the given `speed`.
pub(super) fn needed(load: &Load, second: u64, rate: f64, speed: f64) -> [u32; STAGES.len()] {
    std::array::from_fn(|at| {
        let instances = rate * cost_us(load, second, at) / SECOND_US / speed / TARGET;
        (instances.ceil() as u32).max(1)
    })
}
