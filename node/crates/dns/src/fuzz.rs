//! Fuzz target: responses with SRV, PTR and CNAME records, with changed bytes.

use ::fuzz::{Rng as _, mutate, pick};
use domain::base::Rtype;

use crate::{names_in, query, response_to, targets};

/// The names in these records point into the question, as a name server compresses them.
const RECORDS: [&[u8]; 4] = [
    b"\xc0\x0c\0\x21\0\x01\0\0\0\x3c\0\x0e\0\0\0\0\x09\x4c\x01a\x04test\0",
    b"\xc0\x0c\0\x21\0\x01\0\0\0\x3c\0\x0a\0\0\0\0\x09\x4c\x01b\xc0\x1e",
    b"\xc0\x0c\0\x0c\0\x01\0\0\0\x3c\0\x04\x01c\xc0\x1e",
    b"\xc0\x0c\0\x05\0\x01\0\0\0\x3c\0\x02\xc0\x1e",
];

#[test]
fn a_changed_response_is_rejected_or_has_printable_names() {
    let query = query("_etcd-server._tcp.a.test", Rtype::SRV, 7).unwrap();
    ::fuzz::run("DNS", 20_000, |rng| {
        let mut bytes = query.as_slice().to_vec();
        bytes[2] |= 0x80;
        for _ in 0..=rng.below(6) {
            bytes[7] += 1;
            bytes.extend(*pick(rng, &RECORDS));
        }
        mutate(rng, &mut bytes);
        let Some(response) = response_to(&query, bytes) else {
            return false;
        };
        let mut names = names_in(&response).unwrap_or_default();
        let targets = targets(&response).unwrap_or_default();
        names.extend(targets.into_iter().map(|target| target.host));
        for name in &names {
            let is_printable = |byte: u8| byte.is_ascii_graphic() || byte == b' ';
            assert!(name.bytes().all(is_printable), "{name:?}");
        }
        !names.is_empty()
    });
}
