//! `quorate-backup schedule`, with the variables of the packages' settings file.
//!
//! `tests/release/test_backups.py` runs it under systemd.

mod machines;
mod undo;

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use testkit::process::Log;
use testkit::{
    Cluster, Kind, Member, Process, Spec, eventually, initial_cluster, ports, report_skipped_test,
    required_metric, tool,
};

const DEADLINE: Duration = Duration::from_secs(90);

#[test]
fn a_second_machine_takes_over_and_a_point_in_time_is_restored() {
    takes_over_and_restores(Kind::Quorate);
}

#[test]
fn etcd_is_saved_and_restored_too() {
    takes_over_and_restores(Kind::Etcd);
}

fn takes_over_and_restores(kind: Kind) {
    let Some(mut cluster) = start(kind) else { return };
    let mut site = Site::new(&cluster);
    site.set("ARCHIVE", "true");
    site.set("RETENTION_COUNT", "2");
    site.set_key("a key that only this test uses, of 32 bytes");
    let mut first = site.service("a");
    first.await_log("saved and verified revision 1");
    first.await_log("the backups are encrypted");
    assert!(site.ok(&["list"]).contains("B  encrypted  verified"));
    let second = site.service("b");
    second.await_log("standing by: \"a\"");
    second.await_metric("last_success_timestamp_seconds", |time| time > 0.0);
    assert_eq!(site.backups().len(), 1);

    first.process.kill();
    second.await_metric("active", |active| active == 1.0);
    second.await_log("archiving the revisions");
    cluster.etcdctl().ok(&["put", "key", "kept"]);
    site.await_archive(2);
    let time = site.time_after_last_revision();
    cluster.etcdctl().ok(&["del", "key"]);
    site.await_archive(3);
    site.ok(&["schedule", "--now"]);
    cluster.members[0].kill();
    second.await_metric("failing", |failing| failing == 1.0);
    let old = site.backups();
    assert_eq!(old.len(), 2);

    // The new cluster has the address of the old one, and the service continues to run.
    let lost = &cluster.members[0];
    let urls = (lost.client_url.clone(), lost.peer_url.clone());
    let mut member = Member::new(kind, "new", urls.0, urls.1, cluster.dir());
    let [name, data_dir, peer_urls, _token] = member.restore_flags("");
    site.ok(&["restore", &name, &data_dir, &peer_urls, &time]);
    member.configure([initial_cluster([&member])]);
    member.start();
    assert_eq!(member.etcdctl().ok(&["get", "key"]), "key\nkept\n");
    second.await_log("saved and verified");
    site.ok(&["schedule", "--now", "--retention-count=1"]);
    let all = site.backups();
    assert_eq!((all.len(), &all[1..]), (3, &old[..]), "only the new cluster's backups expire");
    let elsewhere = format!("--data-dir={}", site.path("other").display());
    let restore = ["restore", &name, &elsewhere, &peer_urls, "--latest"];
    site.fails(&restore, 1, "choose with --backup");
    assert!(site.ok(&[&restore[..], &["--backup", &old[1]]].concat()).contains("\"revision\":3"));

    // A renamed directory, whose manifests name the old one.
    drop(second);
    fs::rename(site.path("store/orders"), site.path("store/moved")).expect("the store is writable");
    site.set("DIRECTORY", "moved");
    let elsewhere = format!("--data-dir={}", site.path("third").display());
    let restore = ["restore", &name, &elsewhere, &peer_urls, "--latest", "--backup", &old[1]];
    assert!(site.ok(&restore).contains("\"revision\":3"));
}

