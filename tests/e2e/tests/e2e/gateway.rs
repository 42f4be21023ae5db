//! Sends the same HTTP requests to the JSON gateways of etcd and of Quorate. The status, the headers
//! that clients read, and the bodies as JSON values must be equal.
//!
//! With `QUORATE_BIN=target/tools/etcd` both members run etcd. A difference in a generated request then
//! shows that it depends on timing or on random values.

mod bodies;
mod cases;
mod envelopes;
mod intended;
mod pair;
mod response;
mod walk;
mod wire;

use self::pair::Pair;
use self::walk::{Subject, Walk};

#[test]
fn generated_json_gets_the_responses_of_etcd() {
    walk(Subject::Json, 1000, |_| &[]);
}

#[test]
fn generated_methods_paths_and_headers_get_the_responses_of_etcd() {
    walk(Subject::Http, 400, |seed| match seed % 2 {
        0 => &["--host-whitelist=127.0.0.1,listed.test", "--cors=http://listed.test:8080"],
        _ => &["--cors=*"],
    });
}

#[test]
fn generated_tokens_and_certificates_get_the_responses_of_etcd() {
    walk(Subject::Tokens, 300, |_| &[]);
}

/// For each seed, starts two members and compares this number of generated requests.
fn walk(subject: Subject, requests: usize, flags: fn(u64) -> &'static [&'static str]) {
    for seed in testplatform::seeds(0..1) {
        let Some(pair) = Pair::start(flags(seed)) else {
            return;
        };
        let mut walk = Walk::new(pair, subject, seed);
        let mut successes = 0;
        for _ in 0..requests {
            let known = walk.pair.differences.len();
            let [etcd, quorate] = walk.step().map(|response| response.status == 200);
            successes += usize::from(etcd);
            // The states may differ from here on.
            if walk.pair.differences.len() > known && (etcd != quorate || known >= 10) {
                break;
            }
        }
        let compared = walk.pair.compared;
        walk.pair.finish();
        eprintln!("gateway {subject:?}, seed {seed}: {compared} requests compared");
        assert!(
            (requests / 10..requests * 4 / 5).contains(&successes),
            "{successes} of {requests} requests have succeeded, expected many of both kinds"
        );
    }
}
