//! Arguments of `import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::values;

/// What to import.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Copy the keys of a running etcd into a backup file; needs no Quorate cluster
    Etcd(ImportEtcd),
}

/// Copies an etcd.
#[derive(Debug, Args)]
#[command(
    after_help = ETCD_EXAMPLES,
    override_usage = "quorate import etcd [OPTIONS] <FILE> --from <URL>"
)]
pub(crate) struct ImportEtcd {
    /// Backup file to create
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    pub(crate) force: bool,
    /// The etcd
    #[command(flatten)]
    pub(crate) source: EtcdSource,
}

/// How to reach an etcd. The global options, which the environment may set, are for Quorate.
#[derive(Debug, Args)]
pub(crate) struct EtcdSource {
    /// Client address of one etcd member, as a URL or as HOST:PORT
    #[arg(long, value_name = "URL", value_parser = url)]
    pub(crate) from: Url,
    /// Connect to etcd with TLS, and trust the certificate authorities (CAs) in this file
    #[arg(long, value_name = "FILE")]
    pub(crate) etcd_ca: Option<PathBuf>,
    /// Client certificate for etcd
    #[arg(long, value_name = "FILE", requires = "etcd_key", requires = "etcd_ca")]
    pub(crate) etcd_cert: Option<PathBuf>,
    /// Private key of the certificate in --etcd-cert
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    pub(crate) etcd_key: Option<PathBuf>,
    /// User of etcd who may read all keys
    #[arg(long, value_name = "NAME", requires = "password_file", value_parser = user)]
    pub(crate) user: Option<String>,
    /// File with the password of the user in --user
    #[arg(long, value_name = "FILE", requires = "user")]
    pub(crate) password_file: Option<PathBuf>,
}

/// A client URL of etcd.
#[derive(Debug, Clone)]
pub(crate) struct Url {
    /// `host:port`.
    pub(crate) address: String,
    /// Whether it asks for TLS.
    pub(crate) is_https: bool,
}

fn url(text: &str) -> Result<Url, String> {
    if text.contains(',') {
        return Err("give the address of one member".to_owned());
    }
    let expected = |_| "expected a URL with a port, such as http://127.0.0.1:2379".to_owned();
    let address = values::endpoint(text).map_err(expected)?;
    Ok(Url { address, is_https: text.trim().starts_with("https://") })
}

/// Parses a user name. Rejects etcdctl's `name:password` form.
fn user(text: &str) -> Result<String, String> {
    if text.contains(':') {
        return Err("give only the name, and the password in --password-file".to_owned());
    }
    Ok(text.to_owned())
}

const ETCD_EXAMPLES: &str = "\
Stop everything that writes to etcd first. The command reads all keys at one revision and keeps
their revisions and versions. It changes nothing in etcd. The file appears under its final name only
after it was read back and compared with etcd. Then create a cluster from the file with
`quorate snapshot restore FILE --config node1.toml`.

Exit code 1 if etcd changed during the copy. The file then lacks those changes.

The command does not copy keys with leases, past revisions, users or roles.

Examples:
  quorate import etcd etcd.quorate --from http://10.0.0.1:2379
  quorate import etcd etcd.quorate --from https://10.0.0.1:2379 \\
      --etcd-ca ca.crt --etcd-cert client.crt --etcd-key client.key
  quorate import etcd etcd.quorate --from http://10.0.0.1:2379 --user root --password-file secret";