#[test]
fn a_backup_from_a_damaged_member_is_taken_from_another() {
    // The pages of etcd have no checksums, so only the other voters show its damage.
    for (kind, verification) in [(Kind::Quorate, "PageChecksums"), (Kind::Etcd, "OtherVoter")] {
        let Some(cluster) = tool("etcdctl").and_then(|_| Cluster::start(&Spec::of(kind, 3))) else {
            return report_skipped_test("scheduled backups", "etcd is missing; run `make tools`");
        };
        // The later keys leave the record in a page that is not written again.
        cluster.etcdctl().ok(&["put", "account", "balance=100"]);
        for _ in 0..10 {
            cluster.etcdctl().ok(&["put", "filler", &"f".repeat(1500)]);
        }
        cluster.etcdctl().ok(&["put", "last", "is-committed"]);
        let database = cluster.members[0].database();
        let positions = |text: &[u8]| -> Vec<usize> {
            let bytes = fs::read(&database).expect("a database");
            (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text)).collect()
        };
        eventually("the commit", DEADLINE, || {
            positions(b"is-committed").pop().ok_or("the last key is not in the file".to_owned())
        });
        let file = fs::File::options().write(true).open(&database).expect("a database");
        for at in positions(b"balance=100") {
            file.write_all_at(b"balance=900", at as u64).expect("the file is writable");
        }

        let urls: Vec<&str> = cluster.members.iter().map(|member| &*member.client_url).collect();
        let site = Site::at(cluster.dir(), &urls.join(","));
        site.ok(&["schedule", "--now"]);
        let stored = files(&site.cluster_dir().join("snapshots"));
        assert_eq!(stored.len(), 2, "only one snapshot and its manifest: {stored:?}");
        let manifest = stored.iter().find(|file| file.extension() == Some("json".as_ref()));
        let manifest = fs::read(manifest.expect("a manifest")).expect("the store is readable");
        let manifest: Value = serde_json::from_slice(&manifest).expect("a manifest");
        assert_eq!(manifest["verification"], verification);

        let mut member = Member::local(kind, "new", "http", cluster.dir());
        let [name, data_dir, peer_urls, _token] = member.restore_flags("");
        site.ok(&["restore", &name, &data_dir, &peer_urls]);
        member.configure([initial_cluster([&member])]);
        member.start();
        assert_eq!(member.etcdctl().ok(&["get", "account"]), "account\nbalance=100\n");
    }
}

#[test]
fn a_restore_succeeds_only_if_the_member_gets_its_data() {
    let Some(mut cluster) = start(Kind::Quorate) else { return };
    let mut site = Site::new(&cluster);
    site.ok(&["schedule", "--now"]);
    cluster.etcdctl().ok(&["put", "key", "kept"]);
    site.ok(&["schedule", "--now"]);
    let older = site.backups().remove(1);
    let old = &mut cluster.members[0];
    old.kill();
    let token = old.flags.iter().find_map(|flag| flag.strip_prefix("--initial-cluster-token="));
    let [name, data_dir, peer_urls, token] = old.restore_flags(token.unwrap());
    let restore = ["restore", &name, &data_dir, &peer_urls, &token];
    site.fails(&restore, 1, "has the data of an earlier cluster");

    // The log is on another disk, and only the old database is moved away at first.
    let wal_dir = site.path("wal").display().to_string();
    fs::rename(old.data_dir.join("member/wal"), &wal_dir).unwrap();
    fs::remove_dir_all(&old.data_dir).unwrap();
    site.variables.push(("ETCD_WAL_DIR".to_owned(), wal_dir.clone()));
    site.fails(&restore, 1, "use an empty directory");
    fs::remove_dir_all(&wal_dir).unwrap();
    let raised = |result: String| {
        serde_json::from_str::<Value>(&result).unwrap()["raisedRevision"].as_i64().unwrap()
    };
    assert!(raised(site.ok(&restore)) < 10_i64.pow(14));
    assert!(site.ok(&restore).contains("restored already"));
    site.fails(&[&restore[..], &["--backup", &older]].concat(), 1, "another snapshot");
    site.fails(&[&restore[..], &["--revision=2"]].concat(), 1, "another snapshot");
    old.set_flag("wal-dir", &wal_dir);
    old.start();
    assert_eq!(old.etcdctl().ok(&["del", "key"]), "1\n");
    old.kill();
    site.fails(&restore, 1, "has changed since its restore");

    // A cluster with 16 digits has a backup, and then an earlier one is restored.
    let seen = 1_700_000_000_000_000;
    let flag = format!("--seen-revision={seen}");
    fs::remove_dir_all(&old.data_dir).unwrap();
    fs::remove_dir_all(&wal_dir).unwrap();
    let long = raised(site.ok(&["restore", &name, &data_dir, &peer_urls, &flag]));
    assert!(long > seen);
    old.start();
    site.ok(&["schedule", "--now"]);
    let elsewhere = format!("--data-dir={}", site.path("other").display());
    let restore = ["restore", &name, &elsewhere, &peer_urls, "--wal-dir=", "--backup", &older];
    assert!(raised(site.ok(&restore)) > long);
}

