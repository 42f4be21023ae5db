//! The self-signed certificates of `--auto-tls` and `--peer-auto-tls`.
//!
//! They are stored as etcd does (`<data-dir>/fixtures/client` and `…/peer`), so that a restart, also
//! of the other program, uses the same certificate. Clients cannot verify it, unless they are given
//! the file.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, SanType};
use rcgen::{KeyPair, KeyUsagePurpose};
use rustls::pki_types::UnixTime;

use crate::error::Error;
use crate::key::Identity;
use crate::settings::KeyPairFiles;
use crate::verify::seconds;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Dates after the year 9999 cannot be written into a certificate.
const YEARS_MAX: u32 = 5000;

/// Returns the certificate in `dir`, and generates one for `hosts` if there is none that is valid.
///
/// # Errors
/// The validity is 0 or too long, or the directory cannot be written.
pub fn self_signed(dir: &Path, hosts: &[String], years: u64) -> Result<KeyPairFiles, Error> {
    let years = u32::try_from(years).unwrap_or(u32::MAX);
    if years == 0 || years > YEARS_MAX {
        return Err(Error::new(format!(
            "selfSignedCertValidity is invalid,it should be greater than 0 and at most {YEARS_MAX}"
        )));
    }
    let files = KeyPairFiles { cert: dir.join("cert.pem"), key: dir.join("key.pem") };
    if is_usable(&files) {
        return Ok(files);
    }
    let failed =
        |error: rcgen::Error| Error::new(format!("cannot generate a certificate: {error}"));
    let mut params = CertificateParams::default();
    let mut subject = DistinguishedName::new();
    subject.push(DnType::OrganizationName, "etcd");
    params.distinguished_name = subject;
    params.not_before = SystemTime::now().into();
    params.not_after = (SystemTime::now() + YEAR * years).into();
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    for host in hosts.iter().filter(|host| !host.is_empty()) {
        let name = match host.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(host.as_str().try_into().map_err(failed)?),
        };
        params.subject_alt_names.push(name);
    }
    let key = KeyPair::generate().map_err(failed)?;
    let certificate = params.self_signed(&key).map_err(failed)?;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|error| Error::new(format!("cannot create {}: {error}", dir.display())))?;
    write(&files.key, "PRIVATE KEY", key.serialized_der(), 0o600)?;
    write(&files.cert, "CERTIFICATE", certificate.der(), 0o644)?;
    tracing::warn!(
        cert_file = %files.cert.display(),
        validity_years = years,
        "automatically generate certificates"
    );
    Ok(files)
}

fn is_usable(files: &KeyPairFiles) -> bool {
    Identity::read(files).is_ok_and(|identity| identity.leaf.is_valid_at(seconds(UnixTime::now())))
}

fn write(path: &Path, tag: &str, der: &[u8], mode: u32) -> Result<(), Error> {
    let text = pem::encode(&pem::Pem::new(tag, der));
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| Error::new(format!("cannot write {}: {error}", path.display())))
}
