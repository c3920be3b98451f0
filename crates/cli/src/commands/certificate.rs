//! `certificate`: files, without a cluster.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::Result;
use quorate_tls::{Authority, Certificate, Issued, Purpose};
use serde_json::json;

use super::Context;
use crate::{
    args::{CertificateCommand, ServingCertificate},
    failure::Failure,
    profile,
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The name of the authority's files.
const CA: &str = "ca";

/// Runs a command on certificates.
pub(super) fn run(context: &Context, command: CertificateCommand) -> Result<()> {
    match command {
        CertificateCommand::Init { name, place, days } => {
            let pair = Pair::of(&place.dir, CA);
            if pair.key.exists() || pair.certificate.exists() {
                let message = format!("{} has an authority already", place.dir.display());
                let hint = "`quorate certificate member NAME --address HOST` makes a certificate with it; another --dir makes another";
                return Err(Failure::rejected(message).hint(hint).into());
            }
            fs::create_dir_all(&place.dir)?;
            let made = Authority::new(&name, DAY * days).map_err(wrong)?.issued();
            pair.write(&made)?;
            tell(context, "authority", &name, &pair, &made)
        }
        CertificateCommand::Member(args) => serving(context, "member", args),
        CertificateCommand::Worker(args) => serving(context, "worker", args),
        CertificateCommand::Client { name, place, days } => {
            let (what, purpose, addresses) = ("client", Purpose::Client, Vec::new());
            let made = Made { what, purpose, name, addresses, days };
            made.write(context, &place.dir, false)?;
            let file = profile::write(&place.dir, &made.name, &context.global.endpoints)?;
            let file = file.display().to_string();
            let line = format!("profile for commands: export QUORATE_PROFILE={file}");
            context
                .output
                .one(&line, &json!({ "kind": "profile", "name": made.name, "file": file }))
        }
        CertificateCommand::Renew { names, place, days } => {
            let names = if names.is_empty() { all(&place.dir)? } else { names };
            names.iter().try_for_each(|name| renew(context, &place.dir, name, days))
        }
    }
}

fn serving(context: &Context, what: &'static str, args: ServingCertificate) -> Result<()> {
    let ServingCertificate { name, address, place, days } = args;
    let made = Made { what, purpose: Purpose::Member, name, addresses: address, days };
    made.write(context, &place.dir, false)
}

/// A certificate to be made.
struct Made {
    /// What its holder is, for people.
    what: &'static str,
    purpose: Purpose,
    name: String,
    addresses: Vec<String>,
    days: u32,
}

impl Made {
    fn write(&self, context: &Context, dir: &Path, renews: bool) -> Result<()> {
        let Self { what, purpose, name, addresses, days } = self;
        if name == CA || name.contains(['/', '\\']) || name.starts_with('.') {
            return Err(wrong(format!("{name:?} is no name for a certificate's files")).into());
        }
        let pair = Pair::of(dir, name);
        if !renews && (pair.key.exists() || pair.certificate.exists()) {
            let message = format!("{} has a certificate of {name} already", dir.display());
            let hint = format!("`quorate certificate renew {name}` makes a new one");
            return Err(Failure::rejected(message).hint(hint).into());
        }
        let made = authority(dir)?.sign(*purpose, name, addresses, DAY * *days).map_err(wrong)?;
        pair.write(&made)?;
        tell(context, what, name, &pair, &made)
    }
}

/// The files of a certificate.
pub(crate) struct Pair {
    /// The certificate.
    pub(crate) certificate: PathBuf,
    /// Its key.
    pub(crate) key: PathBuf,
}

impl Pair {
    /// Those of this name.
    pub(crate) fn of(dir: &Path, name: &str) -> Self {
        Self { certificate: dir.join(format!("{name}.pem")), key: dir.join(format!("{name}.key")) }
    }

    /// Writes both beside the old ones, and puts them in their place then. Nobody else may read the key.
    ///
    /// # Errors
    /// When they cannot be written.
    pub(crate) fn write(&self, made: &Issued) -> Result<()> {
        let files = [(&self.key, &made.key, 0o600), (&self.certificate, &made.certificate, 0o644)];
        let beside = |file: &Path| PathBuf::from(format!("{}.new", file.display()));
        for (file, text, mode) in files {
            let mut options = OpenOptions::new();
            let new = beside(file);
            drop(fs::remove_file(&new));
            let mut new = options.write(true).create_new(true).mode(mode).open(new)?;
            new.write_all(text.as_bytes())?;
            new.sync_all()?;
        }
        for (file, ..) in files {
            fs::rename(beside(file), file)?;
        }
        Ok(())
    }
}

fn authority(dir: &Path) -> Result<Authority> {
    let pair = Pair::of(dir, CA);
    let read = |file: &Path| {
        fs::read_to_string(file).map_err(|error| {
            Failure::usage(format!("the authority cannot be read: {}: {error}", file.display()))
                .hint("`quorate certificate init` makes one; --dir says where it is")
        })
    };
    let issued = Issued { certificate: read(&pair.certificate)?, key: read(&pair.key)? };
    Ok(Authority::of(issued).map_err(wrong)?)
}

/// The names of all certificates in a directory but the authority's.
fn all(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        if let (Some(name), Some("pem")) = (
            path.file_stem().and_then(|name| name.to_str()),
            path.extension().and_then(|it| it.to_str()),
        ) && name != CA
        {
            names.push(name.to_owned());
        }
    }
    names.sort();
    Ok(names)
}

fn renew(context: &Context, dir: &Path, name: &str, days: u32) -> Result<()> {
    let file = Pair::of(dir, name).certificate;
    let old = fs::read(&file)
        .map_err(|error| Failure::not_found(format!("{}: {error}", file.display())))?;
    let old = Certificate::read_pem(&old);
    let old = old.ok_or_else(|| wrong(format!("{} has no certificate", file.display())))?;
    let (what, purpose) = match old.is_server {
        true => ("member", Purpose::Member),
        false => ("client", Purpose::Client),
    };
    let addresses = old.names.iter().skip(1).cloned().collect();
    Made { what, purpose, name: name.to_owned(), addresses, days }.write(context, dir, true)
}

fn tell(context: &Context, what: &str, name: &str, pair: &Pair, made: &Issued) -> Result<()> {
    let read = Certificate::read_pem(made.certificate.as_bytes());
    let left = read.and_then(|it| it.valid_until.duration_since(SystemTime::now()).ok());
    let days = (left.unwrap_or_default().as_secs() + 3_600) / DAY.as_secs();
    let (certificate, key) = (pair.certificate.display(), pair.key.display());
    let line = format!("{what} {name}: {certificate} and {key}, valid for {days} days");
    let row = json!({
        "kind": what, "name": name, "certificate": certificate.to_string(), "key": key.to_string(), "days": days,
    });
    context.output.one(&line, &row)
}

fn wrong(error: impl ToString) -> Failure {
    Failure::usage(error.to_string())
}