#[test]
fn a_restore_revives_no_access_that_was_revoked_before_its_target() {
    for kind in [Kind::Quorate, Kind::Etcd] {
        let Some(cluster) = start(kind) else { return };
        let root = cluster.etcdctl().flag("--user", "root:password");
        root.ok(&["user", "add", "root:password"]);
        root.ok(&["user", "add", "former:password"]);
        root.ok(&["auth", "enable"]);
        let mut site = Site::new(&cluster);
        site.set("ARCHIVE", "true");
        site.variables.push(("ETCDCTL_USER".to_owned(), "root:password".to_owned()));
        let service = site.service("a");
        service.await_log("the backup is complete");
        let first = format!("--backup={}", site.backups()[0]);
        root.ok(&["put", "key", "known"]);
        site.await_archive(2);
        let before = site.time_after_last_revision();

        root.ok(&["user", "delete", "former"]);
        service.await_log("because users, roles or auth have changed");
        let idle = site.time_after_last_revision();
        root.ok(&["put", "key", "secret"]);
        site.await_archive(3);
        eventually("the second backup", DEADLINE, || {
            (site.backups().len() > 1).then_some(()).ok_or_else(|| service.log.text())
        });
        drop(service);

        let [name, _, peer_urls, _] = cluster.members[0].restore_flags("");
        let data_dir = format!("--data-dir={}", site.path("restored").display());
        let restore = ["restore", &name, &data_dir, &peer_urls];
        for target in ["--latest", "--revision=3", &idle] {
            site.fails(&[&restore[..], &[&first, target]].concat(), 1, "revoked access");
        }
        for (flags, revision) in [
            (&[first.as_str(), &before][..], 2),
            (&[&first, "--latest", "--accept-old-users"], 3),
            (&["--latest"], 3),
        ] {
            let result = site.ok(&[&restore[..], flags].concat());
            assert!(result.contains(&format!("\"revision\":{revision}")), "{flags:?}: {result}");
            fs::remove_dir_all(site.path("restored")).unwrap();
        }
    }
}

#[test]
fn a_backup_from_a_clock_that_is_behind_does_not_pass_for_an_earlier_state() {
    let Some(cluster) = start(Kind::Quorate) else { return };
    let mut site = Site::new(&cluster);
    site.set("ARCHIVE", "TRUE");
    let service = site.service("a");
    service.await_log("the backup is complete");
    service.await_log("the backups are NOT encrypted");
    cluster.etcdctl().ok(&["put", "key", "later"]);
    site.await_archive(2);
    drop(service);
    site.ok(&["schedule", "--now"]);
    site.set_time_of_backups("2020-06-01T00:00:00Z");
    let [name, _, peer_urls, _] = cluster.members[0].restore_flags("");
    let data_dir = format!("--data-dir={}", site.path("restored").display());
    let restore = ["restore", &name, &data_dir, &peer_urls, "--time=2020-06-02T00:00:00Z"];
    site.fails(&restore, 1, "a clock was wrong");
}

