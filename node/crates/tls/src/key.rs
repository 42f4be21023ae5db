//! The certificate and the key of this member (Go `tls.X509KeyPair`).

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::{SignatureAlgorithm, SignatureScheme};
use x509::{Algorithm, Certificate, Pem, PrivateKey, PublicKey};

use crate::error::Error;
use crate::files;
use crate::provider::SCHEMES;
use crate::settings::KeyPairFiles;

/// A certificate with its chain, and its key.
pub(crate) struct Identity {
    pub(crate) leaf: Certificate,
    /// The leaf, and the other certificates of its file, which are not parsed.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    key: PrivateKey,
}

/// Reads a certificate with its chain and its key.
pub(crate) fn certified_key(files: &KeyPairFiles) -> Result<Arc<SingleCertAndKey>, Error> {
    Ok(Identity::read(files)?.into_resolver())
}

impl Identity {
    /// The error names the files, and what is wrong.
    pub(crate) fn read(files: &KeyPairFiles) -> Result<Identity, Error> {
        let cert = files::read(&files.cert)?;
        let key = files::read(&files.key)?;
        let identity = Identity::parse(&cert, &key).map_err(|reason| {
            Error::new(format!(
                "tls: {reason} (certificate {}, key {})",
                files.cert.display(),
                files.key.display()
            ))
        })?;
        files::warn_of_skipped_block(&files.cert, &cert);
        Ok(identity)
    }

    /// Parses the content of the two files.
    pub(crate) fn parse(cert: &[u8], key: &[u8]) -> Result<Identity, Error> {
        let cert = Pem::parse(cert);
        let blocks = cert.blocks.iter().filter(|block| block.label == "CERTIFICATE");
        let chain: Vec<CertificateDer<'static>> =
            blocks.map(|block| block.der.clone().into()).collect();
        let leaf = chain.first().ok_or_else(|| {
            let is_swapped = cert.blocks.iter().any(|block| block.is_private_key());
            not_found("certificate", &cert, is_swapped)
        })?;
        let leaf = Certificate::parse(leaf)?;
        let key = private_key(key)?;
        if key.public_key() != leaf.public_key() {
            let mut others = chain.iter().filter_map(|der| Certificate::parse(der).ok());
            let cause = match &cert.problem {
                Some(problem) => format!(": in the certificate input, {problem}"),
                None if others.any(|other| other.public_key() == key.public_key()) => {
                    ": the certificate of the key must be the first of its file".to_owned()
                }
                None => String::new(),
            };
            return Err(Error::new(format!("private key does not match public key{cause}")));
        }
        Ok(Identity { leaf, chain, key })
    }

    pub(crate) fn into_resolver(self) -> Arc<SingleCertAndKey> {
        let key = Arc::new(Key(Arc::new(self.key)));
        Arc::new(CertifiedKey::new(self.chain, key).into())
    }
}

/// The first private key of a file.
fn private_key(file: &[u8]) -> Result<PrivateKey, Error> {
    let pem = Pem::parse(file);
    let block = pem.blocks.iter().find(|block| block.is_private_key());
    let block = block.ok_or_else(|| {
        let is_swapped = pem.blocks.iter().any(|block| block.label == "CERTIFICATE");
        not_found("key", &pem, is_swapped)
    })?;
    let key = block.private_key();
    key.map_err(|error| Error::new(format!("failed to parse private key: {error}")))
}

fn not_found(input: &str, pem: &Pem, is_swapped: bool) -> Error {
    let advice = if is_swapped && pem.problem.is_none() {
        "; the certificate and the key may have been switched"
    } else {
        ""
    };
    Error::new(format!(
        "failed to find any PEM data in {input} input: {}{advice}",
        pem.description()
    ))
}

#[derive(Debug)]
struct Key(Arc<PrivateKey>);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let (scheme, algorithm) = SCHEMES
            .into_iter()
            .find(|(scheme, algorithm)| offered.contains(scheme) && self.0.supports(*algorithm))?;
        Some(Box::new(KeyWithScheme { key: self.0.clone(), scheme, algorithm }))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        match self.0.public_key() {
            PublicKey::Rsa { .. } => SignatureAlgorithm::RSA,
            PublicKey::Ed25519(_) => SignatureAlgorithm::ED25519,
            _ => SignatureAlgorithm::ECDSA,
        }
    }
}

#[derive(Debug)]
struct KeyWithScheme {
    key: Arc<PrivateKey>,
    scheme: SignatureScheme,
    algorithm: Algorithm,
}

impl Signer for KeyWithScheme {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature = self.key.sign(self.algorithm, message);
        signature.ok_or_else(|| rustls::Error::General("cannot sign the handshake".to_owned()))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}
