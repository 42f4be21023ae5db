//! Users, roles and permissions: the same calls to etcd and to Quorate, in one order, must have
//! identical responses; clusters of both programs must store the same.
//!
//! `QUORATE_BIN=target/tools/etcd` runs these tests with etcd alone, which shows that they expect
//! what etcd does.

mod calls;
mod mixed;

use std::path::Path;

use testkit::{Cluster, report_skipped_test};

use crate::api::calls::Call;
use crate::api::wire::http1;
use crate::api::{assert_running, run_calls, start_both};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// The lowest cost of a password hash, which keeps logins fast.
const BCRYPT_COST: &str = "--bcrypt-cost=4";

#[test]
fn responses_with_auth_are_identical_to_those_of_etcd() {
    compare("auth", &[BCRYPT_COST], &calls::all());
}

#[test]
fn responses_with_json_web_tokens_are_identical_to_those_of_etcd() {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let key = dir.path().join("key");
    // The tokens in `testdata/jwt.txt` are signed with this key.
    std::fs::write(&key, "quorate").expect("the temporary directory is writable");
    let tokens = format!("--auth-token=jwt,sign-method=HS256,ttl=10m,priv-key={}", key.display());
    let flags = [BCRYPT_COST, &tokens];
    compare("auth_with_jwt", &flags, &calls::with_json_web_tokens());
}

fn compare(test: &str, flags: &[&str], calls: &[Call]) {
    let Some((mut etcd, mut quorate)) = start_both(flags) else {
        return report_skipped_test(test, MISSING);
    };
    let endpoints = [&etcd, &quorate].map(|cluster| cluster.members[0].endpoint());
    let differences = run_calls(&endpoints[0], &endpoints[1], calls);
    assert_running([&mut etcd, &mut quorate], &differences);
    assert!(
        differences.is_empty(),
        "{} differences in {} calls:\n\n{}",
        differences.len(),
        calls.len(),
        differences.join("\n\n")
    );
}

/// CVE-2021-28235: after a login, etcd showed the password on a debug page. Passwords must also not
/// be in the log of the member, in the raft log or in the database.
#[test]
fn passwords_are_neither_stored_nor_logged() {
    let flags = [BCRYPT_COST, "--log-level=debug", "--enable-pprof"];
    let Some((etcd, quorate)) = start_both(&flags) else {
        return report_skipped_test("passwords", MISSING);
    };
    for cluster in [etcd, quorate] {
        assert_no_password(cluster);
    }
}

fn assert_no_password(mut cluster: Cluster) {
    const SECRETS: [&str; 3] = ["first-secret", "second-secret", "wrong-secret"];
    let [first, second, wrong] = SECRETS;
    let member = &mut cluster.members[0];
    let etcdctl = member.etcdctl();
    etcdctl.ok(&["user", "add", "root", "--new-user-password", first]);
    etcdctl.ok(&["user", "grant-role", "root", "root"]);
    etcdctl.ok(&["auth", "enable"]);
    let with = |password: &str| format!("--user=root:{password}");
    let add = ["user", "add", "other", "--new-user-password", second];
    etcdctl.ok(&[&[with(first).as_str()], &add[..]].concat());
    etcdctl.ok(&[&format!("--user=other:{second}"), "user", "get", "other"]);
    let failed = etcdctl.run(&[&with(wrong), "put", "k", "v"]);
    assert!(!failed.status.success(), "a wrong password is accepted");
    let endpoint = member.endpoint();
    let pages: Vec<String> = ["/debug/requests", "/debug/events", "/debug/vars", "/metrics"]
        .iter()
        .map(|page| http1(&endpoint, "GET", page))
        .collect();
    let kind = member.kind;
    let data_dir = member.data_dir.clone();
    member.terminate();

    let mut searched = vec![("a debug page".to_owned(), pages.concat().into_bytes())];
    for file in files(&data_dir).into_iter().chain([member.log_path().into()]) {
        let content = std::fs::read(&file).expect("the member has written the file");
        searched.push((file.display().to_string(), content));
    }
    assert!(searched.len() > 3, "no raft log and no database");
    for secret in SECRETS {
        for (place, content) in &searched {
            let found = content.windows(secret.len()).any(|window| window == secret.as_bytes());
            assert!(!found, "{kind:?}: the password {secret:?} is in {place}");
        }
    }
}

/// All files below a directory.
fn files(dir: &Path) -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir(dir).expect("the directory is readable");
    let paths = entries.map(|entry| entry.expect("the directory is readable").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}
