//! etcd 3.8: it may be a peer while the cluster version is 3.7, and everything of a cluster that has
//! reached 3.8 is refused, with a way back that works (decision 79).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::{Cluster, Kind, Member, eventually, initial_cluster, quorate, tool};

use crate::cluster::assert_same_hash;
use crate::leases::move_leader;
use crate::upstream::{PATIENCE, await_log, await_version, outrun_the_log, prepare, program};

const NEXT: &str = "etcd-next-release";

const OURS: &str = r#""etcdcluster":"3.7.0","storage":"3.7.0""#;
const THEIRS: &str = r#""etcdcluster":"3.8.0","storage":"3.8.0""#;

const WAY_BACK: &str = "`etcdctl downgrade enable 3.7`";

const SNAPSHOTS: &[&str] = &["--snapshot-count=5", "--snapshot-catchup-entries=1"];

#[test]
fn it_is_a_peer_in_both_directions_and_takes_the_cluster_over() {
    let Some(mut cluster) = start(&[Kind::Quorate, Kind::Quorate, Kind::Etcd], SNAPSHOTS) else {
        return;
    };
    await_all(&cluster, OURS);
    // It receives a snapshot from Quorate.
    move_leader(&cluster, 0);
    cluster.members[2].terminate();
    put(&cluster.members[0], "first");
    outrun_the_log(&cluster.members[..2]);
    cluster.members[2].start();
    await_log(&cluster.members[2], "applied snapshot");

    // It starts on Quorate's directory, and Quorate receives a snapshot from it.
    exchange(&mut cluster.members[1], Kind::Etcd);
    cluster.members[0].terminate();
    put(&cluster.members[1], "second");
    outrun_the_log(&cluster.members[1..]);
    cluster.members[0].start();
    await_log(&cluster.members[0], "applied snapshot");
    put(&cluster.members[0], "third");
    assert_same_hash(&cluster, &[]);
    await_all(&cluster, OURS);

    // Without its last member of 3.7, the cluster would not take that member back.
    cluster.members[0].terminate();
    assert_repair_is_refused(&cluster.members[0], &cluster.members[1]);

    // Until the cluster version rises, its directory is still one of 3.7.
    exchange(&mut cluster.members[2], Kind::Quorate);
    exchange(&mut cluster.members[0], Kind::Etcd);
    exchange(&mut cluster.members[2], Kind::Etcd);
    await_all(&cluster, THEIRS);
    assert_has(&cluster.members[0], &["first", "second", "third"]);
}

#[test]
fn it_starts_on_a_restored_snapshot_of_quorate() {
    let Some(source) = start(&[Kind::Quorate], &[]) else { return };
    put(&source.members[0], "saved");
    let file = save(&source);
    let mut member = new_member(&source, Kind::Etcd, "restored");
    let mut restore = Command::new(tool("etcdutl").expect("it is built with etcd"));
    restore.args(["snapshot", "restore"]).arg(file).arg(initial_cluster([&member]));
    succeeds(restore.args(member.restore_flags("new")));
    member.start();
    await_version(&member, THEIRS);
    assert_has(&member, &["saved"]);
}

#[test]
fn its_directories_are_refused_unchanged_and_accepted_after_the_downgrade() {
    let Some(mut cluster) = start(&[Kind::Etcd; 3], &[]) else { return };
    await_all(&cluster, THEIRS);
    put(&cluster.members[0], "kept");
    let [member, other, _] = &mut cluster.members[..] else { unreachable!("three members") };
    member.terminate();
    let before = contents(&member.data_dir);
    let flags = member.flags.clone();
    set_program(member, Kind::Quorate);
    for extra in [&[][..], &["--force-new-cluster".to_owned()]] {
        member.flags = [&flags, extra].concat();
        assert_start_is_refused(member, "storage version 3.8.0");
    }
    member.flags = flags;
    assert_repair_is_refused(member, other);
    let mut recover = Command::new(quorate());
    recover.args(["util", "recover", "--data-dir"]).arg(&member.data_dir);
    assert_refused(&mut recover, "storage version 3.8.0");
    assert!(contents(&member.data_dir) == before, "the directory has changed");

    exchange(member, Kind::Etcd);
    downgrade(&cluster);
    for index in 0..3 {
        let member = &mut cluster.members[index];
        member.terminate();
        // Unlike its first alpha, etcd 3.8 writes no such files.
        for file in contents(&member.data_dir).into_keys() {
            if file.extension().is_some_and(|extension| extension == "snap") {
                fs::remove_file(file).expect("the test's own file");
            }
        }
        exchange(member, Kind::Quorate);
        put(member, &format!("after-{index}"));
        assert_same_hash(&cluster, &[]);
    }
    assert_has(&cluster.members[0], &["after-0", "after-1", "after-2", "kept"]);
    eventually("the end of the downgrade", PATIENCE, || {
        let status = super::status(&cluster.members[0]);
        let is_enabled = status.downgrade_info.is_some_and(|downgrade| downgrade.enabled);
        (!is_enabled).then_some(()).ok_or_else(String::new)
    });
}

