//! The post-quantum key exchange X25519MLKEM768 (draft-ietf-tls-ecdhe-mlkem), which ring lacks.
//!
//! ```text
//!                  ML-KEM-768 (FIPS 203)            X25519
//! client's share   encapsulation key, 1184 bytes    public key, 32 bytes
//! server's share   ciphertext, 1088 bytes           public key, 32 bytes
//! shared secret    32 bytes                         32 bytes
//! ```
//!
//! Recorded traffic stays secret as long as one of the two is not broken.

use std::sync::LazyLock;

use libcrux_ml_kem::mlkem768::{self, MlKem768Ciphertext, MlKem768KeyPair, MlKem768PublicKey};
use ring::rand::SecureRandom as _;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const X25519_KEY_BYTES: usize = 32;

const INVALID_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

/// The groups in Go's order of preference. A server of rustls also prefers the first two, even if the
/// client has another order.
pub(crate) fn groups() -> Vec<&'static dyn SupportedKxGroup> {
    static IS_DISABLED: LazyLock<bool> =
        LazyLock::new(|| disables_ml_kem(&std::env::var("GODEBUG").unwrap_or_default()));
    let all = [&Hybrid, SECP384R1, X25519, SECP256R1];
    all[usize::from(*IS_DISABLED)..].to_vec()
}

/// Whether a value of `GODEBUG` has `tlsmlkem=0`, with which etcd passes middleboxes that reject the
/// large first message. As in Go, the last setting of a name counts.
fn disables_ml_kem(settings: &str) -> bool {
    settings.rsplit(',').find_map(|setting| setting.trim().strip_prefix("tlsmlkem=")) == Some("0")
}

#[derive(Debug)]
struct Hybrid;

impl SupportedKxGroup for Hybrid {
    /// The first step of a client.
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let kem = mlkem768::generate_key_pair(random()?);
        let curve = X25519.start()?;
        let share = [kem.pk(), curve.pub_key()].concat();
        Ok(Box::new(Started { kem, curve, share }))
    }

    /// The only step of a server.
    fn start_and_complete(&self, share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (kem_key, curve_key) = split(share)?;
        let kem_key = MlKem768PublicKey::try_from(kem_key).map_err(|_| INVALID_SHARE)?;
        // FIPS 203, section 7.2: each coefficient must be less than the modulus.
        if !mlkem768::validate_public_key(&kem_key) {
            return Err(INVALID_SHARE);
        }
        let curve = X25519.start_and_complete(curve_key)?;
        let (ciphertext, secret) = mlkem768::encapsulate(&kem_key, random()?);
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [ciphertext.as_ref(), &curve.pub_key].concat(),
            secret: join(&secret, &curve.secret),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

/// A client that waits for the server's share.
struct Started {
    kem: MlKem768KeyPair,
    curve: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl ActiveKeyExchange for Started {
    fn complete(self: Box<Self>, share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, curve_key) = split(share)?;
        let ciphertext = MlKem768Ciphertext::try_from(ciphertext).map_err(|_| INVALID_SHARE)?;
        let secret = mlkem768::decapsulate(self.kem.private_key(), &ciphertext);
        Ok(join(&secret, &self.curve.complete(curve_key)?))
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

/// The parts of a share for ML-KEM and for X25519.
fn split(share: &[u8]) -> Result<(&[u8], &[u8; X25519_KEY_BYTES]), Error> {
    share.split_last_chunk().ok_or(INVALID_SHARE)
}

fn join(kem: &[u8], curve: &SharedSecret) -> SharedSecret {
    SharedSecret::from([kem, curve.secret_bytes()].concat())
}

fn random<const BYTES: usize>() -> Result<[u8; BYTES], Error> {
    let mut bytes = [0; BYTES];
    ring::rand::SystemRandom::new().fill(&mut bytes).map_err(|_| Error::FailedToGetRandomBytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_get_one_secret_and_never_the_same_again() {
        let exchange = || {
            let client = Hybrid.start().expect("a key");
            let server = Hybrid.start_and_complete(client.pub_key()).expect("a valid share");
            let secret = client.complete(&server.pub_key).expect("a valid share");
            assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
            secret.secret_bytes().to_vec()
        };
        let first = exchange();
        let second = exchange();
        assert_eq!(first.len(), 64);
        assert_ne!(first[..32], second[..32]);
        assert_ne!(first[32..], second[32..]);
    }

    #[test]
    fn the_last_setting_of_godebug_counts() {
        for settings in ["tlsmlkem=0", "http2debug=1, tlsmlkem=0", "tlsmlkem=1,tlsmlkem=0,a=1"] {
            assert!(disables_ml_kem(settings), "{settings}");
        }
        for settings in ["", "tlsmlkem=1", "tlsmlkem=0,tlsmlkem=1", "xtlsmlkem=0"] {
            assert!(!disables_ml_kem(settings), "{settings}");
        }
    }

    #[test]
    fn a_server_rejects_invalid_shares() {
        let valid = Hybrid.start().expect("a key").pub_key().to_vec();
        let too_long = [&valid[..], &[0]].concat();
        let coefficient_too_large = [&[0xff, 0xff], &valid[2..]].concat();
        let point_of_small_order = [&valid[..1184], &[0; 32]].concat();
        for share in [
            &[][..],
            &valid[1184..],
            &valid[1..],
            &too_long,
            &coefficient_too_large,
            &point_of_small_order,
        ] {
            assert_eq!(Hybrid.start_and_complete(share).err(), Some(INVALID_SHARE));
        }
    }

    #[test]
    fn a_client_rejects_invalid_shares() {
        for share in [&[][..], &[9; 32], &[9; 1119], &[9; 1121], &[0; 1120]] {
            let client = Hybrid.start().expect("a key");
            assert_eq!(client.complete(share).err(), Some(INVALID_SHARE));
        }
    }
}
