//! Adapters for released APIs and for older clusters, and deprecated names. The modules that had these
//! items re-export them from here.

pub mod flow_options;
pub(crate) mod local_view;
pub(crate) mod network_file;
mod older_cluster;
