//! Finds out how clients can connect to an old member, and compares that with the files of a new one.
//!
//! Each URL is dialled without TLS, and with TLS and no certificate. Neither connection carries a
//! request, a password or a token.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{ArgAction, Args};
use client::{Connection, Security};
use migration::{ClientPort, NewClientPort, PortTls, Trust};
use tls::Offer;
use tokio::net::TcpStream;
use x509::{Certificate, Purpose, Trusted};

use super::new_member::{certificates, now_s};
use super::peers::host;

/// The DER of the type of a common name in a subject.
const COMMON_NAME: [u8; 5] = [0x06, 0x03, 0x55, 0x04, 0x03];

// The names are those of the member's own flags, but for the last.
#[derive(Args)]
#[group(id = "new_client_port")]
#[command(next_help_heading = "The client port of the new member, for a join")]
pub(super) struct Flags {
    /// Its client URLs, separated by commas
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    listen_client_urls: Vec<String>,
    /// Its certificate for clients
    #[arg(long, value_name = "FILE", requires = "listen_client_urls")]
    cert_file: Option<PathBuf>,
    /// The authorities of its clients
    #[arg(long, value_name = "FILE", requires = "listen_client_urls")]
    trusted_ca_file: Option<PathBuf>,
    /// It takes the name in a client's certificate as the user
    #[arg(
        long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", requires = "listen_client_urls"
    )]
    client_cert_auth: Option<bool>,
    /// Hosts by which clients will reach it too, such as that of a load balancer
    #[arg(long, value_name = "LIST", value_delimiter = ',', requires = "listen_client_urls")]
    client_names: Vec<String>,
}

/// The client port of the new member, with its files.
#[derive(Clone, Default)]
pub(super) struct Prepared {
    /// `None` without its flags.
    pub(super) observed: Option<NewClientPort>,
    /// Its certificate first; empty for that of `--auto-tls`.
    chain: Vec<Certificate>,
    /// `None` without `--trusted-ca-file`.
    client_authorities: Option<Vec<Certificate>>,
    /// Those of `--cacert`.
    server_authorities: Vec<Certificate>,
}

impl Flags {
    pub(super) fn is_given(&self) -> bool {
        !self.listen_client_urls.is_empty()
    }
}

/// # Errors
/// A file cannot be read, or has no certificate.
pub(super) fn read(flags: Flags, security: &Security) -> Result<Prepared> {
    if !flags.is_given() {
        return Ok(Prepared::default());
    }
    let read = |path: &Path| {
        let found = Some(certificates(path)?).filter(|found| !found.is_empty());
        found.with_context(|| format!("{} has no certificate; expected PEM", path.display()))
    };
    let identifies_by_certificate = flags.client_cert_auth == Some(true);
    Ok(Prepared {
        chain: flags.cert_file.as_deref().map(read).transpose()?.unwrap_or_default(),
        client_authorities: flags.trusted_ca_file.as_deref().map(read).transpose()?,
        server_authorities: security.trusted_ca_file().map(read).transpose()?.unwrap_or_default(),
        observed: Some(NewClientPort {
            urls: flags.listen_client_urls,
            requires_certificate: identifies_by_certificate || flags.trusted_ca_file.is_some(),
            identifies_by_certificate,
            names: flags.client_names,
        }),
    })
}

pub(super) async fn probe(url: String, new: Prepared, timeout: Duration) -> ClientPort {
    let security = Security::default();
    let endpoint = security.endpoint(&url);
    let address = endpoint.trim_start_matches("https://");
    let handshake = async { Offer::read(host(address), TcpStream::connect(address).await?).await };
    let (plain, offer) = tokio::join!(
        Connection::open_within(address, &security, timeout),
        tokio::time::timeout(timeout, handshake)
    );
    let tls = offer.ok().and_then(Result::ok).map(|offer| new.compare(&offer));
    ClientPort { url, accepts_plaintext: plain.is_ok(), tls }
}

impl Prepared {
    fn compare(&self, old: &Offer) -> PortTls {
        let accepted = old.client_authorities.as_ref();
        let is_lost = |subject: &&Vec<u8>| {
            let trusted = self.client_authorities.as_ref();
            trusted.is_some_and(|trusted| trusted.iter().all(|new| new.subject() != *subject))
        };
        let lost = accepted.into_iter().flatten().filter(is_lost);
        let names = self.observed.iter().flat_map(|port| &port.names);
        let has_name = |name: &str| self.chain.first().is_some_and(|new| new.is_valid_for(name));
        let lost_names = names.filter(|name| old.certificate.is_valid_for(name) && !has_name(name));
        PortTls {
            is_automatic: old.is_automatic(),
            client_authorities: accepted
                .map(|subjects| subjects.iter().map(|subject| shown(subject)).collect()),
            lost_authorities: lost.map(|subject| shown(subject)).collect(),
            lost_names: lost_names.cloned().collect(),
            trust: self.trust(old),
        }
    }

    /// A file may have further authorities, which the clients need not have. So only those count that
    /// vouch for the old certificate.
    fn trust(&self, old: &Offer) -> Trust {
        let now_s = now_s();
        let verify = |authorities: &[Certificate], leaf: &Certificate, others: &[Certificate]| {
            Trusted::new(authorities.to_vec()).verify(leaf, others, Purpose::Server, now_s)
        };
        let known = self.server_authorities.iter().chain(self.client_authorities.iter().flatten());
        let vouches = |authority: &&Certificate| {
            verify(std::slice::from_ref(authority), &old.certificate, &old.others).is_ok()
        };
        let authorities: Vec<Certificate> = known.filter(vouches).cloned().collect();
        let Some(first) = authorities.first() else {
            return Trust::Unknown;
        };
        let verified = match self.chain.split_first() {
            Some((leaf, others)) => {
                verify(&authorities, leaf, others).map_err(|error| error.to_string())
            }
            None => Err("there is no --cert-file".to_owned()),
        };
        verified.map_or_else(|error| Trust::Lost(shown(first.subject()), error), |()| Trust::Kept)
    }
}

/// The common name in the DER of a subject, for messages.
fn shown(subject: &[u8]) -> String {
    let name = || {
        let at = subject.windows(COMMON_NAME.len()).position(|bytes| bytes == COMMON_NAME)?;
        // The tag of the string, and its length in the short form.
        let [_, length @ ..0x80, text @ ..] = &subject[at + COMMON_NAME.len()..] else {
            return None;
        };
        Some(format!("{:?}", String::from_utf8_lossy(text.get(..usize::from(*length))?)))
    };
    name().unwrap_or_else(|| "an authority without a common name".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_that_is_cut_off_has_no_name() {
        let subject = [&[0x30, 0x09][..], &COMMON_NAME, &[0x0c, 2, b'c', b'a']].concat();
        assert_eq!(shown(&subject), "\"ca\"");
        for length in 0..subject.len() {
            assert!(shown(&subject[..length]).contains("without a common name"));
        }
    }
}
