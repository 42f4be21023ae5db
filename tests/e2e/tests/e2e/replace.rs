//! `quorate repair` replaces a member whose log is damaged or lost.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use testkit::pki::{Authority, Request};
use testkit::{
    Cluster, Etcdctl, Kind, Member, Process, Spec, eventually, initial_cluster, quorate,
    report_skipped_test, tool,
};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";
const TIMEOUT: Duration = Duration::from_secs(90);
const RECORD: &str = "member.repairing";
const FIRST_SEGMENT: &str = "member/wal/0000000000000000-0000000000000000.wal";

/// The user `nobody`.
const NOBODY: u32 = 65_534;

#[test]
fn a_damaged_log_is_replaced_although_the_command_is_killed_after_each_step() {
    // The learner needs a snapshot.
    let spec = Spec::of(Kind::Quorate, 3).flag("--snapshot-count=5");
    let Some(mut cluster) = Cluster::start(&spec.flag("--snapshot-catchup-entries=1")) else {
        return report_skipped_test("replace", MISSING);
    };
    let etcdctl = cluster.members[1].etcdctl();
    put_keys(&etcdctl);
    let member = &mut cluster.members[0];
    let url = member.peer_url.clone();
    let dir = member.data_dir.clone();
    let own = || listed(&etcdctl, &url);
    let old = own().expect("it is a member")["ID"].clone();

    assert_refuses(&mut repair(member, &["--force"]), &dir, "the member is running");
    member.terminate();
    assert_refuses(&mut repair(member, &[]), &dir, "is intact");
    let segment = fs::File::options().write(true).open(dir.join(FIRST_SEGMENT)).expect("a log");
    segment.write_all_at(b"damage", 200).expect("the log is writable");
    assert_does_not_start(member, "is damaged at offset");
    let damaged = files(&dir.join("member"));

    kill_after_a_step(member, || dir.join(RECORD).exists());
    assert_eq!(own().expect("it is still a member")["ID"], old);
    kill_after_a_step(member, || own().is_none());
    assert_eq!(files(&dir.join("member")), damaged);
    kill_after_a_step(member, || files(&dir.join("member")).is_empty());
    assert_does_not_start(member, "a repair that has not ended");
    kill_after_a_step(member, || own().is_some());
    assert_does_not_start(member, "a repair that has not ended");
    kill_after_a_step(member, || member.database().exists());
    let new = own().expect("it is a member again")["ID"].clone();
    // While the learner runs, and after its promotion.
    kill_after_a_step(member, || own().is_some_and(|own| own["name"] == "m0"));
    let is_voter = || own().is_some_and(|own| own["isLearner"] != true);
    if !is_voter() {
        kill_after_a_step(member, is_voter);
    }
    let record = fs::read(dir.join(RECORD)).expect("the repair has not ended");
    let output = succeeds(&mut repair(member, &[]));
    assert!(output.contains("m0 is a voter") && output.contains("start the member"), "{output}");
    // As if the record had been forgotten.
    fs::write(dir.join(RECORD), record).expect("the directory is writable");
    let output = succeeds(&mut repair(member, &["--force"]));
    assert!(output.contains("only ended an earlier repair"), "{output}");

    assert_ne!(new, old);
    assert_eq!(own().expect("it is a member")["ID"], new);
    let names = fs::read_dir(&dir).expect("a directory").map(|entry| entry.expect("a name").path());
    let kept: Vec<PathBuf> = names.filter(|path| !path.ends_with("member")).collect();
    assert_eq!(kept.len(), 1, "{kept:?}");
    assert_eq!(files(&kept[0].join("member")), damaged);
    assert_refuses(&mut repair(member, &[]), &dir, "is intact");
    member.start();
    cluster.members[2].kill();
    assert_serves_keys(&cluster.members[0].etcdctl());
}

#[test]
fn nothing_is_touched_without_a_majority_and_a_supervisor_may_run_the_learner() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("replace", MISSING);
    };
    let etcdctl = cluster.members[1].etcdctl();
    put_keys(&etcdctl);
    let [member, _, other] = &mut cluster.members[..] else { panic!("three members") };
    let url = member.peer_url.clone();
    let dir = member.data_dir.clone();
    let old = listed(&etcdctl, &url);
    member.terminate();
    other.terminate();
    fs::remove_dir_all(dir.join("member/wal")).expect("the test's own directory");
    // As the first member of kubeadm: only its database has the others.
    member.set_flag("initial-cluster", &format!("m0={url}"));
    assert_does_not_start(member, "contains no log");
    assert_refuses(&mut repair(member, &[]), &dir, "give the member's --wal-dir");
    fs::create_dir(dir.join("member/wal")).expect("the test's own directory");
    let mut impatient = repair(member, &["--wait-seconds=1", "--command-timeout=2s"]);
    assert_refuses(&mut impatient, &dir, "no healthy majority");

    other.start();
    assert_eq!(listed(&etcdctl, &url), old);
    let mut misnamed = repair(member, &[]);
    assert_refuses(misnamed.arg("--name=default"), &dir, "use the member's own --name");

    kill_after_a_step(member, || dir.join(RECORD).exists());
    kill_after_a_step(member, || listed(&etcdctl, &url).is_none());
    kill_after_a_step(member, || files(&dir.join("member")).is_empty());
    kill_after_a_step(member, || listed(&etcdctl, &url).is_some());
    kill_after_a_step(member, || member.database().exists());
    member.start();
    let output = succeeds(&mut repair(member, &[]));
    assert!(output.contains("promoted") && !output.contains("start the member"), "{output}");
    member.assert_no_exit();
    other.kill();
    assert_serves_keys(&member.etcdctl());
}

