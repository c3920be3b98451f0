//! Quorate's workers: they run the processes of networks, and carry the messages between them.
//!
//! ```text
//!   Worker: its assigned partitions --> processes, sources --> Flow --> links to other workers
//! ```
//!
//! Every message submitted to a network is either fully processed or reported as failed, with a
//! reason. Its sender retains it until all its downstream messages are finished, and redelivers it
//! only if the receiving process has restarted. [`flow`] describes the protocol.
//!
//! The items that `quorate::worker` does not export are internal, and can change in any release.
//!
//! This crate must know the coordinators only through the client library.

mod caller;
mod command;
mod components;
mod control_groups;
mod directory;
mod failed;
mod files;
pub mod flow;
mod host;
mod identity;
mod link;
pub mod message;
mod metrics;
mod nats;
mod problems;
mod process;
mod shared_flow;
mod source;
mod store;
mod suspension;
#[cfg(test)]
mod testing;

use quorate_platform::backoff;

pub mod guard {
    //! Supervises the commands of components. A program that runs any must begin `main` with [`serve_if_guard`].

    pub use quorate_supervisor::{Daemons, Ended, Guard, Guarded, How, News, Pace, serve_if_guard};
}

/// For the `quorate` command and the Python package only.
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        components::hosted,
        failed::{DeadLetter, Overflow},
        files::read_lines,
        problems::{ReportedProblem, reported_lag, reported_problems},
        process::{Hosting, start_failure},
        source::{Lag, OffsetCheck, Rewind},
        suspension::Journal,
    };
}

pub use self::{
    caller::{Caller, CallerError, CallerOptions, RequestError, Sending},
    command::ComponentsError,
    components::Components,
    control_groups::ControlGroupError,
    failed::{FailedMessage, failed_prefix},
    host::{Worker, WorkerError, WorkerEvent, WorkerLimits, WorkerOptions},
    message::Message,
    process::{BatchOptions, BatchProcess, Failure, Output, Process, Sent},
    source::{Record, Source},
};
