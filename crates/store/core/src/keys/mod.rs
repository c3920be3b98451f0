//! The key-value store that users see, through Quorate's own API and through etcd's.
//!
//! A user's key and value form an `Entry`. An entry stays until it is deleted, unless it is bound
//! to a session, like an etcd key with a lease, or has a time to live (TTL) of its own. Entries are
//! written by transactions, which test preconditions and then run one of two lists of operations. A
//! transaction can also have guards: a session that must be alive, or a partition that must be
//! owned in a given epoch. A failed guard rejects the whole transaction, which is how writes are
//! fenced.
//!
//! For example, a client claims a job with a `Transaction` that puts `owners/a`, bound to its
//! session, if that key is absent. The entry is deleted when the client deletes it or the session
//! ends. A cached value is put with `ExpiryCommand::Write`, which also stores a deadline. After the
//! deadline, the leader proposes `ExpiryCommand::Expire`, which deletes the entries that are due.
//!
//! # Invariants
//!
//! - A transaction is atomic: all its writes have one revision, or none of them is applied.
//! - Both lists of operations are validated, whichever of them runs.
//! - An entry is bound only to a live session, and is deleted at the revision at which that ends.
//! - A deadline belongs to one version of an entry, and any change of the entry removes it. So a
//!   late or repeated `Expire` cannot delete a key that was refreshed.
//! - An entry never expires before its deadline, and neither a leader change nor a restart moves
//!   it.
//!
//! This folder must not know etcd's protocol messages or error texts, or when the leader proposes
//! an expiry.
//!
//! `etcd` has what etcd's API needs in addition: nested transactions, reads at past revisions,
//! lease ids and compaction. `reserved` lists the keys that Quorate itself writes.

pub(crate) mod apply;
pub(crate) mod etcd;
pub(crate) mod expiry;
pub(crate) mod reserved;
