//! A minimal certificate authority (CA) that signs certificates for a cluster's coordinators and
//! clients.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};

use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::x509::X509Name;

use crate::{
    certificate::{AltName, Certificate, NameKind, alt_names, parse},
    credentials::{certificates, trust},
    error::TlsError,
    naming::is_same_holder,
};

/// How far certificates are backdated, to tolerate clock skew.
const CLOCKS_DIFFER: Duration = Duration::from_secs(60 * 60);

/// What a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A coordinator or worker, which acts as both TLS server and client.
    Member,
    /// A TLS client only.
    Client,
}

/// A certificate with its key, in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key, which must be kept secret.
    pub key: String,
}

/// A certificate authority (CA) with its signing key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    key: String,
    /// The whole CA file.
    certificate: String,
    /// The signing certificate if it is an intermediate, which holders present after their own; else empty.
    intermediate: String,
}

impl Authority {
    /// Creates a self-signed CA that is valid for the duration `valid`.
    ///
    /// # Errors
    /// Fails if `name` is not a valid certificate name.
    pub fn new(name: &str, valid: Duration) -> Result<Self, TlsError> {
        let mut params = params(name, &[], valid)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(invalid)?;
        let certificate = params.self_signed(&key).map_err(invalid)?.pem();
        Self::of(Issued { certificate, key: key.serialize_pem() })
    }

    /// Loads an existing CA. If there are several certificates, the one that matches the key signs.
    ///
    /// # Errors
    /// Fails if the key is invalid, or matches no CA certificate.
    pub fn of(Issued { certificate, key }: Issued) -> Result<Self, TlsError> {
        let pair = KeyPair::from_pem(&key).map_err(|_| {
            invalid(
                "the CA's key is not an unencrypted PKCS#8 key of a supported algorithm \
                 (`openssl pkey` converts other formats)",
            )
        })?;
        let own = certificate.split_inclusive("-----END CERTIFICATE-----").filter_map(|pem| {
            let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
            let ca = parse(&der)?;
            let is_own = *ca.public_key().subject_public_key.data == *pair.public_key_raw();
            let is_root = ca.subject() == ca.issuer();
            is_own.then_some((ca.validity().not_after, is_root, pem.trim()))
        });
        let unmatched = || invalid("the CA's key belongs to no certificate in the CA file");
        let (_, is_root, own) = own.max().ok_or_else(unmatched)?;
        let intermediate = if is_root { String::new() } else { format!("{own}\n") };
        let issuer = Issuer::from_ca_cert_pem(own, pair).map_err(invalid)?;
        Ok(Self { issuer, key, certificate, intermediate })
    }

    /// Returns the CA's certificate, for peers to trust, and its key.
    #[must_use]
    pub fn issued(&self) -> Issued {
        Issued { certificate: self.certificate.clone(), key: self.key.clone() }
    }

    /// Issues a certificate with a new key. Its subject alternative names are `name`, followed by
    /// `addresses`: the host names and IP addresses at which the holder is reached.
    ///
    /// # Errors
    /// Fails if the name or an address is invalid.
    pub fn sign(
        &self,
        purpose: Purpose,
        name: &str,
        addresses: &[String],
        valid: Duration,
    ) -> Result<Issued, TlsError> {
        self.issue(purpose, params(name, addresses, valid)?)
    }

