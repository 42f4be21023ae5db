//! The TLS settings of the client port and the peer port, from the flags. What is an error and what
//! a warning, and the texts, are etcd's.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use tls::{AllowedNames, CipherSuites, KeyPairFiles, Settings, Version, Versions};

use crate::flags::Given;
use crate::urls::{Listen, certified_host};

/// The TLS settings of one port.
#[derive(Debug, Clone, Default)]
pub(crate) struct Security {
    pub settings: Settings,
    /// `--auto-tls`, `--peer-auto-tls`: the certificate is generated at the start.
    pub self_signed: Option<SelfSigned>,
}

/// A certificate to generate.
#[derive(Debug, Clone)]
pub(crate) struct SelfSigned {
    /// `<data-dir>/fixtures/client` or `…/peer`
    pub dir: PathBuf,
    /// The hosts of the listeners.
    pub hosts: Vec<String>,
    /// `--self-signed-cert-validity`
    pub years: u64,
}

/// The names of the flags of one port.
struct Flags {
    /// As in etcd's texts.
    port: &'static str,
    cert: &'static str,
    key: &'static str,
    client_cert: &'static str,
    client_key: &'static str,
    client_cert_auth: &'static str,
    trusted_ca: &'static str,
    crl: &'static str,
    allowed_common_names: Option<&'static str>,
    allowed_hostnames: &'static str,
    auto: &'static str,
}

const CLIENT: Flags = Flags {
    port: "client",
    cert: "cert-file",
    key: "key-file",
    client_cert: "client-cert-file",
    client_key: "client-key-file",
    client_cert_auth: "client-cert-auth",
    trusted_ca: "trusted-ca-file",
    crl: "client-crl-file",
    allowed_common_names: Some(crate::flags::CLIENT_NAMES.name),
    allowed_hostnames: "client-cert-allowed-hostname",
    auto: "auto-tls",
};

const PEER: Flags = Flags {
    port: "peer",
    cert: "peer-cert-file",
    key: "peer-key-file",
    client_cert: "peer-client-cert-file",
    client_key: "peer-client-key-file",
    client_cert_auth: "peer-client-cert-auth",
    trusted_ca: "peer-trusted-ca-file",
    crl: "peer-crl-file",
    allowed_common_names: Some("peer-cert-allowed-cn"),
    allowed_hostnames: "peer-cert-allowed-hostname",
    auto: "peer-auto-tls",
};

/// The settings of the client port. `listeners` include those for HTTP and metrics.
pub(crate) fn client(
    given: &Given,
    shared: Settings,
    listeners: &[&Listen],
    data_dir: &Path,
    warn: &mut Vec<String>,
) -> Result<Security> {
    warn_of_plain(given, &CLIENT, listeners, warn);
    let mut tls = listeners.iter().filter(|listener| listener.is_tls);
    let Some(first) = tls.next() else {
        // Without https URLs, etcd does not read these files either.
        return Ok(Security::default());
    };
    if !has_certificate(given, &CLIENT) {
        ensure!(
            first.flag != "listen-metrics-urls",
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url {}",
            first.url
        );
        anyhow::bail!(
            "TLS key/cert (--cert-file, --key-file) must be provided for client url {} with HTTPS scheme",
            first.url
        );
    }
    port(given, &CLIENT, shared, listeners, data_dir, warn)
}

/// The settings of the peer port, which are also used to dial other members.
pub(crate) fn peer(
    given: &Given,
    shared: Settings,
    listeners: &[Listen],
    data_dir: &Path,
    warn: &mut Vec<String>,
) -> Result<Security> {
    let listeners: Vec<&Listen> = listeners.iter().collect();
    warn_of_plain(given, &PEER, &listeners, warn);
    if let Some(listener) = listeners.iter().find(|listener| listener.is_tls) {
        ensure!(
            has_certificate(given, &PEER),
            "cannot listen on TLS for {}: KeyFile and CertFile are not presented; set --peer-cert-file and --peer-key-file",
            listener.address
        );
    }
    let mut security = port(given, &PEER, shared, &listeners, data_dir, warn)?;
    security.settings.check_client_address =
        security.self_signed.is_none() && !given.bool("peer-skip-client-san-verification");
    Ok(security)
}

/// The settings that both ports share: versions and cipher suites.
pub(crate) fn shared(given: &Given, warn: &mut Vec<String>) -> Result<Settings> {
    let version = |flag, default| match given.text(flag) {
        "" => Ok(default),
        text => text.parse::<Version>(),
    };
    let versions = Versions {
        min: version("tls-min-version", Version::Tls12)?,
        max: version("tls-max-version", Version::Tls13)?,
    };
    ensure!(
        versions.min <= versions.max,
        "min version ({}) is greater than max version ({}): correct --tls-min-version or --tls-max-version",
        given.text("tls-min-version"),
        given.text("tls-max-version")
    );
    let names = given.list("cipher-suites");
    ensure!(
        names.is_empty() || versions.min < Version::Tls13,
        "cipher suites cannot be configured when only TLS1.3 is enabled: remove --cipher-suites"
    );
    let cipher_suites = CipherSuites::from_names(&names)?;
    if !cipher_suites.unsupported.is_empty() {
        warn.push(format!(
            "--cipher-suites: {} are not supported, because they are weak, and are ignored",
            cipher_suites.unsupported.join(",")
        ));
    }
    Ok(Settings { cipher_suites, versions, ..Settings::default() })
}

fn has_certificate(given: &Given, flags: &Flags) -> bool {
    has_files(given, flags) || given.bool(flags.auto)
}

fn has_files(given: &Given, flags: &Flags) -> bool {
    !given.text(flags.cert).is_empty() || !given.text(flags.key).is_empty()
}

