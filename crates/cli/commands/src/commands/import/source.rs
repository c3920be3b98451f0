//! Reads a running etcd: all its keys at one revision, in pages.
//!
//! Invariant: it never writes to etcd. Must not know what becomes of the keys.

use std::{error::Error as _, fs, iter, time::Duration};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use hyper_util::client::legacy::connect::HttpConnector;
use quorate_etcd_api::{
    Error,
    etcdserverpb::{
        AuthenticateRequest, RangeRequest, RangeResponse, auth_client::AuthClient,
        kv_client::KvClient,
    },
    mvccpb::KeyValue,
};
use quorate_tls::{Certificates, Connector, Expected, Files};
use tokio::time::{sleep, timeout};
use tonic::{
    Code, Request, Status,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint},
};

use super::window::Window;
use crate::{
    args::EtcdSource,
    failure::{Exit, Failure},
};

/// The lowest key. As a range end, it means unbounded.
const ZERO: Bytes = Bytes::from_static(&[0]);
/// The key limit of the first page. It is small because all values may be large.
const PAGE_KEYS_FIRST: usize = 8;
/// The maximum keys per page. etcd builds a page in memory, however large its values are.
const PAGE_KEYS_MAX: usize = 1_000;
/// The target page size.
const PAGE_BYTES: usize = 4 << 20;
/// A larger page is refused, and requested again with fewer keys.
const PAGE_BYTES_MAX: usize = 64 << 20;
/// The maximum attempts per page. Each retry asks for a quarter of the keys, so the last asks for
/// one.
const ATTEMPTS_MAX: u32 = 7;
const BACKOFF: Duration = Duration::from_millis(250);

/// A connection to one etcd member.
pub(super) struct Source {
    address: String,
    channel: Channel,
    timeout: Duration,
    login: Option<AuthenticateRequest>,
    token: Option<AsciiMetadataValue>,
}

/// etcd's identity and key count at one revision.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    pub(super) cluster_id: u64,
    pub(super) revision: u64,
    pub(super) keys: u64,
}

impl Source {
    /// Creates a lazy connection, and authenticates if a user is given.
    pub(super) async fn open(args: &EtcdSource, timeout: Duration) -> Result<Self> {
        let (address, login) = (args.from.address.clone(), login(args)?);
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let endpoint =
            endpoint.map_err(|_| Failure::usage(format!("invalid address {address}")))?;
        let channel = endpoint.connect_with_connector_lazy(connector(args, timeout)?);
        let mut source = Self { address, channel, timeout, login, token: None };
        source.authenticate().await.map_err(|status| source.explain(&status))?;
        Ok(source)
    }

    /// Reads etcd's current revision and key count, linearizably.
    pub(super) async fn head(&mut self) -> Result<Head> {
        let all =
            RangeRequest { key: ZERO, range_end: ZERO, count_only: true, ..Default::default() };
        let response = self.range(all).await.map_err(|status| self.explain(&status))?;
        let header = response.header.context("etcd's response has no header")?;
        let (revision, keys) = (header.revision.try_into()?, response.count.try_into()?);
        Ok(Head { cluster_id: header.cluster_id, revision, keys })
    }

    /// Visits every key at the revision of `head`, in key order.
    pub(super) async fn scan(
        &mut self,
        head: Head,
        mut visit: impl FnMut(KeyValue) -> Result<()>,
    ) -> Result<()> {
        let (mut window, mut limit, mut failures, mut keys) =
            (Window::all(), PAGE_KEYS_FIRST, 0, 0);
        loop {
            let request = RangeRequest {
                key: window.start(),
                range_end: window.end().unwrap_or(ZERO),
                limit: limit.try_into()?,
                revision: head.revision.try_into()?,
                ..Default::default()
            };
            let page = match self.range(request).await {
                Ok(page) => page,
                Err(status) if failures + 1 < ATTEMPTS_MAX && is_retryable(&status) => {
                    (failures, limit) = (failures + 1, limit.div_ceil(4));
                    sleep(BACKOFF).await;
                    continue;
                }
                Err(status) => return Err(self.explain(&status).into()),
            };
            let page_keys: Vec<_> = page.kvs.iter().map(|it| it.key.clone()).collect();
            let bytes = page.kvs.iter().map(|it| it.key.len() + it.value.len()).sum();
            // A small page at the end of a window says nothing about the limit.
            if page.more || bytes > PAGE_BYTES {
                limit = next_limit(page.kvs.len(), bytes);
            }
            failures = 0;
            keys += page.kvs.len() as u64;
            page.kvs.into_iter().try_for_each(&mut visit)?;
            let Some(next) = window.after(&page_keys, page.count.try_into()?, page.more) else {
                break;
            };
            window = next;
        }
        let Head { revision, keys: counted, .. } = head;
        anyhow::ensure!(
            keys == counted,
            "etcd counted {counted} keys at revision {revision}, but sent {keys}"
        );
        Ok(())
    }

