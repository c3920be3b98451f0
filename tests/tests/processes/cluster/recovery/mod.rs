//! Recovery after quorum loss, restores and rejoins, with real processes whose data directories are mount points.

mod backups;
mod leases;
mod rivals;
mod site;
mod survivor;
mod workers;
