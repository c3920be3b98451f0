//! The client against scripted servers on loopback.

use std::{
    fs,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use http::{HeaderMap, StatusCode};
use quorate_tls::{Authority, Purpose};
use rustls::{
    ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket},
    task::JoinHandle,
};

use super::*;

const BODY: &str = "<body>";

fn endpoint(url: &str, options: &str) -> Result<Endpoint, String> {
    let options = toml::from_str(options).map_err(|error| error.message().to_owned())?;
    Endpoint::new(url, options, Duration::from_secs(60)).map_err(|error| error.to_string())
}

async fn post(endpoint: &Endpoint) -> Result<(), PostError> {
    endpoint.post(HeaderMap::new(), BODY.into()).await
}

async fn listen() -> (String, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (listener.local_addr().unwrap().to_string(), listener)
}

/// Responds with an endless body, and returns the request.
async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, head: &str) -> String {
    let mut request = Vec::new();
    while !request.ends_with(BODY.as_bytes()) {
        assert!(stream.read_buf(&mut request).await.unwrap() > 0);
    }
    stream.write_all(format!("HTTP/1.1 {head}\r\n\r\n").as_bytes()).await.unwrap();
    while stream.write_all(&[b'x'; 8192]).await.is_ok() {}
    String::from_utf8(request).unwrap()
}

async fn server(heads: &[&str]) -> (String, JoinHandle<Vec<String>>) {
    let (address, listener) = listen().await;
    let heads: Vec<_> = heads.iter().map(ToString::to_string).collect();
    let serve = async move {
        let mut requests = Vec::new();
        for head in heads {
            requests.push(respond(listener.accept().await.unwrap().0, &head).await);
        }
        requests
    };
    (address, tokio::spawn(serve))
}

#[tokio::test]
async fn a_request_has_an_escaped_target_and_default_headers() {
    let (address, requests) = server(&["200 OK"]).await;
    let url = format!(" HTTP://u:p@{address}/x/../a b/\u{e9}?q=\u{fc} 1#fragment");
    post(&endpoint(&url, "").unwrap()).await.unwrap();
    let request = requests.await.unwrap().remove(0);
    let mut lines: Vec<_> = request.lines().collect();
    lines.sort_unstable();
    let expected = [
        "",
        BODY,
        "POST /a%20b/%C3%A9?q=%C3%BC%201 HTTP/1.1",
        "accept: */*",
        "authorization: Basic dTpw",
        "content-length: 6",
        &format!("host: {address}"),
        concat!("user-agent: quorate/", env!("CARGO_PKG_VERSION")),
    ];
    assert_eq!(lines, expected);
}

#[tokio::test]
async fn configured_headers_replace_the_callers_and_the_defaults() {
    let (address, requests) = server(&["200 OK"]).await;
    let options = "headers = { Accept = 'own', User-Agent = 'own', Host = 'own', X-Id = 'own' }";
    let mut headers = HeaderMap::new();
    headers.insert("x-id", "caller".parse().unwrap());
    let endpoint = endpoint(&format!("http://{address}"), options).unwrap();
    endpoint.post(headers, BODY.into()).await.unwrap();
    let request = requests.await.unwrap().remove(0);
    for name in ["accept", "user-agent", "host", "x-id"] {
        let values: Vec<_> = request.lines().filter_map(|it| it.strip_prefix(name)).collect();
        assert_eq!(values, [": own"], "{request}");
    }
}

#[tokio::test]
async fn a_connection_is_reused_and_an_empty_body_has_a_length() {
    let (address, listener) = listen().await;
    let serve = async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        drop(listener);
        for _ in 0..2 {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert!(stream.read_buf(&mut request).await.unwrap() > 0);
            }
            assert!(String::from_utf8(request).unwrap().contains("content-length: 0\r\n"));
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await.unwrap();
        }
    };
    let endpoint = endpoint(&format!("http://{address}"), "").unwrap();
    let send = async {
        for _ in 0..2 {
            endpoint.post(HeaderMap::new(), "".into()).await.unwrap();
        }
    };
    tokio::join!(serve, send);
}

