//! Certificate authorities and certificates for tests, as PEM files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, RevokedCertParams, SerialNumber,
};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A certificate authority with its files.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: PathBuf,
    /// The certificate of the authority.
    pub cert: PathBuf,
}

/// A certificate to issue.
pub struct Request<'a> {
    /// The name of the files.
    pub file: &'a str,
    pub common_name: &'a str,
    /// IP addresses and DNS names.
    pub hosts: &'a [&'a str],
    pub serial: u64,
    /// It was valid until yesterday.
    pub expired: bool,
    /// How long it is valid from now on.
    pub valid_for: Duration,
}

impl Default for Request<'_> {
    fn default() -> Self {
        Request {
            file: "cert",
            common_name: "test",
            hosts: &["127.0.0.1", "localhost"],
            serial: 1,
            expired: false,
            valid_for: 10 * DAY,
        }
    }
}

/// A certificate and its key.
#[derive(Debug, Clone)]
pub struct Files {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl Files {
    /// The path of the certificate as text.
    pub fn cert(&self) -> &str {
        self.cert.to_str().expect("a path in UTF-8")
    }

    /// The path of the key as text.
    pub fn key(&self) -> &str {
        self.key.to_str().expect("a path in UTF-8")
    }
}

fn subject(common_name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, common_name);
    subject
}

impl Authority {
    /// Creates an authority whose files are in `dir`.
    pub fn new(dir: &Path, name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name = subject(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("a key");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("an authority");
        let cert = dir.join(format!("{name}.pem"));
        write(&cert, "CERTIFICATE", issuer.der());
        Authority { issuer, dir: dir.to_owned(), cert }
    }

    /// The path of the certificate as text.
    pub fn cert(&self) -> &str {
        self.cert.to_str().expect("a path in UTF-8")
    }

    /// The flags of a member that presents `files` on both ports, and requires a certificate of this
    /// authority from clients and peers.
    pub fn mutual_tls_flags(&self, files: &Files) -> Vec<String> {
        let of_port = |port| {
            [
                format!("--{port}trusted-ca-file={}", self.cert()),
                format!("--{port}cert-file={}", files.cert()),
                format!("--{port}key-file={}", files.key()),
                format!("--{port}client-cert-auth"),
            ]
        };
        ["", "peer-"].into_iter().flat_map(of_port).collect()
    }

    /// Issues a certificate. Existing files of the same name are replaced.
    pub fn issue(&self, request: &Request<'_>) -> Files {
        let hosts: Vec<String> = request.hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).expect("valid hosts");
        params.distinguished_name = subject(request.common_name);
        params.serial_number = Some(SerialNumber::from(request.serial));
        // Python 3.13 rejects a certificate without it.
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let now = SystemTime::now();
        params.not_before = (now - 10 * DAY).into();
        params.not_after = if request.expired { now - DAY } else { now + request.valid_for }.into();
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let files = Files {
            cert: self.dir.join(format!("{}.pem", request.file)),
            key: self.dir.join(format!("{}.key", request.file)),
        };
        write(&files.key, "PRIVATE KEY", key.serialized_der());
        write(&files.cert, "CERTIFICATE", certificate.der());
        files
    }

    /// Writes a certificate revocation list with these serial numbers, in DER.
    pub fn revoke(&self, path: &Path, serials: &[u64]) {
        let now = SystemTime::now();
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: (now + DAY).into(),
            crl_number: SerialNumber::from(1_u64),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).expect("a list");
        replace(path, list.der());
    }
}

fn write(path: &Path, tag: &str, der: &[u8]) {
    replace(path, pem::encode(&pem::Pem::new(tag, der)).as_bytes());
}

/// Replaces a file at once, as tools that renew certificates do.
fn replace(path: &Path, content: &[u8]) {
    let new = path.with_extension("new");
    fs::write(&new, content).expect("the directory is writable");
    fs::rename(&new, path).expect("the file can be replaced");
}
