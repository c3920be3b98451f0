//! A coordinator with seeds, before it has a member id.

use std::{net::SocketAddr, sync::Arc};

use quorate_control::Control;
use quorate_replica::{
    config::{Config, Seeds},
    replica::seeded,
    transport::seed::Seed,
};
use tokio::sync::watch;

use crate::replica::{Environment, Replica, StartError};

/// A [`seeded::Applicant`] that becomes a whole coordinator.
pub struct Applicant {
    pub(super) inner: seeded::Applicant,
    control: Control,
}

impl Applicant {
    /// Opens the storage. Blocks. `bound` has the addresses of the peer and client sockets.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn open(
        config: Config,
        seeds: Seeds,
        bound: (SocketAddr, Option<SocketAddr>),
        environment: Environment,
    ) -> Result<Self, StartError> {
        let (environment, control) = environment.split(&config);
        Ok(Self { inner: seeded::Applicant::open(config, seeds, bound, environment)?, control })
    }

    /// Sets the memory that it may use, so that a leader can refuse it if the data does not fit.
    #[must_use]
    pub fn with_memory(self, bytes: u64) -> Self {
        Self { inner: self.inner.with_memory(bytes), ..self }
    }

    /// Returns the service that other coordinators with seeds call.
    #[must_use]
    pub fn service(&self) -> Arc<dyn Seed> {
        self.inner.service()
    }

    /// Founds, joins or rejoins the cluster. `waits_for` receives the reason for each delay.
    ///
    /// # Errors
    /// As for [`seeded::Applicant::discover`].
    pub async fn discover(self, waits_for: &watch::Sender<String>) -> Result<Replica, StartError> {
        Ok(Replica {
            inner: self.inner.discover(waits_for).await?,
            control: self.control,
            services: None,
        })
    }
}
