//! The released paths of the modules that lie in a subject's folder. The folders are not public, so
//! a file can move between them without breaking a program.

#[doc(hidden)]
pub use crate::dataflow::senders;
pub use crate::{
    allocations::{leases, pools},
    dataflow::{definition, network_file, scale},
    keys::{expiry, records, transaction},
    registry::{balance, network, ownership, plan, policies, reshape, shard_sets, workers},
    streams::{views, watch},
};

// The folders of these have the name of a released module. A public module in one would get a second
// path, so only their items are exported.

pub mod alerts {
    //! Cluster-wide health alerts.

    pub use crate::cluster::alerts::*;
}

pub mod evictions {
    //! Evictions, by which administrators end other clients' sessions. They require feature level 8.
    //!
    //! An evicted session is no longer renewed. It keeps what it holds until its TTL has run out, because its
    //! holder may act until then.

    pub use crate::sessions::evictions::*;
}

pub mod locks {
    //! Locks and elections, built on sessions, transactions and watches.
    //!
    //! Both are queues. Each contender writes an entry bound to its session. The entry with the lowest
    //! created revision is the holder, and every other contender waits for its predecessor to be
    //! deleted. The created revision and the cluster's restore epoch form a fencing token, which is
    //! higher for every later holder.
    //!
    //! A lock alone does not protect against a slow holder, which may act after losing the lock. Check
    //! [`Lock::is_held`] before every side effect; pass the epoch to the receiving system and have it
    //! reject lower ones; or write through a transaction that requires [`Lock::key`] to exist.

    pub use crate::sessions::locks::*;
}

pub mod quotas {
    //! Quotas of the store and of key prefixes. A write that would exceed one fails with
    //! [`Reason::QuotaExceeded`](crate::Reason::QuotaExceeded), and is not retried.

    pub use crate::access::quotas::*;
}

#[doc(hidden)]
pub mod roster {
    //! Stopped members, and members that are removed for good. Not part of the released API.

    pub use crate::cluster::roster::*;
}

pub mod security {
    //! A client's TLS settings and credentials.

    pub use crate::access::security::*;
}

pub mod session {
    //! Sessions: leases that a client renews with keep-alives, and whose validity it tracks locally.
    //!
    //! A holder that acts only while [`Session::is_valid`] is true stops before the cluster reassigns
    //! what the session holds.

    pub use crate::sessions::session::*;
}

pub mod snapshot {
    //! Backups: the whole state at one revision, as the bytes of a file.
    //!
    //! Opening a backup fails over like any call. An interrupted download cannot be resumed, because
    //! another coordinator would serve a different revision.

    pub use crate::cluster::snapshot::*;
}

#[doc(hidden)]
pub mod vitals {
    //! The health of all members. Not part of the released API.

    pub use crate::cluster::vitals::*;
}
