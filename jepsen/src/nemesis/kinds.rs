//! The kinds of faults within each class, as histories and reports name them.

use serde::{Deserialize, Serialize};

use super::fault::FaultClass;

/// An enumeration of names: a list of all, and each as it is written.
macro_rules! names {
    ($(#[$about:meta])* $type:ident { $($(#[$doc:meta])+ $variant:ident = $name:literal,)+ }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub(crate) enum $type { $($(#[$doc])+ #[serde(rename = $name)] $variant,)+ }

        impl $type {
            /// All of them; those that hit the leader first.
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),+];

            /// As it is written.
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),+ }
            }
        }
    };
}

names! {
    /// A fault that aims at one mistake in the user's program.
    Scenario {
        /// A copy's writes are applied, and their responses are lost.
        LostResponse = "lost_response",
        /// A copy's responses to the other copies are lost.
        LostPeerResponse = "lost_peer_response",
        /// A copy and the coordinator that it uses are cut off together.
        WithCoordinator = "with_coordinator",
        /// A copy's writes arrive after its shards have got a new owner.
        HeldWrite = "held_write",
    }
}

impl Scenario {
    /// Its name in the coverage table.
    pub(crate) const fn heading(self) -> &'static str {
        match self {
            Self::LostResponse => "lost response",
            Self::LostPeerResponse => "lost peer response",
            Self::WithCoordinator => "with coordinator",
            Self::HeldWrite => "held write",
        }
    }

    /// The class to which it belongs. Only `kill` may crash a copy.
    pub(crate) const fn class(self) -> FaultClass {
        match self {
            Self::LostResponse | Self::LostPeerResponse | Self::WithCoordinator => {
                FaultClass::Partition
            }
            Self::HeldWrite => FaultClass::Kill,
        }
    }
}

names! {
    /// What happens to name lookups.
    Outage {
        /// They fail with SERVFAIL, and the leader is killed.
        Fail = "fail",
        /// They take 1 to 2 s, and any one member is restarted.
        Slow = "slow",
        /// They get no response, and the leader is killed.
        Hang = "hang",
        /// They fail with NXDOMAIN, and the leader is killed.
        Missing = "missing",
    }
}

names! {
    /// What happens while all coordinators are short of CPU.
    Starvation {
        /// All are killed and restarted.
        RestartAll = "restart_all",
        /// The leader is killed and restarted.
        RestartLeader = "restart_leader",
        /// The workload continues.
        Loaded = "loaded",
    }
}

names! {
    /// Which connections are held, and under which load.
    Stall {
        /// The leader's, while the workload is suspended.
        LeaderLight = "leader_light",
        /// The leader's, under the workload.
        LeaderHeavy = "leader_heavy",
        /// A random half of all, under either load.
        Random = "random",
    }
}

names! {
    /// Who can reach whom.
    Reach {
        /// Arbitrary, but the leader runs and reaches no quorum.
        LeaderPartial = "leader_partial",
        /// No connection to the leader's peer port works; its own connections do.
        LeaderInbound = "leader_inbound",
        /// One member's peer port accepts no new connections.
        NewInbound = "new_inbound",
        /// Arbitrary outside of one majority; members may be down.
        Random = "random",
    }
}

names! {
    /// How the network is cut.
    Shape {
        /// The leader with too few others against the rest.
        LeaderMinority = "leader_minority",
        /// Two groups as equal as they can be.
        Half = "half",
        /// Every coordinator sees a majority, each another one.
        MajorityRing = "majority_ring",
        /// One coordinator's messages get lost in one direction.
        OneWay = "one_way",
        /// One coordinator sees no other, but its clients still see it.
        Isolated = "isolated",
        /// Two groups that only one coordinator joins.
        Bridge = "bridge",
        /// One coordinator sees nobody, clients included.
        Unplugged = "unplugged",
    }
}

names! {
    /// Who is hit.
    Target {
        /// The leader.
        Leader = "leader",
        /// Any one.
        One = "one",
        /// A majority.
        Majority = "majority",
        /// All at once.
        All = "all",
    }
}

names! {
    /// How many packets get lost.
    Rate {
        /// Many: 30 % on the links of the leader.
        Leader30 = "leader_30",
        /// Few: 5 % on all links.
        All5 = "all_5",
        /// Many: 20 % on all links.
        All20 = "all_20",
        /// Most: 60 % on half of all ways, drawn one by one.
        Some60 = "some_60",
    }
}

names! {
    /// How late packets are.
    Lag {
        /// The leader's, by 100 ms.
        Leader = "leader_100ms",
        /// Everybody's, by 30 ms.
        All = "all_30ms",
        /// Everybody's, by 50 ms give or take 50, so that they overtake each other.
        Jitter = "jitter",
    }
}

names! {
    /// How a wall clock moves.
    Motion {
        /// The leader's jumps by up to an hour.
        LeaderStep = "leader_step",
        /// Some jump forward by up to a day.
        Forward = "forward",
        /// Some jump back by up to a day.
        Back = "back",
        /// Some jump to and fro, several times a second.
        Strobe = "strobe",
    }
}

names! {
    /// What happens to barriers (fsync, fdatasync).
    Barrier {
        /// The leader's take some 300 ms.
        SlowLeader = "slow_leader",
        /// The leader's fail.
        FailLeader = "fail_leader",
        /// A majority's take some 100 ms.
        SlowMajority = "slow_majority",
        /// One coordinator's fail.
        FailOne = "fail_one",
        /// A majority's fail.
        FailMajority = "fail_majority",
    }
}

names! {
    /// Who is restarted after whom.
    Order {
        /// Whoever leads, again and again, as often as there are coordinators.
        Leaders = "leaders",
        /// Everybody once, in an order drawn by lot.
        Rolling = "rolling",
    }
}

names! {
    /// How the membership changes; it changes back when the fault is over.
    Change {
        /// The leader's place is taken by a coordinator on a spare host.
        ReplaceLeader = "replace_leader",
        /// A coordinator on a spare host joins, learns and is promoted.
        Grow = "grow",
        /// One coordinator is removed, and comes back empty under a new id.
        Shrink = "shrink",
        /// One coordinator's place is taken by one on a spare host.
        Replace = "replace",
    }
}

names! {
    /// How leadership moves.
    Storm {
        /// To whomever the lot falls on, some five times a second.
        Random = "random",
        /// To and fro between two.
        PingPong = "ping_pong",
    }
}

names! {
    /// What meets the checkpoints and purges that come all the time.
    Stress {
        /// The leader is paused and must be brought up from a checkpoint.
        LagLeader = "lag_leader",
        /// One coordinator is paused and must be brought up from a checkpoint.
        LagOne = "lag_one",
        /// One coordinator is killed and started at once, several times.
        KillOne = "kill_one",
        /// All are killed and started at once, several times.
        KillAll = "kill_all",
    }
}