#[test]
fn a_member_that_has_missed_the_rise_of_the_version_stops_and_leaves_its_directory_to_etcd() {
    let Some(mut cluster) = miss_the_rise(&[]) else { return };
    let member = &mut cluster.members[0];
    assert_start_is_refused(member, "sets the cluster version to 3.8.0");
    let (id, cluster_id) = ids_in_log(member);

    // The entry is in its log now. After a forced start, etcd would remove the other members.
    member.flags.push("--force-new-cluster".to_owned());
    assert_start_is_refused(member, "the data has the cluster version 3.8.0");
    member.flags.pop();
    let mut recover = Command::new(quorate());
    recover.args(["util", "recover", "--data-dir"]).arg(&member.data_dir);
    recover.args([format!("--member-id={id}"), format!("--cluster-id={cluster_id}")]);
    assert_refused(&mut recover, "the data has the cluster version 3.8.0");

    exchange(member, Kind::Etcd);
    await_all(&cluster, THEIRS);
    put(&cluster.members[0], "kept");
    assert_has(&cluster.members[1], &["kept"]);
}

#[test]
fn a_member_that_receives_a_database_of_the_next_version_stops() {
    let Some(mut cluster) = miss_the_rise(SNAPSHOTS) else { return };
    outrun_the_log(&cluster.members[1..]);
    let member = &mut cluster.members[0];
    assert_start_is_refused(member, "the leader's database was not installed");
    exchange(member, Kind::Etcd);
    await_all(&cluster, THEIRS);
}

/// The IDs of the member and of its cluster, as its last start has logged them.
fn ids_in_log(member: &Member) -> (String, String) {
    let log = member.log_text();
    let field = |name: &str| {
        let (_, rest) = log.rsplit_once(&format!("\"{name}\":\"")).expect("it is logged");
        rest.split('"').next().unwrap_or_default().to_owned()
    };
    (field("local-member-id"), field("cluster-id"))
}

/// A cluster of the next version whose first member is Quorate, and was stopped before the version rose.
fn miss_the_rise(flags: &[&str]) -> Option<Cluster> {
    let mut cluster = start(&[Kind::Quorate, Kind::Etcd, Kind::Etcd], flags)?;
    await_all(&cluster, OURS);
    move_leader(&cluster, 1);
    let member = &mut cluster.members[0];
    member.terminate();
    // The leader takes this answer for that of the member, which itself receives nothing.
    let announcement = Announcement::at(&member.peer_url);
    await_version(&cluster.members[1], THEIRS);
    drop(announcement);
    Some(cluster)
}

#[test]
fn a_join_is_refused_before_a_directory_exists() {
    let Some(mut cluster) = start(&[Kind::Etcd], &[]) else { return };
    await_all(&cluster, THEIRS);
    let etcdctl = cluster.members[0].etcdctl();
    let joiner = cluster.add_member(Kind::Quorate, &[]);
    let urls = format!("--peer-urls={}", joiner.peer_url);
    etcdctl.ok(&["member", "add", &joiner.name, "--learner", &urls]);
    assert_start_is_refused(joiner, "is 3.8.0");
    // The cluster version stays while a member does not respond.
    etcdctl.ok(&["downgrade", "enable", "3.7"]);
    assert_start_is_refused(joiner, "is 3.8.0");
    assert!(!joiner.data_dir.exists());
}

#[test]
fn the_check_a_mirror_and_a_restore_refuse_it_until_the_downgrade() {
    let Some(source) = start(&[Kind::Etcd], &[]) else { return };
    await_all(&source, THEIRS);
    put(&source.members[0], "copied");
    let endpoints = format!("--endpoints={}", source.members[0].client_url);
    let mut check = Command::new(quorate());
    check.args(["migrate", "check", "--timeout=30000", &endpoints]);
    assert_refused(&mut check, "is newer than 3.7");

    let mut mirrored = new_member(&source, Kind::Quorate, "mirrored");
    let mut mirror = Command::new(quorate());
    mirror.args(["migrate", "mirror", "--switch", "--no-freeze", &endpoints]);
    mirror.args(mirrored.restore_flags("new"));
    assert_refused(&mut mirror, "storage version 3.8.0");
    assert!(contents(&mirrored.data_dir).is_empty());

    let mut restored = new_member(&source, Kind::Quorate, "restored");
    assert_refused(&mut restore(&save(&source), &restored), "storage version 3.8.0");
    assert!(!restored.data_dir.join("member").exists());

    downgrade(&source);
    succeeds(&mut mirror);
    succeeds(&mut restore(&save(&source), &restored));
    for member in [&mut mirrored, &mut restored] {
        member.start();
        assert_has(member, &["copied"]);
    }
}

