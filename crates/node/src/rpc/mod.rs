//! What all gRPC calls have in common: the deadline, the header and the memory of the response, and
//! the status when there is no response.
//!
//! Used by the services and by change streams. Must not know any service.

pub(crate) mod deadline;
pub(crate) mod framed;
pub(crate) mod header;
pub(crate) mod response_memory;
pub(crate) mod status;
