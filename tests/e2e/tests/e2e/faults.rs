//! Damaged files, unusable directories, wrong flags and full disks: the error names the cause, and
//! no acknowledged write is lost.

use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use testkit::{Cluster, Kind, Member, Spec, eventually, quorate, report_skipped_test};

use crate::load::{Acknowledged, Load, assert_holds, read_all};

const MISSING: &str = "etcdctl is missing; run `make tools`";

/// A member that has accepted some writes and was killed.
fn killed(name: &str, flags: &[&str]) -> Option<(Cluster, Acknowledged)> {
    let spec = flags.iter().fold(Spec::of(Kind::Quorate, 1), |spec, flag| spec.flag(flag));
    let Some(mut cluster) = Cluster::start(&spec) else {
        report_skipped_test(name, MISSING);
        return None;
    };
    let load = Load::start(&cluster.endpoints(), "k", 10);
    load.writers.wait_for(1000, Duration::from_secs(60));
    cluster.members[0].kill();
    let acknowledged = load.finish();
    Some((cluster, acknowledged))
}

fn segments(member: &Member) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(member.data_dir.join("member/wal"))
        .expect("the WAL directory exists")
        .map(|entry| entry.expect("the directory is readable").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "wal"))
        .collect();
    files.sort();
    files
}

/// Starts a member that must exit with an error. Returns its log.
fn log_of_failed_start(member: &mut Member) -> String {
    member.spawn();
    let code = eventually("exit of the member", Duration::from_secs(20), || {
        member.exited().ok_or_else(|| "it is still running".to_owned())
    });
    assert!(!code.success(), "the member started:\n{}", member.log_text());
    member.log_text()
}

/// The end of the WAL records, where the preallocated zeros begin.
fn end_of_records(path: &PathBuf) -> u64 {
    let bytes = std::fs::read(path).expect("the WAL segment exists");
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
}

#[test]
fn a_torn_record_at_the_end_of_the_wal_is_truncated() {
    let Some((mut cluster, acknowledged)) = killed("torn_tail", &[]) else {
        return;
    };
    let last = segments(&cluster.members[0]).pop().expect("the WAL has a segment");
    // A record with a length of 4000 bytes, of which only a few were written.
    let file = std::fs::OpenOptions::new().write(true).open(&last).expect("the WAL segment exists");
    let end = end_of_records(&last).next_multiple_of(8);
    file.write_all_at(&4000u64.to_le_bytes(), end).expect("the file is writable");
    file.write_all_at(b"half a record", end + 8).expect("the file is writable");
    cluster.members[0].start();
    assert_holds(&read_all(&cluster.endpoints(), "k"), &acknowledged);
}

#[test]
fn a_damaged_wal_record_is_reported_with_file_and_offset() {
    let Some((mut cluster, _)) = killed("damaged_log", &[]) else {
        return;
    };
    let first = segments(&cluster.members[0]).remove(0);
    flip(&first, last_byte_of_middle_record(&first));
    let log = log_of_failed_start(&mut cluster.members[0]);
    let name = first.file_name().expect("the path has a file name").to_string_lossy().into_owned();
    assert!(log.contains(&name) && log.contains("damaged at offset"), "{log}");
}

/// The checksum covers this byte, but not the length before a record or the padding after it.
fn last_byte_of_middle_record(path: &PathBuf) -> u64 {
    let bytes = std::fs::read(path).expect("the WAL segment exists");
    let mut end = 0_usize;
    let middle = end_of_records(path) as usize / 2;
    while end < middle {
        let frame = end.next_multiple_of(8);
        let len = bytes[frame..].first_chunk().expect("a frame");
        end = frame + 8 + u32::from_le_bytes(*len) as usize;
    }
    end as u64 - 1
}

fn flip(path: &PathBuf, offset: u64) {
    let file =
        std::fs::OpenOptions::new().read(true).write(true).open(path).expect("the file exists");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("the file is readable");
    file.write_all_at(&[byte[0] ^ 0x55], offset).expect("the file is writable");
}

#[test]
fn damaged_database_pages_are_reported_with_the_page() {
    let Some((mut cluster, _)) = killed("damaged_page", &[]) else {
        return;
    };
    // After a graceful stop everything is committed, so every page in use matters.
    cluster.members[0].start();
    cluster.members[0].terminate();
    let database = cluster.members[0].database();
    let file = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(&database)
        .expect("the database exists");
    // Overwrite the header (flags and counts) of every page except the two meta pages.
    let pages = file.metadata().expect("metadata").len() / 4096;
    for page in 2..pages {
        file.write_all_at(&[0xff; 16], page * 4096).expect("the file is writable");
    }
    let log = log_of_failed_start(&mut cluster.members[0]);
    assert!(log.contains("member/snap/db") && log.contains("page"), "{log}");
}