/// A port that answers every request as `/version` of etcd 3.8 does, until it is dropped.
struct Announcement(tokio::task::JoinHandle<()>);

impl Announcement {
    fn at(url: &str) -> Announcement {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        const BODY: &str = r#"{"etcdserver":"3.8.0","etcdcluster":"3.7.0"}"#;
        let runtime = crate::load::runtime();
        let bound = tokio::net::TcpListener::bind(url.trim_start_matches("http://"));
        let listener = runtime.block_on(bound).expect("the port of the stopped member");
        Announcement(runtime.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 4096];
                let _ = stream.read(&mut request).await;
                if request.starts_with(b"GET /version") {
                    let response = format!("HTTP/1.0 200 OK\r\n\r\n{BODY}");
                    let _ = stream.write_all(response.as_bytes()).await;
                }
            }
        }))
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.0.abort();
        let _ = crate::load::runtime().block_on(&mut self.0);
    }
}

/// Starts a cluster in which [`Kind::Etcd`] is the next release.
fn start(kinds: &[Kind], flags: &[&str]) -> Option<Cluster> {
    program(NEXT)?;
    let mut cluster = prepare(kinds, flags)?;
    for member in &mut cluster.members {
        set_program(member, member.kind);
    }
    cluster.start_all();
    Some(cluster)
}

/// The only member of another cluster, which is not started.
fn new_member(next_to: &Cluster, kind: Kind, name: &str) -> Member {
    let mut member = Member::local(kind, name, "http", next_to.dir());
    set_program(&mut member, kind);
    member.configure([initial_cluster([&member]), "--initial-cluster-token=new".to_owned()]);
    member
}

fn set_program(member: &mut Member, kind: Kind) {
    member.kind = kind;
    member.program = tool(NEXT).filter(|_| kind == Kind::Etcd);
}

fn exchange(member: &mut Member, kind: Kind) {
    member.terminate();
    set_program(member, kind);
    member.start();
}

/// The steps that the errors name.
fn downgrade(cluster: &Cluster) {
    cluster.members[0].etcdctl().ok(&["downgrade", "enable", "3.7"]);
    await_all(cluster, OURS);
}

fn await_all(cluster: &Cluster, versions: &str) {
    for member in &cluster.members {
        await_version(member, versions);
    }
}

fn put(member: &Member, key: &str) {
    eventually("a put", PATIENCE, || {
        let output = member.etcdctl().run(&["put", key, "value"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
}

#[track_caller]
fn assert_has(member: &Member, keys: &[&str]) {
    let found = member.etcdctl().ok(&["get", "", "--from-key", "--keys-only"]);
    assert_eq!(found.split_whitespace().collect::<Vec<_>>(), keys);
}

fn save(cluster: &Cluster) -> PathBuf {
    let file = cluster.dir().join("snapshot.db");
    cluster.members[0].etcdctl().ok(&["snapshot", "save", &file.display().to_string()]);
    file
}

fn restore(file: &Path, member: &Member) -> Command {
    let sum = succeeds(Command::new("sha256sum").arg(file));
    let mut command = Command::new(quorate().with_file_name("quorate-backup"));
    command.env_clear().args(["restore", "--snapshot=snapshot.db", "--sha256", &sum[..64]]);
    command.arg("--store").arg(file.parent().expect("a directory"));
    command.args(member.restore_flags("new"));
    command
}

#[track_caller]
fn succeeds(command: &mut Command) -> String {
    let output = command.output().expect("the program is built");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn assert_refused(command: &mut Command, cause: &str) {
    let output = command.output().expect("the program is built");
    let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    // A report may wrap its lines.
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(!output.status.success() && text.contains(cause) && text.contains(WAY_BACK), "{text}");
}

#[track_caller]
fn assert_start_is_refused(member: &mut Member, cause: &str) {
    member.spawn();
    let status = member.wait_exit(PATIENCE);
    let log = member.log_text();
    assert!(status.code() == Some(1) && log.contains(cause) && log.contains(WAY_BACK), "{log}");
}

#[track_caller]
fn assert_repair_is_refused(stopped: &Member, running: &Member) {
    let members = || running.etcdctl().ok(&["member", "list"]);
    let before = members();
    let mut repair = Command::new(quorate());
    repair.env_clear().args(["repair", "--force", "--"]).args(&stopped.flags);
    assert_refused(&mut repair, "Nothing was changed");
    assert_eq!(members(), before);
}

/// All files below a directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        match fs::read(&path) {
            Ok(content) => drop(found.insert(path, content)),
            Err(_) => found.extend(contents(&path)),
        }
    }
    found
}
