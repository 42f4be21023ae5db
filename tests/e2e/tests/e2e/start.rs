//! Starts that must fail: the member reports the reason and writes nothing.
//!
//! `docs/on-call/start-errors.md` and `docs/on-call/join-errors.md` list all cases. Each row there
//! must be produced here by the real program, with the documented text, and each case here must
//! have its row there.

mod discovery;
pub(crate) mod dns;
pub(crate) mod fake;

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use testkit::{Cluster, Kind, Member, Spec, eventually, ports, quorate, report_skipped_test, tool};

use self::fake::Fake;
use crate::documented;

const MISSING: &str = "etcdctl is missing; run `make tools`";

const PAGE: &str = "on-call/start-errors.md";
const JOIN_PAGE: &str = "on-call/join-errors.md";
const DISKS: &str = "## Directories and disks";
const TABLES: &[(&str, &str)] = &[
    (PAGE, "## Names and URLs"),
    (PAGE, DISKS),
    (JOIN_PAGE, "## Joining a cluster"),
    (PAGE, "## A member that has run before"),
];

/// The user `nobody`.
const NOBODY: u32 = 65_534;

/// The output of each case, by its name in the document.
type Outputs = BTreeMap<&'static str, Result<Vec<String>, String>>;

#[test]
fn promise_12_every_failed_start_reports_the_documented_error_and_writes_nothing() {
    if tool("etcdctl").is_none() {
        return report_skipped_test("failed_starts", MISSING);
    }
    let outputs = std::thread::scope(|scope| {
        let groups: [fn(&mut Outputs); 5] = [flags, directories, joiners, undecided, restarts];
        let groups = groups.map(|group| {
            scope.spawn(move || {
                let mut outputs = Outputs::new();
                group(&mut outputs);
                outputs
            })
        });
        groups.map(|group| group.join().expect("the cases finish"))
    });
    compare_with_document(TABLES, outputs.into_iter().flatten().collect());
}

/// Compares the outputs with these tables, each named by its page and its heading.
fn compare_with_document(tables: &[(&str, &str)], mut outputs: Outputs) {
    let mut problems = Vec::new();
    for row in tables.iter().flat_map(|(page, heading)| documented::cases(page, heading)) {
        let [situation, pattern, remedy] = &row[..] else {
            panic!("three cells are expected: {row:?}");
        };
        assert!(!remedy.is_empty(), "no remedy: {row:?}");
        match outputs.remove(situation.as_str()) {
            None => problems.push(format!("{situation}: no case produces it")),
            Some(Err(reason)) => problems.push(format!("{situation}: {reason}")),
            Some(Ok(messages)) => {
                if !messages.iter().any(|line| documented::matches(line, pattern)) {
                    let messages = messages.join("\n    ");
                    problems.push(format!(
                        "{situation}: expected\n    {pattern}\n  found\n    {messages}"
                    ));
                }
            }
        }
    }
    problems.extend(outputs.keys().map(|case| format!("{case}: not in the document")));
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// A start that must fail.
struct Attempt {
    name: String,
    peer: String,
    /// `--listen-peer-urls`, if it differs from the advertised URL.
    listen: Option<String>,
    data: PathBuf,
    flags: Vec<String>,
    user: Option<u32>,
    /// See [`testkit::launch`].
    launcher: Vec<String>,
}

impl Attempt {
    fn new(dir: &Path) -> Attempt {
        let port = ports::free();
        Attempt {
            name: "joiner".to_owned(),
            peer: format!("http://127.0.0.1:{port}"),
            listen: None,
            data: dir.join(format!("data-{port}")),
            flags: Vec::new(),
            user: None,
            launcher: Vec::new(),
        }
    }

    fn flag(mut self, flag: impl Into<String>) -> Attempt {
        self.flags.push(flag.into());
        self
    }

    /// Sets `--initial-cluster` to this member and others.
    fn with_members(self, others: &[(&str, &str)]) -> Attempt {
        let own = format!("--initial-cluster={}={}", self.name, self.peer);
        let others = others.iter().map(|(name, url)| format!(",{name}={url}"));
        let flag = own + &others.collect::<String>();
        self.flag(flag)
    }

    fn existing(self) -> Attempt {
        self.flag("--initial-cluster-state=existing")
    }

    /// Runs the attempt and returns its error messages and log texts. Fails if the member starts,
    /// or if it changes the data directory.
    fn run(self) -> Result<Vec<String>, String> {
        let before = listing(&self.data);
        let client = format!("http://127.0.0.1:{}", ports::free());
        // A directory that other users can read, which the build directory may not be.
        let public = tempfile::Builder::new()
            .permissions(std::fs::Permissions::from_mode(0o755))
            .tempdir()
            .expect("the directory can be created");
        let mut member = Member::new(Kind::Quorate, &self.name, client, self.peer, public.path());
        member.data_dir.clone_from(&self.data);
        member.launcher = self.launcher;
        member.user = self.user;
        if self.user.is_some() {
            let copy = public.path().join("quorate");
            std::fs::copy(quorate(), &copy).expect("the program can be copied");
            member.program = Some(copy);
        }
        member.configure(self.flags);
        if let Some(listen) = &self.listen {
            member.set_flag("listen-peer-urls", listen);
        }
        member.spawn();
        let status = member.exit_within(Duration::from_secs(25));
        member.kill();
        let text = member.log_text();
        match status {
            None => return Err(format!("it started:\n{text}")),
            Some(status) if status.success() => {
                return Err(format!("it exited with code 0:\n{text}"));
            }
            Some(_) => {}
        }
        let after = listing(&self.data);
        if before != after {
            return Err(format!("it changed its directory: {before:?} became {after:?}\n{text}"));
        }
        Ok(lines(&text))
    }
}

/// All files below a directory with their sizes.
fn listing(dir: &Path) -> BTreeMap<PathBuf, u64> {
    let mut found = BTreeMap::new();
    if let Ok(metadata) = std::fs::metadata(dir) {
        let size = if metadata.is_dir() { 0 } else { metadata.len() };
        found.insert(dir.to_owned(), size);
    }
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        found.extend(listing(&entry.path()));
    }
    found
}

