//! Which shards send to which: connecting and disconnecting sets and single shards.

use quorate_proto::{rpc::partition, v1};

use crate::{call::Call, client::Client};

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
    pub fn connect_shards(&self, from: &str, to: &str) -> Call<partition::ConnectShards, bool> {
        let request = v1::ConnectShardsRequest { from: from.into(), to: to.into(), context: None };
        Call::write(self, partition::ConnectShards(request)).decode(|response| Ok(response.changed))
    }

    /// Removes what [`Client::connect_shards`] has recorded for the same two ends. Returns whether there was such a record.
    pub fn disconnect_shards(
        &self,
        from: &str,
        to: &str,
    ) -> Call<partition::DisconnectShards, bool> {
        let request = v1::ConnectShardsRequest { from: from.into(), to: to.into(), context: None };
        Call::write(self, partition::DisconnectShards(request))
            .decode(|response| Ok(response.changed))
    }
}
