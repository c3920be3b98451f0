//! Load scenarios: the input offered to a network over time.

/// Passengers of New York's taxis on 1 July 2014, by half hours. Data: New York City Taxi and Limousine Commission, as counted
/// for the Numenta Anomaly Benchmark.
const TAXI_PASSENGERS: [u32; 48] = [
    10_844, 8_127, 6_210, 4_656, 3_820, 2_873, 2_369, 2_064, 2_221, 2_158, 2_515, 4_364, 6_526,
    11_039, 13_857, 15_865, 17_920, 20_346, 19_539, 20_107, 18_984, 17_720, 17_249, 18_463, 18_908,
    18_886, 18_178, 19_459, 19_546, 20_591, 19_380, 18_544, 16_228, 15_013, 17_203, 19_525, 22_966,
    27_598, 26_827, 24_904, 22_875, 20_394, 23_401, 24_439, 23_318, 21_733, 20_104, 16_111,
];
const HALF_HOUR_S: u64 = 1_800;
const HOUR_S: u64 = 3_600;
/// The low and the high message rate, per second.
const FEW: f64 = 200.0;
const MANY: f64 = 2_000.0;

/// A load scenario.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) name: &'static str,
    pub(super) seconds: u64,
    /// Messages per second, as a function of the time in seconds.
    pub(super) rate: fn(u64) -> f64,
    /// Cost multiplier of the second process, as a function of the time in seconds.
    pub(super) cost: fn(u64) -> f64,
    /// Fraction of all messages that share one hot key.
    pub(super) hot: f64,
    /// Speed of the first worker relative to the others.
    pub(super) speed: f64,
}

const EVEN: Load =
    Load { name: "", seconds: 4 * HOUR_S, rate: step, cost: |_| 1.0, hot: 0.0, speed: 1.0 };

pub(super) const LOADS: [Load; 6] = [
    Load { name: "a recorded day", seconds: 24 * HOUR_S, rate: day, ..EVEN },
    Load { name: "ten times as much for an hour", ..EVEN },
    Load { name: "bursts of five minutes", rate: bursts, ..EVEN },
    Load { name: "a hot key", rate: |second| step(second) / 4.0, hot: 0.6, ..EVEN },
    Load { name: "a process gets slow", rate: |_| 500.0, cost: slow, ..EVEN },
    Load { name: "a worker half as fast", rate: |second| step(second) / 2.0, speed: 0.5, ..EVEN },
];

/// The recorded day, interpolated linearly between half hours.
fn day(second: u64) -> f64 {
    let at = (second / HALF_HOUR_S) as usize;
    let value = |at: usize| f64::from(TAXI_PASSENGERS[at % TAXI_PASSENGERS.len()]);
    let part = (second % HALF_HOUR_S) as f64 / HALF_HOUR_S as f64;
    (value(at) + (value(at + 1) - value(at)) * part) * MANY / 27_598.0
}

/// Ramps up tenfold within a minute, and drops back after an hour.
fn step(second: u64) -> f64 {
    match second {
        HOUR_S..7_200 => FEW + (MANY - FEW) * ((second - HOUR_S) as f64 / 60.0).min(1.0),
        _ => FEW,
    }
}

fn bursts(second: u64) -> f64 {
    if second % HALF_HOUR_S >= HALF_HOUR_S - 300 { 1_000.0 } else { FEW }
}

fn slow(second: u64) -> f64 {
    if (HOUR_S..2 * HOUR_S).contains(&second) { 3.0 } else { 1.0 }
}
