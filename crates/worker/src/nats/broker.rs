//! The servers and credentials of a NATS component, from its table.
//!
//! Invariant: no error text and no address that reaches the client library contains a credential.

use std::{fmt, fs::File, path::PathBuf};

use async_nats::{ConnectOptions, ServerAddr, rustls::ClientConfig};
use quorate_http::{OptionsError, Secret, internal::tls_config};
use serde::Deserialize;

/// The table `broker`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BrokerOptions {
    username: Option<Secret>,
    password: Option<Secret>,
    token: Option<Secret>,
    nkey: Option<Secret>,
    credentials_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    /// The JetStream domain.
    pub(super) domain: Option<String>,
}

/// Validated NATS servers and credentials. Displays as the hosts and ports.
pub(super) struct Broker {
    pub(super) servers: Vec<ServerAddr>,
    pub(super) options: BrokerOptions,
    /// Credentials from a URL: user and password, or a token alone.
    user_info: Option<(String, Option<String>)>,
}

impl BrokerOptions {
    /// Returns the paths of all files that the table names.
    pub(crate) fn paths_mut(&mut self) -> Vec<&mut PathBuf> {
        let secrets = [&mut self.username, &mut self.password, &mut self.token, &mut self.nkey];
        let files =
            [&mut self.credentials_file, &mut self.ca_file, &mut self.certificate, &mut self.key];
        let of_secrets = secrets.into_iter().flatten().filter_map(Secret::path_mut);
        of_secrets.chain(files.into_iter().flatten()).collect()
    }
}

impl Broker {
    /// Checks everything that can be checked without a server. `urls` are separated by commas.
    pub(super) fn new(urls: &Secret, options: BrokerOptions) -> Result<Self, String> {
        let mut broker = Self { servers: Vec::new(), options, user_info: None };
        for url in urls.read().map_err(|error| error.to_string())?.split(',') {
            broker.add_server(url.trim())?;
        }
        let BrokerOptions { username, password, token, nkey, credentials_file, .. } =
            &broker.options;
        let methods = [username, token, nkey].into_iter().flatten().count()
            + usize::from(credentials_file.is_some())
            + usize::from(broker.user_info.is_some());
        if methods > 1 {
            return Err("give only one of broker.username, broker.token, broker.nkey, \
                        broker.credentials_file and credentials in the URL"
                .into());
        } else if username.is_some() != password.is_some() {
            return Err("broker.username and broker.password must be set together".into());
        } else if broker.options.certificate.is_some() != broker.options.key.is_some() {
            return Err("broker.certificate and broker.key must be set together".into());
        } else if broker.options.domain.as_deref().is_some_and(|it| !is_name(it)) {
            return Err(format!("broker.domain: {NAME_RULE}"));
        }
        broker.connect_options()?;
        Ok(broker)
    }

    fn add_server(&mut self, url: &str) -> Result<(), String> {
        let is_plain = |it: &ServerAddr| !it.is_websocket() && !it.host().is_empty();
        let invalid =
            || "must be nats://HOST:PORT or tls://HOST:PORT, or several separated by commas";
        let mut url = url.parse().ok().filter(is_plain).ok_or_else(invalid)?.into_inner();
        // An unescaped slash in a password would make a host of the user name.
        if url.path().len() > 1 || url.query().is_some() || url.fragment().is_some() {
            return Err(invalid().into());
        }
        if !url.username().is_empty() {
            let given = (percent_decoded(url.username()), url.password().map(percent_decoded));
            if *self.user_info.get_or_insert_with(|| given.clone()) != given {
                return Err("all URLs must have the same credentials".into());
            }
        }
        url.set_username("").and_then(|()| url.set_password(None)).map_err(|()| invalid())?;
        self.servers.push(ServerAddr::from_url(url).map_err(|_| invalid())?);
        Ok(())
    }

