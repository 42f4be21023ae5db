//! What large databases need, tested with small ones: space that comes back, the cache of the index,
//! and one snapshot for a new member.

use std::fs;
use std::io::Read as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::{
    Cluster, Kind, Member, Spec, eventually, metric, quorate, report_skipped_test, tool,
};

use crate::api::wire::http1;
use crate::faults::Unmount;
use crate::full_disk::mount;
use crate::load::{Load, assert_holds, client, read_all, runtime};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";
const PATIENCE: Duration = Duration::from_secs(90);
const LOADED: &str = "loaded the key index from its cache";

/// Writes this many values of 100 kB to one key.
fn overwrite(member: &Member, count: usize) {
    let output = Command::new(quorate())
        .args(["bench", "put", "--val-size=100000", "--clients=4"])
        .arg(format!("--total={count}"))
        .arg(format!("--endpoints={}", member.endpoint()))
        .output();
    assert!(output.expect("quorate starts").status.success());
}

fn compact(member: &Member) {
    let etcdctl = member.etcdctl();
    // This commits, so that the records are in the file before they are removed.
    let copy = member.data_dir.with_extension("snapshot");
    etcdctl.ok(&["snapshot", "save", &copy.to_string_lossy()]);
    let revision = etcdctl.json(&["get", "none"])["header"]["revision"].to_string();
    etcdctl.ok(&["compact", "--physical", &revision]);
}

fn until_logged(member: &Member, words: &str) {
    eventually(words, PATIENCE, || {
        let log = member.log_text();
        log.contains(words).then_some(()).ok_or(log)
    });
}

fn file_bytes(member: &Member) -> f64 {
    metric(&member.endpoint(), "etcd_mvcc_db_total_size_in_bytes")
}

/// The file is above the quota, and nearly all of it is free.
#[test]
fn free_pages_raise_no_alarm_and_are_given_back_unless_that_is_switched_off() {
    for (kind, flag, reclaims) in [
        (Kind::Etcd, None, false),
        (Kind::Quorate, Some("--auto-defrag=false"), false),
        (Kind::Quorate, Some("--hold-cluster-version=3.7"), false),
        (Kind::Quorate, None, true),
    ] {
        let Some(mut cluster) = Cluster::start(&Spec::of(kind, 1)) else {
            return report_skipped_test("free_pages", MISSING);
        };
        let member = &mut cluster.members[0];
        overwrite(member, 100);
        compact(member);
        let quota = file_bytes(member) as u64 - 100_000;
        member.terminate();
        member.flags.push(format!("--quota-backend-bytes={quota}"));
        member.flags.extend(flag.map(str::to_owned));
        member.start();
        let etcdctl = member.etcdctl();
        let put = etcdctl.run(&["put", "key", "value"]);
        assert_eq!(put.status.success(), reclaims, "{kind:?} {flag:?}");
        let alarms = etcdctl.ok(&["alarm", "list"]);
        assert_eq!(alarms.contains("NOSPACE"), !reclaims, "{kind:?} {flag:?}");
        if reclaims {
            let load = Load::start(&[member.endpoint()], "load/", 2);
            until_logged(member, "finished automatic defragmentation");
            assert!(file_bytes(member) < quota as f64 / 2.0);
            let acknowledged = load.finish();
            member.kill();
            member.start();
            assert_holds(&read_all(&[member.endpoint()], "load/"), &acknowledged);
        }
    }
}

/// `cp` reads the file without a lock. etcdutl opens it, and then waits for its lock.
#[test]
fn a_replaced_file_can_be_copied_but_not_used_by_a_tool_that_waits_for_its_lock() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("replaced_file", MISSING);
    };
    let path = cluster.members[0].database();
    let etcdctl = cluster.etcdctl();
    let is_zeroed = |mut file: fs::File| {
        let mut metas = [1; 8192];
        file.read_exact(&mut metas).expect("two pages");
        metas == [0; 8192]
    };
    overwrite(&cluster.members[0], 200);
    // This commits.
    etcdctl.ok(&["defrag"]);
    let [mut copied, waiting] = [(); 2].map(|()| fs::File::open(&path).expect("the database"));
    let mut copy = vec![0; 8192];
    copied.read_exact(&mut copy).expect("the meta pages");
    etcdctl.ok(&["defrag"]);
    eventually("the lock of the replaced file", PATIENCE, || {
        waiting.try_lock().map_err(|error| error.to_string())
    });
    assert!(is_zeroed(waiting));
    copied.read_to_end(&mut copy).expect("the replaced file");
    let copy_path = cluster.dir().join("copy");
    fs::write(&copy_path, copy).expect("a copy");
    let mut check = Command::new(tool("bbolt").expect("bbolt is built with etcd"));
    let checked = check.arg("check").arg(copy_path).output();
    assert!(checked.expect("bbolt starts").status.success());

    let backup = cluster.dir().join("backup");
    fs::hard_link(&path, &backup).expect("a link");
    etcdctl.ok(&["defrag"]);
    assert!(!is_zeroed(fs::File::open(backup).expect("the link")));
}

