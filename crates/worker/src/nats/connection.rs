//! One connection to a NATS server, which is discarded after its first fault.

use std::{fmt::Display, sync::Arc, time::Duration};

use async_nats::{Client, Event, HeaderMap, RequestErrorKind, jetstream::response::Response};
use bytes::Bytes;
use futures::TryFutureExt as _;
use serde::de::DeserializeOwned;
use tokio::{sync::watch, task::spawn_blocking, time::timeout};

use super::broker::Broker;
use crate::flow::ProcessName;

/// How long a server may take to respond.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const LOST: &str = "the connection was lost";

/// A NATS client that records its first fault.
pub(super) struct Connection {
    pub(super) client: Client,
    /// The first fault. A server reports a missing permission here, and never responds to the request.
    fault: watch::Receiver<Option<String>>,
}

impl Connection {
    /// Tries each server once.
    pub(super) async fn open(broker: &Arc<Broker>, name: &ProcessName) -> Result<Self, String> {
        let failed = |error: &dyn Display| format!("cannot connect to {broker}: {error}");
        let shared = broker.clone();
        let read = spawn_blocking(move || (shared.connect_options(), shared.tls_config())).await;
        let (options, tls) = read.map_err(|error| failed(&error))?;
        let options = options?.tls_client_config(tls.map_err(|error| failed(&error))?);
        let (report, fault) = watch::channel(None);
        let on_event = move |event| {
            let why = match event {
                Event::Disconnected | Event::Closed => Some(LOST.to_owned()),
                Event::ServerError(error) => Some(error.to_string()),
                _ => None,
            };
            if why.is_some() && report.borrow().is_none() {
                report.send_replace(why);
            }
            async {}
        };
        let options = options
            .name(format!("quorate {}/{}", name.network, name.process))
            .connection_timeout(TIMEOUT)
            .request_timeout(None)
            .ignore_discovered_servers()
            // Without a limit, the library keeps reconnecting after its last user is gone.
            .max_reconnects(broker.servers.len())
            .reconnect_delay_callback(|_| Duration::ZERO)
            .event_callback(on_event);
        let client = options.connect(&broker.servers).await.map_err(|error| failed(&error))?;
        Ok(Self { client, fault })
    }

    pub(super) fn is_broken(&self) -> bool {
        self.fault.borrow().is_some()
    }

    /// Waits up to `limit` for `response`, unless the connection breaks first.
    pub(super) async fn wait<T>(
        &self,
        limit: Duration,
        response: impl Future<Output = T>,
    ) -> Result<T, String> {
        let mut fault = self.fault.clone();
        tokio::select! {
            biased;
            result = timeout(limit, response) => {
                result.map_err(|_| format!("no response within {} s", limit.as_secs()))
            }
            why = fault.wait_for(Option::is_some).map_ok(|it| it.clone()) => {
                Err(why.ok().flatten().unwrap_or(LOST.into()))
            }
        }
    }

    /// Sends a JetStream request. Returns `None` if the subject has no responders.
    pub(super) async fn request<T: DeserializeOwned>(
        &self,
        subject: String,
        headers: Option<HeaderMap>,
        payload: Bytes,
    ) -> Result<Option<Response<T>>, String> {
        let request = async_nats::Request { headers, payload: Some(payload), ..Default::default() };
        match self.wait(TIMEOUT, self.client.send_request(subject, request)).await? {
            Ok(response) => serde_json::from_slice(&response.payload)
                .map(Some)
                .map_err(|error| format!("the response is not from JetStream: {error}")),
            Err(error) if error.kind() == RequestErrorKind::NoResponders => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }
}
