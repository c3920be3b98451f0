//! The context shared by all commands: output, clients and error explanation.

use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use futures::future::join_all;
use quorate_client::{
    Client, ClientConfig, Error,
    access::security::{Files, Security},
    internal::Embedding,
};
use quorate_core::Job;

use crate::{
    args::{Global, Secured},
    explain::explain,
    failure::Failure,
    output::Output,
};

/// The output, global options and clients of one command.
#[derive(Debug)]
pub(crate) struct Context {
    /// The destination and format of results.
    pub(crate) output: Output,
    /// The global options.
    pub(crate) global: Global,
    /// The TLS configuration and credentials of connections.
    pub(crate) security: Security,
    /// The clients whose sessions are closed when the command ends.
    clients: Mutex<Vec<Client>>,
}

impl Context {
    /// Creates the context from the global options.
    ///
    /// # Errors
    /// Fails if the certificates or the token cannot be used.
    pub(crate) fn new(global: Global) -> Result<Self> {
        Ok(Self {
            output: Output { format: global.output, wide: global.wide },
            security: security(&global.secured)?,
            global,
            clients: Mutex::default(),
        })
    }

    /// Returns the configuration for clients that make many writes, each applied at most once.
    pub(crate) fn client_config(&self) -> ClientConfig {
        ClientConfig::new(&self.global.endpoints)
            .with_timeout(self.global.timeout())
            .with_label(&self.global.label)
            .with_reason(&self.global.reason)
    }

    /// Creates a client for single writes. It opens a session for deduplication only with
    /// `--exactly-once`.
    ///
    /// # Errors
    /// Fails if the endpoints are invalid.
    pub(crate) fn client(&self) -> Result<Client> {
        self.client_in(&Embedding::default())
    }

    /// Like [`Self::client`], with sessions that name `job` as their holder.
    ///
    /// # Errors
    /// Fails if the endpoints are invalid.
    pub(crate) fn client_for(&self, job: Job) -> Result<Client> {
        let mut embedding = Embedding::default();
        embedding.job = Some(job);
        self.client_in(&embedding)
    }

    fn client_in(&self, embedding: &Embedding) -> Result<Client> {
        let mut config = self.client_config();
        config.exactly_once = self.global.exactly_once;
        let client = embedding.client(config, self.security.clone());
        Ok(self.closed_at_end(client.map_err(|error| self.explain(&error))?))
    }

    /// Creates a client with `config`, which is closed when the command ends.
    ///
    /// # Errors
    /// Fails if the endpoints are invalid.
    pub(crate) fn client_of(&self, config: ClientConfig) -> Result<Client, Error> {
        Ok(self.closed_at_end(Client::secured(config, self.security.clone())?))
    }

    fn closed_at_end(&self, client: Client) -> Client {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        clients.push(client.clone());
        client
    }

    /// Closes the clients' sessions. A session that cannot be closed expires after its TTL.
    pub(crate) async fn close(&self) {
        let clients =
            std::mem::take(&mut *self.clients.lock().unwrap_or_else(PoisonError::into_inner));
        join_all(clients.iter().map(Client::close)).await;
    }

    /// Converts an error of the client library to a `Failure` with an exit code and hints.
    pub(crate) fn explain(&self, error: &Error) -> anyhow::Error {
        explain(error, &self.global.endpoints).into()
    }
}

/// Reads the certificates that the options name.
fn security(secured: &Secured) -> Result<Security> {
    let Secured { ca, cert, key_file: key, token_file } = secured.clone();
    let own = match (cert, key) {
        (Some(cert), Some(key)) => Some((cert, key)),
        (None, None) => None,
        _ => return Err(Failure::usage("--cert and --key must be given together").into()),
    };
    let Some(ca) = ca else {
        if !secured.has_credentials() {
            return Ok(Security::default());
        }
        let message = "--cert, --key and --token-file require --ca: the CA certificate that \
                       verifies the coordinators";
        return Err(Failure::usage(message).into());
    };
    let security = Security::read(Files { ca, own }).and_then(|security| match token_file {
        Some(file) => security.with_token_file(file),
        None => Ok(security),
    });
    Ok(security.map_err(|error| Failure::usage(error.to_string()))?)
}