#[tokio::test]
async fn a_refused_connection_is_named_and_retried() {
    // Bound but not listening, so that nobody else gets the port.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    let error = post(&endpoint(&url, "").unwrap()).await.unwrap_err();
    let expected = format!("POST to {url}: Connection refused");
    assert!(error.to_string().starts_with(&expected) && error.should_retry(&mut 0), "{error}");
}

#[tokio::test]
async fn redirects_keep_the_body_and_credentials_stay_with_their_origin() {
    let (other, at_other) = server(&["200 OK"]).await;
    let away = format!("307 Moved\r\nlocation: http://{other}/c");
    let (own, at_own) = server(&["308 Moved\r\nlocation: b", &away]).await;
    let options = "headers = { X-Api-Key = 'key', Content-Type = 'text/csv' }";
    post(&endpoint(&format!("http://u:p%40@{own}/a"), options).unwrap()).await.unwrap();
    let (own, other) = (at_own.await.unwrap().remove(1), at_other.await.unwrap().remove(0));
    for part in ["POST /b ", "x-api-key: key\r", "authorization: Basic dTpwQA==\r"] {
        assert!(own.contains(part), "{own}");
    }
    assert!(other.starts_with("POST /c ") && other.contains("text/csv"), "{other}");
    assert!(!other.contains("x-api-key") && !other.contains("authorization"), "{other}");
}

#[tokio::test]
async fn redirects_that_cannot_deliver_are_permanent_failures() {
    for (heads, why) in [
        (&["302 Found\r\nlocation: /login"][..], "302"),
        (&["307 Moved"], "Location"),
        (&["308 Moved\r\nlocation: /"; 11], "10 redirects"),
    ] {
        let (address, _) = server(heads).await;
        let error = post(&endpoint(&format!("http://{address}"), "").unwrap()).await.unwrap_err();
        assert!(error.to_string().contains(why) && !error.should_retry(&mut 0), "{error}");
    }
}

#[tokio::test]
async fn a_rotated_token_is_used_by_the_next_attempt() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "old\n").unwrap();
    let (address, requests) = server(&["401 No", "200 OK"]).await;
    let options = format!("bearer_token.file = {:?}\nheaders.path.env = 'PATH'", file.path());
    let endpoint = endpoint(&format!("http://{address}"), &options).unwrap();
    for next in ["", "new\r\n"] {
        assert!(post(&endpoint).await.unwrap_err().should_retry(&mut 0));
        fs::write(&file, next).unwrap();
    }
    post(&endpoint).await.unwrap();
    let requests = requests.await.unwrap();
    assert!(requests[0].contains("Bearer old\r\n") && requests[1].contains("Bearer new\r\n"));
    assert!(requests[0].contains(&std::env::var("PATH").unwrap()));
}

#[test]
fn a_secret_file_with_a_byte_order_mark_gives_the_same_value() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let secret: Secret = toml::from_str(&format!("file = {:?}", file.path())).unwrap();
    for saved in [&b"\xef\xbb\xbfab\r\n"[..], b"\xff\xfea\0b\0\r\0\n\0"] {
        fs::write(&file, saved).unwrap();
        assert_eq!(secret.read().unwrap(), "ab");
    }
    fs::write(&file, b"a\xff").unwrap();
    assert!(secret.read().unwrap_err().to_string().ends_with("not UTF-8"));
}

