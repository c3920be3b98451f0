//! TLS, accounts, roles and quotas.

mod certificate;
mod private;
mod quota;
mod secured;
