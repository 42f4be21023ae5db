//! A member serves no damaged data, and repairs its database from a peer whose checksums hold.

mod diverged;
mod long;
mod several;
mod turns;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use testkit::pki::{Authority, Request};
use testkit::{Cluster, Etcdctl, Kind, Member, Spec, eventually, quorate, report_skipped_test};

use crate::api::wire::http1_with;
use crate::load::{Load, assert_holds, read_all};
use crate::membership::{http_get, id_of};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";
const PATIENCE: Duration = Duration::from_secs(90);
const REPAIRED: &str = "repaired the database";
const PAGE_BYTES: usize = 4096;

/// The value of the key `marked`, by which the tests find its page.
const WRITTEN: &str = "as it was written";

/// Three members with [`fill`], whose logs do not reach back to the first entry.
fn start(test: &str, flags: &[&str]) -> Option<Cluster> {
    let spec = Spec::of(Kind::Quorate, 3).flag("--snapshot-count=5");
    let spec = flags.iter().fold(spec, |spec, flag| spec.flag(flag));
    let Some(cluster) = Cluster::start(&spec) else {
        report_skipped_test(test, MISSING);
        return None;
    };
    fill(&cluster.etcdctl());
    cluster.members.iter().for_each(commit);
    Some(cluster)
}

/// Writes the key `marked`, and so much after it that later writes do not touch its page.
fn fill(etcdctl: &Etcdctl) {
    etcdctl.ok(&["put", "marked", WRITTEN]);
    for number in 0..8 {
        etcdctl.ok(&["put", &format!("filler{number}"), &"f".repeat(1500)]);
    }
}

/// Makes the file of the database contain all writes.
fn commit(member: &Member) {
    member.etcdctl().ok(&["get", "none"]);
    member.etcdctl().ok(&["defrag"]);
}

/// Writes in place at `place(offset)` for each offset of [`WRITTEN`], also while the member runs.
fn overwrite(member: &Member, place: impl Fn(usize) -> usize, bytes: &[u8]) {
    let content = fs::read(member.database()).expect("the database");
    let file = fs::File::options().write(true).open(member.database()).expect("the database");
    let is_value = |offset: &usize| content[*offset..].starts_with(WRITTEN.as_bytes());
    // The rest is the unused part of the last growth.
    let offsets: Vec<usize> = (0..content.len().min(1 << 20)).filter(is_value).collect();
    assert!(!offsets.is_empty(), "the value is not in the file");
    for offset in offsets {
        file.write_all_at(bytes, place(offset) as u64).expect("a write");
    }
}

fn damage_page(member: &Member) {
    overwrite(member, |offset| offset / PAGE_BYTES * PAGE_BYTES, &[0xee; 16]);
}

/// Changes the first letter of the value, which only a checksum can notice.
fn damage_value(member: &Member) {
    overwrite(member, |offset| offset, b"X");
}

/// The member must reject the read. etcdctl repeats it, and may get the value after a repair.
fn assert_refuses_value(member: &Member) {
    let read = member.etcdctl().run(&["get", "marked", "--consistency=s", "--print-value-only"]);
    assert!(String::from_utf8_lossy(&read.stderr).contains("is damaged"), "{read:?}");
    assert!(["", WRITTEN].contains(&String::from_utf8_lossy(&read.stdout).trim()), "{read:?}");
}

fn until_logged(member: &Member, words: &str) {
    eventually(words, PATIENCE, || {
        let log = member.log_text();
        log.contains(words).then_some(()).ok_or(log)
    });
}

/// Waits until a repair has ended, and the member serves the right value again.
fn until_repaired(member: &mut Member, etcdctl: &Etcdctl) {
    eventually("the repair", PATIENCE, || {
        member.assert_no_exit();
        let log = member.log_text();
        log.contains(REPAIRED).then_some(()).ok_or(log)
    });
    until_value_is_served(etcdctl);
}

fn until_value_is_served(etcdctl: &Etcdctl) {
    let read = eventually("the value", PATIENCE, || {
        let read = etcdctl.run(&["get", "marked", "--print-value-only"]);
        if read.status.success() { Ok(read.stdout) } else { Err(format!("{read:?}")) }
    });
    assert_eq!(String::from_utf8_lossy(&read).trim(), WRITTEN);
}

fn log_of_failed_start(member: &mut Member) -> String {
    member.spawn();
    assert_eq!(member.wait_exit(PATIENCE).code(), Some(1));
    member.log_text()
}

