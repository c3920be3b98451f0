//! Arguments of `role`, `account` and `whoami`.

use std::path::PathBuf;

use clap::Subcommand;
use quorate_core::{AccountName, Name, Permission};

/// What to do with roles.
#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// List roles and their permissions
    #[command(after_help = ROLE_LIST_EXAMPLES)]
    List,
    /// Create a role, or replace its permissions
    #[command(after_help = ROLE_SET_EXAMPLES)]
    Set {
        /// Name of the role
        name: Name,
        /// A permission of this role, such as "write keys:orders/*"; can be repeated
        #[arg(long, value_name = "PERMISSION")]
        allow: Vec<Permission>,
    },
    /// Delete a role that is not assigned to any account
    #[command(after_help = ROLE_DELETE_EXAMPLES)]
    Delete {
        /// Name of the role
        name: Name,
    },
}

/// What to do with accounts.
#[derive(Debug, Subcommand)]
pub(crate) enum AccountCommand {
    /// List accounts with their roles and tokens
    #[command(after_help = ACCOUNT_LIST_EXAMPLES)]
    List,
    /// Create an account, or replace its roles
    #[command(after_help = ACCOUNT_SET_EXAMPLES)]
    Set {
        /// Name of the account: the name in its certificate, or the text with which its tokens
        /// begin
        name: AccountName,
        /// Roles of the account. A new account without roles has no permissions
        #[arg(long, value_name = "ROLE,...", value_delimiter = ',')]
        role: Vec<Name>,
        /// Remove all roles of an existing account
        #[arg(long, conflicts_with = "role")]
        no_roles: bool,
    },
    /// Delete an account and its tokens
    #[command(after_help = ACCOUNT_DELETE_EXAMPLES)]
    Delete {
        /// Name of the account
        name: AccountName,
    },
    /// Create a token for an account and print it once
    #[command(after_help = TOKEN_EXAMPLES)]
    Token {
        /// Name of the account
        name: AccountName,
        /// Name of the token, for `account list` and `account revoke`
        #[arg(long, value_name = "NAME", default_value = "default")]
        id: Name,
        /// Validity period, in days
        #[arg(long, value_name = "DAYS", default_value_t = 90, value_parser = clap::value_parser!(u32).range(1..=3_650))]
        days: u32,
        /// Write the token to this new file, which only you can read, instead of printing the token
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Revoke a token
    #[command(after_help = REVOKE_EXAMPLES)]
    Revoke {
        /// Name of the account
        name: AccountName,
        /// Name of the token
        #[arg(long, value_name = "NAME", default_value = "default")]
        id: Name,
    },
}

const ROLE_LIST_EXAMPLES: &str = "\
Examples:
  quorate role list
  quorate role list --output json";

const ROLE_SET_EXAMPLES: &str = "\
A permission consists of a right and an area, such as 'read keys'. To limit the permission to part
of the area, add a colon and either a name or a prefix that ends with a star.

  rights  read (see), write (use: change keys, run partitions), admin (define: networks, pools)
  areas   keys, networks, workers, pools, settings, members, backups, access, all

The right write includes read, and admin includes both. An open watch or other stream ends when its
account loses the permission to read what the stream delivers.

Examples:
  quorate role set orders --allow 'write keys:orders/*' --allow 'read keys:prices/*'
  quorate role set operator --allow 'admin all'
  quorate role set runner --allow 'write workers:w*' --allow 'write networks:clicks' \\
    --allow 'read workers'";

const ROLE_DELETE_EXAMPLES: &str = "\
Examples:
  quorate role delete orders";

const ACCOUNT_LIST_EXAMPLES: &str = "\
Examples:
  quorate account list
  quorate account list --output json";

const ACCOUNT_SET_EXAMPLES: &str = "\
The account `anonymous` applies to unauthenticated clients (no certificate and no token). If that
account does not exist, such clients have full access on a coordinator where TLS is optional, and no
access on a coordinator that requires TLS.

Examples:
  quorate account set web --role orders,prices
  quorate account set anonymous --no-roles          deny unauthenticated clients everything";

const ACCOUNT_DELETE_EXAMPLES: &str = "\
Examples:
  quorate account delete web";

const TOKEN_EXAMPLES: &str = "\
Programs can authenticate with a token instead of a certificate. Pass the token with `--token-file`,
or in the HTTP header `authorization: Bearer TOKEN`. The cluster stores only a hash of the token, so
the token cannot be shown again.

Examples:
  quorate account token web --file web.token
  quorate account token web --id ci --days 7
  quorate kv get orders/1 --ca ca.pem --token-file web.token";

const REVOKE_EXAMPLES: &str = "\
Examples:
  quorate account revoke web
  quorate account revoke web --id ci";

pub(crate) const WHOAMI_EXAMPLES: &str = "\
Examples:
  quorate whoami
  quorate whoami --output json";
