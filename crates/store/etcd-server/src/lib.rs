//! etcd's v3 API. Request semantics are in `core` and `etcd-api`; this crate authorizes, reads and
//! commits. Internal, and optional.
//!
//! Invariants: a write whose outcome is unknown is never proposed again. Once this coordinator has
//! acknowledged a write, its later serializable reads and watches include that write, as in etcd,
//! where the member has applied it by then.

mod cluster;
mod kv;
mod lease;
mod routes;
mod turns;
mod watch;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use quorate_core::{
    Command, Need, Origin, Reply, Revision, Term,
    internal::etcd::{EtcdCommand, EtcdReply},
};
use quorate_etcd_api::{Error, etcdserverpb as pb, response::number};
use quorate_grpc::service::{
    Context,
    call::{
        audit::Audit,
        caller::Caller,
        read::Reader,
        write::{Sender, Writer, wrong_reply},
    },
    sessions::Sessions,
};
use quorate_grpc::watch::Watches;
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::{config::EtcdLimits, outcome::Freshness};
use quorate_storage::View;
use tonic::Status;

pub use self::routes::router;

/// The call name used in the audit log where the method is not known.
const WRITE: &str = "a write through etcd's API";

/// Implements all services of the API. Clones share their state.
#[derive(Clone)]
struct Etcd(Arc<Shared>);

struct Shared {
    context: Context,
    limits: EtcdLimits,
    reader: Reader,
    writer: Writer,
    sessions: Sessions,
    watches: Watches,
    audit: Audit,
    /// The highest revision of a write that this coordinator has acknowledged.
    written: AtomicU64,
    /// The highest term sent in any header. Clients treat a lower one as a stale member.
    term: AtomicU64,
}

impl std::ops::Deref for Etcd {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Shared {
    fn header(&self, revision: Revision, term: Term) -> pb::ResponseHeader {
        let coordinator = &self.context.coordinator;
        pb::ResponseHeader {
            cluster_id: coordinator.cluster_id().get(),
            member_id: coordinator.member_id().get(),
            revision: number(revision),
            raft_term: self.term.fetch_max(term.get(), Ordering::Relaxed).max(term.get()),
        }
    }

    /// Records a write as acknowledged and returns its header.
    fn acknowledge(&self, revision: Revision, term: Term) -> pb::ResponseHeader {
        self.written.fetch_max(revision.get(), Ordering::Relaxed);
        self.header(revision, term)
    }

    fn header_of(&self, view: &View) -> Option<pb::ResponseHeader> {
        Some(self.header(view.state.revision(), view.term))
    }

    /// Returns the freshness of a serializable read, which needs no quorum.
    fn serializable(&self) -> Freshness {
        Freshness::AtLeast(self.written())
    }

    fn written(&self) -> Revision {
        Revision(self.written.load(Ordering::Relaxed))
    }

    /// Returns a view after checking the caller's permissions for `needs`. Its revision is never 0,
    /// which clients treat as "none".
    async fn view(
        &self,
        freshness: Freshness,
        caller: &Caller,
        needs: &[Need],
    ) -> Result<Arc<View>, Status> {
        let view = self.reader.view_at(freshness, caller, needs).await?;
        if view.state.revision() > Revision(0) {
            return Ok(view);
        }
        Box::pin(self.command(EtcdCommand::Grant { id: 0, ttl_seconds: 0 }, caller)).await?;
        self.reader.view_at(Freshness::Linearizable, caller, needs).await
    }

    fn check_write_size(&self, bytes: usize, caller: &Caller) -> Result<(), Status> {
        let most = self.limits.write_bytes_max();
        if bytes <= most {
            return Ok(());
        }
        let why = format!("{bytes} bytes exceed limits.etcd_write_bytes_max = {most}");
        self.audit.refused(&caller.identity, WRITE, &why);
        Err(Error::TooLarge.into())
    }

    async fn commit(
        &self,
        command: Command,
        caller: &Caller,
    ) -> Result<(pb::ResponseHeader, Reply), Status> {
        let sender = Sender { caller: caller.clone(), call: None, origin: Origin::default() };
        let (header, reply) = self.writer.commit(command, &sender).await.inspect_err(|it| {
            // etcd's error does not say which quota is full.
            if ErrorDetails::from_status(it).and_then(|it| it.reason) == Some(Reason::QuotaExceeded)
            {
                self.audit.refused(&caller.identity, WRITE, it.message());
            }
        })?;
        Ok((self.acknowledge(header.revision, header.term), reply))
    }

    async fn command(
        &self,
        command: EtcdCommand,
        caller: &Caller,
    ) -> Result<(pb::ResponseHeader, EtcdReply), Status> {
        match self.commit(Command::Etcd(command), caller).await? {
            (header, Reply::Etcd(reply)) => Ok((header, reply)),
            (_, reply) => Err(wrong_reply(&reply)),
        }
    }
}

fn unexpected_reply() -> Status {
    wrong_reply(&Reply::Done)
}
