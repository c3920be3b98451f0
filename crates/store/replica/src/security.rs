//! TLS for a coordinator's connections: one set of credentials for all of them, reloaded when it
//! changes.
//!
//! Owns the mapping from certificates to accounts, and the expiry times of the certificate chain.

mod denials;
mod token_uses;

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, SystemTime},
};

use hyper_util::client::legacy::connect::HttpConnector;
use quorate_core::AccountName;
use quorate_platform::{log, task};
use quorate_storage::Published;
use quorate_tls::{
    Acceptor, Certificate, Connector, Mode, TlsError,
    internal::{ClientCertificates, Holder, Members, Naming},
};
use tokio::time::sleep;

pub use self::{denials::Denials, token_uses::TokenUses};
use crate::config::{self, Config, open_certificates};

/// How often the files are reloaded in the background. New TLS connections reload them as often as
/// every second.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// A cloneable handle to a coordinator's TLS credentials and authentication policy.
#[derive(Debug, Clone, Default)]
pub struct Security {
    secured: Option<Arc<Secured>>,
    /// The section that this was opened from.
    section: Arc<config::Security>,
}

#[derive(Debug)]
struct Secured {
    mode: Mode,
    members: Members,
    auth_policy: AuthPolicy,
    clients: ClientCertificates,
}

/// The configured authentication policy for client connections.
#[derive(Debug, Clone)]
pub struct AuthPolicy {
    /// Whether callers without an account have every permission, until an administrator restricts
    /// them.
    pub is_open: bool,
    /// The account that has every permission.
    pub admin: Option<AccountName>,
    /// How a certificate names its account.
    pub naming: Naming,
    /// Whether etcd's `MemberList` needs no authentication.
    pub is_member_list_open: bool,
    /// When each token was last used.
    pub token_uses: Arc<TokenUses>,
    /// The calls that keep being denied.
    pub denials: Arc<Denials>,
    /// The published state, which holds the accounts. Set once this coordinator has a cluster.
    pub(crate) published: Arc<OnceLock<Arc<Published>>>,
}

/// When one certificate of this coordinator's chain expires.
#[derive(Debug)]
pub struct Expiry {
    /// When it expires.
    pub at: SystemTime,
    /// The longer of this certificate's lifetime and that of the coordinator's own: a renewal on
    /// schedule would come too late.
    pub lifetime: Duration,
    /// The CA's name. None: it is the coordinator's own certificate.
    pub ca: Option<String>,
}

impl AuthPolicy {
    /// Returns a policy that allows everything.
    pub fn open() -> Self {
        Self {
            is_open: true,
            admin: None,
            naming: Naming::Auto,
            is_member_list_open: false,
            token_uses: Arc::default(),
            denials: Arc::default(),
            published: Arc::default(),
        }
    }

    /// The account of a certificate's holder. None: it has no valid account name.
    pub fn account(&self, holder: &Holder) -> Option<AccountName> {
        let name = holder.name(|name| AccountName::new(name).is_ok_and(|it| self.has_account(&it)));
        AccountName::new(name?).ok()
    }

    /// Whether this account exists.
    pub fn has_account(&self, name: &AccountName) -> bool {
        let stored = |published: &Arc<Published>| published.load().state.account(name).is_some();
        self.admin.as_ref() == Some(name) || self.published.get().is_some_and(stored)
    }
}

impl Security {
    /// Reads the credentials. Blocks.
    ///
    /// # Errors
    /// Fails if the credentials are unreadable or invalid.
    pub fn open(server: &Config) -> Result<Self, TlsError> {
        let config = &server.security;
        let section = Arc::new(config.clone());
        let Some((members, warnings)) = open_certificates(server)? else {
            return Ok(Self { secured: None, section });
        };
        for warning in warnings {
            log::warn!("{warning}");
        }
        let (mode, admin, naming) = (config.mode(), config.admin(), config.naming());
        let auth_policy = AuthPolicy {
            is_open: mode != Mode::Tls,
            admin,
            naming,
            is_member_list_open: config.open_member_list,
            ..AuthPolicy::open()
        };
        Ok(Self {
            secured: Some(Arc::new(Secured {
                mode,
                members,
                auth_policy,
                clients: ClientCertificates::default(),
            })),
            section,
        })
    }

