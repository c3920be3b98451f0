//! The unary requests of the differential test, and their responses.

use quorate_etcd_api::etcdserverpb::{self as pb, request_op, response_op};
use tonic::Status;

use crate::keys::etcd::Api;

#[derive(Debug, Clone)]
pub(crate) enum Request {
    Kv(request_op::Request),
    Compact(i64),
    Grant(pb::LeaseGrantRequest),
    Revoke(i64),
    Renew(i64),
    TimeToLive(pb::LeaseTimeToLiveRequest),
    Leases,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Response {
    Kv(response_op::Response),
    /// Of a compaction or a revocation.
    Done(Option<pb::ResponseHeader>),
    Grant(pb::LeaseGrantResponse),
    Renew(pb::LeaseKeepAliveResponse),
    TimeToLive(pb::LeaseTimeToLiveResponse),
    Leases(pb::LeaseLeasesResponse),
}

impl Request {
    pub(crate) async fn send(self, api: &Api) -> Result<Response, Status> {
        use request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
        use response_op::Response::{ResponseDeleteRange, ResponsePut, ResponseRange, ResponseTxn};
        let (mut kv, mut leases) = (api.kv(), api.leases());
        Ok(match self {
            Self::Kv(request) => Response::Kv(match request {
                RequestRange(it) => ResponseRange(kv.range(it).await?.into_inner()),
                RequestPut(it) => ResponsePut(kv.put(it).await?.into_inner()),
                RequestDeleteRange(it) => {
                    ResponseDeleteRange(kv.delete_range(it).await?.into_inner())
                }
                RequestTxn(it) => ResponseTxn(kv.txn(it).await?.into_inner()),
            }),
            Self::Compact(revision) => {
                let request = pb::CompactionRequest { revision, physical: true };
                Response::Done(kv.compact(request).await?.get_ref().header)
            }
            Self::Grant(it) => Response::Grant(leases.lease_grant(it).await?.into_inner()),
            Self::Revoke(id) => Response::Done(
                leases.lease_revoke(pb::LeaseRevokeRequest { id }).await?.get_ref().header,
            ),
            Self::Renew(id) => Response::Renew(api.renew(id).await?),
            Self::TimeToLive(it) => {
                Response::TimeToLive(leases.lease_time_to_live(it).await?.into_inner())
            }
            Self::Leases => {
                Response::Leases(leases.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner())
            }
        })
    }
}

impl Response {
    pub(crate) fn revision(&self) -> i64 {
        use response_op::Response::{ResponseDeleteRange, ResponsePut, ResponseRange, ResponseTxn};
        crate::keys::etcd::revision(match self {
            Self::Kv(ResponseRange(it)) => it.header,
            Self::Kv(ResponsePut(it)) => it.header,
            Self::Kv(ResponseDeleteRange(it)) => it.header,
            Self::Kv(ResponseTxn(it)) => it.header,
            Self::Done(header) => *header,
            Self::Grant(it) => it.header,
            Self::Renew(it) => it.header,
            Self::TimeToLive(it) => it.header,
            Self::Leases(it) => it.header,
        })
    }
}