#[test]
fn a_file_near_its_quota_does_not_grow_after_a_start_from_the_cache() {
    let spec =
        Spec::of(Kind::Quorate, 1).flag("--index-cache-min-bytes=0").flag("--auto-defrag=false");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("near_quota", MISSING);
    };
    let member = &mut cluster.members[0];
    overwrite(member, 50);
    compact(member);
    let before = file_bytes(member);
    member.terminate();
    let quota = before as u64 + 200_000;
    member.flags.push(format!("--quota-backend-bytes={quota}"));
    assert_starts(member, LOADED, "");
    overwrite(member, 10);
    member.etcdctl().ok(&["compact", "--physical", "52"]);
    assert!(file_bytes(member) <= before);
    assert!(!member.log_text().contains("checked all pages"));
}

#[test]
fn history_that_nothing_compacts_is_reported_before_the_quota_is_reached() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--quota-backend-bytes=16000000");
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("history_warning", MISSING);
    };
    let member = &cluster.members[0];
    let explain = || {
        let endpoints = format!("--endpoints={}", member.endpoint());
        let output = Command::new(quorate()).args(["explain", &endpoints]).output();
        String::from_utf8_lossy(&output.expect("quorate starts").stdout).into_owned()
    };
    overwrite(member, 90);
    until_logged(member, "old revisions fill the database");
    let text = explain();
    assert!(text.contains("old revisions will fill the quota"), "{text}");
    assert!(text.contains("--auto-compaction-retention"), "{text}");
    // Nothing was compacted unasked.
    member.etcdctl().ok(&["get", "none", "--rev=2"]);
    compact(member);
    eventually("the end of the warning", PATIENCE, || {
        let text = explain();
        (!text.contains("old revisions")).then_some(()).ok_or(text)
    });
}

fn cache(member: &Member, name: &str) -> PathBuf {
    member.data_dir.join("member").join(name)
}

/// Starts a stopped member, and checks that it logs these words and has these keys.
fn assert_starts(member: &mut Member, words: &str, keys: &str) {
    member.start();
    let log = member.log_text();
    assert!(log.contains(words), "{words}: {log}");
    assert_eq!(member.etcdctl().ok(&["get", "k", "--prefix"]), keys);
}

