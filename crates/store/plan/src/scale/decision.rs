//! Scaling decisions and their reasons, both structured and as text.

use std::fmt;

use quorate_core::Name;

/// The scaling decision for one process. `Display` renders it as one human-readable line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleDecision {
    /// The process.
    pub process: Name,
    /// The current number of instances.
    pub parallelism: u32,
    /// The rule's recommendation, clamped to the process's bounds. Without observations, the
    /// current parallelism, also clamped.
    pub recommended: u32,
    /// The number of instances to run now, after all limits.
    pub wanted: u32,
    /// The rule's assessment of the load.
    pub finding: Finding,
    /// Why a rule other than the policy's was used, if one was.
    pub fallback: Option<Fallback>,
    /// The limits that changed the rule's result, in the order applied.
    pub limits: Vec<Limit>,
    /// The measured rates behind the decision. `None` if it is based on load alone.
    pub rates: Option<MeasuredRates>,
}

/// The measured rates of a process, in messages per 1,000 seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MeasuredRates {
    /// The input rate that the process would see if everything upstream kept up.
    pub offered: u64,
    /// The true processing rate: what one instance handles while it is busy.
    pub of_instance: u64,
}

/// A scaling rule's assessment of a process. Loads are in parts per million of capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// More instances are needed.
    AboveTarget {
        /// The mean load.
        load_ppm: u64,
        /// The target.
        target_ppm: u32,
    },
    /// The load is below half of the target, so half as many instances suffice.
    BelowHalf {
        /// The mean load.
        load_ppm: u64,
        /// The target.
        target_ppm: u32,
    },
    /// The load is between half of the target and the target.
    OnTarget {
        /// The mean load.
        load_ppm: u64,
        /// The target.
        target_ppm: u32,
    },
    /// The load is beyond a threshold but within the tolerance, so nothing changes.
    WithinTolerance {
        /// The mean load, or the load at the offered rate.
        load_ppm: u64,
        /// The target.
        target_ppm: u32,
    },
    /// The parallelism was computed from the offered rate and the rate of one instance.
    Rate {
        /// The load that the current instances would need in order to process the offered rate.
        load_ppm: u64,
        /// The target.
        target_ppm: u32,
    },
    /// There is no observation of the present parallelism within the window.
    NoObservation,
}

/// Why a process was scaled by its load although the policy asks for true rates.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fallback {
    /// The process is on a cycle, and the policy falls back for cycles.
    OnCycle,
    /// The process's cycle sends itself as much as it processes, so its external input rate cannot
    /// be inferred.
    ClosedCycle,
    /// The rates of `process` are unknown. That is the scaled process itself, an upstream one, or
    /// one on its cycle.
    RatesUnknown {
        /// The process.
        process: Name,
    },
}

/// A limit that changed a rule's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit {
    /// The process's minimum parallelism.
    Least {
        /// The bound.
        min: u32,
    },
    /// The process's maximum parallelism.
    Most {
        /// The bound.
        max: u32,
    },
    /// Scale-down stabilization: a recent recommendation was higher.
    HeldByStabilisation {
        /// The number of instances that are kept.
        at: u32,
        /// When the hold ends, in milliseconds of the caller's clock.
        until_ms: u64,
    },
    /// The scale-up rate limit.
    UpLimit {
        /// The highest parallelism that the limit allows now.
        to: u32,
    },
}

/// Formats parts per million as a percentage, without trailing zeros.
struct Percent(u64);

impl fmt::Display for Percent {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.0 / 10_000)?;
        let (mut rest, mut digits) = (self.0 % 10_000, 4);
        while rest > 0 && rest % 10 == 0 {
            (rest, digits) = (rest / 10, digits - 1);
        }
        if rest > 0 { write!(out, ".{rest:0digits$}%") } else { out.write_str("%") }
    }
}

/// Formats messages per 1,000 seconds as messages per second.
struct PerSecond(u64);

impl fmt::Display for PerSecond {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            few if few < 10_000 && few % 1_000 != 0 => {
                write!(out, "{}.{}", few / 1_000, few % 1_000 / 100)
            }
            many => write!(out, "{}", many / 1_000),
        }
    }
}

impl fmt::Display for ScaleDecision {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.wanted == self.parallelism {
            write!(out, "{} stays at {}: ", self.process, self.wanted)?;
        } else {
            write!(out, "{} {} -> {}: ", self.process, self.parallelism, self.wanted)?;
        }
        write!(out, "{}", self.finding)?;
        if let Some(MeasuredRates { offered, of_instance }) = self.rates {
            let (offered, each) = (PerSecond(offered), PerSecond(of_instance));
            write!(
                out,
                ", because {offered} messages per second arrive and an instance handles {each}"
            )?;
        }
        if let Some(fallback) = &self.fallback {
            write!(out, " (by load: {fallback})")?;
        }
        self.limits.iter().try_for_each(|limit| write!(out, "; {limit}"))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (before, load_ppm, after, target_ppm) = match self {
            Self::AboveTarget { load_ppm, target_ppm } => {
                ("load", load_ppm, "is above the target", target_ppm)
            }
            Self::BelowHalf { load_ppm, target_ppm } => {
                ("load", load_ppm, "is below half of the target", target_ppm)
            }
            Self::OnTarget { load_ppm, target_ppm } => {
                ("load", load_ppm, "is between half of the target and the target", target_ppm)
            }
            Self::WithinTolerance { load_ppm, target_ppm } => {
                ("load", load_ppm, "is within tolerance of the target", target_ppm)
            }
            Self::Rate { load_ppm, target_ppm } => {
                ("its whole input is a load of", load_ppm, "for the target", target_ppm)
            }
            Self::NoObservation => return out.write_str("no load was reported"),
        };
        let (load, target) = (Percent(*load_ppm), Percent(u64::from(*target_ppm)));
        write!(out, "{before} {load} {after} {target}")
    }
}

impl fmt::Display for Fallback {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OnCycle => out.write_str("it is part of a cycle"),
            Self::ClosedCycle => out.write_str("its cycle sends all output back to itself"),
            Self::RatesUnknown { process } => write!(out, "the rates of {process} are not known"),
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Least { min } => write!(out, "the minimum is {min}"),
            Self::Most { max } => write!(out, "the maximum is {max}"),
            Self::HeldByStabilisation { at, until_ms } => {
                write!(out, "kept at {at} until {until_ms} ms, in case the load returns")
            }
            Self::UpLimit { to } => write!(out, "the growth limit allows {to}"),
        }
    }
}
