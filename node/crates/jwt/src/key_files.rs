//! Reads keys from PEM files, in the formats that golang-jwt reads.

use der::asn1::{BitStringRef, ObjectIdentifier, OctetStringRef};
use der::{AnyRef, Decode as _, Tag, TagNumber, Tagged as _};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair};

use crate::Error;
use crate::keys::{Algorithm, Curve, Method, Signer, Verifier};
use crate::options::invalid;

const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
const EC: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
const P384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.34");
const P521: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.132.0.35");
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");

/// The elements of a DER sequence.
type Sequence<'a> = Vec<AnyRef<'a>>;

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
        method: &Method,
        parse: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Result<T, Error> {
        let path = self.path;
        let block = pem::parse(&self.content).map_err(|_| {
            Error::Options(format!(
                "invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key: {path} has no valid PEM block"
            ))
        })?;
        parse(block.contents()).ok_or_else(|| {
            let KeyType { family, size, .. } = key_type(&method.algorithm);
            let condition = match &method.algorithm {
                _ if kind == "public" => "",
                Algorithm::Ecdsa { .. } => {
                    ", not encrypted, with its public part (or set pub-key too)"
                }
                _ => ", not encrypted",
            };
            Error::Options(format!(
                "key is not a valid {family} {kind} key: the first PEM block of {path} is {:?}; \
                 sign-method={} needs an {family} key of {size}{condition}",
                block.tag(),
                method.name,
            ))
        })
    }
}

/// Returns the keys that tokens are signed and verified with. There is no signer if only the public
/// key is given.
pub(crate) fn load(
    method: &'static Method,
    private: Option<KeyFile<'_>>,
    public: Option<KeyFile<'_>>,
) -> Result<(Option<Signer>, Verifier), Error> {
    let missing = |options| Error::Options(format!("auth: missing key data: set {options}"));
    let algorithm = &method.algorithm;

    if let Algorithm::Hmac(hash) = algorithm {
        // The secret is the whole file, and pub-key has no meaning.
        let secret = private.ok_or_else(|| missing("priv-key"))?.content;
        let signer = Signer::Hmac(hmac::Key::new(**hash, &secret));
        let verifier = Verifier::new(algorithm, secret);
        return Ok((Some(signer), verifier));
    }

    let public = public
        .map(|file| {
            file.parse("public", method, |der| {
                let verifier = Verifier::new(algorithm, public_key(der, algorithm)?);
                verifier.is_valid().then_some(verifier)
            })
        })
        .transpose()?;
    let Some(file) = private else {
        return Ok((None, public.ok_or_else(|| missing("priv-key or pub-key"))?));
    };
    let (signer, verifier) = file.parse("private", method, |der| {
        private_key(der, algorithm, public.as_ref())
    })?;
    if public.is_some_and(|public| public.key() != verifier.key()) {
        return Err(Error::Options(
            "auth: public and private keys don't match".to_owned(),
        ));
    }
    Ok((Some(signer), verifier))
}

/// The required content of a key file.
struct KeyType {
    /// The name in golang-jwt's errors.
    family: &'static str,
    size: &'static str,
    /// The identifier of the algorithm and, for ECDSA, of the curve.
    identifiers: &'static [ObjectIdentifier],
}

fn key_type(algorithm: &Algorithm) -> KeyType {
    let (family, size, identifiers): (_, _, &[ObjectIdentifier]) = match algorithm {
        // The file is not parsed.
        Algorithm::Hmac(_) => ("HMAC", "any size", &[]),
        Algorithm::Rsa { .. } => ("RSA", "2048 to 4096 bits", &[RSA]),
        Algorithm::Ecdsa { curve, .. } => match curve {
            Curve::P256 => ("ECDSA", "the curve P-256", &[EC, P256]),
            Curve::P384 => ("ECDSA", "the curve P-384", &[EC, P384]),
        },
        Algorithm::P521 => ("ECDSA", "the curve P-521", &[EC, P521]),
        Algorithm::Ed25519 => ("Ed25519", "32 bytes", &[ED25519]),
    };
    KeyType {
        family,
        size,
        identifiers,
    }
}

/// Whether a DER `AlgorithmIdentifier` is the one of this algorithm.
fn is_for(identifier: AnyRef<'_>, algorithm: &Algorithm) -> bool {
    identifier.decode_as::<Sequence<'_>>().is_ok_and(|parts| {
        let parts = parts
            .iter()
            .filter_map(|part| part.decode_as::<ObjectIdentifier>().ok());
        parts.eq(key_type(algorithm).identifiers.iter().copied())
    })
}

