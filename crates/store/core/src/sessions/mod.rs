//! Sessions, which bound how long a client holds things, and the deduplication of its requests.
//!
//! A `Session` is what etcd calls a lease: a record with a time to live (TTL), which its holder
//! renews with keep-alives. Entries, workers, partitions and allocations can be bound to it. A
//! session also makes retries safe. A request can carry a sequence number (serial), and the session
//! caches the first reply to it until the client acknowledges that reply.
//!
//! For example, a client sends `OpenSession` and then a write with serial 1. The response is lost,
//! so the client retries, and gets the cached reply without a second write. Its next request
//! acknowledges serial 1, which frees that reply. The client ends with `CloseSession`. If it dies
//! instead, the leader proposes `ExpireSession` after the TTL. An administrator's `Evict` only
//! marks the session so that it is no longer renewed, because its holder may act until the TTL is
//! over.
//!
//! # Invariants
//!
//! - A session id is never reused, not even after a restore.
//! - Records are bound only to live sessions. At the revision at which a session ends, its entries
//!   and its own allocations are deleted, its workers go down, and its partitions lose their owner.
//! - A session can hold only as much as one revision can release.
//! - An expiry takes effect only if it was proposed and logged in the same Raft term. So a former
//!   leader cannot end a session that the new leader has renewed.
//! - A serial is applied at most once, and never after it was acknowledged.
//! - Cached replies belong to live sessions, and caching one creates no revision.
//!
//! This folder must not know about keep-alives or timers. Keep-alives are not logged: the leader
//! tracks them in memory, and only the resulting expiry is a command.
//!
//! `session_records` is the index of what each session holds. `requests` stores the cached replies,
//! and `apply::exactly_once` has the rules for them. `provisional` lets a session open together
//! with its first write, and `protection` keeps other clients from closing it. `locks` finds the sessions that hold a lock
//! or wait for it.

pub(crate) mod apply;
pub(crate) mod invariant;
pub(crate) mod locks;
pub(crate) mod protection;
pub(crate) mod provisional;
pub(crate) mod requests;
pub(crate) mod session_records;
