//! Fuzz targets: PEM files, certificates, keys and revocation lists, with changed bytes.

use ::fuzz::{Rng as _, SeededRng, below, mutate, overwrite, pick};

use crate::Algorithm::{Ecdsa, Ed25519, RsaPkcs1, RsaPss};
use crate::Hash::{Sha256, Sha384, Sha512};
use crate::{Algorithm, Certificate, Pem, PrivateKey, PublicKey, Purpose, Revoked, Trusted};

/// Each starts with a leaf that the other certificates of `CHAIN` or `AUTHORITIES` have issued.
const LEAVES: [&[u8]; 4] = [
    CHAIN,
    include_bytes!("../../tls/testdata/accepted-by-etcd/ca-true.pem"),
    include_bytes!("../../tls/testdata/accepted-by-etcd/p384-sha512.pem"),
    include_bytes!("../../tls/testdata/accepted-by-etcd/version-1.pem"),
];
const CHAIN: &[u8] = include_bytes!("../testdata/chain.pem");
const AUTHORITIES: &[u8] = include_bytes!("../../tls/testdata/accepted-by-etcd/authorities.pem");
const REVOKED: &[u8] = include_bytes!("../testdata/revoked.pem");

const PRIVATE_KEYS: [&[u8]; 8] = [
    include_bytes!("../../jwt/testdata/ed25519.pem"),
    include_bytes!("../../jwt/testdata/p256.pem"),
    include_bytes!("../../jwt/testdata/p256-pkcs8.pem"),
    include_bytes!("../../jwt/testdata/p384.pem"),
    include_bytes!("../../jwt/testdata/p521.pem"),
    include_bytes!("../../jwt/testdata/rsa.pem"),
    include_bytes!("../../jwt/testdata/rsa-2560.pem"),
    include_bytes!("../../jwt/testdata/rsa-pkcs8.pem"),
];

const PUBLIC_KEYS: [&[u8]; 6] = [
    include_bytes!("../../jwt/testdata/ed25519-pub.pem"),
    include_bytes!("../../jwt/testdata/p256-pub.pem"),
    include_bytes!("../../jwt/testdata/p384-pub.pem"),
    include_bytes!("../../jwt/testdata/p521-pub.pem"),
    include_bytes!("../../jwt/testdata/rsa-pub.pem"),
    include_bytes!("../../jwt/testdata/rsa-pub-pkcs1.pem"),
];

const ALGORITHMS: [Algorithm; 6] =
    [Ecdsa(Sha256), Ecdsa(Sha384), Ecdsa(Sha512), Ed25519, RsaPkcs1(Sha256), RsaPss(Sha512)];

/// In 2065, when all certificates of the files are valid.
const NOW: i64 = 3_000_000_000;

fn blocks(file: &[u8]) -> Vec<Vec<u8>> {
    let blocks = Pem::parse(file).blocks.into_iter();
    blocks.map(|block| block.der).collect()
}

fn certificates(file: &[u8]) -> Vec<Certificate> {
    let blocks = blocks(file).into_iter();
    blocks.filter_map(|der| Certificate::parse(&der).ok()).collect()
}

/// Most changes of the length fail at the outermost element, so most of these keep it.
fn changed(rng: &mut SeededRng, der: &[u8]) -> Vec<u8> {
    let mut der = der.to_vec();
    if rng.one_in(4) {
        mutate(rng, &mut der);
    } else {
        overwrite(rng, &mut der);
    }
    der
}

fn one_changed(originals: &[Vec<u8>]) -> impl Fn(&mut SeededRng) -> Vec<u8> {
    move |rng| {
        let der = pick(rng, originals);
        changed(rng, der)
    }
}

#[test]
fn a_changed_file_has_a_block_or_a_problem() {
    let encrypted: &[u8] = include_bytes!("../../jwt/testdata/p256-encrypted.pem");
    let files = [CHAIN, PRIVATE_KEYS[1], encrypted];
    let generate = |rng: &mut SeededRng| {
        let mut file = pick(rng, &files).to_vec();
        mutate(rng, &mut file);
        file
    };
    ::fuzz::run_on_bytes("PEM", 5000, generate, |_, file| {
        let pem = Pem::parse(file);
        assert!(pem.problem.is_some() || !pem.blocks.is_empty());
        assert!(!pem.description().is_empty());
        pem.problem.is_none()
    });
}