#[test]
fn root_replaces_the_lost_directory_of_another_user_next_to_etcd_with_tls_and_auth() {
    if tool("etcd").and(tool("etcdctl")).is_none() {
        return report_skipped_test("replace", MISSING);
    }
    let public = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o755)).tempdir();
    let public = public.expect("a directory");
    let top = public.path();
    let home = top.join("home");
    fs::create_dir(&home).expect("a directory");
    if std::os::unix::fs::chown(&home, Some(NOBODY), Some(NOBODY)).is_err() {
        return report_skipped_test("replace", "only root can run a member as another user");
    }
    let authority = Authority::new(top, "authority");
    let certificate = authority.issue(&Request::default());
    std::os::unix::fs::chown(&certificate.key, Some(NOBODY), None).expect("this is root");
    let mut members =
        [(Kind::Quorate, "m0", &*home), (Kind::Etcd, "m1", top), (Kind::Etcd, "m2", top)]
            .map(|(kind, name, dir)| Member::local(kind, name, "https", dir));
    let mut flags = authority.mutual_tls_flags(&certificate);
    flags.extend([initial_cluster(&members), "--bcrypt-cost=4".to_owned()]);
    flags.push("--feature-gates=InitialCorruptCheck=true".to_owned());
    for member in &mut members {
        member.configure(&flags);
    }
    let member = &mut members[0];
    member.user = Some(NOBODY);
    // Other users may have no access to the build directory.
    member.program = Some(top.join("quorate"));
    fs::copy(quorate(), top.join("quorate")).expect("the program can be copied");
    // As with the package, all settings are variables.
    for flag in std::mem::take(&mut member.flags) {
        let (name, value) = flag[2..].split_once('=').unwrap_or((&flag[2..], "true"));
        member.env.push((format!("ETCD_{}", name.to_uppercase().replace('-', "_")), value.into()));
    }
    members.iter_mut().for_each(Member::spawn);
    members.iter_mut().for_each(Member::wait_ready);
    let as_root = |member: &Member| {
        let etcdctl = Etcdctl::new(std::slice::from_ref(&member.client_url)).expect("etcdctl");
        let etcdctl = etcdctl.flag("--cacert", authority.cert()).flag("--user", "root:secret");
        etcdctl.flag("--cert", certificate.cert()).flag("--key", certificate.key())
    };
    let etcdctl = as_root(&members[1]);
    put_keys(&etcdctl);
    etcdctl.ok(&["user", "add", "root:secret"]);
    etcdctl.ok(&["auth", "enable"]);

    let [member, _, other] = &mut members;
    let dir = member.data_dir.clone();
    let old = listed(&etcdctl, &member.peer_url).expect("it is a member");
    // Only its port shows a frozen member without a directory.
    member.pause();
    fs::remove_dir_all(&dir).expect("the test's own directory");
    assert_refuses(&mut repair(member, &[]), &dir, "the member is running");
    member.kill();
    assert_does_not_start(member, "has already been bootstrapped");
    assert_refuses(&mut repair(member, &[]), &dir, "does not exist; correct --data-dir");
    assert_refuses(&mut repair(member, &["--force"]), &dir, "with the role root");
    assert_refuses(&mut repair(member, &["--force", "--user=root:secret"]), &dir, "--endpoints=");
    // The other voter is found through the member list.
    let endpoints = format!("--endpoints={}", other.client_url);
    assert_refuses(
        &mut repair(member, &["--force", &endpoints, "--user=root:wrong"]),
        &dir,
        "password is wrong",
    );

    succeeds(repair(member, &["--force", &endpoints]).env("ETCDCTL_USER", "root:secret"));
    let new = listed(&etcdctl, &member.peer_url).expect("it is a member");
    assert!(new["ID"] != old["ID"] && new["isLearner"] != true, "{new}");
    for name in files(&dir).keys() {
        for path in name.ancestors().map(|name| dir.join(name)) {
            let file = path.metadata().expect("it exists");
            assert_eq!(
                (file.uid(), file.gid(), file.mode() & 0o077),
                (NOBODY, NOBODY, 0),
                "{path:?}"
            );
        }
    }
    member.start();
    other.kill();
    assert_serves_keys(&as_root(member));
}

