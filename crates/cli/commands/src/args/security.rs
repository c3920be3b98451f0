//! Arguments for TLS and authentication, and of `certificate`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// How connections to coordinators are secured.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Security options")]
pub(crate) struct Secured {
    /// Connect with TLS, and trust the certificate authorities (CAs) in this file
    #[arg(long, global = true, value_name = "FILE", env = "QUORATE_CA", hide_env_values = true)]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate for mutual TLS. The name in the certificate is your account
    #[arg(long, global = true, value_name = "FILE", env = "QUORATE_CERT", hide_env_values = true)]
    pub(crate) cert: Option<PathBuf>,
    /// Private key of the client certificate
    // Not named `key`, which is the id of an argument of many commands.
    #[arg(
        long = "key",
        global = true,
        value_name = "FILE",
        env = "QUORATE_KEY",
        hide_env_values = true
    )]
    pub(crate) key_file: Option<PathBuf>,
    /// File with a token to authenticate with, instead of a certificate
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "QUORATE_TOKEN_FILE",
        hide_env_values = true
    )]
    pub(crate) token_file: Option<PathBuf>,
}

impl Secured {
    /// Returns whether any credentials are given.
    pub(crate) fn has_credentials(&self) -> bool {
        [&self.cert, &self.key_file, &self.token_file].into_iter().any(Option::is_some)
    }
}

/// What to do with certificates.
#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// Create a certificate authority (CA) for a cluster
    #[command(after_help = INIT_EXAMPLES)]
    Init {
        /// Name of the CA
        #[arg(long, value_name = "NAME", default_value = "quorate")]
        name: String,
        /// Also create a certificate named `coordinator` for these host names or IP addresses, and
        /// a client certificate named `admin` with a profile that uses it. Both certificates are
        /// valid for a year
        #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
        coordinators: Vec<String>,
        /// Where its files are
        #[command(flatten)]
        place: Place,
        /// Validity period, in days
        #[arg(long, value_name = "DAYS", default_value_t = 3650, value_parser = days())]
        days: u32,
    },
    /// Create a certificate for a coordinator
    #[command(
        override_usage = "quorate certificate member [OPTIONS] <NAME> --address <HOST,...>",
        after_help = MEMBER_EXAMPLES
    )]
    Member(ServingCertificate),
    /// Create a certificate for a worker, for its connections to coordinators and other workers
    #[command(
        override_usage = "quorate certificate worker [OPTIONS] <NAME> --address <HOST,...>",
        after_help = WORKER_EXAMPLES
    )]
    Worker(ServingCertificate),
    /// Create a client certificate for a person or a program
    #[command(after_help = CLIENT_EXAMPLES)]
    Client {
        /// Name in the certificate: the account that it authenticates as
        name: String,
        /// Where its files are
        #[command(flatten)]
        place: Place,
        /// Validity period, in days
        #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = days())]
        days: u32,
    },
    /// Renew certificates, with the same names and new keys
    #[command(after_help = RENEW_EXAMPLES)]
    Renew {
        /// Names of the certificates [default: all in the directory]
        names: Vec<String>,
        /// Where its files are
        #[command(flatten)]
        place: Place,
        /// Validity period, in days
        #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = days())]
        days: u32,
    },
}

/// The certificate of somebody to whom others connect.
#[derive(Debug, Args)]
pub(crate) struct ServingCertificate {
    /// Name in the certificate: the account that it authenticates as. A coordinator's name must
    /// also be in security.members
    pub(crate) name: String,
    /// Host names and IP addresses at which others reach the coordinator or worker
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', required = true)]
    pub(crate) address: Vec<String>,
    /// Where its files are
    #[command(flatten)]
    pub(crate) place: Place,
    /// Validity period, in days
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = days())]
    pub(crate) days: u32,
}

/// Where the authority's files are, and new ones go.
#[derive(Debug, Args)]
pub(crate) struct Place {
    /// Directory of the certificates and keys
    #[arg(long, value_name = "DIR", default_value = "certificates")]
    pub(crate) dir: PathBuf,
}

fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=36_500)
}

const INIT_EXAMPLES: &str = "\
Writes ca.pem, which every coordinator, worker and client needs, and ca.key, which signs
certificates. Keep ca.key away from coordinators and clients.

With --coordinators, the command writes all the files that `quorate config default --minimal` needs.
The profile admin.toml uses port 7101 of those hosts, unless --endpoints names other ports.

Examples:
  quorate certificate init
  quorate certificate init --coordinators 10.0.0.1,10.0.0.2,10.0.0.3
  quorate certificate init --dir /etc/quorate/certificates --name orders";

const MEMBER_EXAMPLES: &str = "\
Writes NAME.pem and NAME.key. The coordinator needs both, and ca.pem.

Examples:
  quorate certificate member node1 --address node1.example.org,10.0.0.1
  quorate certificate member node1 --address 127.0.0.1";

const WORKER_EXAMPLES: &str = "\
Writes NAME.pem and NAME.key. The worker needs both, and ca.pem. Messages to the worker are then
encrypted.

Examples:
  quorate certificate worker w1 --address 10.0.0.7";

const CLIENT_EXAMPLES: &str = "\
Writes NAME.pem and NAME.key. A client needs both, and ca.pem. NAME.toml is a profile: it holds the
paths of these files, and the addresses that you give in --endpoints.

Examples:
  quorate certificate client alice
  quorate certificate client alice --endpoints 10.0.0.1:7101,10.0.0.2:7101
  QUORATE_PROFILE=certificates/alice.toml quorate status";

const RENEW_EXAMPLES: &str = "\
Running coordinators reload the files within seconds, or immediately on SIGHUP. The reload makes no
call fail.

Examples:
  quorate certificate renew
  quorate certificate renew node1 node2 --days 90";
