//! The coordinators: members, clocks, backups and recovery.

mod addresses;
mod backup;
mod balancers;
mod crash;
mod disk;
mod membership;
mod older_copy;
mod recovery;
mod supervision;
