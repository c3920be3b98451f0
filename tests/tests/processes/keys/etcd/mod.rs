//! etcd's v3 API on real processes: a differential test against etcd 3.5, and contract tests of what it cannot see.

mod contracts;
mod differential;
mod gateway;
mod generator;
mod locks;
mod request;
mod restarts;
mod translation;
mod watches;
mod wire;

use std::fs;

use anyhow::{Context, Result, bail};
use quorate_core::MemberId;
use quorate_etcd_api::{
    etcdserverpb::{self as pb, kv_client::KvClient, lease_client::LeaseClient},
    mvccpb::KeyValue,
};
use quorate_testkit::internal::DEADLINE;
use quorate_tests::{
    cluster::Cluster,
    wait::{NotYet, try_until},
};
use tokio::time::timeout;
use tonic::{Status, Streaming, transport::Channel};

/// Configures coordinators that serve etcd's API.
fn prepare(members: u64, settings: &str) -> Result<Cluster> {
    let cluster = Cluster::prepare_with(members, settings)?;
    for id in cluster.ids() {
        let text = fs::read_to_string(cluster.config(id))?;
        fs::write(cluster.config(id), text.replace("[listen]\n", "[listen]\netcd = true\n"))?;
    }
    Ok(cluster)
}

/// Coordinators that serve etcd's API, and a connection to one of them: a follower, if there is one.
async fn start(members: u64, settings: &str) -> Result<(Cluster, MemberId, Api)> {
    let cluster = prepare(members, settings)?.started().await?;
    let leader = cluster.wait_healthy().await?;
    let id = cluster.ids().into_iter().find(|id| *id != leader).unwrap_or(leader);
    let api = Api(cluster.coordinator(id).channel());
    Ok((cluster, id, api))
}

/// A connection to a server of etcd's API. Nothing is retried.
#[derive(Clone)]
struct Api(Channel);

impl Api {
    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.0.clone())
    }

    fn leases(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.0.clone())
    }

    async fn put(&self, key: &str, value: &str, lease: i64) -> Result<i64, Status> {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        let response =
            self.kv().put(pb::PutRequest { key, value, lease, ..Default::default() }).await?;
        Ok(revision(response.get_ref().header))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<KeyValue>, Status> {
        let (key, range_end) = (prefix.to_owned().into(), format!("{prefix}\x7f").into());
        let request = pb::RangeRequest { key, range_end, ..Default::default() };
        Ok(self.kv().range(request).await?.into_inner().kvs)
    }

    async fn grant(&self, id: i64, ttl: i64) -> Result<i64, Status> {
        Ok(self.leases().lease_grant(pb::LeaseGrantRequest { ttl, id }).await?.get_ref().id)
    }

    async fn renew(&self, id: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let requests = tokio_stream::iter([pb::LeaseKeepAliveRequest { id }]);
        let mut responses = self.leases().lease_keep_alive(requests).await?.into_inner();
        responses.message().await?.ok_or_else(|| Status::data_loss("no response"))
    }

    async fn time_to_live(&self, id: i64) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        Ok(self.leases().lease_time_to_live(request).await?.into_inner())
    }
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |it| it.revision)
}

async fn next<T>(stream: &mut Streaming<T>) -> Result<T> {
    let message = timeout(DEADLINE, stream.message()).await.context("no message in time")?;
    message?.context("the stream has ended")
}

/// Waits for a condition whose check can fail.
async fn until_true(what: &str, mut holds: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    try_until(async || if holds().await? { Ok(()) } else { bail!(NotYet(what.to_owned())) }).await
}
