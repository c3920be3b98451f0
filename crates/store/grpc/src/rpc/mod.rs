//! Code shared by all gRPC calls: deadlines, response memory, the queue of heavy reads and error statuses.
//!
//! Used by the services and by change streams. This module must not depend on any service.

pub mod deadline;
pub mod framed;
pub mod response_memory;
pub(crate) mod scans;
pub(crate) mod slots;
pub mod status;
pub mod trace;