#[test]
fn the_backup_from_before_a_recovery_stays_with_or_without_an_archive() {
    let Some(mut cluster) = start(Kind::Quorate) else { return };
    let mut plain = Site::new(&cluster);
    plain.set("DIRECTORY", "plain");
    let mut archived = Site::new(&cluster);
    archived.set("ARCHIVE", "true");
    plain.ok(&["schedule", "--now"]);
    let service = archived.service("a");
    service.await_log("saved and verified revision 1");
    cluster.etcdctl().ok(&["put", "key", "kept"]);
    archived.await_archive(2);
    let time = archived.time_after_last_revision();

    // The only member of a cluster would need no recovery.
    cluster.etcdctl().ok(&["member", "add", "lost", "--learner", "--peer-urls=http://127.0.0.1:1"]);
    let member = &mut cluster.members[0];
    member.kill();
    let mut recover = Command::new(testkit::quorate());
    recover.args(["util", "recover", "--data-dir"]).arg(&member.data_dir);
    let shown = String::from_utf8(recover.output().unwrap().stdout).unwrap();
    let ids = shown[shown.rfind("--member-id").unwrap()..].split_whitespace().take(4);
    assert!(recover.args(ids).output().unwrap().status.success());
    member.start();
    service.await_log("as in a recovery of its quorum");
    service.await_log("starting a backup, because the cluster has lost revisions");
    drop(service);
    for site in [&plain, &archived] {
        site.ok(&["schedule", "--now", "--retention-count=1"]);
        assert_eq!(site.backups().len(), 2);
    }
    let [name, _, peer_urls, _] = member.restore_flags("");
    let data_dir = format!("--data-dir={}", archived.path("restored").display());
    let restored = archived.ok(&["restore", &name, &data_dir, &peer_urls, &time]);
    assert!(restored.contains("\"revision\":2"), "{restored}");
}

#[test]
fn missed_times_cause_one_backup_and_a_machine_that_fails_yields() {
    let Some(cluster) = start(Kind::Quorate) else { return };
    let mut site = Site::new(&cluster);
    site.set("SCHEDULE", "@yearly");
    site.set("RETENTION_COUNT", "1");
    site.ok(&["schedule", "--now"]);
    let snapshots = site.cluster_dir().join("snapshots");
    site.set_time_of_backups("2020-06-01T00:00:00Z");
    let old = site.backups();
    let abandoned = "scheduled-20200101-000000-0123abcd.0123abcd.db.gz";
    let left = [abandoned.to_owned(), format!("{abandoned}#1")];
    let foreign = [
        "by-hand.0123abcd.db.gz".to_owned(),
        "scheduled-20200102-000000-0123abcd.0123abcd.json".to_owned(),
    ];
    for name in left.iter().chain(&foreign) {
        fs::write(snapshots.join(name), "{}").unwrap();
    }

    site.set("SCRATCH_DIR", "/nonexistent");
    let broken = site.service("a");
    broken.await_log("the backup has failed: cannot use the scratch directory");
    broken.await_metric("failing", |failing| failing == 1.0);
    broken.await_metric("last_success_timestamp_seconds", |time| time == 1_590_969_600.0);
    assert_eq!(site.backups(), old);
    site.set("SCRATCH_DIR", "");
    let working = site.service("b");
    working.await_log("the backup is complete");
    broken.await_metric("last_success_timestamp_seconds", |time| time > 1_590_969_600.0);
    broken.await_metric("failing", |failing| failing == 0.0);
    assert_eq!(working.log.text().matches("starting a backup").count(), 1);
    let new = site.backups();
    assert!(new.len() == 1 && new != old, "{new:?}");
    assert!(left.iter().all(|name| !snapshots.join(name).exists()));
    assert!(foreign.iter().all(|name| snapshots.join(name).exists()));

    site.set_key("a key that only this machine has, of 32 bytes");
    site.fails(&["schedule", "--now"], 1, "use the same key on all machines");
}

