//! Signing with RSA (RFC 8017).
//!
//! ring signs only with keys of 2048, 3072 and 4096 bits whose exponent is at least 65537. For the
//! other keys that Go accepts, this module pads the message and computes the power with the
//! constant-time arithmetic of `crypto-bigint`. ring verifies each such signature before it is used,
//! because a wrong one would reveal the key.

use crypto_bigint::modular::{FixedMontyForm, FixedMontyParams};
use crypto_bigint::{Limb, U1536, U2048, U4096, Uint};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{self, RsaEncoding, RsaKeyPair};

use crate::Error;
use crate::der::{self, Der, INTEGER, NULL, OCTET_STRING, OID, SEQUENCE};
use crate::public_key::{Algorithm, Hash, PublicKey, SHA2};

pub(crate) enum Key {
    Ring(Box<RsaKeyPair>),
    Other(Power),
}

/// Raises a number to the private exponent.
type Power = Box<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

impl Key {
    /// Parses an `RSAPrivateKey`, and checks that its numbers belong together.
    pub(crate) fn parse(der: &[u8]) -> Result<(PublicKey, Key), Error> {
        let damaged = || Error::new("the RSA key is damaged: its numbers do not belong together");
        let mut input = Der(der);
        let mut fields = input.sequence().ok_or_else(damaged)?;
        let version = fields.i64(INTEGER).ok_or_else(damaged)?;
        let numbers = fields.all(Der::positive).unwrap_or_default();
        let [modulus, exponent, d, p, q, dp, dq, q_inverse] = numbers[..] else {
            return Err(Error::new(
                "the RSA key does not consist of two primes with their exponents and coefficient: create another key",
            ));
        };
        let public = PublicKey::Rsa { modulus: modulus.to_vec(), exponent: exponent.to_vec() };
        public.check_supported()?;
        // Go rejects a short private exponent, which can be found from the public key.
        if version > 1 || !input.is_empty() || d.len() <= modulus.len() / 2 {
            return Err(damaged());
        }
        let numbers = [p, q, dp, dq, q_inverse];
        let power = match p.len().max(q.len()) * 8 {
            0..=1536 => power::<{ U1536::LIMBS }>(d, numbers),
            1537..=2048 => power::<{ U2048::LIMBS }>(d, numbers),
            _ => power::<{ U4096::LIMBS }>(d, numbers),
        };
        let power = power.ok_or_else(damaged)?;
        let key = RsaKeyPair::from_der(der).map_or(Key::Other(power), |key| Key::Ring(key.into()));
        key.sign(&public, Algorithm::RsaPkcs1(Hash::Sha256), &[]).ok_or_else(damaged)?;
        Ok((public, key))
    }

    pub(crate) fn sign(
        &self,
        public: &PublicKey,
        algorithm: Algorithm,
        message: &[u8],
    ) -> Option<Vec<u8>> {
        let bits = public.rsa_bits()?;
        let bytes = bits.div_ceil(8);
        match self {
            Key::Ring(key) => {
                let mut signature = vec![0; bytes];
                let random = SystemRandom::new();
                key.sign(encoding(algorithm)?, &random, message, &mut signature).ok()?;
                Some(signature)
            }
            Key::Other(power) => {
                let padded = match algorithm {
                    Algorithm::RsaPkcs1(hash) => pkcs1(hash, message, bytes)?,
                    Algorithm::RsaPss(hash) => pss(hash, message, bits - 1)?,
                    Algorithm::Ecdsa(_) | Algorithm::Ed25519 => return None,
                };
                let signature = der::padded(&power(&padded)?, bytes)?;
                let is_right = public.verify(algorithm, message, &signature);
                is_right.then_some(signature)
            }
        }
    }
}

fn encoding(algorithm: Algorithm) -> Option<&'static dyn RsaEncoding> {
    Some(match algorithm {
        Algorithm::RsaPkcs1(Hash::Sha256) => &signature::RSA_PKCS1_SHA256,
        Algorithm::RsaPkcs1(Hash::Sha384) => &signature::RSA_PKCS1_SHA384,
        Algorithm::RsaPkcs1(Hash::Sha512) => &signature::RSA_PKCS1_SHA512,
        Algorithm::RsaPss(Hash::Sha256) => &signature::RSA_PSS_SHA256,
        Algorithm::RsaPss(Hash::Sha384) => &signature::RSA_PSS_SHA384,
        Algorithm::RsaPss(Hash::Sha512) => &signature::RSA_PSS_SHA512,
        Algorithm::Ecdsa(_) | Algorithm::Ed25519 => return None,
    })
}

