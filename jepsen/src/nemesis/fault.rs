//! The names of faults.
//!
//! Owns the vocabulary that schedules, histories and the command line share, and what is known of a
//! class without making it: its kinds, what it asks of a run, which classes it must not meet. Must
//! not know how a fault is made.

use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use super::kinds::{
    Barrier, Change, Lag, Motion, Order, Outage, Rate, Reach, Scenario, Shape, Stall, Starvation,
    Storm, Stress, Target,
};

/// A class of faults, as the command line names them.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub(crate) enum FaultClass {
    /// No faults at all.
    None,
    /// The network between coordinators is cut; all shapes are mixed.
    Partition,
    /// Coordinators are killed (SIGKILL) and started again.
    Kill,
    /// Coordinators are stopped (SIGSTOP) and go on (SIGCONT).
    Pause,
    /// Packets between coordinators get lost at random.
    Loss,
    /// Packets of coordinators arrive late.
    Delay,
    /// The wall clock of coordinators jumps.
    Clock,
    /// The disk of coordinators is full.
    Disk,
    /// Barriers of coordinators' disks are slow, or fail.
    SlowDisk,
    /// Coordinators are stopped in good order (SIGTERM) and started again, one after the other.
    Restart,
    /// Coordinators join and leave.
    Membership,
    /// Leadership is handed over again and again.
    Transfer,
    /// Checkpoints and purges come all the time, while coordinators lag or are killed.
    Compact,
    /// The power of coordinators' disks is cut.
    Power,
    /// A copy of a service is killed, loses its data directory, and is started again.
    Wipe,
    /// Each direction of each peer connection is held across elections, and released in any order.
    Hold,
    /// The bandwidth of coordinators' links is limited.
    Bandwidth,
    /// Connectivity is asymmetric, while a majority stays connected.
    Links,
    /// The fsync of one coordinator hangs.
    HungDisk,
    /// Name lookups fail, hang or are slow, while a coordinator is killed and restarted.
    Dns,
    /// Coordinators get 3% of a core each, also across restarts.
    Cpu,
    /// One coordinator's large packets are lost, while small ones pass.
    Mtu,
    /// One follower's link is too slow for the writes, under default settings.
    SlowFollower,
    /// All that this machine can do except dns, cpu, mtu and slow_follower, several at once.
    Mixed,
}

/// One kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FaultKind {
    /// The network is cut.
    Partition(Shape),
    /// Coordinators are killed.
    Kill(Target),
    /// Coordinators are paused.
    Pause(Target),
    /// A fault of this class hits one copy of the user's program.
    Worker(FaultClass),
    /// A fault of this class hits all coordinators for longer than the session TTL.
    Outage(FaultClass),
    /// Several steps hit one copy of the user's program.
    Scenario(Scenario),
    /// Packets get lost.
    Loss(Rate),
    /// Packets are late.
    Delay(Lag),
    /// Wall clocks jump.
    Clock(Motion),
    /// Disks are full.
    Disk(Target),
    /// Barriers are slow or fail.
    SlowDisk(Barrier),
    /// Restarts in good order.
    Restart(Order),
    /// Members come and go.
    Membership(Change),
    /// Leadership moves.
    Transfer(Storm),
    /// Checkpoints and purges under stress.
    Compact(Stress),
    /// Power is cut.
    Power(Target),
    /// A data directory is deleted.
    Wipe(Target),
    /// Peer connections are held.
    Hold(Stall),
    /// Links are slow.
    Bandwidth(Target),
    /// Connectivity is asymmetric.
    Links(Reach),
    /// An fsync hangs.
    HungDisk(Target),
    /// Name lookups are disturbed.
    Dns(Outage),
    /// CPU is scarce.
    Cpu(Starvation),
    /// Large packets are lost.
    Mtu(Target),
    /// A follower falls behind.
    SlowFollower(Target),
}

/// How many of the classes a mixed run must have met to be one.
const MIXED_MIN: usize = 3;

impl FaultClass {
    /// All classes.
    pub(crate) const ALL: [Self; 24] = [
        Self::None,
        Self::Partition,
        Self::Kill,
        Self::Pause,
        Self::Loss,
        Self::Delay,
        Self::Clock,
        Self::Disk,
        Self::SlowDisk,
        Self::Restart,
        Self::Membership,
        Self::Transfer,
        Self::Compact,
        Self::Power,
        Self::Wipe,
        Self::Hold,
        Self::Bandwidth,
        Self::Links,
        Self::HungDisk,
        Self::Dns,
        Self::Cpu,
        Self::Mtu,
        Self::SlowFollower,
        Self::Mixed,
    ];

