//! Recovery after quorum loss, restores and rejoins, with real processes whose data directories are mount points.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, helpers too")]

mod backups;
mod leases;
mod rivals;
mod site;
mod survivor;
mod workers;