    /// Reads the credentials, so that each connection has the current ones. Blocks while it reads files.
    pub(super) fn connect_options(&self) -> Result<ConnectOptions, String> {
        let read = |name: &str, secret: &Option<Secret>| {
            let value = secret.as_ref().map(Secret::read).transpose();
            value.map_err(|error| format!("broker.{name}: {error}"))
        };
        let given = &self.options;
        let user = read("username", &given.username)?.zip(read("password", &given.password)?);
        let mut options = match (self.user_info.clone(), user, read("token", &given.token)?) {
            (Some((user, Some(password))), ..) | (_, Some((user, password)), _) => {
                ConnectOptions::with_user_and_password(user, password)
            }
            (Some((token, None)), ..) | (.., Some(token)) => ConnectOptions::with_token(token),
            (None, None, None) => ConnectOptions::new(),
        };
        if let Some(seed) = read("nkey", &given.nkey)? {
            options = options.nkey(seed);
        }
        if let Some(path) = &given.credentials_file {
            let parsed = std::fs::read_to_string(path).and_then(|text| options.credentials(&text));
            options = parsed.map_err(|error| format!("{}: {error}", path.display()))?;
        }
        let mut needs_tls = self.servers.iter().any(ServerAddr::tls_required);
        for path in [&given.ca_file, &given.certificate, &given.key].into_iter().flatten() {
            File::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
            needs_tls = true;
        }
        // The client library would take the mere presence of `tls_config` as a demand for TLS.
        Ok(if needs_tls { options.require_tls(true) } else { options.tls_optional() })
    }

    /// Reads the TLS settings, which any server may ask for. Without them the client library would
    /// install a process-wide provider, or panic in a host that enables two. Blocks while it reads files.
    pub(super) fn tls_config(&self) -> Result<ClientConfig, OptionsError> {
        let BrokerOptions { ca_file, certificate, key, .. } = &self.options;
        tls_config(ca_file.as_deref(), certificate.as_deref().zip(key.as_deref()))
    }
}

impl fmt::Display for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers: Vec<_> = self.servers.iter().map(ServerAddr::as_url_str).collect();
        f.write_str(&servers.join(","))
    }
}

pub(super) const NAME_RULE: &str = "must be a name without whitespace, `.`, `*` and `>`";

/// Returns whether `text` is a single subject token and not a wildcard.
pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || ".*>".contains(c))
}

fn percent_decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let digits = part.get(..2).filter(|it| !it.starts_with('+'));
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part.bytes().skip(2))),
            None => bytes.extend(std::iter::once(b'%').chain(part.bytes())),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(urls: &str, options: &str) -> Result<Broker, String> {
        let urls = serde_json::from_value(urls.into()).unwrap();
        Broker::new(&urls, toml::from_str(options).unwrap())
    }

    #[test]
    fn credentials_are_taken_out_of_urls() {
        let broker = broker("nats://ann:a%2Fb%zz@127.0.0.1:1, tls://[::1]:2", "").unwrap();
        assert_eq!(broker.to_string(), "nats://127.0.0.1:1,tls://[::1]:2");
        assert_eq!(broker.user_info, Some(("ann".into(), Some("a/b%zz".into()))));
    }

    #[test]
    fn mistakes_are_named_without_credentials() {
        for (urls, options, why) in [
            ("http://u:secret@localhost", "", "must be nats://"),
            ("ws://localhost", "", "must be nats://"),
            ("nats://secret:1/2@localhost", "", "must be nats://"),
            ("localhost,", "", "must be nats://"),
            ("secret@localhost:1,other@localhost:2", "", "the same credentials"),
            ("secret@localhost", "token = 'secret'", "only one of"),
            ("localhost", "password = 'secret'", "must be set together"),
            ("localhost", "key = 'k.pem'", "must be set together"),
            ("localhost", "domain = 'a.b'", "broker.domain: must be"),
            ("localhost", "token.env = 'QUORATE_UNSET'", "broker.token: environment variable"),
            ("localhost", "ca_file = 'absent.pem'", "absent.pem: No such file"),
            ("localhost", "credentials_file = 'Cargo.toml'", "cannot parse user JWT"),
        ] {
            let error = broker(urls, options).err().unwrap();
            assert!(error.contains(why) && !error.contains("secret"), "{urls}: {error}");
        }
    }
}