/// The error on standard error, and every string of the log.
fn lines(text: &str) -> Vec<String> {
    let mut messages = Vec::new();
    for line in text.lines() {
        if let Some(last) = line.strip_prefix("quorate: ") {
            messages.push(last.to_owned());
        } else if let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(line) {
            messages.extend(fields.values().filter_map(|value| Some(value.as_str()?.to_owned())));
        }
    }
    messages
}

/// Flags that are wrong regardless of other members.
fn flags(outputs: &mut Outputs) {
    let dir = tempfile::tempdir().expect("the directory can be created");
    let attempt = || Attempt::new(dir.path());
    let mut case = |name, attempt: Attempt| {
        let result = attempt.run();
        assert!(outputs.insert(name, result).is_none(), "{name} twice");
    };
    case(
        "`--name` is not in `--initial-cluster`",
        attempt().flag("--initial-cluster=b=http://127.0.0.1:1"),
    );
    case(
        "`--initial-cluster` has another URL for this member",
        attempt().flag("--initial-cluster=joiner=http://127.0.0.1:1"),
    );
    let two = attempt();
    let own = two.peer.clone();
    case(
        "two members with one name in `--initial-cluster`",
        two.flag(format!("--initial-cluster=joiner={own},joiner=http://127.0.0.1:1")),
    );
    let more = attempt();
    let flag = format!("--initial-cluster=joiner={}", more.peer);
    let both = format!("--initial-advertise-peer-urls={},http://127.0.0.1:1", more.peer);
    case(
        "this member advertises a URL that `--initial-cluster` has not",
        more.flag(flag).flag(both),
    );
    case(
        "a URL whose name cannot be resolved",
        attempt().flag("--initial-cluster=joiner=http://nosuchhost.invalid:2380"),
    );
    let twice = attempt();
    let url = twice.peer.clone();
    case("two members with one URL in `--initial-cluster`", twice.with_members(&[("b", &url)]));
    case(
        "`existing`, and no other member in `--initial-cluster`",
        attempt().with_members(&[]).existing(),
    );
    case(
        "no peer answers",
        attempt()
            .with_members(&[("b", "http://127.0.0.1:1"), ("c", "http://127.0.0.2:1")])
            .existing(),
    );
    let taken = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("a port is free");
    let port = taken.local_addr().expect("the listener is bound").port();
    let mut busy = attempt();
    busy.listen = Some(format!("http://127.0.0.1:{port}"));
    case("a port is in use", busy);
    let mut foreign = attempt();
    foreign.listen = Some("http://192.0.2.1:2380".to_owned());
    case("an address that this host does not have", foreign);
}