/// RSASP1 by the Chinese remainder theorem, for primes of up to `LIMBS` words. Returns `None` if the
/// exponents of the primes are not those of the private exponent `d`.
fn power<const LIMBS: usize>(d: &[u8], numbers: [&[u8]; 5]) -> Option<Power> {
    let length = Uint::<LIMBS>::BYTES;
    let [p, q, ..] = numbers;
    // The arithmetic needs a modulus above 1.
    if p == [1] || q == [1] {
        return None;
    }
    let exponent_bits = u32::try_from(p.len().max(q.len()) * 8).ok()?;
    let [p, q, dp, dq, q_inverse] =
        numbers.map(|number| Some(Uint::<LIMBS>::from_be_slice(&der::padded(number, length)?)));
    let p = FixedMontyParams::new(p?.to_odd().into_option()?);
    let q = FixedMontyParams::new(q?.to_odd().into_option()?);
    let dp = dp?;
    let dq = dq?;
    let q_inverse = FixedMontyForm::new(&q_inverse?, &p);
    let halves = move |number: &[u8]| {
        let number = der::padded(number, 2 * length)?;
        let (high, low) = number.split_at(length);
        let [low, high] = [low, high].map(Uint::<LIMBS>::from_be_slice);
        Some((low, high))
    };
    for (prime, exponent) in [(p, dp), (q, dq)] {
        let order = prime.modulus().wrapping_sub(&Uint::ONE).to_nz().into_option()?;
        (Uint::rem_wide(halves(d)?, &order) == exponent).then_some(())?;
    }
    Some(Box::new(move |base: &[u8]| {
        let (low, high) = halves(base)?;
        let modulo = |prime: &FixedMontyParams<LIMBS>, exponent: &Uint<LIMBS>| {
            let radix = FixedMontyForm::new(&Uint::MAX, prime) + FixedMontyForm::one(prime);
            let base = FixedMontyForm::new(&high, prime) * radix + FixedMontyForm::new(&low, prime);
            base.pow_bounded_exp(exponent, exponent_bits)
        };
        let by_q = modulo(&q, &dq).retrieve();
        let factor = (modulo(&p, &dp) - FixedMontyForm::new(&by_q, &p)) * q_inverse;
        let (low, high) = factor.retrieve().widening_mul(q.modulus());
        let (low, carry) = low.carrying_add(&by_q, Limb::ZERO);
        let (high, _) = high.carrying_add(&Uint::ZERO, carry);
        let words = low.as_words().iter().chain(high.as_words()).rev();
        Some(words.flat_map(|word| word.to_be_bytes()).collect())
    }))
}

/// EMSA-PKCS1-v1_5
fn pkcs1(hash: Hash, message: &[u8], bytes: usize) -> Option<Vec<u8>> {
    let (number, length) = match hash {
        Hash::Sha256 => (1, 32),
        Hash::Sha384 => (2, 48),
        Hash::Sha512 => (3, 64),
    };
    let mut info = vec![0, SEQUENCE, 17 + length, SEQUENCE, 13, OID, 9];
    info.extend([SHA2, &[number], NULL, &[OCTET_STRING, length]].concat());
    info.extend(hash.of(message));
    let mut padded = vec![0, 1];
    padded.resize(bytes.checked_sub(info.len())?, 0xff);
    padded.extend(info);
    Some(padded)
}

/// EMSA-PSS, with a salt that is as long as the hash.
fn pss(hash: Hash, message: &[u8], bits: usize) -> Option<Vec<u8>> {
    let digest = hash.of(message);
    let mut salt = vec![0; digest.len()];
    SystemRandom::new().fill(&mut salt).ok()?;
    let salted = hash.of(&[&[0; 8][..], &digest, &salt].concat());
    let bytes = bits.div_ceil(8);
    let mut padded = vec![0; bytes.checked_sub(2 * digest.len() + 2)?];
    padded.push(1);
    padded.extend(salt);
    for (counter, part) in (0u32..).zip(padded.chunks_mut(digest.len())) {
        let mask = hash.of(&[&salted[..], &counter.to_be_bytes()].concat());
        for (byte, mask) in part.iter_mut().zip(mask) {
            *byte ^= mask;
        }
    }
    *padded.first_mut()? &= 0xff >> (8 * bytes - bits);
    padded.extend(salted);
    padded.push(0xbc);
    Some(padded)
}
