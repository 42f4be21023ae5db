//! The two sections of the file that protect the ports, in which a mistake must not admit more
//! callers than the author meant.

use anyhow::{Result, ensure};

use super::yaml::Value;
use crate::flags::Given;

struct Port {
    section: &'static str,
    urls: &'static [&'static str],
    cert: &'static str,
    trusted_ca: &'static str,
    crl: &'static str,
}

const PORTS: [Port; 2] = [
    Port {
        section: "client-transport-security",
        urls: &["listen-client-urls", "listen-client-http-urls", "listen-metrics-urls"],
        cert: "cert-file",
        trusted_ca: "trusted-ca-file",
        crl: "client-crl-file",
    },
    Port {
        section: "peer-transport-security",
        urls: &["listen-peer-urls"],
        cert: "peer-cert-file",
        trusted_ca: "peer-trusted-ca-file",
        crl: "peer-crl-file",
    },
];

/// Whether this key, as `section.name`, limits the callers of a port.
pub(super) fn restricts(key: &str) -> bool {
    matches!(
        port(key),
        Some((_, "client-cert-auth" | "trusted-ca-file" | "allowed-cn" | "allowed-hostname"))
    )
}

/// Whether a value requests nothing: it is null, false or empty.
pub(super) fn is_off(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Scalar(scalar) => scalar.text.is_empty() || scalar.bool() == Some(false),
        Value::List(items) => items.is_empty(),
        Value::Mapping(mapping) => mapping.entries.is_empty(),
    }
}

/// Rejects an unknown key in the section of a TLS port, unless it cannot be a misspelled
/// restriction. If the port requires certificates of its trusted file already, a further restriction
/// needs a name or another file. Widely copied files have such harmless keys:
/// `peer-client-cert-auth: true`, and `ca-file` next to `trusted-ca-file`.
pub(super) fn check_unknown(given: &Given, key: &str, value: &Value) -> Result<()> {
    let Some((port, _)) = port(key) else {
        return Ok(());
    };
    let mut urls = port.urls.iter().flat_map(|flag| given.list(flag));
    let has_tls = urls.any(|url| {
        let url = url.to_ascii_lowercase();
        url.starts_with("https:") || url.starts_with("unixs:")
    });
    let trusted = given.text(port.trusted_ca);
    let verifies = !trusted.is_empty() && !given.text(port.cert).is_empty();
    let adds_nothing = matches!(value, Value::Scalar(scalar)
        if scalar.bool().is_some() || scalar.text == trusted);
    ensure!(
        !has_tls || is_off(value) || (verifies && adds_nothing),
        "unknown key {key:?}: it may be meant to restrict the port, which would stay open without it; correct or remove it. The section has the keys {}, and {} is a key outside of it",
        super::keys_of(port.section).collect::<Vec<_>>().join(", "),
        port.crl
    );
    Ok(())
}

/// The port of a key, and the key without its section.
fn port(key: &str) -> Option<(&'static Port, &str)> {
    let (section, name) = key.split_once('.')?;
    let port = PORTS.iter().find(|port| port.section == section)?;
    Some((port, name))
}