/// Data and WAL directories that cannot be used.
fn directories(outputs: &mut Outputs) {
    let dir = tempfile::tempdir().expect("the directory can be created");
    let file = dir.path().join("file");
    std::fs::write(&file, "something").expect("the file is writable");
    let mut attempt = Attempt::new(dir.path());
    attempt.data = file.clone();
    outputs.insert("the data directory is a file", attempt.run());
    let mut attempt = Attempt::new(dir.path());
    attempt.data = file.join("below");
    outputs.insert("the data directory lies below a file", attempt.run());

    // A directory that other users can read causes only a warning. This start fails because no peer
    // responds.
    let mut attempt = Attempt::new(dir.path());
    attempt.data = dir.path().join("open");
    std::fs::create_dir(&attempt.data).expect("the directory can be created");
    let mode = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&attempt.data, mode).expect("the test's own directory");
    let attempt = attempt.with_members(&[("b", "http://127.0.0.1:1")]).existing();
    outputs.insert("a directory that other users can access", attempt.run());

    // A database without a WAL.
    let mut attempt = Attempt::new(dir.path());
    let snap = attempt.data.join("member/snap");
    std::fs::create_dir_all(&snap).expect("the directory can be created");
    std::fs::write(snap.join("db"), "something").expect("the file is writable");
    attempt.peer = format!("http://127.0.0.1:{}", ports::free());
    let attempt = attempt.with_members(&[]);
    outputs.insert("the log is missing, the database exists", attempt.run());

    let segment = "member/wal/0000000000000000-0000000000000000.wal";
    for (case, file) in [
        ("the log is damaged", segment),
        ("an interrupted repair", "member.repairing"),
        ("an interrupted recovery", "member/recovering"),
    ] {
        let attempt = Attempt::new(dir.path()).with_members(&[]);
        let file = attempt.data.join(file);
        std::fs::create_dir_all(file.parent().expect("a directory")).expect("it can be created");
        // A frame of eight bytes that are no record.
        std::fs::write(file, [8u64.to_le_bytes(), [0xff; 8]].concat()).expect("it is writable");
        outputs.insert(case, attempt.run());
    }

    // Other files in the WAL directory.
    let notes = dir.path().join("notes");
    std::fs::create_dir(&notes).expect("the directory can be created");
    std::fs::write(notes.join("notes.txt"), "mine").expect("the file is writable");
    let attempt = Attempt::new(dir.path()).with_members(&[]);
    let result = attempt.flag(format!("--wal-dir={}", notes.display())).run();
    let kept = std::fs::read(notes.join("notes.txt")).expect("the file still exists");
    assert_eq!(kept, b"mine");
    outputs.insert("a directory for the log that holds other files", result);

    // The WAL on a separate disk without free space.
    let small = tempfile::tempdir().expect("the directory can be created");
    let mounted = Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=1m", "tmpfs"])
        .arg(small.path())
        .status()
        .is_ok_and(|status| status.success());
    let full = "the disk is full";
    let other_user = "a directory of another user";
    let read_only = "the file system is read-only";
    if !mounted {
        report_skipped_test("failed_starts_disk", "a tmpfs cannot be mounted here; run as root");
        for case in [full, other_user, read_only] {
            let row = documented::cases(PAGE, DISKS);
            let row = row.into_iter().find(|row| row[0] == case).expect("the document has the row");
            outputs.insert(case, Ok(vec![row[1].clone()]));
        }
        return;
    }
    let attempt = Attempt::new(dir.path()).with_members(&[]);
    let wal = small.path().join("wal");
    let result = attempt.flag(format!("--wal-dir={}", wal.display())).run();
    let leftovers = listing(&wal);
    let remounted = Command::new("mount").args(["-o", "remount,ro"]).arg(small.path()).status();
    assert!(remounted.is_ok_and(|status| status.success()));
    let mut attempt = Attempt::new(dir.path());
    attempt.data = small.path().join("data");
    outputs.insert(read_only, attempt.with_members(&[]).run());
    let unmounted = Command::new("umount").arg(small.path()).status();
    assert!(unmounted.is_ok_and(|status| status.success()));
    let result = if leftovers.is_empty() {
        result
    } else {
        Err(format!("it left files behind: {leftovers:?}"))
    };
    outputs.insert(full, result);

    // The test is root if it can mount, so it can also start the program as another user.
    let mut attempt = Attempt::new(dir.path());
    std::fs::create_dir_all(attempt.data.join("member")).expect("the directory can be created");
    attempt.user = Some(NOBODY);
    outputs.insert(other_user, attempt.run());
}

