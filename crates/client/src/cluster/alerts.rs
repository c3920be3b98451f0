//! Cluster-wide health alerts.

use std::sync::Arc;

use quorate_core::{Alert, AlertId, Key, Kind, Record, Versioned};
use quorate_proto::{ConvertError, convert::record::keyed_record, v1};

use crate::{
    call::{Call, Carried, Operation, Read, rpc},
    client::Client,
};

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
    pub fn list_alerts(&self) -> Call<ListAlerts> {
        Call::new(self, ListAlerts)
    }
}

/// Lists alerts.
#[derive(Debug, Clone)]
pub struct ListAlerts;

/// An active alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundAlert {
    /// The health check and its subject.
    pub id: AlertId,
    /// The stored alert record.
    pub alert: Arc<Alert>,
}

impl Read for ListAlerts {}

impl Operation for ListAlerts {
    type Output = Vec<FoundAlert>;
    rpc!(
        Read,
        in pages,
        cluster_service_client::ClusterServiceClient.list_alerts(ListAlertsRequest)
            -> ListAlertsResponse
    );

    fn request(&self, carried: Carried) -> v1::ListAlertsRequest {
        v1::ListAlertsRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: v1::ListAlertsResponse) -> Result<Vec<FoundAlert>, ConvertError> {
        let read = |(at, record): (usize, v1::Record)| {
            let field = format!("alerts[{at}]");
            let (key, record) = keyed_record(record).map_err(|error| error.within(&field))?;
            alert_of(&key, &record)
                .ok_or_else(|| ConvertError::new(field, "unexpected record kind"))
        };
        answer.alerts.into_iter().enumerate().map(read).collect()
    }
}

/// Extracts the alert from a record returned by a range read or a watch. Returns `None` for other
/// record kinds.
#[must_use]
pub fn alert_of(key: &Key, record: &Versioned<Record>) -> Option<FoundAlert> {
    let id = key.id::<Alert>()?;
    match &record.value {
        Record::Alert(alert) if key.kind == Kind::Alert => {
            Some(FoundAlert { id, alert: alert.clone() })
        }
        _ => None,
    }
}
