//! Reads keys from PEM files, in the formats that golang-jwt reads.

use ring::hmac;
use x509::Algorithm::{Ecdsa, Ed25519, RsaPkcs1, RsaPss};
use x509::{Block, Certificate, Hash, Pem, PublicKey};

use crate::Error;
use crate::keys::{Algorithm, Method, Signer, Verifier};
use crate::options::invalid;

/// A file that an option names.
pub(crate) struct KeyFile<'a> {
    path: &'a str,
    content: Vec<u8>,
}

impl<'a> KeyFile<'a> {
    /// Returns `None` for an empty file, which etcd ignores.
    pub(crate) fn read(path: &'a str) -> Result<Option<Self>, Error> {
        let content = std::fs::read(path)
            .map_err(|error| invalid(&format!("cannot read {path}: {error}")))?;
        Ok((!content.is_empty()).then_some(Self { path, content }))
    }

    /// Reads the first PEM block; golang-jwt ignores others. `kind` is `private` or `public`.
    fn parse<T>(
        &self,
        kind: &str,
        algorithm: x509::Algorithm,
        parse: impl FnOnce(&Block) -> Result<T, x509::Error>,
        public_key: impl FnOnce(&T) -> &PublicKey,
    ) -> Result<T, Error> {
        let path = self.path;
        let pem = Pem::parse(&self.content);
        let block = pem.blocks.first().ok_or_else(|| {
            Error::Options(format!(
                "invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key: {path}: {}",
                pem.description()
            ))
        })?;
        let (family, curve) = key_type(algorithm);
        let failed = |cause: String| {
            Error::Options(format!(
                "key is not a valid {family} {kind} key: the first PEM block of {path} is {:?}: {cause}",
                block.label
            ))
        };
        let key = parse(block).map_err(|error| failed(error.to_string()))?;
        let public = public_key(&key);
        if !is_for(public, algorithm) {
            return Err(failed(format!("sign-method needs an {family} key{curve}")));
        }
        let supported = public.check_supported();
        supported.map_err(|error| failed(error.to_string()))?;
        Ok(key)
    }
}

/// Returns the keys that tokens are signed and verified with. There is no signer if only the public
/// key is given.
pub(crate) fn load(
    method: &Method,
    private: Option<KeyFile<'_>>,
    public: Option<KeyFile<'_>>,
) -> Result<(Option<Signer>, Verifier), Error> {
    let missing = |options| Error::Options(format!("auth: missing key data: set {options}"));
    let algorithm = match method.algorithm {
        Algorithm::Hmac(hash) => {
            // The secret is the whole file, and pub-key has no meaning.
            let secret = private.ok_or_else(|| missing("priv-key"))?.content;
            let key = hmac::Key::new(*hash, &secret);
            return Ok((Some(Signer::Hmac(key.clone())), Verifier::Hmac(key)));
        }
        Algorithm::Signature(algorithm) => algorithm,
    };
    let public = public.map(|file| file.parse("public", algorithm, public_key, |key| key));
    let public = public.transpose()?;
    let Some(file) = private else {
        let public = public.ok_or_else(|| missing("priv-key or pub-key"))?;
        return Ok((None, Verifier::Key(algorithm, public)));
    };
    let key = file.parse("private", algorithm, Block::private_key, |key| key.public_key())?;
    if public.is_some_and(|public| public != *key.public_key()) {
        return Err(Error::Options("auth: public and private keys don't match".to_owned()));
    }
    let verifier = Verifier::Key(algorithm, key.public_key().clone());
    Ok((Some(Signer::Key(algorithm, key)), verifier))
}

/// The name of the kind of key in golang-jwt's errors, and its curve.
fn key_type(algorithm: x509::Algorithm) -> (&'static str, &'static str) {
    match algorithm {
        RsaPkcs1(_) | RsaPss(_) => ("RSA", ""),
        Ecdsa(Hash::Sha256) => ("ECDSA", " of the curve P-256"),
        Ecdsa(Hash::Sha384) => ("ECDSA", " of the curve P-384"),
        Ecdsa(Hash::Sha512) => ("ECDSA", " of the curve P-521"),
        Ed25519 => ("Ed25519", ""),
    }
}

fn is_for(key: &PublicKey, algorithm: x509::Algorithm) -> bool {
    match (key, algorithm) {
        (PublicKey::Rsa { .. }, RsaPkcs1(_) | RsaPss(_)) | (PublicKey::Ed25519(_), Ed25519) => true,
        (PublicKey::Ecdsa { curve, .. }, Ecdsa(hash)) => curve.hash() == hash,
        _ => false,
    }
}

/// Reads the public key from a certificate, a PKCS #1 structure or a PKIX structure.
fn public_key(block: &Block) -> Result<PublicKey, x509::Error> {
    match Certificate::parse(&block.der) {
        Ok(certificate) => Ok(certificate.public_key().clone()),
        Err(error) => match PublicKey::parse_pkcs1(&block.der) {
            Some(key) => Ok(key),
            None if block.label == "CERTIFICATE" => PublicKey::parse(&block.der).or(Err(error)),
            None => PublicKey::parse(&block.der),
        },
    }
}
