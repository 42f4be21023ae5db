//! The trusted certificates of a file (etcd `tlsutil.NewCertPool`), or of the system.

use std::path::Path;

use x509::{Certificate, Pem, Trusted};

use crate::error::Error;
use crate::files;

/// Reads the file, or without one the certificate authorities of the system.
pub(crate) fn read(file: Option<&Path>) -> Result<Trusted, Error> {
    let Some(file) = file else {
        return system();
    };
    let content = files::read(file)?;
    let trusted = parse(&content);
    let trusted = trusted.map_err(|error| Error::new(format!("{}: {error}", file.display())))?;
    files::warn_of_skipped_block(file, &content);
    Ok(trusted)
}

/// Parses the content of a file. As in etcd, every block must be a certificate, whatever its label is.
pub(crate) fn parse(file: &[u8]) -> Result<Trusted, Error> {
    let pem = Pem::parse(file);
    if pem.blocks.is_empty() {
        return Err(Error::new(format!(
            "tls: failed to find any PEM data in certificate input: {}",
            pem.description()
        )));
    }
    let certificates = (1..).zip(&pem.blocks).map(|(number, block)| {
        Certificate::parse(&block.der).map_err(|error| {
            Error::new(format!(
                "{error}: PEM block {number} has the type {:?}; a file of trusted certificates must contain only valid certificates",
                block.label
            ))
        })
    });
    let certificates = certificates.collect::<Result<Vec<_>, Error>>()?;
    Ok(Trusted::new(certificates))
}

fn system() -> Result<Trusted, Error> {
    let found = rustls_native_certs::load_native_certs().certs;
    let certificates = found.iter().filter_map(|der| Certificate::parse(der).ok());
    let trusted = Trusted::new(certificates.collect());
    if trusted.certificates().is_empty() {
        return Err(Error::new(
            "the system has no certificate authorities; specify a file with the trusted ones",
        ));
    }
    Ok(trusted)
}