#[tokio::test]
async fn failures_show_no_secret() {
    let (silent, _listener) = listen().await;
    let (broken, _) = server(&["nonsense"]).await;
    let (busy, _) = server(&["503 Busy"]).await;
    for (address, options) in [(silent, "timeout_ms = 20"), (broken, ""), (busy, "")] {
        let url = format!("http://secret:secret@{address}/secret?secret");
        let endpoint = endpoint(&url, options).unwrap();
        let error = post(&endpoint).await.unwrap_err();
        assert!(error.should_retry(&mut 0) && error.to_string().contains(&address), "{error}");
        assert!(!format!("{error:?} {endpoint:?}").contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn https_verifies_the_server_and_is_never_downgraded() {
    let valid = Duration::from_secs(3600);
    let authority = Authority::new("ca", valid).unwrap();
    let own = authority.sign(Purpose::Member, "server", &["127.0.0.1".into()], valid).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
    let provider = internal::tls_config(None, None).unwrap().crypto_provider().clone();
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = builder.unwrap().with_no_client_auth().with_single_cert(chain, key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let (address, listener) = listen().await;
    let url = format!("https://{address}");
    tokio::spawn(async move {
        for head in ["200 OK", "200 OK", &format!("307 Moved\r\nlocation: http://{address}")] {
            if let Ok(stream) = acceptor.accept(listener.accept().await.unwrap().0).await {
                respond(stream, head).await;
            }
        }
    });
    let error = post(&endpoint(&url, "").unwrap()).await.unwrap_err();
    assert!(error.to_string().contains("certificate") && error.should_retry(&mut 0), "{error}");
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, authority.issued().certificate).unwrap();
    let trusting = endpoint(&url, &format!("ca_file = {:?}", file.path())).unwrap();
    post(&trusting).await.unwrap();
    assert!(post(&trusting).await.unwrap_err().to_string().contains("HTTPS to HTTP"));
    assert!(CryptoProvider::get_default().is_none());
}

#[test]
fn a_client_certificate_needs_its_own_key() {
    let valid = Duration::from_secs(3600);
    let authority = Authority::new("ca", valid).unwrap();
    let own = authority.sign(Purpose::Client, "client", &[], valid).unwrap();
    let [certificate, key, other] = [own.certificate, own.key, authority.issued().key].map(|pem| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, pem).unwrap();
        file.into_temp_path()
    });
    let config = |certificate, key| internal::tls_config(None, Some((certificate, key)));
    assert!(config(&certificate, &key).unwrap().client_auth_cert_resolver.has_certs());
    for (certificate, key, why) in [
        (&key, &key, "no PEM certificate"),
        (&certificate, &certificate, "no PEM private key"),
        (&certificate, &other, "KeyMismatch"),
    ] {
        let error = config(certificate, key).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn invalid_options_are_named_without_their_values() {
    for (options, why) in [
        ("bearer_token = 'secret'\npassword = 'secret'", "authorization is configured twice"),
        ("headers.a = \"secret\\nb\"", "control character"),
        ("headers.content-length = '1'", "cannot be configured"),
        ("password.env = 'QUORATE_TEST_UNSET'", "QUORATE_TEST_UNSET: not set"),
        ("password.file = '/dev/zero'", "larger than"),
        ("password.text = 'secret'", "`file` or `env`"),
        ("ca_file = '/dev/null'", "no PEM certificate"),
        ("retry_statuses = [200]", "300 to 599"),
    ] {
        let error = endpoint("http://127.0.0.1", options).unwrap_err();
        assert!(error.contains(why) && !error.contains("secret"), "{options}: {error}");
    }
}

#[test]
fn statuses_are_retried_as_configured() {
    let attempts = |options, code| {
        retry::attempts_max(&toml::from_str(options).unwrap(), StatusCode::from_u16(code).unwrap())
    };
    assert_eq!([401, 403, 408, 429, 500, 599].map(|it| attempts("", it)), [None; 6]);
    assert_eq!([400, 404, 409].map(|it| attempts("", it)), [1, 1, 5].map(Some));
    let own = "retry_statuses = [404, '5xx']\nconflict_attempts = 2";
    assert_eq!([401, 404, 409, 503].map(|it| attempts(own, it)), [Some(1), None, Some(2), None]);
}

#[test]
fn retry_after_is_seconds_or_a_date_on_the_servers_clock() {
    for (value, millis) in [
        ("5", Some(5_000)),
        ("0.5", Some(500)),
        ("99999999999999999999999", Some(600_000)),
        ("Sun, 06 Nov 1994 08:49:37 GMT", Some(7_000)),
        ("Sun, 06 Nov 1994 08:00:00 GMT", None),
        ("-1", None),
        ("NaN", None),
        ("soon", None),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert("date", "Sun, 06 Nov 1994 08:49:30 GMT".parse().unwrap());
        headers.insert("retry-after", value.parse().unwrap());
        let expected = millis.map(Duration::from_millis);
        assert_eq!(retry::retry_after(&headers, UNIX_EPOCH), expected, "{value}");
    }
}
