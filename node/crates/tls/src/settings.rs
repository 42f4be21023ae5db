//! The settings of one port (etcd `transport.TLSInfo`).

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use rustls::crypto::ring::cipher_suite as suite;
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};

use crate::error::Error;

/// The settings of the client port or the peer port. It contains the names of files, not their
/// content, and may be printed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    /// The certificate of the server. It is also used as client certificate if there is no separate
    /// one.
    pub certificate: Option<KeyPairFiles>,
    /// A separate certificate for dialling.
    pub client_certificate: Option<KeyPairFiles>,
    /// Clients need a valid certificate. This is also the case with a trusted CA.
    pub client_cert_auth: bool,
    /// The certificate authorities of clients, and of the servers that are dialled. Without it,
    /// those of the system.
    pub trusted_ca_file: Option<PathBuf>,
    /// Revoked client certificates, in DER. As in etcd, only their serial numbers are compared.
    pub crl_file: Option<PathBuf>,
    /// Names of which a verified certificate must have one, in both directions.
    pub allowed_names: AllowedNames,
    /// The addresses and names in a client certificate must include the client's address.
    pub check_client_address: bool,
    /// The name that the certificate of every dialled server must have, in place of its host.
    pub server_name: Option<String>,
    /// The certificate of a dialled server is not verified.
    pub skip_server_verification: bool,
    /// The source address of the connections that are dialled, also of those without TLS.
    pub local_address: Option<IpAddr>,
    pub cipher_suites: CipherSuites,
    pub versions: Versions,
}

impl fmt::Display for Settings {
    /// etcd's `tls-info`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = |path: Option<&PathBuf>| match path {
            Some(path) => path.display().to_string(),
            None => String::new(),
        };
        let cert = |files: &Option<KeyPairFiles>| path(files.as_ref().map(|files| &files.cert));
        let key = |files: &Option<KeyPairFiles>| path(files.as_ref().map(|files| &files.key));
        write!(
            f,
            "cert = {}, key = {}, client-cert={}, client-key={}, trusted-ca = {}, client-cert-auth = {}, crl-file = {}",
            cert(&self.certificate),
            key(&self.certificate),
            cert(&self.client_certificate),
            key(&self.client_certificate),
            path(self.trusted_ca_file.as_ref()),
            self.client_cert_auth,
            path(self.crl_file.as_ref())
        )
    }
}

/// A certificate with its chain, and its private key, both in PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPairFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// Names of which a certificate must have one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AllowedNames {
    #[default]
    All,
    /// The common name of the subject.
    CommonNames(Vec<String>),
    /// A subject alternative name: an IP address or a host name.
    Hostnames(Vec<String>),
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    Tls12,
    Tls13,
}

impl FromStr for Version {
    type Err = Error;

    fn from_str(text: &str) -> Result<Version, Error> {
        match text {
            "TLS1.2" => Ok(Version::Tls12),
            "TLS1.3" => Ok(Version::Tls13),
            _ => Err(Error::new(format!(
                "unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)"
            ))),
        }
    }
}

/// The accepted versions of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    pub min: Version,
    pub max: Version,
}

impl Default for Versions {
    fn default() -> Versions {
        Versions { min: Version::Tls12, max: Version::Tls13 }
    }
}

impl Versions {
    pub(crate) fn supported(self) -> Vec<&'static SupportedProtocolVersion> {
        let all = [(Version::Tls13, &version::TLS13), (Version::Tls12, &version::TLS12)];
        let accepted = all.iter().filter(|(version, _)| (self.min..=self.max).contains(version));
        accepted.map(|(_, supported)| *supported).collect()
    }
}

/// The cipher suites for TLS 1.2. As in Go, those of TLS 1.3 cannot be configured.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CipherSuites {
    /// `None`: all supported ones.
    chosen: Option<Vec<SupportedCipherSuite>>,
    /// Names that Go has and this program does not support, because they are weak.
    pub unsupported: Vec<String>,
}

/// The supported cipher suites for TLS 1.2.
const SUPPORTED: [(&str, SupportedCipherSuite); 6] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ),
];

/// Further names of Go: the suites of TLS 1.3, which are always enabled.
const TLS13: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

/// Further names of Go: suites without forward secrecy or authenticated encryption.
const WEAK: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

impl CipherSuites {
    /// Reads the names of Go and IANA; without names, all supported suites are enabled.
    ///
    /// # Errors
    /// A name is unknown, or no suite is left.
    pub fn from_names(names: &[String]) -> Result<CipherSuites, Error> {
        if names.is_empty() {
            return Ok(CipherSuites::default());
        }
        let mut chosen = Vec::new();
        let mut unsupported = Vec::new();
        for name in names {
            let iana = match name.as_str() {
                // Names of Go before it followed IANA.
                "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"
                | "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => format!("{name}_SHA256"),
                name => name.to_owned(),
            };
            if let Some((_, suite)) = SUPPORTED.iter().find(|(name, _)| *name == iana) {
                chosen.push(*suite);
            } else if WEAK.contains(&iana.as_str()) {
                unsupported.push(iana);
            } else if !TLS13.contains(&iana.as_str()) {
                return Err(Error::new(format!("unexpected TLS cipher suite {name:?}")));
            }
        }
        if chosen.is_empty() && !unsupported.is_empty() {
            return Err(Error::new(format!(
                "none of the cipher suites {} is supported, because they are weak; add one of {}",
                unsupported.join(","),
                SUPPORTED.map(|(name, _)| name).join(",")
            )));
        }
        Ok(CipherSuites { chosen: Some(chosen), unsupported })
    }

    /// Whether a suite that is not part of TLS 1.3 is enabled.
    pub(crate) fn allows(&self, suite: &SupportedCipherSuite) -> bool {
        match (&self.chosen, suite) {
            (None, _) | (_, SupportedCipherSuite::Tls13(_)) => true,
            (Some(chosen), suite) => chosen.contains(suite),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suites(names: &str) -> Result<CipherSuites, Error> {
        let names: Vec<String> = names.split(',').map(str::to_owned).collect();
        CipherSuites::from_names(&names)
    }

    #[test]
    fn cipher_suites_have_the_names_of_go_and_of_iana() {
        let go = suites("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305").expect("a name of Go");
        let iana = suites("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256").expect("a name of IANA");
        assert_eq!(go, iana);
        let allowed = suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256;
        assert!(go.allows(&allowed));
        assert!(!go.allows(&suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256));
        assert!(go.allows(&suite::TLS13_AES_128_GCM_SHA256));
    }

    #[test]
    fn a_weak_suite_is_ignored_if_another_is_left() {
        let strong = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256";
        let weak = "TLS_RSA_WITH_AES_128_CBC_SHA";
        let mixed = suites(&format!("{strong},{weak}")).expect("one is left");
        assert_eq!(mixed.unsupported, [weak]);
        let error = suites(weak).expect_err("none is left").to_string();
        assert!(error.contains(weak) && error.contains(strong), "{error}");
        let error = suites("TLS_NOPE").expect_err("unknown").to_string();
        assert_eq!(error, "unexpected TLS cipher suite \"TLS_NOPE\"");
    }
}
