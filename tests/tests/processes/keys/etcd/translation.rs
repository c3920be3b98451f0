//! Maps between the numbers of one server and those of the generator, which are the same for both servers.
//!
//! The generator counts only the revisions that changed a key, as etcd does, and numbers the leases whose ids a server chose.

use std::collections::BTreeMap;

use quorate_etcd_api::{
    etcdserverpb::{self as pb, compare::TargetUnion, request_op, response_op},
    mvccpb::KeyValue,
};

use crate::keys::etcd::request::{Request, Response};

/// The generator's first id for a lease whose id the server chose.
pub(crate) const ASSIGNED: i64 = 1_000_000;

pub(crate) struct Translation {
    /// The server's revision for each of the generator's, from 0 on.
    revisions: Vec<i64>,
    /// The server's revision now.
    latest: i64,
    /// The ids that the server chose, by the generator's ids, and the reverse.
    assigned: BTreeMap<i64, i64>,
    numbered: BTreeMap<i64, i64>,
}

impl Translation {
    /// For a server without keys.
    pub(crate) fn new(latest: i64) -> Self {
        let (assigned, numbered) = Default::default();
        Self { revisions: vec![0, latest], latest, assigned, numbered }
    }

    /// The generator's revision now.
    pub(crate) fn now(&self) -> i64 {
        self.revisions.len() as i64 - 1
    }

    /// Notes the numbers that a response introduces.
    pub(crate) fn learn(&mut self, request: &Request, response: &Response, changed_keys: bool) {
        self.latest = self.latest.max(response.revision());
        if changed_keys {
            self.revisions.push(self.latest);
        }
        if let (Request::Grant(pb::LeaseGrantRequest { id: 0, .. }), Response::Grant(it)) =
            (request, response)
        {
            let number = ASSIGNED + self.assigned.len() as i64;
            self.assigned.insert(number, it.id);
            self.numbered.insert(it.id, number);
        }
    }

    pub(crate) fn send_revision(&self, revision: &mut i64) {
        if let Ok(at) = usize::try_from(*revision) {
            let future = self.latest + *revision - self.now();
            *revision = self.revisions.get(at).copied().unwrap_or(future);
        }
    }

    fn send_lease(&self, id: &mut i64) {
        *id = *self.assigned.get(id).unwrap_or(id);
    }

    /// The request in the server's numbers.
    pub(crate) fn send(&self, mut request: Request) -> Request {
        match &mut request {
            Request::Kv(it) => self.send_operation(it),
            Request::Compact(revision) => self.send_revision(revision),
            Request::Grant(pb::LeaseGrantRequest { id, .. })
            | Request::TimeToLive(pb::LeaseTimeToLiveRequest { id, .. })
            | Request::Revoke(id)
            | Request::Renew(id) => self.send_lease(id),
            Request::Leases => {}
        }
        request
    }

    fn send_operation(&self, request: &mut request_op::Request) {
        match request {
            request_op::Request::RequestRange(it) => {
                self.send_revision(&mut it.revision);
                self.send_revision(&mut it.min_mod_revision);
                self.send_revision(&mut it.max_mod_revision);
                self.send_revision(&mut it.min_create_revision);
                self.send_revision(&mut it.max_create_revision);
            }
            request_op::Request::RequestPut(it) => self.send_lease(&mut it.lease),
            request_op::Request::RequestDeleteRange(_) => {}
            request_op::Request::RequestTxn(it) => {
                for operand in it.compare.iter_mut().filter_map(|it| it.target_union.as_mut()) {
                    match operand {
                        TargetUnion::CreateRevision(it) | TargetUnion::ModRevision(it) => {
                            self.send_revision(it)
                        }
                        TargetUnion::Lease(id) => self.send_lease(id),
                        TargetUnion::Version(_) | TargetUnion::Value(_) => {}
                    }
                }
                let all = it.success.iter_mut().chain(&mut it.failure);
                all.filter_map(|it| it.request.as_mut()).for_each(|it| self.send_operation(it));
            }
        }
    }

    /// A revision that must have changed a key. Any other becomes negative, and so differs from etcd's.
    pub(crate) fn receive_revision(&self, revision: &mut i64) {
        *revision = self.revisions.binary_search(revision).map_or(-*revision, |at| at as i64);
    }

    /// Keeps only the revision, which may lie in a gap.
    pub(crate) fn receive_header(&self, header: &mut Option<pb::ResponseHeader>) {
        if let Some(header) = header {
            let revision = self.revisions.partition_point(|it| *it <= header.revision) as i64 - 1;
            *header = pb::ResponseHeader { revision, ..Default::default() };
        }
    }

    fn receive_lease(&self, id: &mut i64) {
        *id = *self.numbered.get(id).unwrap_or(id);
    }

    pub(crate) fn receive_keys<'a>(&self, all: impl IntoIterator<Item = &'a mut KeyValue>) {
        for it in all {
            self.receive_revision(&mut it.create_revision);
            self.receive_revision(&mut it.mod_revision);
            self.receive_lease(&mut it.lease);
        }
    }

    /// The response in the generator's numbers.
    pub(crate) fn receive(&self, mut response: Response) -> Response {
        match &mut response {
            Response::Kv(it) => self.receive_operation(it),
            Response::Done(header) => self.receive_header(header),
            Response::Grant(it) => {
                self.receive_header(&mut it.header);
                self.receive_lease(&mut it.id);
            }
            Response::Renew(it) => {
                self.receive_header(&mut it.header);
                self.receive_lease(&mut it.id);
            }
            Response::TimeToLive(it) => {
                self.receive_header(&mut it.header);
                self.receive_lease(&mut it.id);
                // The remaining time depends on the clock, and etcd lists keys and leases in no fixed order.
                it.ttl = it.ttl.signum();
                it.keys.sort();
            }
            Response::Leases(it) => {
                self.receive_header(&mut it.header);
                it.leases.iter_mut().for_each(|it| self.receive_lease(&mut it.id));
                it.leases.sort_by_key(|it| it.id);
            }
        }
        response
    }

    fn receive_operation(&self, response: &mut response_op::Response) {
        match response {
            response_op::Response::ResponseRange(it) => {
                self.receive_header(&mut it.header);
                self.receive_keys(&mut it.kvs);
            }
            response_op::Response::ResponsePut(it) => {
                self.receive_header(&mut it.header);
                self.receive_keys(&mut it.prev_kv);
            }
            response_op::Response::ResponseDeleteRange(it) => {
                self.receive_header(&mut it.header);
                self.receive_keys(&mut it.prev_kvs);
            }
            response_op::Response::ResponseTxn(it) => {
                self.receive_header(&mut it.header);
                for inner in it.responses.iter_mut().filter_map(|it| it.response.as_mut()) {
                    // etcd leaves the header of a nested transaction empty. Quorate fills it in.
                    if let response_op::Response::ResponseTxn(nested) = inner {
                        nested.header = None;
                    }
                    self.receive_operation(inner);
                }
            }
        }
    }
}