/// Warns with etcd's texts of settings that plain listeners ignore.
fn warn_of_plain(given: &Given, flags: &Flags, listeners: &[&Listen], warn: &mut Vec<String>) {
    let scheme = match flags.port {
        "peer" => "HTTP",
        _ => "http or unix",
    };
    // A plain metrics port next to a TLS client port is what its users want.
    let plain = listeners
        .iter()
        .filter(|listener| !listener.is_tls && listener.flag != "listen-metrics-urls");
    for Listen { url, .. } in plain {
        if has_certificate(given, flags) {
            warn.push(format!(
                "scheme is {scheme} while key and cert files are present; ignoring key and cert files of {url}"
            ));
        }
        if given.bool(flags.client_cert_auth) {
            warn.push(format!(
                "scheme is {scheme} while --{} is enabled; ignoring client cert auth for this URL {url}",
                flags.client_cert_auth
            ));
        }
    }
}

fn port(
    given: &Given,
    flags: &Flags,
    shared: Settings,
    listeners: &[&Listen],
    data_dir: &Path,
    warn: &mut Vec<String>,
) -> Result<Security> {
    if given.bool(flags.auto) {
        if !has_files(given, flags) {
            return self_signed(given, flags, shared, listeners, data_dir, warn);
        }
        warn.push(format!("ignoring {} auto TLS since certs given", flags.port));
    }
    let [cert, key] = [flags.cert, flags.key].map(|flag| given.text(flag));
    ensure!(
        cert.is_empty() == key.is_empty(),
        "KeyFile and CertFile must both be present[key: {key}, cert: {cert}]: set --{} and --{}",
        flags.key,
        flags.cert
    );
    let certificate = pair(cert, key);
    let [cert, key] = [flags.client_cert, flags.client_key].map(|flag| given.text(flag));
    ensure!(
        certificate.is_none() || cert.is_empty() == key.is_empty(),
        "ClientKeyFile and ClientCertFile must both be present or both absent: [key: {key}, cert: {cert}]: set --{} and --{}",
        flags.client_key,
        flags.client_cert
    );
    // As in etcd, a client certificate alone has no effect.
    let client_certificate = pair(cert, key).filter(|_| certificate.is_some());
    let common_names = flags.allowed_common_names.map(|flag| given.list(flag));
    let common_names = common_names.unwrap_or_default();
    let hostnames = given.list(flags.allowed_hostnames);
    let lists = flags.allowed_common_names.into_iter();
    for flag in lists.chain([flags.allowed_hostnames]) {
        if given.is_set(flag) && given.list(flag).is_empty() {
            warn.push(format!("--{flag} is empty, and so does not restrict names"));
        }
    }
    let allowed_names = match (common_names.is_empty(), hostnames.is_empty()) {
        (true, true) => AllowedNames::All,
        (false, true) => AllowedNames::CommonNames(common_names),
        (true, false) => AllowedNames::Hostnames(hostnames),
        (false, false) => anyhow::bail!(
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns={common_names:?}, hostnames={hostnames:?}): set only one of them for the {} port",
            flags.port
        ),
    };
    let file = |flag| Some(given.text(flag)).filter(|path| !path.is_empty());
    let settings = Settings {
        certificate,
        client_certificate,
        client_cert_auth: given.bool(flags.client_cert_auth),
        trusted_ca_file: file(flags.trusted_ca).map(PathBuf::from),
        crl_file: file(flags.crl).map(PathBuf::from),
        allowed_names,
        ..shared
    };
    if settings.certificate.is_some()
        && !settings.client_cert_auth
        && settings.trusted_ca_file.is_none()
    {
        let needs_clients = [flags.crl, flags.allowed_hostnames].into_iter();
        let needs_clients = needs_clients.chain(flags.allowed_common_names);
        let unused = needs_clients.filter(|flag| file(flag).is_some());
        warn.extend(unused.map(|flag| {
            format!("--{flag} does not restrict clients without --{}", flags.client_cert_auth)
        }));
    }
    Ok(Security { settings, self_signed: None })
}

fn pair(cert: &str, key: &str) -> Option<KeyPairFiles> {
    (!cert.is_empty() && !key.is_empty())
        .then(|| KeyPairFiles { cert: cert.into(), key: key.into() })
}

/// `--auto-tls`. As in etcd, the other settings of the port are then without effect: certificates
/// that were generated cannot be verified.
fn self_signed(
    given: &Given,
    flags: &Flags,
    shared: Settings,
    listeners: &[&Listen],
    data_dir: &Path,
    warn: &mut Vec<String>,
) -> Result<Security> {
    let years = u64::try_from(given.int("self-signed-cert-validity")).unwrap_or_default();
    ensure!(
        years > 0,
        "selfSignedCertValidity is invalid,it should be greater than 0: correct --self-signed-cert-validity"
    );
    let others = [flags.client_cert_auth, flags.trusted_ca, flags.crl, flags.allowed_hostnames];
    for flag in others.into_iter().chain(flags.allowed_common_names) {
        if !matches!(given.text(flag), "" | "false") {
            warn.push(format!("--{flag} has no effect with --{}", flags.auto));
        }
    }
    let tls = listeners.iter().filter(|listener| listener.is_tls);
    let hosts = tls.map(|listener| certified_host(&listener.url).to_owned());
    let hosts: Vec<String> = hosts.collect();
    Ok(Security {
        self_signed: (!hosts.is_empty()).then(|| SelfSigned {
            dir: data_dir.join("fixtures").join(flags.port),
            hosts,
            years,
        }),
        settings: Settings { skip_server_verification: true, ..shared },
    })
}
