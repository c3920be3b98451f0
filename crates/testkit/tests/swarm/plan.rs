//! What a seed can turn on.

use rand::{RngExt as _, rngs::StdRng};

/// Declares an enum, and a function that draws a subset of it.
macro_rules! choices {
    ($($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident,)* })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum $name {
            $($(#[$about])* $variant,)*
        }

        impl $name {
            fn subset(random: &mut StdRng) -> Vec<Self> {
                [$(Self::$variant),*].into_iter().filter(|_| random.random()).collect()
            }
        }
    )*};
}

choices! {
    /// What the service uses besides `load` and `save`.
    Feature {
        Task,
        WarmUp,
        Standbys,
        RestartGrace,
        Links,
        Singleton,
        Grants,
        /// A request routes a second key while it holds the first.
        SecondKey,
        /// A save's write continues when its future is dropped, as in a database server.
        DetachedWrites,
        /// The state keeps the handle that `load` got, and stops working when that ends.
        KeptHandle,
        /// Every wait for the library is cancelled and repeated.
        Cancellation,
        /// The set starts with twelve shards instead of four.
        ManyShards,
        /// The loads of a copy share one link, and so do its saves.
        SharedLink,
        /// Each copy declares how many shards it can own.
        Capacities,
        /// Another service has a set of its own in the cluster.
        SecondSet,
        PeriodicSaves,
    }

    /// What the operator does, or what happens to the machines.
    Action {
        Join,
        Drain,
        Pin,
        Move,
        Deploy,
        Resize,
        GiveBack,
        Evict,
        Kill,
        Isolate,
        Pause,
        Outage,
        LeaderChange,
        /// Loads and saves fail on all copies.
        DatabaseOutage,
        /// No copy reaches the coordinators, which are healthy.
        IsolateAll,
    }

    /// The user's code.
    Callback {
        Load,
        Save,
        Preload,
        Follow,
        Task,
        Request,
        Job,
        Drop,
    }

    /// How it misbehaves.
    Fault {
        Slow,
        Fails,
        FailsLate,
        /// Until the misbehaviour ends.
        Hangs,
        NeverReturns,
        Panics,
    }
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) features: Vec<Feature>,
    pub(crate) actions: Vec<Action>,
    pub(crate) callbacks: Vec<Callback>,
    pub(crate) faults: Vec<Fault>,
}

impl Plan {
    pub(crate) fn draw(random: &mut StdRng) -> Self {
        Self {
            features: Feature::subset(random),
            actions: Action::subset(random),
            callbacks: Callback::subset(random),
            faults: Fault::subset(random),
        }
    }
}
