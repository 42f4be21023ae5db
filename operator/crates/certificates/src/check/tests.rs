//! Certificates that members cannot use.

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose,
};

use super::*;
use crate::issue::{common_name, encoded, limit, signer};
use crate::{Period, new_authority};

const DAY: u64 = 24 * 3600;
const NOW: u64 = 1_900_000_000;

fn days(from: i64, until: i64) -> Period {
    let at = |days: i64| NOW.saturating_add_signed(days * DAY.cast_signed());
    Period { now_s: at(from), lifetime_s: at(until) - at(from) }
}

fn signed(issuer: &KeyPair, mut params: CertificateParams, period: Period) -> KeyPair {
    limit(&mut params, period);
    let key = rcgen::KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, &signer(issuer).expect("an authority"));
    encoded(&certificate.expect("a certificate"), &key)
}

type Change = fn(&mut CertificateParams);

/// A certificate for `a.example` with its intermediate certificate, and the authority.
fn chain(periods: [Period; 3], of_intermediate: Change, of_leaf: Change) -> (KeyPair, String) {
    let root = new_authority("root", periods[2]).expect("an authority");
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name("middle");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    of_intermediate(&mut params);
    let intermediate = signed(&root, params, periods[1]);
    let mut params = CertificateParams::new(["a.example".to_owned()]).expect("a name");
    params.distinguished_name = common_name("leaf");
    of_leaf(&mut params);
    let mut leaf = signed(&intermediate, params, periods[0]);
    leaf.certificate += &intermediate.certificate;
    (leaf, root.certificate)
}

/// The error for the members; empty if there is none.
fn verdict((pair, authorities): &(KeyPair, String)) -> String {
    let checked = check(pair, authorities, &["a.example".to_owned()], NOW);
    checked.err().map(|error| error.to_string()).unwrap_or_default()
}

#[test]
fn a_key_of_another_certificate_is_rejected_in_every_form() {
    let read = |name: String| {
        let path = format!("{}/testdata/{name}", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).expect("a file of the crate")
    };
    let pkcs8 = new_authority("a", days(0, 1)).expect("an authority").key;
    for form in ["sec1", "pkcs1"] {
        let with = |key: String| {
            let certificate = read(format!("{form}.pem"));
            verdict(&(KeyPair { certificate, key }, read("authority.pem".to_owned())))
        };
        assert_eq!(with(read(format!("{form}.key"))), "");
        let others = ["other-sec1.key", "other-pkcs1.key"].map(|name| read(name.to_owned()));
        for key in others.into_iter().chain([pkcs8.clone()]) {
            let error = with(key);
            assert!(error.contains("does not match"), "{form}: {error}");
        }
        let damaged = pem::encode(&pem::Pem::new("RSA PRIVATE KEY", [1, 2, 3]));
        let encrypted = pkcs8.replace("PRIVATE", "ENCRYPTED PRIVATE");
        for key in [damaged, encrypted, String::new()] {
            assert!(with(key).contains("members cannot load it"));
        }
    }
}

#[test]
fn the_part_of_a_chain_that_is_not_valid_now_is_named() {
    let parts = [
        "the certificate \"leaf\"",
        "the intermediate certificate \"middle\"",
        "the authority \"root\"",
    ];
    for (at, part) in parts.iter().enumerate() {
        for wrong in [days(1, 9), days(-9, -1)] {
            let mut periods = [days(-9, 9); 3];
            periods[at] = wrong;
            let error = verdict(&chain(periods, |_| (), |_| ()));
            let expected = format!("{part} is valid only from 2030-03-");
            assert!(error.starts_with(&expected), "{part}: {error}");
        }
        let mut periods = [days(-9, 9); 3];
        periods[at] = days(-9, 2);
        let valid = chain(periods, |_| (), |_| ());
        assert_eq!(verdict(&valid), "");
        let until_s = usable_until_s(&valid.0.certificate, &valid.1);
        assert_eq!(until_s, Ok(NOW + 2 * DAY), "{part}");
    }
}

#[test]
fn a_chain_that_members_reject_is_rejected() {
    let cases: [(Change, Change); 5] = [
        (|params| params.is_ca = IsCa::ExplicitNoCa, |_| ()),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], |_| ()),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], |_| ()),
        (
            |params| {
                params.name_constraints = Some(rcgen::NameConstraints {
                    permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("b.test".to_owned())],
                    excluded_subtrees: Vec::new(),
                });
            },
            |_| (),
        ),
        (
            |_| (),
            |params| {
                let mut unknown = CustomExtension::from_oid_content(&[2, 5, 29, 99], vec![5, 0]);
                unknown.set_criticality(true);
                params.custom_extensions = vec![unknown];
            },
        ),
    ];
    for (number, (of_intermediate, of_leaf)) in cases.into_iter().enumerate() {
        let error = verdict(&chain([days(-9, 9); 3], of_intermediate, of_leaf));
        assert_ne!(error, "", "case {number}");
    }
    let (mut pair, authorities) = chain([days(-9, 9); 3], |_| (), |_| ());
    let needed = ["a.example", "*.a.example"].map(str::to_owned);
    let missing = Error::Names("*.a.example".to_owned());
    assert_eq!(check(&pair, &authorities, &needed, NOW), Err(missing));
    pair.certificate = pair.certificate.repeat(CHAIN_MAX);
    assert!(verdict(&(pair, authorities)).contains("expected at most"));
}
