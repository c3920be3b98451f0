//! Certificates in the shapes that other tools issue, made with OpenSSL.

use std::process::Command;

use rcgen::{CertificateParams, Issuer, KeyPair, date_time_ymd};
use tempfile::TempDir;

use super::*;
use crate::{
    Credentials,
    credentials::certificates,
    internal::{Members, Naming, renew, verify},
    trust::Usage,
};

const CA: &str = "basicConstraints=critical,CA:true";
const P256: &str = "ecparam -genkey -name prime256v1";
const NODE: &str = "subjectAltName=DNS:node,IP:127.0.0.1";

/// A directory with the CA `ca`.
struct Pki(TempDir);

impl Pki {
    fn new() -> Option<Self> {
        if quorate_skip::missing_programs(&["openssl"]) {
            return None;
        }
        let pki = Self(tempfile::tempdir().unwrap());
        pki.issue("ca", "ca", P256, CA);
        Some(pki)
    }

    fn openssl(&self, arguments: &str) -> Vec<u8> {
        let mut command = Command::new("openssl");
        let output = command.args(arguments.split(' ')).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// `by` may end with options for `openssl x509`.
    fn issue(&self, name: &str, by: &str, key: &str, extensions: &str) -> Files {
        self.write(&format!("{name}.key"), self.openssl(key));
        self.write("extensions", extensions.replace(' ', "\n"));
        self.openssl(&format!("req -new -key {name}.key -subj /CN={name} -out request"));
        let (ca, options) = by.split_at(by.find(' ').unwrap_or(by.len()));
        let signer = match ca == name {
            true => format!("-signkey {ca}.key"),
            false => format!("-CA {ca}.pem -CAkey {ca}.key -set_serial 7"),
        };
        let pem =
            self.openssl(&format!("x509 -req -in request -extfile extensions {signer}{options}"));
        self.write(&format!("{name}.pem"), pem);
        self.files(name)
    }

    fn files(&self, name: &str) -> Files {
        let at = |file: &str| self.0.path().join(file);
        Files {
            ca: at("ca.pem"),
            own: Some((at(&format!("{name}.pem")), at(&format!("{name}.key")))),
        }
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap()
    }

    fn write(&self, file: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(file), contents).unwrap();
    }

    fn append(&self, to: &str, from: &str) {
        self.write(to, self.read(to) + &self.read(from));
    }
}

fn members(files: Files, name: &str, naming: Naming) -> Result<Members, TlsError> {
    Members::open(files, (&[name.to_owned()], naming), true)
}

#[tokio::test]
async fn members_connect_with_the_keys_and_names_of_other_tools() {
    let Some(pki) = Pki::new() else { return };
    pki.issue("issuing", "ca -days 2", P256, CA);
    let spiffe = "spiffe://example.org/node";
    for (key, extensions, name, naming) in [
        // cert-manager and Vault: PKCS#1, an intermediate.
        ("genrsa -traditional 2048", NODE, "node", Naming::Auto),
        (
            "genpkey -algorithm ed25519",
            "subjectAltName=DNS:*.pods.test",
            "*.pods.test",
            Naming::Auto,
        ),
        (
            "ecparam -genkey -name secp384r1",
            "subjectAltName=DNS:a.pods.test",
            "*.pods.test",
            Naming::Auto,
        ),
        // SPIRE: only a URI.
        (P256, &format!("subjectAltName=critical,URI:{spiffe}"), spiffe, Naming::Uri),
        // cfssl: SEC1, an empty SAN.
        (P256, "subjectAltName=DER:30028200", "holder", Naming::CommonName),
    ] {
        let files = pki.issue("holder", "issuing", key, extensions);
        pki.append("holder.pem", "issuing.pem");
        for other in ["other", "*.test", "spiffe://example.org/nod"] {
            let refused = members(files.clone(), other, naming).unwrap_err().to_string();
            assert!(refused.contains("no name that is in security.members"), "{refused}");
        }
        let members = members(files, name, naming).unwrap();
        let connector = members.connector(HttpConnector::new(), Duration::from_secs(10));
        let (accepted, connected) =
            meet(&members.acceptor(Mode::Tls).unwrap(), &connector, "127.0.0.1").await;
        connected.unwrap();
        let holder = naming.holder(accepted.unwrap().stream.peer_certificate().unwrap());
        assert!(holder.name(|_| false).is_some_and(|it| !it.is_empty()), "{extensions}");
        let own = members.certificates().now();
        let chain: Vec<_> = own.chain().iter().filter_map(|it| it.common_name.as_deref()).collect();
        assert_eq!(chain, ["holder", "issuing", "ca"]);
    }
}

