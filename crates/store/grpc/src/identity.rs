//! Authenticates callers, and checks their permissions.
//!
//! ```text
//! certificate of the connection, or token of the call --> account --> what its roles allow
//!                            nothing shown ------> the account `anonymous`, if there is one
//! ```
//!
//! Invariant: where TLS is required, an unauthenticated caller has no permissions, unless an
//! administrator has granted some to `anonymous`.

use std::{net::SocketAddr, sync::Arc};

use http::{HeaderMap, header::AUTHORIZATION};
use quorate_core::{
    AccountName, Attribution, Need, State,
    internal::{Visible, authorize},
};
use quorate_proto::{ErrorDetails, Reason};
use quorate_replica::{
    clock::{Clock as _, SystemClock},
    overload::Flow,
    security::AuthPolicy,
};
use quorate_tls::{Accepted, Secret, internal::Holder};
use tonic::Status;

/// The peer identity of a client connection.
#[derive(Debug, Clone)]
pub struct PeerIdentity {
    /// The subject of the client certificate, if one was presented.
    pub(crate) holder: Option<Arc<Holder>>,
    /// Whether the connection uses TLS.
    pub is_secured: bool,
    /// The configured authentication policy.
    pub auth_policy: AuthPolicy,
    /// The remote address.
    pub(crate) from: Option<SocketAddr>,
}

impl PeerIdentity {
    /// Identifies the peer of an accepted connection.
    pub(crate) fn new(
        accepted: &Accepted,
        auth_policy: AuthPolicy,
        from: Option<SocketAddr>,
    ) -> Self {
        let holder =
            accepted.stream.peer_certificate().map(|it| Arc::new(auth_policy.naming.holder(it)));
        Self { holder, is_secured: accepted.stream.is_tls(), auth_policy, from }
    }

    /// Returns the identity of a peer that presented no certificate.
    #[must_use]
    pub fn without_certificate(is_secured: bool, auth_policy: AuthPolicy) -> Self {
        Self { holder: None, is_secured, auth_policy, from: None }
    }

    /// Returns the account that the client certificate names.
    pub fn account(&self) -> Option<AccountName> {
        self.auth_policy.account(self.holder.as_ref()?)
    }

    /// Whether the connection is unauthenticated although authentication is required.
    pub fn is_unauthenticated(&self) -> bool {
        self.account().is_none() && !self.auth_policy.is_open
    }

    /// Identifies the caller by the bearer token in `headers`, or else by the client certificate.
    ///
    /// # Errors
    /// Fails if the token is malformed or was sent without TLS, or the certificate names no account
    /// where one is required.
    pub fn identify(&self, headers: &HeaderMap) -> Result<Identity, Status> {
        let Some(token) = headers.get(AUTHORIZATION) else {
            let account = self.account();
            let is_nameless =
                account.is_none() && self.holder.is_some() && !self.auth_policy.is_open;
            if is_nameless && !self.auth_policy.has_account(&AccountName::anonymous()) {
                return Err(unknown(&format!(
                    "the certificate names no account: the field that security.name_from selects must have {}",
                    AccountName::RULE
                )));
            }
            return Ok(self.shown(account, None));
        };
        if !self.is_secured {
            return Err(unknown("a token was sent without TLS and may be compromised: revoke it"));
        }
        let secret = token.to_str().ok().and_then(|text| text.strip_prefix("Bearer "));
        let secret = secret.and_then(|text| text.parse::<Secret>().ok());
        let secret = secret.ok_or_else(|| {
            unknown("the authorization header does not contain a valid token for this cluster")
        })?;
        Ok(self.shown(AccountName::new(secret.account()).ok(), Some(secret.sha256())))
    }

    /// Returns the identity of a caller on this connection with these credentials.
    pub fn shown(&self, account: Option<AccountName>, token: Option<[u8; 32]>) -> Identity {
        Identity(Some(Arc::new(Credentials {
            account,
            token,
            auth_policy: self.auth_policy.clone(),
            from: self.from,
        })))
    }
}

/// The error message for a caller without credentials.
const NOBODY: &str = "authentication required: provide a client certificate (--cert and --key) or \
                      a token (--token-file, or the header `authorization: Bearer TOKEN`)";

/// The identity of a caller. The default is this process itself, which has every permission.
#[derive(Debug, Clone, Default)]
pub struct Identity(Option<Arc<Credentials>>);

/// The credentials that a remote caller presented.
#[derive(Debug, Clone)]
struct Credentials {
    account: Option<AccountName>,
    /// The SHA-256 hash of the caller's token, if it authenticated with one.
    token: Option<[u8; 32]>,
    auth_policy: AuthPolicy,
    from: Option<SocketAddr>,
}

impl Identity {
    /// Returns the identity of a sender that has authenticated to a worker.
    pub(crate) fn of(
        account: Option<AccountName>,
        token: Option<[u8; 32]>,
        auth_policy: AuthPolicy,
    ) -> Self {
        Self(Some(Arc::new(Credentials { account, token, auth_policy, from: None })))
    }