fn kept(member: &Member) -> PathBuf {
    member.database().with_extension("broken")
}

/// The names and the contents of the files next to the database.
fn files(member: &Member) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(member.data_dir.join("member/snap")).expect("the directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.map(|path| (path.clone(), fs::read(path).expect("a file"))).collect()
}

fn until_damage_is_reported(member: &Member) {
    until_reported(member, "Damaged");
}

fn until_reported(member: &Member, cause: &str) {
    eventually("the finding", PATIENCE, || {
        let metrics = http_get(&member.endpoint(), "/metrics");
        let is_reported =
            metrics.contains(&format!("quorate_health_finding{{cause=\"{cause}\"}} 1"));
        is_reported.then_some(()).ok_or_else(|| member.log_text())
    });
}

#[test]
fn a_damaged_truncated_or_missing_database_is_replaced_at_the_start() {
    let Some(mut cluster) = start("repair_at_start", &[]) else { return };
    let members = cluster.etcdctl().ok(&["member", "list"]);
    let load = Load::start(&cluster.endpoints()[1..], "load", 1);
    let member = &mut cluster.members[0];
    let etcdctl = member.etcdctl();
    let truncate = |member: &Member| {
        let file = fs::File::options().write(true).open(member.database());
        file.and_then(|file| file.set_len(3 * PAGE_BYTES as u64)).expect("the database");
    };
    let remove = |member: &Member| fs::remove_file(member.database()).expect("the database");
    let mut damaged = Vec::new();
    for damage in [damage_page, truncate, remove] {
        member.kill();
        damage(member);
        // The last damaged file stays if there is no newer one.
        damaged = fs::read(member.database()).unwrap_or(damaged);
        load.writers.wait_for_more(5, PATIENCE);
        member.spawn();
        until_repaired(member, &etcdctl);
        assert!(fs::read(kept(member)).expect("the kept file") == damaged);
    }
    let acknowledged = load.finish();
    assert_holds(&read_all(&[member.endpoint()], "load"), &acknowledged);
    assert_eq!(etcdctl.ok(&["member", "list"]), members);
    until_logged(member, "Repaired: a repair has replaced a damaged database");
}

#[test]
fn a_leader_that_reads_a_changed_value_hands_over_and_is_repaired_while_it_runs() {
    let Some(mut cluster) = start("repair_while_running", &[]) else { return };
    let leader = cluster.leader();
    let member = &mut cluster.members[leader];
    let etcdctl = member.etcdctl();
    damage_value(member);
    assert_refuses_value(member);
    until_repaired(member, &etcdctl);
    assert_eq!(member.log_text().matches("ready to serve").count(), 1, "it has restarted");
    eventually("the end of the finding", PATIENCE, || {
        let is_stored = member.data_dir.join("member/repair-request").exists();
        (!is_stored).then_some(()).ok_or_else(|| member.log_text())
    });
    assert_ne!(cluster.leader(), leader);

    // It is a voter.
    cluster.members[(leader + 1) % 3].terminate();
    until_put(&etcdctl, "key");
    assert_eq!(cluster.members[leader].terminate(), Some(0));
}

fn until_put(etcdctl: &Etcdctl, key: &str) {
    eventually("a write", PATIENCE, || {
        let put = etcdctl.run(&["put", key, "value"]);
        put.status.success().then_some(()).ok_or_else(|| format!("{put:?}"))
    });
}

/// The other members have applied the entry, so this one can neither skip it nor guess its result.
#[test]
fn a_write_that_needs_a_damaged_value_waits_for_the_repair_and_loses_no_entry() {
    let Some(mut cluster) = start("repair_of_applier", &[]) else { return };
    let leader = cluster.leader();
    let etcdctl = cluster.members[leader].etcdctl();
    let load = Load::start(&cluster.endpoints()[leader..=leader], "load", 4);
    let member = &mut cluster.members[(leader + 1) % 3];
    damage_value(member);
    etcdctl.ok(&["put", "marked", "--ignore-value"]);
    until_logged(member, "cannot apply further entries");
    until_repaired(member, &member.etcdctl());
    load.writers.wait_for_more(20, PATIENCE);
    let acknowledged = load.finish();
    assert_holds(&read_all(&[member.endpoint()], "load"), &acknowledged);
    assert_eq!(member.etcdctl().json(&["get", "marked"])["kvs"][0]["version"], 2);
    assert_equal_hashes(&cluster);
}