#[test]
fn an_invalid_setting_is_named_and_prevents_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    for (name, value, expected) in [
        ("RETENTION_CUONT", "3", "QUORATE_BACKUP_RETENTION_CUONT is no setting"),
        ("NOW", "true", "is no setting"),
        ("ARCHIVE", "yes", "expected true or false"),
        ("RETENTION_COUNT", "0", "expected a number from 1"),
        ("RETENTION_MAX_AGE", "30", "such as 30d"),
        ("RETENTION_MAX_AGE", "-1d", "such as 30d"),
        ("SCHEDULE", "0 25 * * *", "correct the hour"),
        ("SCHEDULE", "0 3 30 2 *", "matches no date"),
        ("TIME_ZONE", "Mars/Olympus", "Mars/Olympus is unknown"),
        ("STORE", "", "--store"),
    ] {
        let mut site = Site::at(dir.path(), "http://127.0.0.1:1");
        site.set(name, value);
        site.fails(&["schedule", "--now"], 2, expected);
    }
    let mut site = Site::at(dir.path(), "http://127.0.0.1:1");
    site.set("S3_ENDPOINT", "http://127.0.0.1:1");
    site.fails(&["list"], 2, "set QUORATE_BACKUP_STORE_ENDPOINT");
    let mut site = Site::at(dir.path(), "http://127.0.0.1:1");
    site.set("STORE", "s3://backups");
    site.set("STORE_ENDPOINT", "http://not a host");
    site.fails(&["list"], 1, "in QUORATE_BACKUP_STORE_ENDPOINT");
}

#[test]
fn a_secret_in_the_wrong_setting_is_not_printed() {
    let dir = tempfile::tempdir().unwrap();
    let connection = "DefaultEndpointsProtocol=https;AccountName=a;AccountKey=hidden";
    let key = "hidden ".repeat(300);
    for (store, name, value, expected) in [
        (connection, "UNUSED", "", "not a connection string"),
        ("az://a/c", "QUORATE_BACKUP_STORE_ENDPOINT", connection, "expected an HTTP URL"),
        ("az://a/c", "AZURE_STORAGE_CONNECTION_STRING", connection, "is not supported"),
        ("gs://b", "GOOGLE_APPLICATION_CREDENTIALS", &key, "put it into a file"),
    ] {
        let mut site = Site::at(dir.path(), "http://127.0.0.1:1");
        site.set("STORE", store);
        site.set("STORE_ENDPOINT", "http://127.0.0.1:1");
        site.set("STORE_RETRIES", "0");
        let mut command = site.command(&["list"]);
        command.env("AZURE_MSI_ENDPOINT", "http://127.0.0.1:1");
        command.env("GCE_METADATA_HOST", "127.0.0.1:1").env("GCE_METADATA_IP", "127.0.0.1:1");
        let errors = String::from_utf8(command.env(name, value).output().unwrap().stderr).unwrap();
        assert!(errors.contains(expected) && !errors.contains("hidden"), "{errors}");
    }
}

fn start(kind: Kind) -> Option<Cluster> {
    let cluster = tool("etcdctl").and_then(|_| Cluster::start(&Spec::of(kind, 1)));
    if cluster.is_none() {
        report_skipped_test("scheduled backups", "etcd is missing; run `make tools`");
    }
    cluster
}

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir)
        .expect("the store is readable")
        .map(|entry| entry.expect("the store is readable").path())
        .collect()
}

/// A store in a directory, and the settings of the machines.
struct Site {
    dir: PathBuf,
    variables: Vec<(String, String)>,
}

struct Service {
    process: Process,
    log: Log,
    metrics: String,
}

impl Site {
    fn new(cluster: &Cluster) -> Self {
        Self::at(cluster.dir(), &cluster.members[0].client_url)
    }