#[test]
fn the_index_cache_is_used_only_if_nothing_else_has_touched_the_directory() {
    const FLAG: &str = "--index-cache-min-bytes=0";
    const CHANGED: &str = "another program or a snapshot has changed the database";
    let spec = Spec::of(Kind::Quorate, 1).flag(FLAG);
    let started = Cluster::start(&spec).zip(Cluster::start(&spec));
    let (Some((mut cluster, mut other)), Some(etcdutl)) = (started, tool("etcdutl")) else {
        return report_skipped_test("index_cache", MISSING);
    };
    let member = &mut cluster.members[0];
    let other = &mut other.members[0];
    let etcdctl = member.etcdctl();
    let granted = etcdctl.ok(&["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("an ID");
    etcdctl.ok(&["put", "k1", "a", "--lease", lease]);
    etcdctl.ok(&["put", "k2", "b"]);
    member.terminate();
    assert_starts(member, LOADED, "k1\na\nk2\nb\n");

    // The cache has the lease of a key. Later records and a defragmentation do not invalidate it.
    etcdctl.ok(&["lease", "revoke", lease]);
    etcdctl.ok(&["defrag"]);
    etcdctl.ok(&["put", "k2", "c"]);
    member.kill();
    fs::write(cache(member, "index.tmp"), "interrupted").expect("a file");
    assert_starts(member, LOADED, "k2\nc\n");
    until_logged(member, "checked all pages of the database");
    let old = fs::read(cache(member, "index")).expect("the cache");
    compact(member);
    member.terminate();
    assert!(!cache(member, "index.tmp").exists());
    fs::write(cache(member, "index"), &old).expect("a file");
    assert_starts(member, "it is older than the compaction", "k2\nc\n");

    other.terminate();
    let foreign = fs::read(cache(other, "index")).expect("the cache");
    for (words, content) in [
        ("it belongs to another database", Some(&foreign[..])),
        ("it is damaged", Some(&old[..20])),
        ("member/index: No such file", None),
    ] {
        member.terminate();
        fs::remove_file(cache(member, "index")).expect("the stop has written it");
        content.inspect(|bytes| fs::write(cache(member, "index"), bytes).expect("a file"));
        assert_starts(member, words, "k2\nc\n");
    }

    member.terminate();
    let defragmented =
        Command::new(etcdutl).args(["defrag", "--data-dir"]).arg(&member.data_dir).output();
    assert!(defragmented.expect("etcdutl starts").status.success());
    assert_starts(member, CHANGED, "k2\nc\n");

    member.terminate();
    member.flags.retain(|flag| flag != FLAG);
    member.program = tool("etcd");
    member.start();
    etcdctl.ok(&["put", "k2", "d"]);
    member.terminate();
    assert!(!member.log_text().contains("index.lineage"));
    member.flags.push(FLAG.to_owned());
    member.program = None;
    assert_starts(member, CHANGED, "k2\nd\n");
    member.terminate();
    assert_starts(member, LOADED, "k2\nd\n");
}

/// The leader drops its log many times while the snapshot is on its way.
#[test]
fn one_snapshot_is_enough_for_a_new_member_under_load() {
    let spec = Spec::of(Kind::Quorate, 1)
        .flag("--snapshot-count=10")
        .flag("--snapshot-catchup-entries=50");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("one_snapshot", MISSING);
    };
    // Enough for an index that is built on all cores.
    overwrite(&cluster.members[0], 700);
    let etcdctl = cluster.etcdctl();
    let endpoints = cluster.endpoints();
    let load = Load::start(&endpoints, "load/", 4);
    let learner = cluster.add_member(Kind::Quorate, &[]);
    let add = ["member", "add", &learner.name, "--learner", "--peer-urls"];
    etcdctl.ok(&[&add[..], &[&learner.peer_url]].concat());
    learner.start();
    let acknowledged = load.finish();
    assert!(!acknowledged.is_empty());
    let log = learner.log_text();
    assert_eq!(log.matches("applied snapshot").count(), 1, "{log}");
    assert!(log.contains("read-leaves") && !log.contains(r#""read-leaves":0"#), "{log}");
    let all = ["get", "load/", "--prefix", "--consistency=s"];
    eventually("the keys of the leader", PATIENCE, || {
        let is_equal = learner.etcdctl().ok(&all) == etcdctl.ok(&all);
        is_equal.then_some(()).ok_or_else(String::new)
    });
}

/// The number of rounds until the alarm NOSPACE. In each, a client replaces its objects by slightly
/// larger ones, keeps a small key next to each, and compacts. The part in use stays small.
fn rounds_of_churn(kind: Kind, rounds_max: usize) -> Option<usize> {
    const QUOTA: &str = "--quota-backend-bytes=8000000";
    let cluster = Cluster::start(&Spec::of(kind, 1).flag(QUOTA))?;
    let mut client = client(&cluster.endpoints());
    let mut round = async |round: usize| -> Result<(), tonic::Status> {
        let size = 60_000 + round % 20 * 8192;
        let mut revision = 0;
        for object in 0..1_500_000 / size {
            for (key, size) in
                [(format!("big/{object}"), size), (format!("small/{}/{object}", round % 20), 900)]
            {
                let key = key.into();
                let value = vec![0; size].into();
                let put = client.put(pb::PutRequest { key, value, ..Default::default() }).await?;
                revision = put.into_inner().header.expect("a header").revision;
            }
        }
        client.compact(pb::CompactionRequest { revision, physical: true }).await.map(drop)
    };
    let failed = (0..rounds_max).find(|number| runtime().block_on(round(*number)).is_err());
    let alarms = cluster.etcdctl().ok(&["alarm", "list"]);
    assert_eq!(alarms.contains("NOSPACE"), failed.is_some(), "{kind:?} {failed:?}");
    Some(failed.unwrap_or(rounds_max))
}

#[test]
fn churn_that_stops_etcd_runs_ten_times_as_long_without_an_alarm() {
    let Some(etcd) = rounds_of_churn(Kind::Etcd, 60) else {
        return report_skipped_test("churn", MISSING);
    };
    assert!((2..60).contains(&etcd), "etcd has run {etcd} rounds");
    assert_eq!(rounds_of_churn(Kind::Quorate, 10 * etcd), Some(10 * etcd));
}

#[test]
fn without_room_for_a_copy_or_a_cache_the_log_names_the_disk_and_nothing_is_lost() {
    let disk = tempfile::tempdir().expect("a directory");
    if !mount(disk.path(), 250, false) {
        return report_skipped_test("no_room", "a tmpfs cannot be mounted here; run as root");
    }
    let _unmount = Unmount(disk.path().to_owned());
    let spec = Spec::of(Kind::Quorate, 1).flag("--index-cache-min-bytes=0");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("no_room", MISSING);
    };
    let member = &mut cluster.members[0];
    member.data_dir = disk.path().join("data");
    member.flags.retain(|flag| !flag.starts_with("--data-dir="));
    member.flags.push(format!("--data-dir={}", member.data_dir.display()));
    member.start();
    member.etcdctl().ok(&["put", "k", "v"]);
    overwrite(member, 100);
    compact(member);
    let quota = file_bytes(member) as u64 - 100_000;
    member.terminate();
    assert!(member.log_text().contains("the cache of the key index is not updated"));
    member.flags.push(format!("--quota-backend-bytes={quota}"));
    assert_starts(member, "the cache of the key index is not used", "k\nv\n");
    until_logged(member, "for the copy and the log; enlarge it");
    member.etcdctl().ok(&["put", "k", "w"]);

    member.kill();
    assert!(mount(disk.path(), 600, true));
    member.start();
    until_logged(member, "finished automatic defragmentation");
    member.terminate();
    assert_starts(member, LOADED, "k\nw\n");
}

/// The start takes long because a paused peer returns no hash.
#[test]
fn a_long_start_shows_its_progress_on_the_metrics_port() {
    let spec = Spec::of(Kind::Quorate, 3).flag("--feature-gates=InitialCorruptCheck=true");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("start_progress", MISSING);
    };
    // A member that is never started reserves a port.
    let metrics = cluster.add_member(Kind::Quorate, &[]).endpoint();
    cluster.members[0].terminate();
    cluster.members[2].pause();
    let member = &mut cluster.members[0];
    member.flags.push(format!("--listen-metrics-urls=http://{metrics},https://{metrics}"));
    member.flags.push("--auto-tls".to_owned());
    member.spawn();
    until_logged(member, "comparing the hash");
    let page = http1(&metrics, "GET", "/livez");
    assert!(page.starts_with("HTTP/1.1 503"), "{page}");
    assert!(page.contains(r#""message":"comparing the hash"#), "{page}");
    // As curl and the kubelet do, this client uses HTTP/2 if the port offers it.
    let trusting = tls::Settings { skip_server_verification: true, ..tls::Settings::default() };
    let handshake = runtime().block_on(async {
        let socket = tokio::net::TcpStream::connect(&metrics).await?;
        tls::Connector::new(trusting, tls::Protocols::Both).connect("localhost", socket).await
    });
    let Ok(tls::Stream::Tls(stream)) = handshake else { panic!("{handshake:?}") };
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
    drop(stream);
    member.wait_ready();
    assert!(http1(&metrics, "GET", "/livez").starts_with("HTTP/1.1 200"));
}

/// A range of more than a megabyte is copied from the database into the response.
#[test]
fn a_large_list_equals_that_of_etcd() {
    let lists = [Kind::Etcd, Kind::Quorate].map(|kind| {
        let cluster = Cluster::start(&Spec::of(kind, 1))?;
        let mut client = client(&cluster.endpoints());
        for number in 0..50 {
            let key = format!("k{}", number * 7 % 40).into();
            let value = vec![number as u8; number * 3000].into();
            let put = pb::PutRequest { key, value, ..Default::default() };
            runtime().block_on(client.put(put)).expect("a put");
        }
        cluster.etcdctl().ok(&["del", "k7"]);
        cluster.etcdctl().ok(&["compact", "35"]);
        let mut lists = Vec::new();
        for (revision, sort_order, sort_target) in
            [(0, 0, 0), (45, 1, 0), (34, 0, 0), (99, 0, 0), (0, 2, 0), (0, 0, 3)]
        {
            let key = "k".into();
            let range_end = "l".into();
            let range = pb::RangeRequest {
                key,
                range_end,
                revision,
                sort_order,
                sort_target,
                ..Default::default()
            };
            let list = runtime().block_on(client.range(range)).map(tonic::Response::into_inner);
            let list = list.map(|response| {
                (
                    response.header.map(|header| header.revision),
                    response.count,
                    response.more,
                    response.kvs,
                )
            });
            lists.push(list.map_err(|status| status.message().to_owned()));
        }
        Some(lists)
    });
    let [Some(etcd), Some(quorate)] = lists else {
        return report_skipped_test("large_list", MISSING);
    };
    assert_eq!(etcd.iter().flatten().count(), 4);
    assert_eq!(etcd.iter().zip(&quorate).position(|(a, b)| a != b), None);
}

#[test]
fn the_benchmark_measures_every_figure() {
    let dir = tempfile::tempdir().expect("a directory");
    let output = testkit::bench_etcd("size")
        .arg("--only=starts,maintenance,many")
        .args(["--without-etcd", "--keys=5000", "--many=2000", "--nodes=2000", "--dir"])
        .arg(dir.path())
        .arg("--backup-program")
        .arg(quorate().with_file_name("quorate-backup"))
        .output()
        .expect("quorate starts");
    let [text, progress] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(output.status.success() && !text.contains("failed"), "{text}{progress}");
    assert_eq!(text.matches(": slowest").count(), 12, "{text}");
    assert!(text.contains("start after kill -9"), "{text}");
}