fn assert_equal_hashes(cluster: &Cluster) {
    let revision = cluster.etcdctl().json(&["get", "none"])["header"]["revision"].to_string();
    let hash = |member: &Member| {
        member.etcdctl().ok(&["get", "none"]);
        let hashes = member.etcdctl().json(&["endpoint", "hashkv", "--rev", &revision]);
        hashes[0]["HashKV"]["hash"].as_u64().expect("a hash")
    };
    let hashes: Vec<u64> = cluster.members.iter().map(hash).collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}

#[test]
fn a_single_member_serves_what_is_intact_and_names_the_damaged_key() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("damage_without_peers", MISSING);
    };
    let member = &mut cluster.members[0];
    let etcdctl = member.etcdctl();
    fill(&etcdctl);
    commit(member);
    damage_value(member);
    assert_refuses_value(member);
    let backup = member.data_dir.with_extension("snapshot");
    let saved = etcdctl.run(&["snapshot", "save", backup.to_str().expect("a path")]);
    assert!(!saved.status.success() && !backup.exists(), "{saved:?}");
    until_damage_is_reported(member);
    until_logged(member, r#"key \"marked\""#);
    etcdctl.ok(&["get", "filler7"]);
    let revision = etcdctl.json(&["put", "marked", "new"])["header"]["revision"].to_string();
    let watched = etcdctl.run(&["watch", "marked", "--prev-kv", "--rev", &revision]);
    assert!(String::from_utf8_lossy(&watched.stderr).contains("needs damaged data"), "{watched:?}");

    member.terminate();
    let before = fs::read(member.database()).expect("the database");
    let log = log_of_failed_start(member);
    assert!(log.contains("marked") && log.contains("quorate-backup restore"), "{log}");
    assert!(fs::read(member.database()).expect("the database") == before);

    // The way on without a backup.
    testkit::disk::remove_checksums(&member.data_dir);
    member.spawn();
    until_logged(member, "all checksums of the database hold again");
    assert_eq!(etcdctl.ok(&["get", "marked", "--print-value-only"]), "new\n");
}

#[test]
fn a_repair_that_is_killed_during_the_transfer_is_repeated() {
    let Some(mut cluster) = start("repair_killed", &[]) else { return };
    put_megabytes(&cluster.members[1], 20);
    let member = &mut cluster.members[0];
    member.kill();
    let file = fs::File::options().write(true).open(member.database()).expect("the database");
    file.write_all_at(&[0xee; 2 * PAGE_BYTES], 0).expect("a write");
    let damaged = fs::read(member.database()).expect("the database");

    member.spawn();
    let temporary = member.data_dir.join("member/snap/tmp0");
    let began = Instant::now();
    // `eventually` pauses for longer than the transfer may take.
    while !temporary.exists() {
        assert!(began.elapsed() < PATIENCE, "{}", member.log_text());
        std::thread::sleep(Duration::from_millis(1));
    }
    member.kill();
    assert!(temporary.exists(), "the kill came too late");
    assert!(fs::read(member.database()).expect("the database") == damaged);

    member.spawn();
    until_repaired(member, &member.etcdctl());
    assert!(!temporary.exists());
    assert!(fs::read(kept(member)).expect("the kept file") == damaged);
}

#[test]
fn without_a_peer_or_the_flag_nothing_is_touched() {
    let Some(mut cluster) = start("repair_without_peer", &[]) else { return };
    cluster.members.iter_mut().for_each(Member::kill);
    let [damaged, other, _] = &mut cluster.members[..] else { unreachable!() };
    damage_page(damaged);
    let before = files(damaged);
    let log = log_of_failed_start(damaged);
    assert!(log.contains("is damaged: page") && log.contains("no peer answers"), "{log}");

    other.spawn();
    damaged.set_flag("auto-repair", "false");
    let log = log_of_failed_start(damaged);
    assert!(log.contains("is damaged: page") && log.contains("--auto-repair is false"), "{log}");
    assert!(files(damaged) == before);

    // One peer is enough, although it has no quorum.
    damaged.set_flag("auto-repair", "true");
    damaged.spawn();
    until_repaired(damaged, &damaged.etcdctl());
}

