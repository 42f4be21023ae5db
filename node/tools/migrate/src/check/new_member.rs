//! The flags and files of the member that would join.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context as _, Result};
use clap::Args;
use migration::{NewCertificate, NewMember};
use tls::{Connector, KeyPairFiles, Protocols, Settings};
use x509::{Certificate, Pem, Purpose, Rejected, Trusted};

use super::peers::{Dialer, host};

// The names are those of the member's own flags.
#[derive(Args)]
#[group(id = "new_member")]
#[command(next_help_heading = "The new member, for a join")]
pub(super) struct Flags {
    /// Its name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Its peer URLs, separated by commas
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = peer_url)]
    initial_advertise_peer_urls: Vec<String>,
    /// Its peer certificate
    #[arg(long, value_name = "FILE", requires = "peer_key_file")]
    peer_cert_file: Option<PathBuf>,
    /// The key of its peer certificate
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    peer_key_file: Option<PathBuf>,
    /// The authorities with which it verifies its peers
    #[arg(long, value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
}

/// The new member for the rules, and for the connections to the old ones.
pub(super) struct Prepared {
    pub(super) observed: NewMember,
    pub(super) dialer: Dialer,
}

impl Flags {
    pub(super) fn is_given(&self) -> bool {
        self.name.is_some() || !self.initial_advertise_peer_urls.is_empty() || self.has_files()
    }

    fn has_files(&self) -> bool {
        self.peer_cert_file.is_some() || self.peer_trusted_ca_file.is_some()
    }
}

/// # Errors
/// A member would not start with one of the files.
pub(super) fn read(flags: Flags) -> Result<Prepared> {
    let files = flags.peer_cert_file.clone().zip(flags.peer_key_file.clone());
    let settings = Settings {
        certificate: files.map(|(cert, key)| KeyPairFiles { cert, key }),
        trusted_ca_file: flags.peer_trusted_ca_file.clone(),
        ..Settings::default()
    };
    let verifying = Connector::new(settings.clone(), Protocols::Http1);
    let checked = verifying.check();
    checked.context("--peer-cert-file, --peer-key-file and --peer-trusted-ca-file")?;
    let trusting = Settings { skip_server_verification: true, ..settings };
    let dialer = Dialer {
        trusting: Connector::new(trusting, Protocols::Http1),
        verifying: flags.has_files().then_some(verifying),
    };
    let path = flags.peer_cert_file.as_deref();
    let certificate = path.map(|path| certificate(path, &flags)).transpose()?;
    let observed = NewMember {
        name: flags.name.filter(|name| !name.is_empty()),
        peer_urls: flags.initial_advertise_peer_urls,
        certificate,
    };
    Ok(Prepared { observed, dialer })
}

/// Seconds since 1970.
pub(super) fn now_s() -> i64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(elapsed.as_secs()).unwrap_or(i64::MAX)
}

/// The old members also dial the new one. That cannot be tried before it is added, so its certificate
/// is verified here as they would do it.
fn certificate(path: &Path, flags: &Flags) -> Result<NewCertificate> {
    let chain = certificates(path)?;
    let found = chain.split_first();
    let (leaf, others) = found.with_context(|| format!("{} has no certificate", path.display()))?;
    let urls = flags.initial_advertise_peer_urls.iter();
    let hosts = urls.filter(|url| url.starts_with("https://")).map(|url| host(url));
    let wrong = hosts.filter(|host| !leaf.is_valid_for(host));
    let mut problems: Vec<String> = wrong.map(|host| format!("is not valid for {host}")).collect();
    let mut authorities_not_after_s = None;
    if let Some(path) = &flags.peer_trusted_ca_file {
        let authorities = certificates(path)?;
        authorities_not_after_s = authorities.iter().map(Certificate::not_after).max();
        let trusted = Trusted::new(authorities);
        let now_s = now_s();
        let verify = |purpose| trusted.verify(leaf, others, purpose, now_s);
        match verify(Purpose::Server).and(verify(Purpose::Client)) {
            // The rules report an expiry themselves.
            Err(Rejected::Expired { not_after, .. }) if not_after <= now_s => {}
            Err(error) => problems.push(format!("fails with its own authorities: {error}")),
            Ok(()) => {}
        }
    }
    Ok(NewCertificate { not_after_s: leaf.not_after(), authorities_not_after_s, problems })
}

pub(super) fn certificates(path: &Path) -> Result<Vec<Certificate>> {
    let file = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let blocks = Pem::parse(&file).blocks.into_iter();
    Ok(blocks.filter_map(|block| Certificate::parse(&block.der).ok()).collect())
}

fn peer_url(text: &str) -> Result<String, &'static str> {
    let url = text.trim().trim_end_matches('/');
    let port = url.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    match (url.split_once("://"), port) {
        (Some(("http" | "https", _)), Some(Ok(_))) if !host(url).is_empty() => Ok(url.to_owned()),
        _ => Err("expected http://host:port or https://host:port"),
    }
}
