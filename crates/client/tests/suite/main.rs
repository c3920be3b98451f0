//! The client without a cluster. Its tests against coordinators are in the suite `contracts`.

mod network_files;
mod scripted;