#[test]
fn etcd_members_provide_their_database_unless_they_require_root() {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Etcd, Kind::Etcd], flags: Vec::new() };
    let Some((mut cluster, etcdctl)) = start_with_tls(&spec) else {
        return report_skipped_test("repair_from_etcd", MISSING);
    };
    let member = &mut cluster.members[0];
    member.terminate();
    damage_page(member);
    member.spawn();
    until_repaired(member, &etcdctl);

    etcdctl.ok(&["user", "add", "root:secret"]);
    etcdctl.ok(&["user", "grant-role", "root", "root"]);
    etcdctl.ok(&["auth", "enable"]);
    member.terminate();
    damage_page(member);
    let log = log_of_failed_start(member);
    assert!(log.contains("is damaged: page") && log.contains("with auth only to root"), "{log}");
}

#[test]
fn a_quorate_member_provides_its_database_with_tls_and_auth() {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Etcd, Kind::Quorate], flags: Vec::new() };
    let Some((mut cluster, etcdctl)) = start_with_tls(&spec) else {
        return report_skipped_test("repair_with_auth", MISSING);
    };
    etcdctl.ok(&["user", "add", "root:secret"]);
    etcdctl.ok(&["user", "grant-role", "root", "root"]);
    etcdctl.ok(&["auth", "enable"]);
    let member = &mut cluster.members[0];
    member.terminate();
    damage_page(member);
    member.spawn();
    until_repaired(member, &etcdctl.flag("--user", "root:secret"));
}

/// A filled cluster with mutual TLS on both ports, and a client of its first member.
fn start_with_tls(spec: &Spec) -> Option<(Cluster, Etcdctl)> {
    let mut cluster = Cluster::prepare(spec)?;
    let authority = Authority::new(cluster.dir(), "ca");
    let request =
        Request { file: "member", common_name: "member", serial: 2, ..Request::default() };
    let files = authority.issue(&request);
    crate::tls::secure(&mut cluster, false, &authority.mutual_tls_flags(&files));
    cluster.start_all();
    let etcdctl = cluster.members[0].etcdctl().flag("--cacert", authority.cert());
    let etcdctl = etcdctl.flag("--cert", files.cert()).flag("--key", files.key());
    fill(&etcdctl);
    Some((cluster, etcdctl))
}

/// For that revision the peers have a stored hash, which is older than the damage.
#[test]
fn a_database_without_checksums_is_not_copied_unless_another_hash_confirms_it() {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Etcd, Kind::Etcd], flags: Vec::new() };
    let Some(mut cluster) = Cluster::start(&spec.flag("--snapshot-count=5")) else {
        return report_skipped_test("repair_without_checksums", MISSING);
    };
    let etcdctl = cluster.members[1].etcdctl();
    fill(&etcdctl);
    let revision = etcdctl.json(&["get", "marked"])["header"]["revision"].to_string();
    etcdctl.ok(&["compact", "--physical", &revision]);
    for member in &cluster.members {
        until_logged(member, "finished scheduled compaction");
        commit(member);
    }
    damage_value(&cluster.members[2]);
    let member = &mut cluster.members[0];
    member.kill();
    damage_page(member);
    let log = log_of_failed_start(member);
    assert!(log.contains("its database lacks checksums"), "{log}");
}

#[test]
fn a_member_keeps_its_vote_if_its_peers_would_refuse_their_databases() {
    let spec = Spec { kinds: vec![Kind::Quorate, Kind::Etcd, Kind::Etcd], flags: Vec::new() };
    let Some(mut cluster) = Cluster::start(&spec.flag("--bcrypt-cost=4")) else {
        return report_skipped_test("repair_without_source", MISSING);
    };
    let member = &mut cluster.members[0];
    let etcdctl = member.etcdctl();
    fill(&etcdctl);
    commit(member);
    etcdctl.ok(&["user", "add", "root:secret"]);
    etcdctl.ok(&["auth", "enable"]);
    let etcdctl = etcdctl.flag("--user", "root:secret");
    damage_page(member);
    assert!(!etcdctl.run(&["get", "marked"]).status.success());
    until_damage_is_reported(member);
    until_logged(member, "with auth only to root");
    cluster.members[1].kill();
    until_put(&etcdctl, "still");
}