    /// Returns the hash of the caller's token, if it authenticated with one.
    pub(crate) fn token(&self) -> Option<[u8; 32]> {
        self.0.as_ref()?.token
    }

    /// Returns the account that the credentials name, without checking them against the state.
    pub fn account(&self) -> Option<&AccountName> {
        self.0.as_ref()?.account.as_ref()
    }

    /// Returns whether the caller is remote, and has shown no credentials that name an account.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.0.is_some() && self.account().is_none()
    }

    /// Records that a call was denied after its authentication, for the alert `access_denied`.
    pub(crate) fn note_denial(&self, message: &str) {
        if let Some(Credentials { account: Some(account), auth_policy, .. }) = self.0.as_deref() {
            auth_policy.denials.note(account, message, tokio::time::Instant::now());
        }
    }

    /// Returns the caller's remote address.
    pub(crate) fn from(&self) -> Option<SocketAddr> {
        self.0.as_ref()?.from
    }

    /// Returns the flow whose fair share the caller's requests count against. `None`: this
    /// process's own.
    pub(crate) fn flow(&self) -> Option<Flow> {
        self.account().map(Flow::of).or_else(|| self.from().as_ref().map(Flow::of))
    }

    /// Resolves the account whose roles apply to the caller. `None`: there is no account, and
    /// everything is allowed.
    ///
    /// # Errors
    /// Fails if the token is expired, revoked or unknown, or if required credentials are missing.
    pub fn attribution(&self, state: &State) -> Result<Option<Attribution>, Status> {
        let Some(Credentials { account, token, auth_policy, .. }) = self.0.as_deref() else {
            return Ok(None);
        };
        let known = account.as_ref().and_then(|name| state.account(name));
        if let Some(token) = token {
            let now = SystemClock.unix_ms();
            let mut tokens = known.into_iter().flat_map(|account| account.tokens.values());
            let Some(token) = tokens.find(|it| it.sha256 == *token && it.ends_ms > now) else {
                return Err(unknown("the token has expired, was revoked, or is unknown"));
            };
            auth_policy.token_uses.note(token, now);
        }
        let of = |account: AccountName, is_limited| Ok(Some(Attribution { account, is_limited }));
        let anonymous = || state.has_accounts().then(AccountName::anonymous);
        let anonymous = || anonymous().filter(|name| state.account(name).is_some());
        match account.clone() {
            Some(name) if auth_policy.admin.as_ref() == Some(&name) => of(name, false),
            Some(name) if known.is_some() => of(name, true),
            account => match (anonymous(), account) {
                (Some(anonymous), None)
                    if state.account(&anonymous).is_some_and(|it| it.roles.is_empty()) =>
                {
                    Err(unknown(NOBODY))
                }
                (Some(anonymous), _) => of(anonymous, true),
                (None, Some(name)) => of(name, !auth_policy.is_open),
                (None, None) if auth_policy.is_open => Ok(None),
                (None, None) => Err(unknown(NOBODY)),
            },
        }
    }

    /// Returns the account whose roles limit the caller. `None`: the caller has every permission.
    ///
    /// # Errors
    /// As [`Self::attribution`].
    pub fn limited_account(&self, state: &State) -> Result<Option<AccountName>, Status> {
        Ok(self.attribution(state)?.filter(|who| who.is_limited).map(|who| who.account))
    }

    /// Returns the accounts that can limit the caller. In any state, the first that exists does.
    pub(crate) fn possible_accounts(&self) -> Vec<AccountName> {
        match self.0.as_deref() {
            Some(it) if it.account.is_none() || it.account != it.auth_policy.admin => {
                it.account.iter().cloned().chain([AccountName::anonymous()]).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Checks that the caller's account exists and has all of `needs`.
    ///
    /// # Errors
    /// Fails with a status that names the missing credential or permission.
    pub fn check(&self, state: &State, needs: &[Need]) -> Result<(), Status> {
        let Some(account) = self.limited_account(state)? else { return Ok(()) };
        Ok(authorize(state, &account, needs).map_err(ErrorDetails::from)?)
    }

    /// Returns what the response to a read with these needs may show.
    ///
    /// # Errors
    /// As [`Self::attribution`].
    pub(crate) fn visible(&self, state: &State, needs: &[Need]) -> Result<Visible, Status> {
        if !Visible::applies_to(needs) {
            return Ok(Visible::default());
        }
        let visible = self.limited_account(state)?.map(|account| Visible::to(state, &account));
        Ok(visible.filter(|it| !it.covers(needs)).unwrap_or_default())
    }

    /// Returns when the caller's token expires, in milliseconds since 1970. `None`: the caller has
    /// no known token.
    pub(crate) fn ends_ms(&self, state: &State) -> Option<u64> {
        let Credentials { account, token, .. } = self.0.as_deref()?;
        let (account, token) = (state.account(account.as_ref()?)?, (*token)?);
        account.tokens.values().find(|it| it.sha256 == token).map(|it| it.ends_ms)
    }
}

fn unknown(message: &str) -> Status {
    ErrorDetails::new(Reason::Unauthenticated, message).into()
}