    /// The classes that copies of a service run under, besides stalled connections and disks.
    pub(crate) const OF_SERVICE: [Self; 4] = [Self::Partition, Self::Kill, Self::Pause, Self::Wipe];

    /// As the command line names it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Partition => "partition",
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Loss => "loss",
            Self::Delay => "delay",
            Self::Clock => "clock",
            Self::Disk => "disk",
            Self::SlowDisk => "slow_disk",
            Self::Restart => "restart",
            Self::Membership => "membership",
            Self::Transfer => "transfer",
            Self::Compact => "compact",
            Self::Power => "power",
            Self::Wipe => "wipe",
            Self::Hold => "hold",
            Self::Bandwidth => "bandwidth",
            Self::Links => "links",
            Self::HungDisk => "hung_disk",
            Self::Dns => "dns",
            Self::Cpu => "cpu",
            Self::Mtu => "mtu",
            Self::SlowFollower => "slow_follower",
            Self::Mixed => "mixed",
        }
    }

    /// What it does, in a few words.
    pub(crate) const fn about(self) -> &'static str {
        match self {
            Self::None => "no faults",
            Self::Partition => "the network between coordinators is cut",
            Self::Kill => "SIGKILL, and a start later",
            Self::Pause => "SIGSTOP, and SIGCONT later",
            Self::Loss => "packets get lost at random (nftables)",
            Self::Delay => "packets are delayed and reordered",
            Self::Clock => "the wall clock jumps (libfaketime)",
            Self::Disk => "the disk is full",
            Self::SlowDisk => "fsync is slow or fails (strace)",
            Self::Restart => "SIGTERM and a start, one after the other",
            Self::Membership => "coordinators join and leave",
            Self::Transfer => "leadership is handed over again and again",
            Self::Compact => "checkpoints and purges all the time, with laggards and kills",
            Self::Power => "the disk's power is cut (ext4 on a loop device; root)",
            Self::Wipe => "SIGKILL, and a start with an empty data directory (workload shards)",
            Self::Hold => "peer connections are held across elections, and released in any order",
            Self::Bandwidth => "links carry 128 kbit/s to 8 Mbit/s (tc)",
            Self::Links => "asymmetric connectivity and blocked peer ports (nftables)",
            Self::HungDisk => "fsync hangs on one coordinator (strace)",
            Self::Dns => "name lookups fail, hang or are slow, while a coordinator restarts",
            Self::Cpu => "coordinators get 3% of a core each, with TLS and restarts",
            Self::Mtu => "one coordinator's large packets are lost, under large writes (nftables)",
            Self::SlowFollower => "a follower's link is too slow for the writes (tc)",
            Self::Mixed => "several at once, except dns, cpu, mtu and slow_follower",
        }
    }

    /// Its kinds that mean something among so many coordinators; those that hit the leader first.
    pub(crate) fn kinds(self, nodes: usize) -> Vec<FaultKind> {
        fn all<T: Copy>(names: &[T], kind: impl Fn(T) -> FaultKind) -> Vec<FaultKind> {
            names.iter().map(|name| kind(*name)).collect()
        }
        match self {
            // The mixed run's kinds are those of its classes.
            Self::None | Self::Mixed => Vec::new(),
            Self::Partition => {
                // Among three, everybody's majority is everybody.
                let shapes = Shape::ALL.iter().copied();
                let fit = shapes.filter(|shape| nodes > 3 || *shape != Shape::MajorityRing);
                fit.map(FaultKind::Partition).collect()
            }
            Self::Kill => all(Target::ALL, FaultKind::Kill),
            Self::Pause => all(Target::ALL, FaultKind::Pause),
            Self::Loss => all(Rate::ALL, FaultKind::Loss),
            Self::Delay => all(Lag::ALL, FaultKind::Delay),
            Self::Clock => all(Motion::ALL, FaultKind::Clock),
            Self::Disk => all(Target::ALL, FaultKind::Disk),
            Self::SlowDisk => all(Barrier::ALL, FaultKind::SlowDisk),
            Self::Restart => all(Order::ALL, FaultKind::Restart),
            Self::Membership => all(Change::ALL, FaultKind::Membership),
            Self::Transfer => all(Storm::ALL, FaultKind::Transfer),
            Self::Compact => all(Stress::ALL, FaultKind::Compact),
            Self::Power => all(Target::ALL, FaultKind::Power),
            Self::Wipe => all(&[Target::Leader, Target::One], FaultKind::Wipe),
            Self::Hold => all(Stall::ALL, FaultKind::Hold),
            Self::Bandwidth => all(Target::ALL, FaultKind::Bandwidth),
            Self::Links => all(Reach::ALL, FaultKind::Links),
            Self::HungDisk => all(&[Target::Leader, Target::One], FaultKind::HungDisk),
            Self::Dns => all(Outage::ALL, FaultKind::Dns),
            Self::Cpu => all(Starvation::ALL, FaultKind::Cpu),
            Self::Mtu => all(&[Target::Leader, Target::One], FaultKind::Mtu),
            Self::SlowFollower => vec![FaultKind::SlowFollower(Target::One)],
        }
    }

    /// So many of its kinds come first, in their order: those that a run must not end without.
    pub(crate) const fn first_kinds(self) -> usize {
        match self {
            Self::None | Self::Mixed => 0,
            // The leader's place is taken, the cluster grows, it shrinks: each is something else.
            Self::Membership => 3,
            Self::Links | Self::Dns => 2,
            _ => 1,
        }
    }

    /// How many changes of leader a run with it, of so many seconds, must see.
    pub(crate) fn leader_changes(self, seconds: u64) -> u64 {
        match self {
            Self::None | Self::Loss | Self::Delay | Self::Clock | Self::Bandwidth => 0,
            Self::SlowFollower => 0,
            // The followers can commit without the leader's disk, so it may keep the lead and serve.
            Self::HungDisk => 0,
            // A leader can outlast the fault on its reserve.
            Self::Disk => 0,
            // Not every kind is sure to hit the leader.
            Self::Membership | Self::Compact | Self::Links | Self::Dns | Self::Mtu => 1,
            // A leader that restarts immediately can resume its term.
            Self::Cpu => 0,
            _ => (seconds / 30).max(1),
        }
    }

    /// Whether one of its faults takes long, whatever the schedule says.
    pub(crate) const fn takes_long(self) -> bool {
        matches!(self, Self::Disk | Self::SlowDisk | Self::Restart | Self::Membership | Self::Power)
            || matches!(self, Self::Hold | Self::Links | Self::HungDisk | Self::Dns | Self::Cpu)
            || matches!(self, Self::Mtu | Self::SlowFollower)
    }

    /// Whether a mixed run includes it. What the others require of the cluster would not be fair
    /// under further faults.
    pub(crate) const fn mixes(self) -> bool {
        !matches!(
            self,
            Self::None | Self::Mixed | Self::Dns | Self::Cpu | Self::Mtu | Self::SlowFollower
        )
    }

    /// Whether its faults must not meet this class's: at most one at a time does something to the
    /// files of coordinators, and none meets its like.
    pub(crate) fn excludes(self, other: Self) -> bool {
        let on_files = |class| {
            matches!(
                class,
                Self::Disk | Self::SlowDisk | Self::Membership | Self::Power | Self::Compact
            ) || class == Self::HungDisk
        };
        let are = |pair: [Self; 2]| pair == [self, other] || pair == [other, self];
        self == other
            || (on_files(self) && on_files(other))
            // Both route a host's packets through the same device.
            || are([Self::Hold, Self::Delay])
            // A process cannot stop gracefully while its fsync hangs.
            || are([Self::HungDisk, Self::Restart])
    }

    /// Whether these kinds of faults, as written, are what a run with this class must meet.
    pub(crate) fn is_met_by<'a>(self, kinds: impl Iterator<Item = &'a String>) -> bool {
        let classes: std::collections::BTreeSet<&str> =
            kinds.filter_map(|kind| kind.split(':').next()).collect();
        match self {
            Self::None => true,
            Self::Mixed => classes.len() >= MIXED_MIN,
            class => classes.contains(class.name()),
        }
    }
}