/// With a single damaged page, the error must name exactly that page.
#[test]
fn a_damaged_leaf_page_is_reported_by_its_number() {
    let Some((mut cluster, _)) = killed("damaged_leaf", &[]) else {
        return;
    };
    cluster.members[0].start();
    cluster.members[0].terminate();
    let database = cluster.members[0].database();
    let bytes = std::fs::read(&database).expect("the database file exists");
    let page = first_leaf(&bytes, b"key");
    // Set an element count that no page can hold.
    let file =
        std::fs::OpenOptions::new().write(true).open(&database).expect("the database file exists");
    let count = page * PAGE_BYTES as u64 + 10;
    file.write_all_at(&[0xff; 2], count).expect("the file is writable");
    let log = log_of_failed_start(&mut cluster.members[0]);
    assert!(
        log.contains("member/snap/db") && log.contains(&format!("page {page} ")),
        "page {page} was damaged: {log}"
    );
    // After the repair of that page the member starts.
    let whole = &bytes[count as usize..][..2];
    file.write_all_at(whole, count).expect("the file is writable");
    cluster.members[0].start();
}

/// bbolt's page size on this machine.
const PAGE_BYTES: usize = 4096;

/// Finds the first leaf page of a bucket with more than one page, in bbolt's file format.
fn first_leaf(bytes: &[u8], bucket: &[u8]) -> u64 {
    const HEADER: usize = 16;
    const LEAF: u16 = 2;
    let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("4 bytes"));
    let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("8 bytes"));
    // The meta page with the higher transaction ID is the valid one. Its fifth number is the root
    // page, its last but one the transaction ID.
    let meta = |page: usize| (u64_at(page * PAGE_BYTES + HEADER + 48), page);
    let (_, newest) = meta(0).max(meta(1));
    let root = u64_at(newest * PAGE_BYTES + HEADER + 16) as usize * PAGE_BYTES;
    let is_leaf = |at: usize| u16::from_le_bytes([bytes[at + 8], bytes[at + 9]]) == LEAF;
    assert!(is_leaf(root), "the root bucket has one page");
    let count = usize::from(u16::from_le_bytes([bytes[root + 10], bytes[root + 11]]));
    let mut page = (0..count)
        .map(|element| root + HEADER + element * 16)
        .find_map(|element| {
            let name = element + u32_at(element + 4) as usize;
            let value = name + u32_at(element + 8) as usize;
            (&bytes[name..value] == bucket).then(|| u64_at(value))
        })
        .expect("the bucket exists");
    while !is_leaf(page as usize * PAGE_BYTES) {
        // An element of a branch page: position, key length, page.
        page = u64_at(page as usize * PAGE_BYTES + HEADER + 8);
    }
    page
}

#[test]
fn a_data_directory_in_use_is_rejected() {
    let spec = Spec::of(Kind::Quorate, 1);
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("locked", MISSING);
    };
    let flags: Vec<String> = cluster.members[0]
        .flags
        .iter()
        .map(|flag| match flag.split_once("=http://127.0.0.1:") {
            // The same data directory with other ports.
            Some((name, _)) if name.starts_with("--listen") => {
                format!("{name}=http://127.0.0.1:{}", testkit::ports::free())
            }
            _ => flag.clone(),
        })
        .collect();
    let output = Command::new(quorate()).args(&flags).output().expect("the program starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(stderr.contains("lock") && stderr.contains("another"), "{stderr}");
    cluster.etcdctl().ok(&["put", "still", "alive"]);
}

#[test]
fn a_port_in_use_is_reported_before_anything_is_written() {
    let spec = Spec::of(Kind::Quorate, 1);
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("port", MISSING);
    };
    let elsewhere = cluster.dir().join("elsewhere");
    let output = Command::new(quorate())
        .arg(format!("--data-dir={}", elsewhere.display()))
        .arg(format!("--listen-client-urls={}", cluster.members[0].client_url))
        .arg(format!("--advertise-client-urls={}", cluster.members[0].client_url))
        .arg(format!("--listen-peer-urls=http://127.0.0.1:{}", testkit::ports::free()))
        .output()
        .expect("the program starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(
        stderr.contains("--listen-client-urls") && stderr.contains("cannot listen"),
        "{stderr}"
    );
    assert!(!elsewhere.exists(), "the failed start created {}", elsewhere.display());
}

/// Promises 1 and 12: a start that cannot succeed reports the reason and leaves the disk unchanged.
#[test]
fn promise_01_a_failed_start_leaves_the_disk_unchanged() {
    let dir = tempfile::tempdir().expect("the directory can be created");
    let port = testkit::ports::free();
    let peer = format!("http://127.0.0.1:{port}");
    let client = format!("http://127.0.0.1:{}", testkit::ports::free());
    let common = [
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        "--name=a".to_owned(),
    ];
    let cases: &[(&str, &[&str], &str)] = &[
        (
            "not in the initial cluster",
            &["--initial-cluster=b=http://127.0.0.1:1"],
            "couldn't find local name",
        ),
        (
            "other URLs advertised",
            &["--initial-cluster=a=http://127.0.0.1:1"],
            "--initial-advertise-peer-urls",
        ),
        (
            "no peer reachable",
            &["--initial-cluster-state=existing", "--initial-cluster=a=PEER,b=http://127.0.0.1:1"],
            "cannot fetch cluster info from peer urls",
        ),
        ("election too short", &["--election-timeout=100"], "--election-timeout"),
        ("no such flag", &["--no-such-flag"], "no-such-flag"),
        ("TLS", &["--listen-metrics-urls=https://127.0.0.1:1"], "TLS"),
    ];
    for (case, flags, text) in cases {
        let data = dir.path().join("data");
        let output = Command::new(quorate())
            .args(&common)
            .arg(format!("--data-dir={}", data.display()))
            .args(flags.iter().map(|flag| flag.replace("PEER", &peer)))
            .output()
            .expect("the program starts");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{case}: the member started");
        assert!(stderr.contains(text), "{case}: {stderr}");
        assert!(!data.exists(), "{case}: the failed start created the data directory");
    }
}

