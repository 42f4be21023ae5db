//! JSON Web Tokens of the crate `jwt` at real etcd members.

use std::time::{SystemTime, UNIX_EPOCH};

use jwt::Jwt;
use testkit::{Cluster, Kind, Spec, report_skipped_test};

/// A signing method for each kind of key, and the key in the test data of `jwt`.
const METHODS: [(&str, &str); 7] = [
    ("HS512", "secret.txt"),
    ("RS384", "rsa.pem"),
    ("PS512", "rsa.pem"),
    ("ES256", "p256.pem"),
    ("ES384", "p384.pem"),
    ("ES512", "p521.pem"),
    ("EdDSA", "ed25519.pem"),
];

#[test]
fn etcd_accepts_tokens_of_every_kind_of_key_until_they_expire() {
    for (method, key) in METHODS {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../node/crates/jwt/testdata");
        let options = format!("sign-method={method},priv-key={folder}/{key}");
        let jwt = Jwt::from_options(&options, &mut Vec::new()).expect("the options are valid");
        let spec = Spec::of(Kind::Etcd, 1)
            .flag(&format!("--auth-token=jwt,{options}"))
            .flag("--bcrypt-cost=4");
        let Some(cluster) = Cluster::start(&spec) else {
            return report_skipped_test("tokens", "etcd or etcdctl is missing; run `make tools`");
        };
        let etcdctl = cluster.etcdctl();
        etcdctl.ok(&["user", "add", "root:password"]);
        etcdctl.ok(&["user", "grant-role", "root", "root"]);
        etcdctl.ok(&["auth", "enable"]);
        let revision = etcdctl.json(&["auth", "status"])["authRevision"].as_u64();
        let revision = revision.expect("the auth revision");

        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.expect("the clock is after 1970").as_secs();
        let get = |issued| {
            let token = jwt.sign("root", revision, issued).expect("there is a key");
            etcdctl.run(&["--auth-jwt-token", &token, "user", "list"])
        };
        let output = get(now);
        assert!(output.status.success(), "{method}: {output:?}");
        assert_eq!(output.stdout, b"root\n", "{method}");
        let expired = get(now - 300);
        let error = String::from_utf8_lossy(&expired.stderr);
        assert!(error.contains("invalid auth token"), "{method}: {error}");
    }
}
