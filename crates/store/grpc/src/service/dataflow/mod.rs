//! The services for dataflow networks: definitions, deployments, scaling and senders.

mod definition;
mod deploy;
pub(crate) mod drawing;
mod scaling;
pub(crate) mod senders;
