//! Translates the replies of the state into responses.

use quorate_core::{
    Revision,
    internal::etcd::{EtcdReply, KeyValue},
};

use crate::{
    etcdserverpb::{self as pb, response_op::Response},
    mvccpb,
};

/// Converts a revision to etcd's signed wire type.
#[must_use]
pub fn number(revision: Revision) -> i64 {
    revision.get().cast_signed()
}

/// Converts a key-value pair to etcd's wire type.
#[must_use]
pub fn key_value(it: KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: it.key,
        create_revision: number(it.created),
        mod_revision: number(it.modified),
        version: it.version.cast_signed(),
        value: it.value,
        lease: it.lease,
    }
}

/// Converts the reply to a transaction or one of its operations. Returns `None` for lease grants
/// and compactions.
#[must_use]
pub fn of(reply: EtcdReply, header: pb::ResponseHeader) -> Option<Response> {
    let at = |revision| Some(pb::ResponseHeader { revision: number(revision), ..header });
    let all = |found: Vec<KeyValue>| found.into_iter().map(key_value).collect();
    Some(match reply {
        EtcdReply::Txn { succeeded, replies } => {
            let responses =
                replies.into_iter().map(|it| pb::ResponseOp { response: of(it, header) });
            let (header, responses) = (Some(header), responses.collect());
            Response::ResponseTxn(pb::TxnResponse { header, succeeded, responses })
        }
        EtcdReply::Range { revision, found, count, more } => {
            let (header, kvs, count) = (at(revision), all(found), count.cast_signed());
            Response::ResponseRange(pb::RangeResponse { header, kvs, more, count })
        }
        EtcdReply::Put { revision, previous } => Response::ResponsePut(pb::PutResponse {
            header: at(revision),
            prev_kv: previous.map(key_value),
        }),
        EtcdReply::Delete { revision, deleted, previous } => {
            let (header, deleted, prev_kvs) = (at(revision), deleted.cast_signed(), all(previous));
            Response::ResponseDeleteRange(pb::DeleteRangeResponse { header, deleted, prev_kvs })
        }
        EtcdReply::Grant { .. } | EtcdReply::Compact => return None,
    })
}
