//! Who calls, and what that one may do.
//!
//! ```text
//! certificate of the connection, or token of the call --> account --> what its roles allow
//!                            nothing shown ------> the account `anonymous`, if there is one
//! ```
//!
//! Invariant: who shows nothing may do nothing where TLS is required, unless an administrator has said what.

use std::{net::SocketAddr, sync::Arc};

use http::{HeaderMap, header::AUTHORIZATION};
use quorate_core::{AccountName, Attribution, Need, State, internal::authorize};
use quorate_proto::{ErrorDetails, Reason};
use quorate_tls::{Accepted, Secret, internal::Holder};
use tonic::Status;

use crate::{
    clock::{Clock as _, SystemClock},
    overload::Flow,
    security::Gate,
};

/// The other side of a connection.
#[derive(Debug, Clone)]
pub(crate) struct Visitor {
    /// The holder of the certificate that it presented.
    pub(crate) holder: Option<Arc<Holder>>,
    /// Whether nobody else can read what is sent.
    pub(crate) is_secured: bool,
    /// What the configuration says of visitors.
    pub(crate) gate: Gate,
    /// Its address.
    pub(crate) from: Option<SocketAddr>,
}

impl Visitor {
    /// Who has connected.
    pub(crate) fn new(accepted: &Accepted, gate: Gate, from: Option<SocketAddr>) -> Self {
        let holder = accepted.stream.peer_certificate().map(|it| Arc::new(gate.naming.holder(it)));
        Self { holder, is_secured: accepted.stream.is_tls(), gate, from }
    }

    /// The account that its certificate names.
    pub(crate) fn account(&self) -> Option<AccountName> {
        self.gate.account(self.holder.as_ref()?)
    }

    /// Whether nobody knows yet who it is, where that must be known.
    pub(crate) fn is_stranger(&self) -> bool {
        self.account().is_none() && !self.gate.is_open
    }

    /// Who makes a call with these headers.
    ///
    /// # Errors
    /// When its token is none, or should not have been sent there.
    pub(crate) fn identify(&self, headers: &HeaderMap) -> Result<Identity, Status> {
        let Some(token) = headers.get(AUTHORIZATION) else {
            let account = self.account();
            let is_nameless = account.is_none() && self.holder.is_some() && !self.gate.is_open;
            if is_nameless && !self.gate.has_account(&AccountName::anonymous()) {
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

    /// Somebody on this connection who has shown this.
    pub(crate) fn shown(&self, account: Option<AccountName>, token: Option<[u8; 32]>) -> Identity {
        Identity(Some(Shown { account, token, gate: self.gate.clone(), from: self.from }))
    }
}

/// What somebody is told who shows nothing.
const NOBODY: &str = "authentication required: provide a client certificate (--cert and --key) or \
                      a token (--token-file, or the header `authorization: Bearer TOKEN`)";

/// Who makes a call. The default is this process itself, which may do everything.
#[derive(Debug, Clone, Default)]
pub(crate) struct Identity(Option<Shown>);

/// What somebody showed who is connected.
#[derive(Debug, Clone)]
struct Shown {
    account: Option<AccountName>,
    /// The hash of the token that it showed, if that is how it is known.
    token: Option<[u8; 32]>,
    gate: Gate,
    from: Option<SocketAddr>,
}

impl Identity {
    /// A sender that has authenticated to a worker.
    pub(crate) fn of(account: Option<AccountName>, token: Option<[u8; 32]>, gate: Gate) -> Self {
        Self(Some(Shown { account, token, gate, from: None }))
    }

    /// The hash of its token, if it authenticated with one.
    pub(crate) fn token(&self) -> Option<[u8; 32]> {
        self.0.as_ref()?.token
    }

    /// The account, as far as it is shown.
    pub(crate) fn account(&self) -> Option<&AccountName> {
        self.0.as_ref()?.account.as_ref()
    }

    /// The address that it calls from.
    pub(crate) fn from(&self) -> Option<SocketAddr> {
        self.0.as_ref()?.from
    }

    /// Whose share its requests count against. None: that of this process.
    pub(crate) fn flow(&self) -> Option<Flow> {
        self.account().map(Flow::of).or_else(|| self.from().as_ref().map(Flow::of))
    }

    /// Whose roles count. None: nobody is known, and everything is allowed.
    ///
    /// # Errors
    /// When it must be known who calls, and is not.
    pub(crate) fn attribution(&self, state: &State) -> Result<Option<Attribution>, Status> {
        let Some(Shown { account, token, gate, .. }) = &self.0 else { return Ok(None) };
        let known = account.as_ref().and_then(|name| state.account(name));
        if let Some(token) = token {
            let now = SystemClock.unix_ms();
            let mut tokens = known.into_iter().flat_map(|account| account.tokens.values());
            if !tokens.any(|it| it.sha256 == *token && it.ends_ms > now) {
                return Err(unknown("the token has expired, was revoked, or is unknown"));
            }
        }
        let of = |account: AccountName, is_limited| Ok(Some(Attribution { account, is_limited }));
        let anonymous = || state.has_accounts().then(AccountName::anonymous);
        let anonymous = || anonymous().filter(|name| state.account(name).is_some());
        match account.clone() {
            Some(name) if gate.admin.as_ref() == Some(&name) => of(name, false),
            Some(name) if known.is_some() => of(name, true),
            account => match (anonymous(), account) {
                (Some(anonymous), None)
                    if state.account(&anonymous).is_some_and(|it| it.roles.is_empty()) =>
                {
                    Err(unknown(NOBODY))
                }
                (Some(anonymous), _) => of(anonymous, true),
                (None, Some(name)) => of(name, !gate.is_open),
                (None, None) if gate.is_open => Ok(None),
                (None, None) => Err(unknown(NOBODY)),
            },
        }
    }

    /// The account whose roles limit the caller. None: it may do everything.
    ///
    /// # Errors
    /// As [`Self::attribution`].
    pub(crate) fn limited_account(&self, state: &State) -> Result<Option<AccountName>, Status> {
        Ok(self.attribution(state)?.filter(|who| who.is_limited).map(|who| who.account))
    }

    /// Refuses a caller whose account does not exist, or may not do all of this.
    ///
    /// # Errors
    /// Says what is lacked.
    pub(crate) fn check(&self, state: &State, needs: &[Need]) -> Result<(), Status> {
        let Some(account) = self.limited_account(state)? else { return Ok(()) };
        Ok(authorize(state, &account, needs).map_err(ErrorDetails::from)?)
    }

    /// When it is not known any more, milliseconds since 1970. None: not by itself.
    pub(crate) fn ends_ms(&self, state: &State) -> Option<u64> {
        let Shown { account, token, .. } = self.0.as_ref()?;
        let (account, token) = (state.account(account.as_ref()?)?, (*token)?);
        account.tokens.values().find(|it| it.sha256 == token).map(|it| it.ends_ms)
    }
}

fn unknown(message: &str) -> Status {
    ErrorDetails::new(Reason::Unauthenticated, message).into()
}
