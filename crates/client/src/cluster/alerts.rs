//! Cluster-wide health alerts.

use std::sync::Arc;

use quorate_core::{Alert, AlertId};
use quorate_proto::{ConvertError, convert::each, rpc::cluster, v1};

use crate::{call::Call, client::Client, keys::typed};

impl Client {
    /// Lists the active alerts, sorted by check and subject.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// for alert in client.list_alerts().await?.value {
    ///     println!("{}: {}", alert.id, alert.alert.message);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn list_alerts(&self) -> Call<cluster::ListAlerts, Vec<FoundAlert>> {
        Call::read(self, cluster::ListAlerts(Default::default()))
            .decode(|response| each(response.alerts, "alerts", found_alert))
            .in_pages()
    }
}

/// An active alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundAlert {
    /// The health check and its subject.
    pub id: AlertId,
    /// The stored alert record.
    pub alert: Arc<Alert>,
}

fn found_alert(record: v1::Record) -> Result<FoundAlert, ConvertError> {
    let (id, alert) = typed::decode::<Alert>(record)?;
    Ok(FoundAlert { id, alert: alert.value })
}