    /// Sends a range request. Authenticates again and retries once if the token has expired.
    async fn range(&mut self, range: RangeRequest) -> Result<RangeResponse, Status> {
        match self.range_once(range.clone()).await {
            Err(status) if status.code() == Code::Unauthenticated && self.login.is_some() => {
                self.authenticate().await?;
                self.range_once(range).await
            }
            response => response,
        }
    }

    async fn range_once(&self, range: RangeRequest) -> Result<RangeResponse, Status> {
        let mut request = Request::new(range);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        let mut kv = KvClient::new(self.channel.clone()).max_decoding_message_size(PAGE_BYTES_MAX);
        Ok(self.with_timeout(kv.range(request)).await?.into_inner())
    }

    async fn authenticate(&mut self) -> Result<(), Status> {
        let Some(login) = self.login.clone() else { return Ok(()) };
        let mut auth = AuthClient::new(self.channel.clone());
        self.token = match self.with_timeout(auth.authenticate(login)).await {
            Ok(response) => {
                let token = response.into_inner().token.parse();
                Some(token.map_err(|_| Status::internal("its token is not ASCII"))?)
            }
            Err(status) if is(&status, Error::AuthenticationOff) => None,
            Err(status) => return Err(status),
        };
        Ok(())
    }

    async fn with_timeout<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let late = || Status::deadline_exceeded(format!("no response within {:?}", self.timeout));
        timeout(self.timeout, call).await.unwrap_or_else(|_| Err(late()))
    }

    fn explain(&self, status: &Status) -> Failure {
        if is(status, Error::Compacted) {
            return Failure::rejected("etcd compacted the revision that was being copied")
                .hint("stop everything that writes to etcd or compacts it, such as kube-apiserver")
                .hint("then run the import again; no file was written");
        }
        let cause = iter::successors(status.source(), |it| (*it).source()).last();
        let why = cause.map_or_else(|| status.message().to_owned(), ToString::to_string);
        let message = format!("cannot read etcd at {}: {why}", self.address);
        match status.code() {
            _ if is_denied(status) => Failure::rejected(message)
                .hint("give a user who may read all keys with --user and --password-file, or a certificate with --etcd-cert"),
            Code::DeadlineExceeded => Failure::new(Exit::Unavailable, message)
                .hint("check that etcd has a leader, or raise --timeout"),
            code if code == Code::Unavailable || cause.is_some() => Failure::new(Exit::Unavailable, message)
                .hint("check --from; an etcd with TLS needs --etcd-ca, and often --etcd-cert and --etcd-key"),
            Code::Unimplemented => Failure::rejected(format!("{} does not serve etcd's v3 API", self.address)),
            _ => Failure::rejected(message),
        }
    }
}

fn connector(args: &EtcdSource, timeout: Duration) -> Result<Connector, Failure> {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    let Some(ca) = args.etcd_ca.clone() else {
        if args.from.is_https {
            let message = "an https address needs --etcd-ca: the CA certificate that verifies etcd";
            return Err(Failure::usage(message));
        }
        return Ok(Connector::plain(tcp));
    };
    let own = args.etcd_cert.clone().zip(args.etcd_key.clone());
    Certificates::open(Files { ca, own })
        .and_then(|certificates| Connector::secured(tcp, certificates, &Expected::Host, timeout))
        .map_err(|error| Failure::usage(error.to_string()))
}

fn login(args: &EtcdSource) -> Result<Option<AuthenticateRequest>, Failure> {
    let (Some(name), Some(file)) = (&args.user, &args.password_file) else { return Ok(None) };
    let text = fs::read_to_string(file)
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", file.display())))?;
    let password = text.trim_end_matches(['\r', '\n']).to_owned();
    Ok(Some(AuthenticateRequest { name: name.clone(), password }))
}

fn is(status: &Status, error: Error) -> bool {
    status.message() == Status::from(error).message()
}

fn is_denied(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        || is(status, Error::NoUser)
        || is(status, Error::AuthenticationFailed)
}

/// Returns whether a later or smaller request can succeed. Servers and proxies reject a large page
/// with various codes.
fn is_retryable(status: &Status) -> bool {
    !is(status, Error::Compacted) && !is_denied(status)
}

/// Returns the key limit for the next page, given the size of the previous one.
fn next_limit(keys: usize, bytes: usize) -> usize {
    let fitting = PAGE_BYTES.saturating_mul(keys) / bytes.max(1);
    fitting.min(keys * 2).clamp(1, PAGE_KEYS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_grow_slowly_and_shrink_immediately() {
        assert_eq!(next_limit(8, 800), 16);
        assert_eq!(next_limit(1_000, 100_000), PAGE_KEYS_MAX);
        assert_eq!(next_limit(40, 40 << 20), 4);
        assert_eq!(next_limit(1, 10 << 20), 1);
        assert!(
            PAGE_KEYS_MAX <= 4_usize.pow(ATTEMPTS_MAX - 1),
            "the last attempt asks for one key"
        );
    }
}