#[test]
fn unusable_files_are_refused_for_their_real_reason() {
    let Some(pki) = Pki::new() else { return };
    let p521 = "ecparam -genkey -name secp521r1";
    pki.issue("large", "large", p521, CA);
    pki.issue("small", "small", "genrsa 1024", CA);
    pki.issue("issuing", "ca", P256, CA);
    pki.append("ca.pem", "large.pem");
    pki.append("ca.pem", "small.pem");
    let refuses = |files: &Files, reason: &str| {
        let refused = members(files.clone(), "node", Naming::Auto).unwrap_err().to_string();
        assert!(refused.contains(reason), "{reason}: {refused}");
    };
    for (by, key, extensions, reason) in [
        ("large", P256, NODE, "has a P-521 key"),
        ("small", P256, NODE, "has an RSA key of 1024 bits"),
        ("ca -sha1", P256, NODE, "unsupported algorithm (SHA-1)"),
        ("ca", p521, NODE, "a P-521 key is not supported"),
        ("issuing", P256, NODE, "\"CN=issuing\", which is not in the CA file"),
        ("ca", P256, CA, "is a CA certificate"),
        ("ca", P256, "extendedKeyUsage=serverAuth", "lacks the extended key usage clientAuth"),
        ("ca", P256, "extendedKeyUsage=clientAuth", "lacks the extended key usage serverAuth"),
    ] {
        refuses(&pki.issue("node", by, key, extensions), reason);
    }
    let files = pki.issue("node", "ca", P256, NODE);
    pki.write("node.key", pki.openssl("pkey -in node.key -aes128 -passout pass:secret"));
    refuses(&files, "the key is encrypted");

    let ca = authority("cluster").issued();
    let issuer = Issuer::from_ca_cert_pem(&ca.certificate, KeyPair::from_pem(&ca.key).unwrap());
    let mut params = CertificateParams::default();
    params.not_before = date_time_ymd(3000, 1, 2);
    let early = params.signed_by(&KeyPair::generate().unwrap(), &issuer.unwrap()).unwrap();
    pki.write("ca.pem", ca.certificate);
    pki.write("node.pem", early.pem());
    refuses(&files, "not valid yet, until 3000-01-02 00:00:00 UTC");
}

#[test]
fn a_version_1_certificate_is_refused_as_such() {
    let Some(pki) = Pki::new() else { return };
    let own = Credentials::read(&pki.issue("node", "ca", P256, NODE)).unwrap();
    // OpenSSL 3.2 and later issue only version 3, so the version field is changed.
    let mut der = certificates(Path::new(""), pki.read("node.pem").as_bytes()).unwrap()[0].to_vec();
    let at = der.windows(5).position(|it| it == [0xa0, 3, 2, 1, 2]).unwrap();
    der[at + 4] = 0;
    let refusal = own.trust().verify(&[der.into()], Usage::Client).unwrap_err();
    assert!(refusal.why.contains("version 1"), "{}", refusal.why);
}

#[tokio::test]
async fn a_server_only_certificate_serves_alone_and_is_refused_as_a_client_s() {
    let Some(pki) = Pki::new() else { return };
    let files = pki.issue("node", "ca", P256, &format!("{NODE} extendedKeyUsage=serverAuth"));
    let alone = Members::open(files, (&["node".to_owned()], Naming::Auto), false).unwrap();
    let connector = connector(alone.certificates(), &Expected::Host);
    let (accepted, connected) =
        meet(&alone.acceptor(Mode::Tls).unwrap(), &connector, "127.0.0.1").await;
    assert!(accepted.unwrap_err().to_string().contains("clientAuth"));
    assert!(connected.unwrap_err().contains("clientAuth"));

    pki.issue("node", "ca", P256, "subjectAltName=DNS:other");
    let ignored = alone.certificates().read_again().unwrap_err();
    assert!(ignored.to_string().contains("security.members"), "{ignored}");
    assert_eq!(alone.certificates().rejection(), Some(ignored));
}

#[test]
fn renewal_by_an_intermediate_keeps_the_names_and_completes_the_chain() {
    let Some(pki) = Pki::new() else { return };
    pki.issue("issuing", "ca", "genpkey -algorithm ed25519", CA);
    let names = "subjectAltName=DNS:localhost,URI:spiffe://example.org/web,IP:::1";
    let files = pki.issue("web", "issuing", P256, names);
    let certificate = pki.read("ca.pem") + &pki.read("issuing.pem");
    let ca = Authority::of(Issued { certificate, key: pki.read("issuing.key") }).unwrap();
    let renewed = renew(&ca, pki.read("web.pem").as_bytes(), DAY).unwrap();
    verify(&ca, renewed.certificate.as_bytes()).unwrap();
    pki.write("web.pem", renewed.certificate);
    pki.write("web.key", renewed.key);
    let renewed = Credentials::read(&files).unwrap();
    let renewed = renewed.certificate().unwrap();
    assert_eq!(renewed.names, ["localhost", "spiffe://example.org/web", "::1"]);
    assert_eq!(renewed.common_name.as_deref(), Some("web"));
}