    fn at(dir: &Path, endpoint: &str) -> Self {
        let variables = vec![("ETCDCTL_ENDPOINTS".to_owned(), endpoint.to_owned())];
        let mut site = Self { dir: dir.to_owned(), variables };
        let store = site.path("store");
        fs::create_dir_all(&store).expect("the directory is writable");
        site.set("STORE", store.to_str().expect("UTF-8"));
        site.set("DIRECTORY", "orders");
        site.set("SCHEDULE", "0 0 29 2 *");
        site.set("INTERVAL_MS", "250");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn set(&mut self, name: &str, value: &str) {
        self.variables.push((format!("QUORATE_BACKUP_{name}"), value.to_owned()));
    }

    fn set_key(&mut self, key: &str) {
        let file = self.path("key");
        fs::write(&file, key).expect("the directory is writable");
        self.set("ENCRYPTION_KEY_FILE", file.to_str().expect("UTF-8"));
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(testkit::quorate().with_file_name("quorate-backup"));
        command.env_clear().env("TMPDIR", &self.dir).envs(self.variables.clone()).args(arguments);
        command
    }

    #[track_caller]
    fn ok(&self, arguments: &[&str]) -> String {
        let output = self.command(arguments).output().expect("it starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    #[track_caller]
    fn fails(&self, arguments: &[&str], code: i32, expected: &str) {
        let output = self.command(arguments).output().expect("it starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && errors.contains(expected), "{errors}");
    }

    fn service(&self, machine: &str) -> Service {
        let metrics = format!("127.0.0.1:{}", ports::free());
        let mut log = Log::new(self.path(&format!("{machine}.log")));
        // As under systemd, the service and its tasks have only the file.
        let file = self.path(&format!("{machine}.conf"));
        let lines = self.variables.iter().map(|(name, value)| format!("export {name}={value}\r\n"));
        fs::write(&file, lines.collect::<String>()).expect("the directory is writable");
        let mut command = self.command(&["schedule", "--machine", machine, "--config-file"]);
        command.arg(file).env_clear().env("TMPDIR", &self.dir);
        let process =
            Process::spawn_logged(command.env("QUORATE_BACKUP_LISTEN", &metrics), &mut log);
        Service { process, log, metrics }
    }

    /// The names of the good backups, newest first.
    fn backups(&self) -> Vec<String> {
        let list = self.ok(&["list"]);
        let good = list.lines().filter(|line| line.ends_with("verified"));
        good.map(|line| line.split_whitespace().next().expect("a name").to_owned()).collect()
    }

    /// The directory of the only cluster.
    fn cluster_dir(&self) -> PathBuf {
        files(&self.path("store/orders")).remove(0)
    }

    /// Only without encryption, with which the manifests are authenticated.
    fn set_time_of_backups(&self, time: &str) {
        let files = files(&self.cluster_dir().join("snapshots")).into_iter();
        for file in files.filter(|file| file.extension().expect("an extension") == "json") {
            let mut manifest: Value =
                serde_json::from_slice(&fs::read(&file).expect("a manifest")).expect("a manifest");
            manifest["time"] = time.into();
            fs::write(&file, manifest.to_string()).expect("the store is writable");
        }
    }

    fn head(&self) -> Value {
        let head = fs::read(self.cluster_dir().join("revisions/head.json"));
        serde_json::from_slice(&head.unwrap_or_default()).unwrap_or_default()
    }

    /// The flag for a time that the archive reaches. A head takes its time before it collects its
    /// revisions, so only the next one is sure to be later than all of them.
    fn time_after_last_revision(&self) -> String {
        let first = self.head()["time"].clone();
        eventually("a later head", DEADLINE, || {
            let head = self.head();
            let time = head["time"].as_str().filter(|time| first != *time);
            time.map(|time| format!("--time={time}")).ok_or(head.to_string())
        })
    }

    fn await_archive(&self, revision: i64) {
        eventually("the archive", DEADLINE, || {
            let head = self.head();
            (head["revision"] == revision).then_some(()).ok_or(head.to_string())
        });
    }
}

impl Service {
    fn await_log(&self, text: &str) {
        eventually(text, DEADLINE, || {
            let log = self.log.text();
            log.contains(text).then_some(()).ok_or(log)
        });
    }

    fn await_metric(&self, name: &str, holds: impl Fn(f64) -> bool) {
        eventually(name, DEADLINE, || {
            let value = required_metric(&self.metrics, &format!("quorate_backup_{name}"));
            holds(value).then_some(()).ok_or_else(|| format!("{value}\n{}", self.log.text()))
        });
    }
}