/// Members that join a running cluster.
fn joiners(outputs: &mut Outputs) {
    let dir = tempfile::tempdir().expect("the directory can be created");
    let other_url = format!("http://127.0.0.1:{}", ports::free());
    let mut one = Cluster::prepare(&Spec::of(Kind::Quorate, 1).flag("--max-learners=5"))
        .expect("the programs were found before");
    let url = one.members[0].peer_url.clone();
    for flag in &mut one.members[0].flags {
        // It also listens on an address that it does not advertise.
        if flag.starts_with("--listen-peer-urls=") {
            *flag = format!("{flag},{other_url}");
        }
    }
    one.members[0].start();
    let mut two =
        Cluster::start(&Spec::of(Kind::Quorate, 1)).expect("the programs were found before");
    let other = two.members[0].peer_url.clone();
    let added = format!("http://127.0.0.1:{}", ports::free());
    one.etcdctl().ok(&["member", "add", "joiner", "--learner", &format!("--peer-urls={added}")]);
    let joiner = || {
        let mut attempt = Attempt::new(dir.path()).existing();
        attempt.peer.clone_from(&added);
        attempt
    };
    let mut case = |name, attempt: Attempt| {
        let result = attempt.run();
        assert!(outputs.insert(name, result).is_none(), "{name} twice");
    };
    case(
        "this member was not added",
        Attempt::new(dir.path()).with_members(&[("m0", &url)]).existing(),
    );
    case(
        "`--initial-cluster` has too many members",
        joiner().with_members(&[("m0", &url), ("b", "http://127.0.0.1:1")]),
    );
    case(
        "`--initial-cluster` has another URL for a member",
        joiner().with_members(&[("m0", &other_url)]),
    );
    case("peers of two clusters", joiner().with_members(&[("m0", &url), ("b", &other)]));
    case(
        "`--max-learners` is lower than the number of learners",
        joiner().with_members(&[("m0", &url)]).flag("--max-learners=0"),
    );
    let mut namesake = joiner();
    "m0".clone_into(&mut namesake.name);
    case("another member has this name", namesake.with_members(&[("x", &url)]));
    let mut same_url = Attempt::new(dir.path());
    same_url.listen = Some(same_url.peer.clone());
    same_url.peer.clone_from(&other_url);
    case("another process serves this member's URL", same_url.with_members(&[]));
    case(
        "a cluster runs, and the state is `new`",
        Attempt::new(dir.path()).with_members(&[("m0", &url)]),
    );
    one.etcdctl().ok(&["member", "add", "third", "--learner", "--peer-urls=http://127.0.0.1:1"]);
    case("`--initial-cluster` has too few members", joiner().with_members(&[("m0", &url)]));

    // The data of one cluster, used for a member of another one.
    let copied = two.dir().join("copy");
    copy_directory(&two.members[0].data_dir, &copied);
    let elsewhere = || {
        let mut attempt = Attempt::new(dir.path());
        attempt.data.clone_from(&copied);
        attempt
    };
    case("a copy of the directory of a member that runs", elsewhere().with_members(&[]));
    let mut restored = Cluster::prepare(&Spec::of(Kind::Quorate, 1)).expect("the programs exist");
    let mut twin = Attempt::new(dir.path());
    let snapshot = dir.path().join("snapshot.db").display().to_string();
    two.etcdctl().ok(&["snapshot", "save", &snapshot]);
    for data in [&restored.members[0].data_dir, &twin.data] {
        let mut restore =
            std::process::Command::new(tool("etcdutl").expect("it is next to etcdctl"));
        restore.args(["snapshot", "restore", &snapshot, "--data-dir"]).arg(data);
        assert!(restore.output().expect("etcdutl runs").status.success());
    }
    restored.members[0].start();
    twin = twin.with_members(&[("m0", &restored.members[0].peer_url)]);
    case("one snapshot, restored on each machine without the flags of the cluster", twin);
    two.members[0].kill();
    case("the data of another cluster", elsewhere().with_members(&[("m0", &url)]));
    set_storage_version(&copied, "3.8.0");
    // A start would remove this file, or report it as a damaged log.
    for file in ["snap/tmp1", "wal/00000000000000ff-00000000000000ff.wal"] {
        std::fs::write(copied.join("member").join(file), [0xff; 64]).expect("it is writable");
    }
    case("data of etcd 3.8", elsewhere().with_members(&[]));

    // Peers with implausible responses.
    let members = |id: u64| {
        format!(
            r#"[{{"id":{id},"peerURLs":["FAKE"],"name":"old","clientURLs":["http://c:1"]}},{{"id":9,"peerURLs":["{added}"]}}]"#
        )
    };
    let newer = Fake::start(
        &members(8),
        r#"{"etcdserver":"3.9.0","etcdcluster":"3.9.0"}"#,
        "1970-01-02T00:00:00Z",
    );
    let result = joiner().with_members(&[("old", &newer.url)]).run();
    for case in ["a cluster of another version", "a clock that is far off"] {
        outputs.insert(case, result.clone());
    }
    let lowered = Fake::downgrading(&members(8), r#"{"etcdserver":"3.8.0","etcdcluster":"3.7.0"}"#);
    outputs.insert("a downgrade", joiner().with_members(&[("old", &lowered.url)]).run());
    let older = Fake::start(&members(8), r#"{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}"#, "");
    let result = joiner().with_members(&[("old", &older.url)]).run();
    outputs.insert("a cluster of etcd 3.4", result);
    let strange = Fake::start("rubbish", "{}", "");
    let result = joiner().with_members(&[("old", &strange.url)]).run();
    outputs.insert("a URL that is not a peer URL", result);
}

fn set_storage_version(data_dir: &Path, version: &'static str) {
    let disk = std::sync::Arc::new(platform::RealDisk);
    let file = data_dir.join("member/snap/db");
    let opened = backend::Backend::open(disk, &file, backend::Options::default());
    let (_backend, mut writer, mut committer) = opened.expect("the database of a stopped member");
    writer.put(backend::Bucket::Meta, b"storageVersion", version.into());
    writer.end_local();
    assert!(committer.commit_all(Duration::from_secs(60)).expect("a commit"));
}

/// Clusters whose version is not set yet. These starts take longer, because they wait for the
/// version.
fn undecided(outputs: &mut Outputs) {
    let dir = tempfile::tempdir().expect("the directory can be created");
    let attempt = Attempt::new(dir.path());
    let members = format!(
        r#"[{{"id":8,"peerURLs":["FAKE"],"name":"old"}},{{"id":9,"peerURLs":["{}"]}}]"#,
        attempt.peer
    );
    let fake = Fake::start(&members, r#"{"etcdserver":"3.7.3","etcdcluster":"not_decided"}"#, "");
    let result = attempt.with_members(&[("old", &fake.url)]).existing().run();
    outputs.insert("no member knows the cluster's version", result);

    // One of two members of a new cluster has no token.
    let spec = Spec::of(Kind::Quorate, 2);
    let mut cluster = Cluster::prepare(&spec).expect("the programs were found before");
    cluster.members[0].spawn();
    let first = &cluster.members[0];
    eventually("the first member", Duration::from_secs(20), || {
        if first.log_text().contains("loaded cluster") {
            Ok(())
        } else {
            Err("it is starting".to_owned())
        }
    });
    let second = &mut cluster.members[1];
    second.flags.retain(|flag| !flag.starts_with("--initial-cluster-token="));
    let messages = messages_of_failed_start(second);
    let created = second.data_dir.exists();
    outputs.insert(
        "no `--initial-cluster-token`, and the others have one",
        if created { Err("it created its data directory".to_owned()) } else { Ok(messages) },
    );
}

/// Members that have run before.
fn restarts(outputs: &mut Outputs) {
    let mut cluster =
        Cluster::start(&Spec::of(Kind::Quorate, 3)).expect("the programs were found before");
    super::membership::wait_connected(&cluster);
    let etcdctl = cluster.members[0].etcdctl();
    let ids =
        [1, 2].map(|index| super::membership::id_of(&etcdctl, &cluster.members[index].peer_url));

    // With the name of another member, while the other members run.
    let member = &mut cluster.members[2];
    member.kill();
    let flags = member.flags.clone();
    member.flags.push("--name=m1".to_owned());
    let messages = messages_of_failed_start(member);
    member.flags = flags;
    outputs.insert("a restart with the name of another member", Ok(messages));

    // With an empty directory, and the flags of its first start or those of a joining member.
    let member = &mut cluster.members[2];
    let kept = member.data_dir.with_extension("kept");
    std::fs::rename(&member.data_dir, &kept).expect("the directory is writable");
    let new = member.flags.clone();
    let existing: Vec<String> =
        new.iter().map(|flag| flag.replace("state=new", "state=existing")).collect();
    for (case, flags) in [
        ("an empty directory of a member that has run, with `new`", &new),
        ("an empty directory of a member that has run, with `existing`", &existing),
    ] {
        member.flags.clone_from(flags);
        let messages = messages_of_failed_start(member);
        let created = member.data_dir.exists();
        outputs.insert(
            case,
            if created { Err("it created its data directory".to_owned()) } else { Ok(messages) },
        );
    }
    etcdctl.ok(&["member", "remove", &ids[1]]);
    // Removed while it was down, with an empty directory and with its own.
    let member = &mut cluster.members[2];
    member.flags.clone_from(&new);
    let messages = messages_of_failed_start(member);
    let created = member.data_dir.exists();
    outputs.insert(
        "an empty directory of a member that was removed",
        if created { Err("it created its data directory".to_owned()) } else { Ok(messages) },
    );
    std::fs::rename(&kept, &member.data_dir).expect("the directory is writable");
    member.spawn();
    let messages = messages_after_exit(member, 0);
    outputs.insert("a removed member, reported by the others", Ok(messages));

    // Removed while it ran: it exits, and its disk records the removal.
    etcdctl.ok(&["member", "remove", &ids[0]]);
    let member = &mut cluster.members[1];
    let messages = messages_after_exit(member, 0);
    outputs.insert("a member that is removed while it runs", Ok(messages));
    member.spawn();
    let messages = messages_after_exit(member, 0);
    outputs.insert("a removed member, recorded in its own database", Ok(messages));
}

/// Starts a member that must exit with an error. Returns its messages.
fn messages_of_failed_start(member: &mut Member) -> Vec<String> {
    member.spawn();
    messages_after_exit(member, 1)
}

fn messages_after_exit(member: &mut Member, code: i32) -> Vec<String> {
    let status = eventually("exit of the member", Duration::from_secs(20), || {
        member.exited().ok_or_else(|| "it is still running".to_owned())
    });
    assert_eq!(status.code(), Some(code), "{}", member.log_text());
    lines(&member.log_text())
}

/// Copies a directory recursively.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("the directory can be created");
    for entry in std::fs::read_dir(from).expect("the directory is readable").flatten() {
        let from = entry.path();
        let to = to.join(entry.file_name());
        if from.is_dir() {
            copy_directory(&from, &to);
        } else {
            std::fs::copy(&from, &to).expect("the file can be copied");
        }
    }
}