#[test]
fn a_forced_cluster_is_not_repaired_from_the_members_that_it_has_removed() {
    let Some(mut cluster) = start("repair_after_force", &[]) else { return };
    cluster.members.iter_mut().for_each(Member::kill);
    let (forced, former) = cluster.members.split_first_mut().expect("three members");
    forced.flags.push("--force-new-cluster".to_owned());
    forced.start();
    forced.flags.pop();
    commit(forced);
    forced.kill();
    damage_page(forced);
    former.iter_mut().for_each(Member::spawn);
    former.iter_mut().for_each(Member::wait_ready);
    let log = log_of_failed_start(forced);
    assert!(log.contains("continue another history"), "{log}");
}

#[test]
fn the_scrub_keeps_its_interval_across_restarts_and_finds_a_changed_value_that_nobody_reads() {
    let Some(mut cluster) = start("scrub", &["--scrub-interval=1h"]) else { return };
    let member = &mut cluster.members[0];
    member.terminate();
    let place = member.data_dir.join("member/scrub");
    let first_start = fs::read_to_string(&place).expect("the place of the scrub");
    let an_hour_earlier = first_start.trim().parse::<u64>().expect("a time") - 3_600_000;
    fs::write(&place, an_hour_earlier.to_string()).expect("the test's own directory");
    member.start();
    until_logged(member, "the scrub has read the database");

    member.terminate();
    member.set_flag("scrub-interval", "300ms");
    member.start();
    damage_value(member);
    until_logged(member, "the scrub cannot read the database");
    until_repaired(member, &member.etcdctl());
}

#[test]
fn the_peer_port_returns_no_database_and_stops_no_member_that_agrees() {
    let Some(mut cluster) = start("repair_route", &[]) else { return };
    let etcdctl = cluster.etcdctl();
    let cluster_id =
        etcdctl.json(&["get", "none"])["header"]["cluster_id"].as_u64().expect("an ID");
    let other = u64::from_str_radix(&id_of(&etcdctl, &cluster.members[1].peer_url), 16);
    let port = cluster.members[0].peer_url.trim_start_matches("http://").to_owned();
    let post = |cluster_id: u64, body: &str| {
        let headers = format!("Host: {port}\r\nX-Etcd-Cluster-ID: {cluster_id:x}");
        http1_with(&port, "POST", "/quorate/repair", &headers, body.as_bytes())
    };
    let send = format!(r#"{{"send_to":{},"token":1}}"#, other.expect("an ID"));
    for (cluster_id, body, expected) in [
        (1, send.as_str(), "cluster ID mismatch"),
        (cluster_id, "[", "error unmarshalling request"),
        (cluster_id, r#"{"send_to":7,"token":1}"#, "is not another member"),
        (cluster_id, r#"{"compare_at":5}"#, "does not differ"),
        (cluster_id, send.as_str(), "\n\n{}"),
    ] {
        let response = post(cluster_id, body);
        assert!(response.contains(expected) && !response.contains(WRITTEN), "{body}: {response}");
    }
    // The other member has not asked for it.
    until_logged(&cluster.members[0], "failed to send the database for the repair");
    for member in &mut cluster.members {
        member.assert_no_exit();
        assert!(!member.log_text().contains("receiving"));
    }
}

#[test]
fn a_member_is_not_ready_during_the_repair_at_its_start() {
    let Some(mut cluster) = start("repair_probes", &[]) else { return };
    let metrics = format!("127.0.0.1:{}", testkit::ports::free());
    // The repair waits for a peer.
    cluster.members.iter_mut().for_each(Member::kill);
    let member = &mut cluster.members[0];
    member.set_flag("listen-metrics-urls", &format!("http://{metrics}"));
    damage_page(member);
    member.spawn();
    until_logged(member, "trying to repair");
    eventually("the progress", PATIENCE, || {
        let ready = http_get(&metrics, "/readyz");
        let is_shown = ready.contains(" 503 ") && ready.contains("repairing the database");
        is_shown.then_some(()).ok_or(ready)
    });
}

/// Writes keys with values of 10 kB.
fn put_megabytes(member: &Member, megabytes: u64) {
    let keys = megabytes * 100;
    let output = Command::new(quorate())
        .args(["bench", "put", "--val-size=10000", "--key-size=16", "--sequential-keys"])
        .args(["--clients=32", &format!("--total={keys}"), &format!("--key-space-size={keys}")])
        .arg(format!("--endpoints={}", member.endpoint()))
        .output();
    let output = output.expect("quorate starts");
    assert!(output.status.success(), "{output:?}");
}