impl FaultKind {
    /// Its class.
    pub(crate) const fn class(self) -> FaultClass {
        match self {
            Self::Worker(class) | Self::Outage(class) => class,
            Self::Scenario(scenario) => scenario.class(),
            Self::Partition(_) => FaultClass::Partition,
            Self::Kill(_) => FaultClass::Kill,
            Self::Pause(_) => FaultClass::Pause,
            Self::Loss(_) => FaultClass::Loss,
            Self::Delay(_) => FaultClass::Delay,
            Self::Clock(_) => FaultClass::Clock,
            Self::Disk(_) => FaultClass::Disk,
            Self::SlowDisk(_) => FaultClass::SlowDisk,
            Self::Restart(_) => FaultClass::Restart,
            Self::Membership(_) => FaultClass::Membership,
            Self::Transfer(_) => FaultClass::Transfer,
            Self::Compact(_) => FaultClass::Compact,
            Self::Power(_) => FaultClass::Power,
            Self::Wipe(_) => FaultClass::Wipe,
            Self::Hold(_) => FaultClass::Hold,
            Self::Bandwidth(_) => FaultClass::Bandwidth,
            Self::Links(_) => FaultClass::Links,
            Self::HungDisk(_) => FaultClass::HungDisk,
            Self::Dns(_) => FaultClass::Dns,
            Self::Cpu(_) => FaultClass::Cpu,
            Self::Mtu(_) => FaultClass::Mtu,
            Self::SlowFollower(_) => FaultClass::SlowFollower,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Worker(_) => "worker",
            Self::Outage(_) => "outage",
            Self::Scenario(scenario) => scenario.name(),
            Self::Partition(shape) => shape.name(),
            Self::Kill(target)
            | Self::Pause(target)
            | Self::Disk(target)
            | Self::Power(target)
            | Self::Bandwidth(target)
            | Self::HungDisk(target)
            | Self::Mtu(target)
            | Self::SlowFollower(target)
            | Self::Wipe(target) => target.name(),
            Self::Hold(stall) => stall.name(),
            Self::Links(reach) => reach.name(),
            Self::Dns(outage) => outage.name(),
            Self::Cpu(starvation) => starvation.name(),
            Self::Loss(rate) => rate.name(),
            Self::Delay(lag) => lag.name(),
            Self::Clock(motion) => motion.name(),
            Self::SlowDisk(barrier) => barrier.name(),
            Self::Restart(order) => order.name(),
            Self::Membership(change) => change.name(),
            Self::Transfer(storm) => storm.name(),
            Self::Compact(stress) => stress.name(),
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.class().name(), self.name())
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn names_on_the_command_line_in_histories_and_in_reports_are_the_same() {
        for class in FaultClass::ALL {
            assert_eq!(class.to_possible_value().unwrap().get_name(), class.name());
            assert_eq!(serde_json::to_value(class).unwrap(), class.name());
            for kind in class.kinds(5) {
                assert_eq!(kind.class(), class);
                let json = serde_json::to_value(kind).unwrap();
                let (outer, inner) = json.as_object().unwrap().iter().next().unwrap();
                assert_eq!(kind.to_string(), format!("{outer}:{}", inner.as_str().unwrap()));
                assert!(kind.to_string().starts_with(class.name()));
            }
        }
        assert_eq!(FaultClass::value_variants().len(), FaultClass::ALL.len());
    }

    #[test]
    fn a_mixed_run_must_meet_several_classes() {
        let kinds = ["kill:one", "kill:all", "loss:all_5"].map(String::from);
        assert!(!FaultClass::Mixed.is_met_by(kinds.iter()));
        let kinds = ["kill:one", "disk:all", "loss:all_5"].map(String::from);
        assert!(FaultClass::Mixed.is_met_by(kinds.iter()));
        assert!(FaultClass::Disk.is_met_by(kinds.iter()));
        assert!(!FaultClass::SlowDisk.is_met_by(kinds.iter()));
    }

    #[test]
    fn growth_and_shrinkage_are_among_what_comes_first() {
        for nodes in [3, 5] {
            let kinds = FaultClass::Membership.kinds(nodes);
            let first = &kinds[..FaultClass::Membership.first_kinds()];
            for change in [Change::ReplaceLeader, Change::Grow, Change::Shrink] {
                assert!(first.contains(&FaultKind::Membership(change)), "{first:?}");
            }
        }
    }

    #[test]
    fn what_works_on_files_does_not_meet() {
        assert!(FaultClass::Disk.excludes(FaultClass::Power));
        assert!(FaultClass::Kill.excludes(FaultClass::Kill));
        assert!(!FaultClass::Kill.excludes(FaultClass::Disk));
    }
}
