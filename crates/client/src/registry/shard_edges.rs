//! Which shards send to which: connecting and disconnecting sets and single shards.

use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Call, Carried, Operation, Write, rpc},
    client::Client,
};

impl Client {
    /// Records that `from` sends to `to`, and returns whether that is new. Each is a set such as `ingest`, or one shard such as
    /// `ingest/acme`. The senders' workers can then [report](Client::report_peers) on the connections, and placement avoids
    /// dead links.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// client.connect_shards("ingest", "totals").await?;
    /// client.connect_shards("ingest/acme", "audit/0").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn connect_shards(&self, from: &str, to: &str) -> Call<ConnectShards> {
        Call::new(self, ConnectShards(Edge { from: from.to_owned(), to: to.to_owned() }))
    }

    /// Removes what [`Client::connect_shards`] has recorded for the same two ends. Returns whether there was such a record.
    pub fn disconnect_shards(&self, from: &str, to: &str) -> Call<DisconnectShards> {
        Call::new(self, DisconnectShards(Edge { from: from.to_owned(), to: to.to_owned() }))
    }
}

#[derive(Debug, Clone)]
struct Edge {
    from: String,
    to: String,
}

impl Edge {
    fn request(&self, carried: Carried) -> v1::ConnectShardsRequest {
        v1::ConnectShardsRequest {
            from: self.from.clone(),
            to: self.to.clone(),
            context: carried.context,
        }
    }
}

/// Connects sets or shards.
#[derive(Debug, Clone)]
pub struct ConnectShards(Edge);

impl Write for ConnectShards {}

impl Operation for ConnectShards {
    type Output = bool;
    rpc!(Write, partition_service_client::PartitionServiceClient.connect_shards(ConnectShardsRequest) -> ConnectShardsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        self.0.request(carried)
    }

    fn read(&self, answer: Self::Answer) -> Result<bool, ConvertError> {
        Ok(answer.changed)
    }
}

/// Disconnects sets or shards.
#[derive(Debug, Clone)]
pub struct DisconnectShards(Edge);

impl Write for DisconnectShards {}

impl Operation for DisconnectShards {
    type Output = bool;
    rpc!(Write, partition_service_client::PartitionServiceClient.disconnect_shards(ConnectShardsRequest) -> ConnectShardsResponse);

    fn request(&self, carried: Carried) -> Self::Request {
        self.0.request(carried)
    }

    fn read(&self, answer: Self::Answer) -> Result<bool, ConvertError> {
        Ok(answer.changed)
    }
}
