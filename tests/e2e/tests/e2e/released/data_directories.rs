//! The data directories of three members: one was stopped, one was killed, and one has joined later
//! and received a snapshot. Since b1b9fe91 they have index caches.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use testkit::{Etcdctl, Kind, Member, Release, eventually, ports, report_skipped_test, tool};

use super::{keys, write_history};

const FIXTURE: &str = "data";
const CACHE_FLAG: &str = "--index-cache-min-bytes=0";
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn the_data_directories_of_every_release_open_whole() {
    if tool("etcdctl").is_none() {
        return report_skipped_test("released data", "etcdctl is missing; run `make tools`");
    }
    for release in Release::ALL {
        let _addresses = Release::FIRST.lock(FIXTURE);
        if release.is_recorded_now() {
            record(release);
        }
        let dir = tempfile::tempdir().unwrap();
        let expected = release.description(FIXTURE);
        release.unpack(FIXTURE, dir.path());
        let mut members = [0, 1, 2].map(|number| member(number, 3, dir.path()));
        if has_index_cache(release) {
            for member in &mut members {
                member.flags.push(CACHE_FLAG.to_owned());
            }
        }
        members.iter_mut().for_each(Member::spawn);
        members.iter_mut().for_each(Member::wait_ready);
        for member in &members {
            let found = content(
                &etcdctl(release, member),
                release,
                expected["compacted"].as_i64().unwrap(),
            );
            assert_eq!(found, expected, "{} of {release:?}", member.name);
        }
        let log = members[0].log_text();
        let has_used_cache = log.contains("loaded the key index from its cache");
        assert_eq!(has_used_cache, has_index_cache(release), "{log}");
        etcdctl(release, &members[2]).ok(&["put", "new", "value"]);
    }
}

fn has_index_cache(release: Release) -> bool {
    ![Release::FIRST, Release::SECOND].contains(&release)
}

fn peer_url(number: usize) -> String {
    format!("http://127.63.0.{}:12380", number + 1)
}

/// A member that was configured when the cluster had `size` members.
fn member(number: usize, size: usize, dir: &Path) -> Member {
    let name = format!("m{number}");
    let client = format!("http://127.0.0.1:{}", ports::free());
    let mut member = Member::new(Kind::Quorate, &name, client, peer_url(number), dir);
    let initial: Vec<String> =
        (0..size).map(|index| format!("m{index}={}", peer_url(index))).collect();
    member.configure([
        format!("--initial-cluster={}", initial.join(",")),
        format!("--initial-cluster-state={}", if number < 2 { "new" } else { "existing" }),
        "--snapshot-count=25".to_owned(),
        "--snapshot-catchup-entries=5".to_owned(),
    ]);
    member
}

fn etcdctl(release: Release, member: &Member) -> Etcdctl {
    match release {
        Release::FIRST => member.etcdctl(),
        _ => member.etcdctl().flag("--user", "root:password"),
    }
}

/// Everything that a client can read and that does not change with a restart.
fn content(etcdctl: &Etcdctl, release: Release, compacted: i64) -> Value {
    let current = keys(etcdctl, 0);
    let list = etcdctl.json(&["member", "list"]);
    let members = list["members"].as_array().unwrap().iter();
    let members = members.map(|member| {
        json!([member["ID"], member["name"], member["peerURLs"], member["isLearner"]])
    });
    let mut leases: Vec<String> =
        etcdctl.ok(&["lease", "list"]).lines().map(str::to_owned).collect();
    leases.sort();
    let hash = &etcdctl.json(&["endpoint", "hashkv"])[0]["HashKV"];
    let users = (release != Release::FIRST).then(|| {
        [&["auth", "status"][..], &["user", "get", "app", "--detail"]]
            .map(|words| etcdctl.ok(words))
    });
    json!({
        "cluster": list["header"]["cluster_id"], "members": members.collect::<Value>(),
        "revision": hash["header"]["revision"], "compacted": hash["compact_revision"], "hash": hash["hash"],
        "keys": current, "oldestKeys": keys(etcdctl, compacted), "leases": leases, "users": users,
    })
}

fn record(release: Release) {
    let dir = tempfile::tempdir().unwrap();
    let mut members =
        [(0, 2), (1, 2), (2, 3)].map(|(number, size)| member(number, size, dir.path()));
    for member in &mut members {
        member.launcher = release.launcher();
        member.flags.push("--bcrypt-cost=4".to_owned());
        member.flags.push(CACHE_FLAG.to_owned());
    }
    members[..2].iter_mut().for_each(Member::spawn);
    members[..2].iter_mut().for_each(Member::wait_ready);
    let first = members[0].etcdctl();
    let compacted = write_history(&first, "a") - 3;
    write_history(&first, "b");
    first.ok(&["compact", "--physical", &compacted.to_string()]);
    let until_ok = |words: &[&str]| {
        eventually(&words.join(" "), TIMEOUT, || {
            let output = first.run(words);
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if output.status.success() { Ok(text) } else { Err(format!("{output:?}")) }
        })
    };
    let add = |number: usize| {
        let url = format!("--peer-urls={}", peer_url(number));
        let text = until_ok(&["member", "add", "new", "--learner", &url]);
        text.split_whitespace().nth(1).unwrap().to_owned()
    };
    until_ok(&["member", "remove", &add(3)]);
    let learner = add(2);
    members[2].start();
    until_ok(&["member", "promote", &learner]);
    add(4);
    write_history(&first, "c");
    first.ok(&["put", "large", &"overflow ".repeat(600)]);
    for command in [
        "user add root:password",
        "user grant-role root root",
        "user add app:password",
        "role add app",
        "role grant-permission app readwrite a/ --prefix",
        "user grant-role app app",
        "auth enable",
    ] {
        first.ok(&command.split(' ').collect::<Vec<_>>());
    }
    let expected = content(&etcdctl(release, &members[2]), release, compacted);
    members[1].kill();
    members[0].terminate();
    members[2].terminate();
    for member in &members {
        std::fs::remove_file(member.log_path()).unwrap();
    }
    release.record(FIXTURE, dir.path(), &expected);
}