    /// Returns whether this was opened from the `[security]` section of `server`.
    pub fn is_for(&self, server: &Config) -> bool {
        *self.section == server.security
    }

    /// Replaces `security.members`.
    ///
    /// # Errors
    /// Fails, and changes nothing, if the other members would reject this one.
    pub fn set_members(&self, names: &[String]) -> Result<(), TlsError> {
        self.secured.iter().try_for_each(|it| it.members.set_names(names, it.auth_policy.naming))
    }

    /// Returns when each token was last used. Tokens need TLS.
    pub fn token_uses(&self) -> Arc<TokenUses> {
        self.secured.as_ref().map(|it| it.auth_policy.token_uses.clone()).unwrap_or_default()
    }

    /// Returns the certificates with which clients and workers connect.
    pub fn client_certificates(&self) -> ClientCertificates {
        self.secured.as_ref().map(|it| it.clients.clone()).unwrap_or_default()
    }

    /// Returns the calls that keep being denied. Accounts need TLS.
    pub fn denials(&self) -> Arc<Denials> {
        self.secured.as_ref().map(|it| it.auth_policy.denials.clone()).unwrap_or_default()
    }

    /// Makes the cluster's accounts known, for [`AuthPolicy::account`].
    pub fn use_accounts(&self, published: Arc<Published>) {
        if let Some(it) = &self.secured {
            it.auth_policy.published.get_or_init(|| published);
        }
    }

    /// Returns the acceptor and policy for clients and probes. A client certificate is optional,
    /// since a token can replace it.
    ///
    /// # Errors
    /// Does not fail for credentials that were loaded successfully.
    pub fn of_clients(&self) -> Result<(Acceptor, AuthPolicy), TlsError> {
        let Some(it) = &self.secured else { return Ok((Acceptor::plain(), AuthPolicy::open())) };
        let acceptor = Acceptor::of_anybody(it.mode, it.members.certificates().clone())?;
        Ok((acceptor.recording(it.clients.clone()), it.auth_policy.clone()))
    }

    /// Returns the acceptor for other coordinators.
    ///
    /// # Errors
    /// Does not fail for credentials that were loaded successfully.
    pub fn of_peers(&self) -> Result<Acceptor, TlsError> {
        match &self.secured {
            None => Ok(Acceptor::plain()),
            Some(it) => it.members.acceptor(it.mode),
        }
    }

    /// Returns the connector to other coordinators. `handshake_max` is the TLS handshake timeout.
    pub(crate) fn to_peers(&self, tcp: HttpConnector, handshake_max: Duration) -> Connector {
        let Some(it) = &self.secured else { return Connector::plain(tcp) };
        let connector = it.members.connector(tcp, handshake_max);
        if it.mode == Mode::Both { connector.or_plain() } else { connector }
    }

    /// This coordinator's certificate. None: it has none.
    pub fn certificate(&self) -> Option<Certificate> {
        self.secured.as_ref()?.members.certificates().now().certificate().cloned()
    }

    /// The expiries of this coordinator's certificate and of the CAs above it.
    pub fn expiries(&self) -> Vec<Expiry> {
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

    /// Returns why the current files were rejected at the last reload, if they were.
    pub fn refused(&self) -> Option<TlsError> {
        self.secured.as_ref()?.members.certificates().rejection()
    }

    /// Reloads the files if they are valid. The outcome is logged, and kept for [`Self::refused`].
    pub async fn read_again(&self) {
        let Some(it) = self.secured.clone() else { return };
        drop(task::run_blocking(move || it.members.certificates().read_again()).await);
    }

    /// Reloads the files periodically.
    pub async fn reload_periodically(self) {
        while self.secured.is_some() {
            sleep(RELOAD_INTERVAL).await;
            self.read_again().await;
        }
        std::future::pending().await
    }
}
