//! Single gRPC calls, to either store. None: the call failed.

use bytes::Bytes;
use quorate_etcd_api::etcdserverpb::{self as etcd, kv_client::KvClient};
use quorate_proto::v1::{self, store_service_client::StoreServiceClient};
use tonic::transport::Channel;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

/// Who is called.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Store {
    Etcd,
    Quorate,
}

impl Store {
    /// Gives the revision of the write.
    pub(crate) async fn put(self, channel: Channel, key: Bytes, value: Bytes) -> Option<i64> {
        match self {
            Self::Etcd => {
                let answer = KvClient::new(channel)
                    .put(etcd::PutRequest { key, value, ..Default::default() })
                    .await;
                Some(answer.ok()?.into_inner().header?.revision)
            }
            Self::Quorate => {
                let key = Some(v1::Key { key, ..Default::default() });
                let request = v1::PutRequest { key, value, ..Default::default() };
                let answer = StoreServiceClient::new(channel).put(request).await;
                answer.ok()?.into_inner().header?.revision.try_into().ok()
            }
        }
    }

    /// Gives the value.
    pub(crate) async fn get(self, channel: Channel, key: Bytes) -> Option<Bytes> {
        match self {
            Self::Etcd => {
                let request = etcd::RangeRequest { key, ..Default::default() };
                let answer = KvClient::new(channel).range(request).await;
                Some(answer.ok()?.into_inner().kvs.pop()?.value)
            }
            Self::Quorate => {
                let target = Some(v1::selector::Target::Key(key));
                let selector = Some(v1::Selector { target, ..Default::default() });
                let request = v1::RangeRequest { selector, ..Default::default() };
                let answer = StoreServiceClient::new(channel).range(request).await;
                match answer.ok()?.into_inner().records.pop()?.value? {
                    v1::record::Value::Entry(value) => Some(value),
                    _ => None,
                }
            }
        }
    }
}

/// The standard health check, which both answer from memory.
pub(crate) async fn is_serving(channel: Channel) -> bool {
    let answer = HealthClient::new(channel).check(HealthCheckRequest::default()).await;
    answer.is_ok_and(|answer| answer.get_ref().status() == ServingStatus::Serving)
}
