//! Workers of Quorate: run the processes of networks, and carry the messages between them.
//!
//! ```text
//!   Worker: what it owns, as the cluster says --> processes, sources --> Flow --> links to other workers
//! ```
//!
//! A message that came into a network ends there: finished, or failed with a reason. Its sender keeps it until everything that
//! came of it is finished, and sends it again only when the process that receives it began anew. [`flow`] has the rules.
//!
//! Must not know the coordinators beyond what the client library says.

mod caller;
mod command;
mod components;
mod control_groups;
mod denial;
mod directory;
mod failed;
mod files;
pub mod flow;
pub mod guard;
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

use quorate_platform::backoff;

/// For the `quorate` command and the Python package only. Not part of the released API.
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        components::hosted,
        failed::{DeadLetter, Overflow},
        files::read_lines,
        problems::{ReportedProblem, reported_lag, reported_problems},
        process::Hosting,
        source::{Lag, Rewind},
        suspension::{Journal, outdated_workers},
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
