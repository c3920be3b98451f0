//! The released modules whose items live in the internal crates.
//!
//! These are allowlists: an item of those crates is not public API until it is named here.

pub mod clock {
    //! The wall clock, which tests and simulations can replace.

    pub use quorate_replica::clock::{Clock, SystemClock};
}

pub mod controller {
    //! Counters of the leader's controllers.

    pub use quorate_control::activity::{
        Activity, ControllerCounts, ControllerName, HoldReason, MoveCause,
    };
    #[expect(deprecated, reason = "released paths")]
    pub use quorate_control::compat::{
        Acts, Balancer, Connections, ConnectionsHeld, Controller, Distribution, Held, Idle, Why,
    };
}

pub mod coordinator {
    //! The handle for reads and writes in this process, and the types of their results.

    pub use quorate_control::{
        activity::{PanicPlace, Panics},
        coordinator::Coordinator,
    };
    pub use quorate_replica::outcome::{Committed, Fate, Freshness, Role, Status, Unanswered};
}

pub mod health {
    //! Health checks, which the leader runs and turns into alerts. Add your own with [`HealthCheck`].
    //!
    //! ```
    //! use quorate_node::{
    //!     core::{Name, Severity},
    //!     health::{Finding, Findings, HealthCheck, HealthContext},
    //! };
    //!
    //! /// There must be a worker.
    //! struct SomeWorker;
    //!
    //! #[async_trait::async_trait]
    //! impl HealthCheck for SomeWorker {
    //!     fn name(&self) -> Name {
    //!         Name::new("some_worker").expect("a valid name")
    //!     }
    //!
    //!     async fn check(&self, context: &HealthContext) -> Result<Findings, String> {
    //!         let none = (context.state().workers() == 0)
    //!             .then(|| ("workers".into(), Finding::new(Severity::Warning, "there is none")));
    //!         Ok(none.into_iter().collect())
    //!     }
    //! }
    //! ```

    #[expect(deprecated, reason = "released paths")]
    pub use quorate_control::compat::{CheckSeen, HealthSeen, Told, WebhookSeen};
    pub use quorate_control::{
        activity::{CheckCounts, HealthActivity, HealthCounts, WebhookCounts},
        health::{Checks, Finding, Findings, HealthCheck, HealthContext, Pace, Recovery, Scope},
    };
}

pub mod http {
    //! `/metrics`, `/health`, `/ready` and `/live`, for an HTTP server of your own.

    pub use quorate_grpc::http::{Shown, routes, serve};
}

pub mod members {
    //! The members of a cluster, and changes of the membership.

    pub use quorate_replica::members::{MemberChange, MemberInfo, Standing, list};
}

pub mod metrics {
    //! Prometheus metrics.

    pub use quorate_grpc::metrics::{
        ConnectionMetrics, LeaderMetrics, Metrics, RpcMetrics, SessionMetrics, StateCollector,
        StorageCollector, StreamMetrics, WriteMetrics,
    };
}

pub mod network {
    //! Planning of networks, splits and merges.

    pub use quorate_control::network::{
        AppliedNetwork, ApplyError, DryRun, PARTITIONS_DEFAULT, Planned, PlannedReshape, Reshape,
        Wanted, apply_network, choose_policy, dry_run, plan_apply, plan_reshape, reshaped_at,
        summaries, summary,
    };
}

pub mod planner {
    //! Runs planning jobs outside consensus, a bounded number at a time.

    pub use quorate_control::planner::{NoPlan, PLANS_MAX, Planner};
}

pub mod rejoin {
    //! The identity of a member that returns on an empty disk.

    pub use quorate_replica::rejoin::{FILE, Rejoin, follow};
}

pub mod restore {
    //! Creates the data directories of a new cluster from a backup, offline.

    #[doc(hidden)]
    pub use quorate_replica::restore::internal;
    pub use quorate_replica::restore::{
        Choice, RestoreFailure, Restored, read_backup, restore, restore_raised,
    };
}

pub mod service {
    //! The gRPC services for clients, for a tonic server of your own.

    pub use quorate_grpc::service::{Context, client_routes, is_serving};
}

pub mod transport {
    //! The transport between coordinators, which tests and simulations can replace.

    pub use quorate_replica::transport::{
        Lane, Peer, PeerError, PeerErrorKind, PeerStream, Transport,
    };

    pub mod grpc {
        //! The client side of the gRPC transport.

        pub use quorate_replica::transport::grpc::{GrpcTransport, MESSAGE_BYTES_MAX, Timing};
    }

    pub mod server {
        //! The server side of the gRPC transport.

        pub use quorate_replica::transport::server::routes;
    }
}

pub mod watch {
    //! The server of change streams.

    pub use quorate_grpc::watch::{WatchServer, Watches};
}
