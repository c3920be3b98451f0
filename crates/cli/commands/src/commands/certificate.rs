//! `certificate`: creates and renews certificate files, without contacting a cluster.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use quorate_tls::{Authority, Certificate, Issued, Purpose, internal};
use serde_json::json;

use super::Context;
use crate::{
    args::{CertificateCommand, ServingCertificate},
    failure::Failure,
    output::note,
    pair::Pair,
    profile,
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The file stem of the CA's certificate and key.
const CA: &str = "ca";
/// What `init --coordinators` issues. The names and the port are those of `config default --minimal`.
const COORDINATOR: &str = "coordinator";
const ADMIN: &str = "admin";
const CLIENT_PORT: u16 = 7101;
const FIRST_DAYS: u32 = 365;

/// Runs a `certificate` subcommand.
pub(super) fn run(context: &Context, command: CertificateCommand) -> Result<()> {
    match command {
        CertificateCommand::Init { name, coordinators, place, days } => {
            let pair = Pair::of(&place.dir, CA);
            if pair.key.exists() || pair.certificate.exists() {
                let message = format!("{} already has a CA", place.dir.display());
                let hint = "`quorate certificate member NAME --address HOST` issues a certificate \
                            with it; use another --dir for a new CA";
                return Err(Failure::rejected(message).hint(hint).into());
            }
            let authority = Authority::new(&name, DAY * days).map_err(usage_error)?;
            // A mistake in these must not leave a CA behind, which would refuse the corrected command.
            let mut first = Vec::new();
            for request in first_requests(&coordinators) {
                let issued = request.issue(&authority, &place.dir)?;
                first.push((request, issued));
            }

            fs::create_dir_all(&place.dir)?;
            let made = authority.issued();
            pair.write(&made)?;
            report(context, "authority", &name, &pair, &made)?;
            for (request, issued) in &first {
                request.save(context, &place.dir, issued)?;
            }
            if coordinators.is_empty() {
                return Ok(());
            }
            // Endpoints on other hosts are another cluster's, left in a variable or a profile.
            let is_theirs = |endpoint: &String| {
                let host = endpoint.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
                coordinators.iter().any(|it| Some(it.as_str()) == host)
            };
            let given = &context.global.endpoints;
            let endpoints =
                match !context.global.has_default_endpoints() && given.iter().all(is_theirs) {
                    true => given.clone(),
                    false => coordinators.iter().map(|host| client_endpoint(host)).collect(),
                };
            write_profile(context, &place.dir, ADMIN, &endpoints)
        }
        CertificateCommand::Member(args) => serving(context, "member", args),
        CertificateCommand::Worker(args) => serving(context, "worker", args),
        CertificateCommand::Client { name, place, days } => {
            let (what, purpose, addresses) = ("client", Purpose::Client, Vec::new());
            let made = CertificateRequest { what, purpose, name, addresses, days };
            made.write(context, &place.dir)?;
            write_profile(context, &place.dir, &made.name, &context.global.endpoints)
        }
        CertificateCommand::Renew { names, place, days } => {
            let names = if names.is_empty() { all(&place.dir)? } else { names };
            renew(context, &place.dir, &names, days)
        }
    }
}

/// The certificates with which a cluster at these hosts can start. None without hosts.
fn first_requests(hosts: &[String]) -> Vec<CertificateRequest> {
    if hosts.is_empty() {
        return Vec::new();
    }
    let request = |what, purpose, name: &str, addresses| CertificateRequest {
        what,
        purpose,
        name: name.to_owned(),
        addresses,
        days: FIRST_DAYS,
    };
    vec![
        request("member", Purpose::Member, COORDINATOR, hosts.to_vec()),
        request("client", Purpose::Client, ADMIN, Vec::new()),
    ]
}

fn client_endpoint(host: &str) -> String {
    match host.parse() {
        Ok(ip) => SocketAddr::new(ip, CLIENT_PORT).to_string(),
        Err(_) => format!("{host}:{CLIENT_PORT}"),
    }
}

fn write_profile(context: &Context, dir: &Path, name: &str, endpoints: &[String]) -> Result<()> {
    let file = profile::write(dir, name, endpoints)?.display().to_string();
    let line = format!("profile for commands: export QUORATE_PROFILE={file}");
    context.output.one(&line, &json!({ "kind": "profile", "name": name, "file": file }))
}

fn serving(context: &Context, what: &'static str, args: ServingCertificate) -> Result<()> {
    let ServingCertificate { name, address, place, days } = args;
    let made =
        CertificateRequest { what, purpose: Purpose::Member, name, addresses: address, days };
    made.write(context, &place.dir)
}

/// The parameters of a certificate to issue.
struct CertificateRequest {
    /// The kind of holder, for display.
    what: &'static str,
    purpose: Purpose,
    name: String,
    addresses: Vec<String>,
    days: u32,
}

impl CertificateRequest {
    fn write(&self, context: &Context, dir: &Path) -> Result<()> {
        let issued = self.issue(&authority(dir)?, dir)?;
        self.save(context, dir, &issued)
    }

    /// Signs the certificate, unless `dir` has one of that name. Writes nothing.
    fn issue(&self, authority: &Authority, dir: &Path) -> Result<Issued> {
        let Self { purpose, name, addresses, days, .. } = self;
        let pair = holder_pair(dir, name)?;
        if pair.key.exists() || pair.certificate.exists() {
            let message = format!("{} already has a certificate for {name}", dir.display());
            let hint = format!("`quorate certificate renew {name}` renews it");
            return Err(Failure::rejected(message).hint(hint).into());
        }
        let made = authority.sign(*purpose, name, addresses, DAY * *days).map_err(usage_error)?;
        verify(authority, name, &made)?;
        Ok(made)
    }

    fn save(&self, context: &Context, dir: &Path, issued: &Issued) -> Result<()> {
        let pair = holder_pair(dir, &self.name)?;
        pair.write(issued)?;
        report(context, self.what, &self.name, &pair, issued)
    }
}

fn holder_pair(dir: &Path, name: &str) -> Result<Pair, Failure> {
    if name == CA || name.contains(['/', '\\']) || name.starts_with('.') {
        return Err(usage_error(format!("{name:?} is not a valid file name for a certificate")));
    }
    Ok(Pair::of(dir, name))
}

fn authority(dir: &Path) -> Result<Authority> {
    let pair = Pair::of(dir, CA);
    let read = |file: &Path| {
        fs::read_to_string(file).map_err(|error| {
            Failure::usage(format!("cannot read the CA: {}: {error}", file.display()))
                .hint("`quorate certificate init` creates one; --dir sets its location")
        })
    };
    let issued = Issued { certificate: read(&pair.certificate)?, key: read(&pair.key)? };
    let (certificate, key) = (pair.certificate.display(), pair.key.display());
    Ok(Authority::of(issued)
        .map_err(|why| usage_error(format!("{certificate} and {key}: {why}")))?)
}

/// Lists the names of all non-CA certificates in a directory.
fn all(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        if let (Some(name), Some("pem")) = (
            path.file_stem().and_then(|name| name.to_str()),
            path.extension().and_then(|it| it.to_str()),
        ) && name != CA
            && !fs::read(&path).is_ok_and(|pem| internal::is_ca(&pem))
        {
            names.push(name.to_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// Renews the named certificates. Writes nothing unless all new certificates are valid.
fn renew(context: &Context, dir: &Path, names: &[String], days: u32) -> Result<()> {
    let read = |name: &String| {
        let pair = holder_pair(dir, name)?;
        let missing =
            |error| Failure::not_found(format!("{}: {error}", pair.certificate.display()));
        let old = fs::read(&pair.certificate).map_err(missing)?;
        Ok::<_, Failure>((pair, old))
    };
    let (old, mut renewed) = (names.iter().map(read).collect::<Result<Vec<_>, _>>()?, Vec::new());
    let authority = authority(dir)?;
    for (name, (pair, old)) in names.iter().zip(old) {
        let made = internal::renew(&authority, &old, DAY * days).map_err(|why| {
            usage_error(format!("nothing was renewed: {}: {why}", pair.certificate.display()))
        })?;
        verify(&authority, name, &made)?;
        renewed.push((name, pair, made));
    }
    for (name, pair, made) in renewed {
        pair.write(&made)?;
        let is_server =
            Certificate::read_pem(made.certificate.as_bytes()).is_some_and(|it| it.is_server);
        report(context, if is_server { "member" } else { "client" }, name, &pair, &made)?;
    }
    Ok(())
}

/// Checks a new certificate as a coordinator with this CA file would.
fn verify(authority: &Authority, name: &str, made: &Issued) -> Result<(), Failure> {
    let chain = internal::verify(authority, made.certificate.as_bytes())
        .map_err(|why| usage_error(format!("nothing was written: for {name}, {why}")))?;
    let until = chain.iter().map(|it| it.valid_until).min();
    if let Some(until) = until.filter(|until| *until < chain[0].valid_until) {
        note(&format!(
            "warning: {name} is valid only until its CA expires, at {}",
            internal::utc(until)
        ));
    }
    Ok(())
}

fn report(context: &Context, what: &str, name: &str, pair: &Pair, made: &Issued) -> Result<()> {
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

fn usage_error(error: impl ToString) -> Failure {
    Failure::usage(error.to_string())
}