#[test]
fn force_replaces_an_intact_member_with_a_configuration_file() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("replace", MISSING);
    };
    let path = cluster.dir().join("m0.yaml");
    let wal_dir = cluster.dir().join("log");
    let member = &mut cluster.members[0];
    member.set_flag("wal-dir", &wal_dir.display().to_string());
    let lines = member.flags.iter().map(|flag| flag[2..].replacen('=', ": ", 1) + "\n");
    fs::write(&path, lines.collect::<String>()).expect("a file");
    member.flags = vec![format!("--config-file={}", path.display())];
    cluster.start_all();
    let etcdctl = cluster.members[1].etcdctl();
    put_keys(&etcdctl);
    let endpoints = format!("--endpoints={}", cluster.endpoints().join(","));
    let member = &mut cluster.members[0];
    member.terminate();
    let log = files(&wal_dir);

    let mut without_settings = Command::new(quorate());
    without_settings.args(["repair", &endpoints]).current_dir(&wal_dir);
    let output = without_settings.output().expect("it starts");
    assert!(String::from_utf8_lossy(&output.stderr).contains("no --data-dir"), "{output:?}");

    let output = succeeds(&mut repair(member, &["--force", &endpoints]));
    let kept = output.lines().find_map(|line| line.split_once("the old files in "));
    assert_eq!(files(&Path::new(kept.expect(&output).1).join("member/wal")), log);
    member.start();
    cluster.members[2].kill();
    assert_serves_keys(&cluster.members[0].etcdctl());
}

/// The command with the program, the variables and the flags of a member.
fn repair(member: &Member, flags: &[&str]) -> Command {
    let mut command = Command::new(member.program.clone().unwrap_or_else(quorate));
    command.env_clear().envs(member.env.iter().cloned());
    command.args(["repair", "--wait-seconds=60"]).args(flags).arg("--").args(&member.flags);
    command
}

/// The command prints one line after each step. Its output is full here, so it blocks after its first
/// step, and is killed when that shows.
#[track_caller]
fn kill_after_a_step(member: &Member, is_done: impl Fn() -> bool) {
    let (_unread, mut output) = UnixStream::pair().expect("a socket");
    output.set_nonblocking(true).expect("a socket");
    while output.write(&[0; 4096]).is_ok() {}
    output.set_nonblocking(false).expect("a socket");
    let mut process = Process::spawn(repair(member, &[]).stdout(OwnedFd::from(output)));
    eventually("the next step", TIMEOUT, || {
        assert_eq!(process.exited(), None);
        is_done().then_some(()).ok_or_else(String::new)
    });
}

#[track_caller]
fn succeeds(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

#[track_caller]
fn assert_refuses(command: &mut Command, dir: &Path, reason: &str) {
    let before = files(dir);
    let output = command.output().expect("the program starts");
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(text.contains(reason) && text.contains("Nothing was changed"), "{text}");
    assert!(output.stdout.is_empty() && !dir.join(RECORD).exists(), "{output:?}");
    // A running member changes its own files.
    assert!(reason.contains("running") || files(dir) == before, "the files have changed");
}

#[track_caller]
fn assert_does_not_start(member: &mut Member, reason: &str) {
    member.spawn();
    assert_eq!(member.wait_exit(TIMEOUT).code(), Some(1));
    let log = member.log_text();
    assert!(log.contains(reason) && log.contains("`quorate repair`"), "{log}");
}

fn put_keys(etcdctl: &Etcdctl) {
    for key in 0..10 {
        etcdctl.ok(&["put", &format!("key{key}"), "value"]);
    }
}

/// Call it with a voter down, so that the write needs the vote of the repaired member.
fn assert_serves_keys(etcdctl: &Etcdctl) {
    eventually("a write", TIMEOUT, || {
        let output = etcdctl.run(&["put", "after", "value"]);
        output.status.success().then_some(()).ok_or(format!("{output:?}"))
    });
    assert_eq!(etcdctl.json(&["get", "--prefix", "key", "--consistency=s"])["count"], 10);
}

/// The member with this peer URL.
fn listed(etcdctl: &Etcdctl, peer_url: &str) -> Option<Value> {
    let list: Value = eventually("a member list", TIMEOUT, || {
        let output = etcdctl.run(&["member", "list", "-w", "json"]);
        serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))
    });
    let mut members = list["members"].as_array().expect("a list").iter();
    members.find(|member| member["peerURLs"][0] == peer_url).cloned()
}

/// The inode, the length and the time of the last write of each file below a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, (u64, u64, i64, i64)> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = PathBuf::from(entry.file_name());
        match entry.metadata() {
            Ok(file) if file.is_file() => {
                found.insert(name, (file.ino(), file.len(), file.mtime(), file.mtime_nsec()));
            }
            _ => {
                let inner = files(&entry.path()).into_iter();
                found.extend(inner.map(|(inner, file)| (name.join(inner), file)));
            }
        }
    }
    found
}