/// On a full disk writes fail or the member stops. When there is free space again, all acknowledged
/// writes exist.
#[test]
fn a_full_disk_loses_no_acknowledged_write() {
    let mount = tempfile::tempdir().expect("the directory can be created");
    let size = "size=150m";
    let mounted = Command::new("mount")
        .args(["-t", "tmpfs", "-o", size, "tmpfs"])
        .arg(mount.path())
        .status()
        .is_ok_and(|status| status.success());
    if !mounted {
        return report_skipped_test("full_disk", "a tmpfs cannot be mounted here; run as root");
    }
    let unmount = Unmount(mount.path().to_owned());
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("full_disk", MISSING);
    };
    let data = mount.path().join("data");
    let member = &mut cluster.members[0];
    for flag in &mut member.flags {
        if flag.starts_with("--data-dir=") {
            *flag = format!("--data-dir={}", data.display());
        }
    }
    member.data_dir = data;
    member.start();
    let endpoints = cluster.endpoints();
    let load = Load::start(&endpoints, "k", 10);
    load.writers.wait_for(500, Duration::from_secs(30));
    // Fill the rest of the disk.
    let filler = mount.path().join("filler");
    let _ = Command::new("dd")
        .args(["if=/dev/zero", &format!("of={}", filler.display()), "bs=64k"])
        .output();
    let before = load.writers.count();
    eventually(
        "failed writes, or writes into preallocated space",
        Duration::from_secs(120),
        || {
            let accepted = load.writers.count() - before;
            if cluster.members[0].exited().is_some() || accepted > 5000 {
                Ok(())
            } else {
                Err(format!("the member runs, and has accepted {accepted} more writes"))
            }
        },
    );
    let acknowledged = load.finish();
    std::fs::remove_file(&filler).expect("the file exists");
    cluster.members[0].kill();
    cluster.members[0].start();
    assert_holds(&read_all(&endpoints, "k"), &acknowledged);
    drop(cluster);
    drop(unmount);
}

pub(crate) struct Unmount(pub PathBuf);

impl Drop for Unmount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Snapshots are sent by a thread pool that also computes hashes.
#[test]
fn clients_that_do_not_read_their_snapshot_block_no_other_call() {
    use api::etcdserverpb::maintenance_client::MaintenanceClient;
    use api::etcdserverpb::{HashKvRequest, PutRequest, SnapshotRequest};

    /// More clients than the pool has threads.
    const CLIENTS: usize = 12;
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("stuck_snapshots", MISSING);
    };
    let mut kv = crate::load::client(&cluster.endpoints());
    let stuck = crate::load::runtime().block_on(async {
        // More data than fits into the windows and queues of each stream.
        for number in 0..8u8 {
            let value = vec![number; 1 << 20].into();
            let put = PutRequest { key: vec![number].into(), value, ..Default::default() };
            kv.put(put).await.expect("the put succeeds");
        }
        let endpoint =
            tonic::transport::Endpoint::from_shared(cluster.members[0].client_url.clone())
                .expect("the endpoint is valid");
        let connect = async || {
            MaintenanceClient::new(
                endpoint.connect().await.expect("the member accepts connections"),
            )
        };
        let mut stuck = Vec::new();
        for _ in 0..CLIENTS {
            let mut client = connect().await;
            let mut stream =
                client.snapshot(SnapshotRequest {}).await.expect("the stream opens").into_inner();
            stream.message().await.expect("the first message arrives");
            stuck.push((client, stream));
        }
        let mut client = connect().await;
        let call = client.hash_kv(HashKvRequest { revision: 0 });
        let response = tokio::time::timeout(Duration::from_secs(5), call).await;
        response
            .expect("a response although other clients do not read")
            .expect("the hash is returned");
        // A client that reads receives the whole snapshot.
        let mut stream =
            client.snapshot(SnapshotRequest {}).await.expect("the stream opens").into_inner();
        let mut bytes = 0;
        while let Some(part) = stream.message().await.expect("a valid message") {
            bytes += part.blob.len() as u64;
        }
        assert!(
            bytes > 8 << 20 && bytes % 512 == 32,
            "{bytes} bytes, expected the database and its checksum"
        );
        stuck
    });
    // As in etcd, a graceful stop waits for the stuck clients no longer than the request timeout of 7 s.
    let began = std::time::Instant::now();
    cluster.members[0].terminate();
    let took = began.elapsed();
    assert!(took < Duration::from_secs(10), "the stop took {took:?}");
    drop(stuck);
}