/// Reads the public key from a PKIX structure, a certificate or, for RSA, a PKCS#1 structure.
fn public_key(der: &[u8], algorithm: &Algorithm) -> Option<Vec<u8>> {
    let sequence = Sequence::from_der(der).ok()?;
    let info = match &sequence[..] {
        [modulus, _] if modulus.tag() == Tag::Integer => {
            return matches!(algorithm, Algorithm::Rsa { .. }).then(|| der.to_vec());
        }
        [certificate, _, _] => {
            let mut fields = certificate.decode_as::<Sequence<'_>>().ok()?;
            // The version is absent in certificates of version 1.
            if fields.first()?.tag() != Tag::Integer {
                fields.remove(0);
            }
            // After the serial number, signature algorithm, issuer, validity and subject.
            fields.get(5)?.decode_as().ok()?
        }
        _ => sequence,
    };
    let [identifier, key] = info[..] else {
        return None;
    };
    let key = key.decode_as::<BitStringRef<'_>>().ok()?.as_bytes()?;
    is_for(identifier, algorithm).then(|| key.to_vec())
}

/// Reads a private key from a PKCS#8 structure or the algorithm's own one. `given` is the content of
/// `pub-key`.
fn private_key(
    der: &[u8],
    algorithm: &'static Algorithm,
    given: Option<&Verifier>,
) -> Option<(Signer, Verifier)> {
    let own = match Sequence::from_der(der).ok()?[..] {
        [_version, identifier, key, ..] if is_for(identifier, algorithm) => {
            key.decode_as::<OctetStringRef<'_>>().ok()?.as_bytes()
        }
        _ => der,
    };
    let (signer, public) = match algorithm {
        Algorithm::Hmac(_) => return None,
        Algorithm::Rsa { sign, .. } => {
            let pair = RsaKeyPair::from_der(own).ok()?;
            let public = pair.public().as_ref().to_vec();
            (Signer::Rsa(*sign, Box::new(pair)), public)
        }
        Algorithm::Ecdsa { curve, sign, .. } => {
            let length = match curve {
                Curve::P256 => 32,
                Curve::P384 => 48,
            };
            let (scalar, public) = ec_private_key(own, length)?;
            let random = SystemRandom::new();
            // `ring` cannot compute the public part.
            let public = public.or(given.map(Verifier::key))?;
            let pair =
                EcdsaKeyPair::from_private_key_and_public_key(sign, &scalar, public, &random)
                    .ok()?;
            let public = pair.public_key().as_ref().to_vec();
            (Signer::Ecdsa(pair), public)
        }
        Algorithm::P521 => {
            let (scalar, _) = ec_private_key(own, 66)?;
            let key = p521::ecdsa::SigningKey::from_slice(&scalar).ok()?;
            let public = p521::ecdsa::VerifyingKey::from(&key).to_encoded_point(false);
            (Signer::P521(key), public.as_bytes().to_vec())
        }
        Algorithm::Ed25519 => {
            let seed = OctetStringRef::from_der(own).ok()?;
            let pair = Ed25519KeyPair::from_seed_unchecked(seed.as_bytes()).ok()?;
            let public = pair.public_key().as_ref().to_vec();
            (Signer::Ed25519(pair), public)
        }
    };
    Some((signer, Verifier::new(algorithm, public)))
}

/// Reads a SEC1 structure: the private key, extended with zeros to `length`, and the public key,
/// which is optional.
fn ec_private_key(der: &[u8], length: usize) -> Option<(Vec<u8>, Option<&[u8]>)> {
    let fields = Sequence::from_der(der).ok()?;
    let scalar = fields.get(1)?.decode_as::<OctetStringRef<'_>>().ok()?;
    // Some programs write more or fewer leading zeros than the length of the curve requires.
    let mut digits = scalar.as_bytes();
    while let [0, rest @ ..] = digits {
        digits = rest;
    }
    let mut padded = vec![0; length.checked_sub(digits.len())?];
    padded.extend_from_slice(digits);
    let public = fields.iter().find(|field| {
        field.tag()
            == Tag::ContextSpecific {
                constructed: true,
                number: TagNumber::N1,
            }
    });
    let public = public.and_then(|field| BitStringRef::from_der(field.value()).ok()?.as_bytes());
    Some((padded, public))
}