#[test]
fn a_changed_chain_is_accepted_only_with_the_content_that_was_signed() {
    let chains = LEAVES.map(certificates);
    let mut roots = certificates(AUTHORITIES);
    roots.extend(certificates(CHAIN).pop());
    let trusted = Trusted::new(roots);
    for chain in &chains {
        let verdict = trusted.verify(&chain[0], &chain[1..], Purpose::Client, NOW);
        assert_eq!(verdict, Ok(()));
    }
    // The first byte of an input selects the chain, and its leaf or its intermediate authority.
    let places: Vec<(Vec<Certificate>, usize)> = chains
        .iter()
        .flat_map(|chain| (0..chain.len().min(2)).map(|at| (chain.clone(), at)))
        .collect();
    let originals: Vec<Vec<u8>> = places.iter().map(|(chain, at)| chain[*at].der.clone()).collect();
    let generate = |rng: &mut SeededRng| {
        let place = below(rng, originals.len());
        [vec![place as u8], changed(rng, &originals[place])].concat()
    };
    ::fuzz::run_on_bytes("certificates", 3000, generate, move |rng, bytes| {
        let Some((place, der)) = bytes.split_first() else {
            return false;
        };
        let (original, at) = &places[usize::from(*place) % places.len()];
        let at = *at;
        let Ok(certificate) = Certificate::parse(der) else {
            return false;
        };
        for host in ["a.a.test", "10.0.0.1", "[::1]", ".", ""] {
            certificate.is_valid_for(host);
        }
        let mut chain = original.clone();
        chain[at] = certificate;
        let purpose = *pick(rng, &[Purpose::Client, Purpose::Server]);
        match trusted.verify(&chain[0], &chain[1..], purpose, NOW) {
            // libFuzzer also moves a certificate to another place.
            Ok(()) => {
                assert!(chains.iter().flatten().any(|known| known.signed == chain[at].signed))
            }
            Err(rejected) => assert!(rejected.to_string().starts_with("x509: ")),
        }
        // With the signature repaired, the change reaches the constraints and the policies.
        chain[at].signed.clone_from(&original[at].signed);
        chain[at].signature.clone_from(&original[at].signature);
        let _ = trusted.verify(&chain[0], &chain[1..], purpose, NOW);
        true
    });
}

#[test]
fn a_changed_private_key_is_rejected_or_signs_for_its_public_key() {
    let keys = PRIVATE_KEYS.map(|file| blocks(file).remove(0));
    ::fuzz::run_on_bytes("private keys", 300, one_changed(&keys), |_, der| {
        let Ok(key) = PrivateKey::parse(der) else {
            return false;
        };
        for algorithm in ALGORITHMS.into_iter().filter(|algorithm| key.supports(*algorithm)) {
            let signature = key.sign(algorithm, b"a").expect("a signature");
            assert!(key.public_key().verify(algorithm, b"a", &signature));
            assert!(!key.public_key().verify(algorithm, b"b", &signature));
        }
        true
    });
}

#[test]
fn a_changed_public_key_verifies_no_foreign_signature() {
    let keys = PUBLIC_KEYS.map(|file| blocks(file).remove(0));
    let ecdsa = certificates(CHAIN).remove(0).signature;
    let signatures = [ecdsa, vec![1; 64], vec![1; 256]];
    ::fuzz::run_on_bytes("public keys", 2000, one_changed(&keys), move |rng, der| {
        let key = PublicKey::parse(der).ok();
        let Some(key) = key.or_else(|| PublicKey::parse_pkcs1(der)) else {
            return false;
        };
        let signature = pick(rng, &signatures);
        for algorithm in ALGORITHMS {
            assert!(!key.verify(algorithm, b"a", signature));
        }
        key.check_supported().is_ok()
    });
}

#[test]
fn a_changed_revocation_list_causes_no_panic() {
    let list = blocks(REVOKED).remove(0);
    let leaf = certificates(CHAIN).remove(0);
    assert!(Revoked::parse(&list).unwrap().check(&leaf).is_err());
    ::fuzz::run_on_bytes("revocation lists", 10_000, one_changed(&[list]), move |_, der| {
        Revoked::parse(der).is_ok_and(|revoked| revoked.check(&leaf).is_err())
    });
}
