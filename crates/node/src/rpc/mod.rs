//! Code shared by all gRPC calls: deadlines, response headers, response memory and error statuses.
//!
//! Used by the services and by change streams. This module must not depend on any service.

pub(crate) mod deadline;
pub(crate) mod framed;
pub(crate) mod header;
pub(crate) mod response_memory;
pub(crate) mod status;
