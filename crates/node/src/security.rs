//! How a coordinator's connections are secured: one set of credentials for all of them, reloaded when it changes.
//!
//! Owns who may connect as which account, and when the certificate chain expires.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use hyper_util::client::legacy::connect::HttpConnector;
use quorate_core::AccountName;
use quorate_storage::Published;
use quorate_tls::{
    Acceptor, Certificate, Connector, Mode, TlsError,
    internal::{Holder, Members, Naming},
};
use tokio::time::sleep;

use crate::config::ServerConfig;

/// How often the files are read without a TLS connection, which would read them every second.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// See the module. A clone is a handle to the same.
#[derive(Debug, Clone, Default)]
pub(crate) struct Security {
    secured: Option<Arc<Secured>>,
    /// Whether others than this machine can connect, and nobody chose that they may do so without security.
    is_exposed: bool,
}

#[derive(Debug)]
struct Secured {
    mode: Mode,
    members: Members,
    gate: Gate,
}

/// Who may do what on a connection, as the configuration says.
#[derive(Debug, Clone)]
pub(crate) struct Gate {
    /// Whether who has no account may do everything, until an administrator says what.
    pub(crate) is_open: bool,
    /// The account that may do everything.
    pub(crate) admin: Option<AccountName>,
    /// How a certificate names its account.
    pub(crate) naming: Naming,
    /// Where the accounts are, once this coordinator has a cluster.
    pub(crate) published: Arc<OnceLock<Arc<Published>>>,
}

/// When one certificate of this coordinator's chain expires.
#[derive(Debug)]
pub(crate) struct Expiry {
    pub(crate) at: SystemTime,
    /// Its lifetime, or the coordinator's certificate's if that is longer: a renewal on schedule would come too late.
    pub(crate) lifetime: Duration,
    /// The CA's name. None: it is the coordinator's own certificate.
    pub(crate) ca: Option<String>,
}

impl Gate {
    /// Everybody may do everything.
    pub(crate) fn open() -> Self {
        Self { is_open: true, admin: None, naming: Naming::Auto, published: Arc::default() }
    }

    /// The account of a certificate's holder. None: it has no valid account name.
    pub(crate) fn account(&self, holder: &Holder) -> Option<AccountName> {
        let name = holder.name(|name| AccountName::new(name).is_ok_and(|it| self.has_account(&it)));
        AccountName::new(name?).ok()
    }

    /// Whether this account exists.
    pub(crate) fn has_account(&self, name: &AccountName) -> bool {
        let stored = |published: &Arc<Published>| published.load().state.account(name).is_some();
        self.admin.as_ref() == Some(name) || self.published.get().is_some_and(stored)
    }
}

impl Security {
    /// Reads the credentials. Blocks.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(crate) fn open(server: &ServerConfig) -> Result<Self, TlsError> {
        let (config, listen) = (&server.security, &server.config.listen);
        let Some((members, warnings)) = server.open_certificates()? else {
            let beyond = [listen.client, listen.peer].iter().any(|it| !it.ip().is_loopback());
            return Ok(Self { secured: None, is_exposed: beyond && config.mode.is_none() });
        };
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        let (mode, admin, naming) = (config.mode(), config.admin(), config.naming());
        let gate = Gate { is_open: mode != Mode::Tls, admin, naming, ..Gate::open() };
        Ok(Self { secured: Some(Arc::new(Secured { mode, members, gate })), is_exposed: false })
    }

    /// Makes the cluster's accounts known, for [`Gate::account`].
    pub(crate) fn use_accounts(&self, published: Arc<Published>) {
        if let Some(it) = &self.secured {
            it.gate.published.get_or_init(|| published);
        }
    }

    /// What is wrong when anybody who reaches this coordinator may do everything. None: nothing is.
    pub(crate) fn exposure(&self) -> Option<&'static str> {
        self.is_exposed.then_some(
            "anyone who can reach this coordinator can read and change everything without \
             authentication: set security.mode to tls (docs/security.md), or to plain if only \
             trusted machines can reach it",
        )
    }

    /// Lets clients and probes in: who shows no certificate may have a token.
    ///
    /// # Errors
    /// None for credentials that were read.
    pub(crate) fn of_clients(&self) -> Result<(Acceptor, Gate), TlsError> {
        let Some(it) = &self.secured else { return Ok((Acceptor::plain(), Gate::open())) };
        let acceptor = Acceptor::of_anybody(it.mode, it.members.certificates().clone())?;
        Ok((acceptor.monitored(), it.gate.clone()))
    }

    /// Lets other coordinators in.
    ///
    /// # Errors
    /// None for credentials that were read.
    pub(crate) fn of_peers(&self) -> Result<Acceptor, TlsError> {
        match &self.secured {
            None => Ok(Acceptor::plain()),
            Some(it) => it.members.acceptor(it.mode),
        }
    }

    /// Connects to other coordinators. A handshake may take this long.
    pub(crate) fn to_peers(&self, tcp: HttpConnector, handshake_max: Duration) -> Connector {
        let Some(it) = &self.secured else { return Connector::plain(tcp) };
        let connector = it.members.connector(tcp, handshake_max);
        if it.mode == Mode::Both { connector.or_plain() } else { connector }
    }

    /// This coordinator's certificate. None: it has none.
    pub(crate) fn certificate(&self) -> Option<Certificate> {
        self.secured.as_ref()?.members.certificates().now().certificate().cloned()
    }

    /// The expiries of this coordinator's certificate and of the CAs above it.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        let Some(it) = &self.secured else { return Vec::new() };
        let credentials = it.members.certificates().now();
        let chain = credentials.chain();
        let lifetime =
            |it: &Certificate| it.valid_until.duration_since(it.valid_from).unwrap_or_default();
        let expiry = |(at, it): (usize, &Certificate)| Expiry {
            at: it.valid_until,
            lifetime: lifetime(it).max(lifetime(&chain[0])),
            ca: (at > 0).then(|| it.common_name.clone().unwrap_or_default()),
        };
        chain.iter().enumerate().map(expiry).collect()
    }

    /// Why the current files are ignored.
    pub(crate) fn refused(&self) -> Option<TlsError> {
        self.secured.as_ref()?.members.certificates().rejection()
    }

    /// Reloads the files if they are valid. The outcome is logged, and kept for [`Self::refused`].
    pub(crate) async fn read_again(&self) {
        let Some(it) = self.secured.clone() else { return };
        drop(tokio::task::spawn_blocking(move || it.members.certificates().read_again()).await);
    }

    /// Reloads the files periodically.
    pub(crate) async fn keep_up(self) {
        while self.secured.is_some() {
            sleep(RELOAD_INTERVAL).await;
            self.read_again().await;
        }
        std::future::pending().await
    }
}