    fn issue(&self, purpose: Purpose, mut params: CertificateParams) -> Result<Issued, TlsError> {
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match purpose {
            Purpose::Member => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
            Purpose::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        let key = KeyPair::generate().map_err(invalid)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(invalid)?;
        Ok(Issued { certificate: certificate.pem() + &self.intermediate, key: key.serialize_pem() })
    }
}

/// Signs a certificate with a new key, and with the subject, names and purpose of the first one in `old` (PEM).
///
/// # Errors
/// Fails if `old` holds no certificate or a CA certificate, or its names cannot be preserved.
pub fn renew(authority: &Authority, old: &[u8], valid: Duration) -> Result<Issued, TlsError> {
    let none = || invalid("it contains no PEM certificate");
    let der = CertificateDer::from_pem_slice(old).map_err(|_| none())?;
    let (old, read) = parse(&der).zip(Certificate::read(&der)).ok_or_else(none)?;
    if old.is_ca() {
        return Err(invalid("it is a CA certificate"));
    }
    let mut params = valid_for(valid);
    params.distinguished_name = subject(old.subject());
    let names = alt_names(&old).unwrap_or_default().into_iter().map(san);
    params.subject_alt_names = names.collect::<Result<_, _>>()?;
    let purpose = if read.is_server { Purpose::Member } else { Purpose::Client };
    let issued = authority.issue(purpose, params)?;
    let new = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).map_err(invalid)?;
    let changed = || invalid("its names cannot be preserved");
    is_same_holder(&der, &new).then_some(issued).ok_or_else(changed)
}

/// Verifies a certificate (PEM) against the authority's CA file, and returns its chain up to the CA.
///
/// # Errors
/// Fails with the reason why a peer would reject the certificate.
pub fn verify(authority: &Authority, pem: &[u8]) -> Result<Vec<Certificate>, TlsError> {
    let trust = trust(Path::new("the CA file"), authority.certificate.as_bytes())?;
    let chain = certificates(Path::new("the certificate"), pem)?;
    trust.verify_any(&chain).map_err(|refusal| invalid(format!("the certificate {}", refusal.why)))
}

/// Returns whether the first certificate in `pem` is a CA certificate.
#[must_use]
pub fn is_ca(pem: &[u8]) -> bool {
    CertificateDer::from_pem_slice(pem).is_ok_and(|der| parse(&der).is_some_and(|it| it.is_ca()))
}

/// Copies a subject. rcgen holds one value per attribute, so only the first is kept.
fn subject(old: &X509Name<'_>) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    for attribute in old.iter_attributes() {
        let oid: Vec<_> = attribute.attr_type().iter().into_iter().flatten().collect();
        let kind = DnType::from_oid(&oid);
        if let (None, Ok(value)) = (name.get(&kind), attribute.as_str()) {
            name.push(kind, value);
        }
    }
    name
}

fn san(AltName { kind, text }: AltName) -> Result<SanType, TlsError> {
    let ascii = || text.as_str().try_into().map_err(invalid);
    Ok(match kind {
        NameKind::Dns => SanType::DnsName(ascii()?),
        NameKind::Email => SanType::Rfc822Name(ascii()?),
        NameKind::Uri => SanType::URI(ascii()?),
        NameKind::Ip => SanType::IpAddress(text.parse().map_err(invalid)?),
    })
}

fn params(
    name: &str,
    addresses: &[String],
    valid: Duration,
) -> Result<CertificateParams, TlsError> {
    let names = std::iter::once(name).chain(addresses.iter().map(String::as_str));
    let names: Result<Vec<_>, _> = names.map(alternative).collect();
    let mut params = valid_for(valid);
    params.subject_alt_names = names?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn valid_for(valid: Duration) -> CertificateParams {
    let (mut params, now) = (CertificateParams::default(), SystemTime::now());
    params.not_before = (now - CLOCKS_DIFFER).into();
    params.not_after = (now + valid).into();
    params
}

/// Parses a subject alternative name: an IP address, an email address or a host name.
fn alternative(name: &str) -> Result<SanType, TlsError> {
    let wrong = |why| TlsError::Invalid(format!("{name:?} is not a valid certificate name: {why}"));
    if name.is_empty() || name.len() > 253 {
        return Err(wrong("it must have 1 to 253 characters".to_owned()));
    }
    if let Ok(address) = name.parse() {
        return Ok(SanType::IpAddress(address));
    }
    if !name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.@+*".contains(it)) {
        return Err(wrong("it may have letters, digits, and - _ . @ +".to_owned()));
    }
    let text = name.try_into().map_err(|error: rcgen::Error| wrong(error.to_string()))?;
    Ok(if name.contains('@') { SanType::Rfc822Name(text) } else { SanType::DnsName(text) })
}

fn invalid(error: impl ToString) -> TlsError {
    TlsError::Invalid(error.to_string())
}
