//! Connections to the members, set up as the Quorate client sets up its own.

use std::time::Duration;

use anyhow::Result;
use hyper_util::client::legacy::connect::HttpConnector;
use quorate_tls::{Certificates, Connector, Expected, Files};
use tonic::transport::{Channel, Endpoint};

use crate::Load;

const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);

/// As many connections as the load has, spread over the members in turn.
pub(crate) async fn connect(load: &Load) -> Result<Vec<Channel>> {
    let connector = connector(load)?;
    let mut channels = Vec::new();
    for endpoint in load.endpoints.iter().cycle().take(load.connections().max(1) as usize) {
        let endpoint = Endpoint::from_shared(format!("http://{endpoint}"))?
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        channels.push(endpoint.connect_with_connector(connector.clone()).await?);
    }
    Ok(channels)
}

fn connector(load: &Load) -> Result<Connector> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(TIMEOUT));
    let Some(ca) = load.ca.clone() else { return Ok(Connector::plain(tcp)) };
    let certificates =
        Certificates::open(Files { ca, own: load.cert.clone().zip(load.key.clone()) })?;
    Ok(Connector::secured(tcp, certificates, &Expected::Host, TIMEOUT)?)
}
