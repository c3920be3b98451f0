//! The start of a node with seeds, up to the point where it has a member id.
//!
//! Meanwhile, temporary servers on the node's sockets respond to probes and report what it waits for.

use std::{path::Path, sync::Arc};

use quorate_platform::log;
use quorate_replica::{
    bootstrap::BootstrapError,
    config::{Config, Seeds},
    memory,
    security::Security,
    tasks::Tasks,
    transport::{seed, server},
};
use quorate_storage::disk::{begin_archive, finish_archive};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::applicant::Applicant;
use super::{Addresses, Sockets, blocking, disk_of, serve_peers};
use crate::{
    replica::{Environment, Replica, StartError},
    servers::{SOON, Servers, duplicate, metrics_error, security_error},
};

/// The inputs for starting a node with seeds.
pub(super) struct Start<'a> {
    pub(super) config: &'a Config,
    pub(super) security: &'a Security,
    pub(super) sockets: &'a Sockets,
    pub(super) waits_for: &'a watch::Sender<String>,
}

impl Start<'_> {
    /// Founds, joins or rejoins a cluster. The data of a removed member is archived first.
    pub(super) async fn discover(
        &self,
        seeds: &Seeds,
        mut environment: Environment,
    ) -> Result<Replica, StartError> {
        loop {
            let applicant = self.open(seeds.clone(), environment.clone()).await?;
            match self.serve_during_discovery(applicant).await {
                Err(StartError::Bootstrap(BootstrapError::Removed { me, message })) => {
                    log::warn!(member = %me, reason = message, "this member was removed");
                    let config = self.config.clone();
                    environment.disk = blocking(move || {
                        begin_archive(&config.node.data_dir)?;
                        // The former disk has open files, which are about to move.
                        disk_of(&config)
                    })
                    .await?;
                }
                result => return result,
            }
        }
    }

    async fn open(&self, seeds: Seeds, environment: Environment) -> Result<Applicant, StartError> {
        let (config, addresses) = (self.config.clone(), Addresses::of(Some(self.sockets))?);
        let bound = (addresses.peer, self.sockets.client.as_ref().map(|_| addresses.client));
        let configured = self.config.node.memory_bytes;
        blocking(move || {
            archive(&config.node.data_dir)?;
            let applicant = Applicant::open(config, seeds, bound, environment)?;
            Ok(applicant.with_memory(memory::limit(configured).bytes))
        })
        .await
    }

    async fn serve_during_discovery(&self, applicant: Applicant) -> Result<Replica, StartError> {
        let stop = CancellationToken::new();
        let _stop_on_drop = stop.clone().drop_guard();
        let tasks = Tasks::new(stop.clone(), watch::Sender::new(None));
        let routes = seed::add_service(Routes::default(), applicant.service());
        let acceptor = self.security.of_peers().map_err(security_error)?;
        let server = server::router(self.config, routes);
        serve_peers(server, &tasks, duplicate(&self.sockets.peer)?, acceptor, stop.clone());

        let storage = applicant.inner.storage_metrics();
        let mut discovery = std::pin::pin!(applicant.discover(self.waits_for));
        if let Ok(result) = tokio::time::timeout(SOON, &mut discovery).await {
            return result;
        }
        let http = Addresses::of(Some(self.sockets))?.metrics;
        let servers = Servers::new(self.config, self.security.clone(), http, storage, tasks);
        let servers = servers.map_err(metrics_error)?;
        if let Some(http) = &self.sockets.http {
            servers.serve_metrics(duplicate(http)?, stop.clone()).map_err(security_error)?;
        }
        if let Some(client) = &self.sockets.client {
            let waits_for = self.waits_for.subscribe();
            let waits_for = Arc::new(move || waits_for.borrow().clone());
            servers.serve_clients(waits_for, Some(duplicate(client)?), stop)?;
        }
        discovery.await
    }
}

fn archive(dir: &Path) -> Result<(), StartError> {
    if let Some(archive) = finish_archive(dir, &[])? {
        let archive = archive.display();
        log::warn!(%archive, "archived the removed member's data");
    }
    Ok(())
}
