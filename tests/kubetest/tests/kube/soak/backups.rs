//! The scheduled backups of the soak, with their archive, and the restore test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use testkit::process::{Log, Process};
use testkit::{Kind, Member, eventually, metrics, ports, quorate};

use super::growth::{self, Amount, Sample};
use super::store::{self, ROOT, Store};
use super::{SOON, assert_same};
use crate::control::run;

/// The oldest backup is older than three rounds, so a restore from it replays the archive across
/// a kill, a hung disk and a replacement.
const SCHEDULE: [&str; 3] = ["--schedule=*/2 * * * *", "--retention-count=8", "--archive"];

/// Two periods of the schedule, and time for the backup itself.
const BACKUP_AGE_MAX: Duration = Duration::from_secs(5 * 60);

pub(super) struct Backups {
    service: Process,
    log: Log,
    /// The address of the service's metrics.
    address: String,
    dir: PathBuf,
}

impl Backups {
    pub(super) fn start(store: &Store, dir: &Path) -> Self {
        let dir = dir.join("backups");
        for name in ["store", "scratch"] {
            fs::create_dir_all(dir.join(name)).expect("the directory is writable");
        }
        fs::write(dir.join("key"), "0123456789abcdefghijklmnopqrstuvwxyz").expect("written");
        let address = format!("127.0.0.1:{}", ports::free());
        let mut log = Log::new(dir.join("log"));
        let mut schedule = command("schedule", &dir);
        schedule.args(SCHEDULE).arg(format!("--listen={address}"));
        schedule.arg("--scratch-dir").arg(dir.join("scratch"));
        schedule.arg(format!("--endpoints={}", store.urls().join(","))).args(store.client_flags());
        Self { service: Process::spawn_logged(&mut schedule, &mut log), log, address, dir }
    }

    /// Restores the current revision from an old snapshot and the archive, and compares all keys.
    pub(super) fn test_restore(&self, store: &Store) {
        let all = ["get", "", "--from-key"];
        let original = store.etcdctl().json(&all);
        let dir = tempfile::tempdir_in(&self.dir).expect("the directory is writable");
        let mut member = Member::local(Kind::Quorate, "restored", "http", dir.path());
        member.configure([testkit::initial_cluster([&member])]);
        let mut restore = command("restore", &self.dir);
        restore.arg(format!("--revision={}", original["header"]["revision"]));
        restore.args(member.restore_flags("restored")).args(["--backup", &self.old_backup()]);
        // The archive is some seconds behind.
        eventually("a restore", SOON, || {
            let output = restore.output().expect("quorate-backup starts");
            if output.status.success() { Ok(()) } else { Err(format!("{output:?}")) }
        });
        member.start();
        let restored = store::with_flags(&[member.endpoint()], &[ROOT.to_owned()]).json(&all);
        let [original, restored] = [&original, &restored].map(|response| {
            let mut pairs = store::pairs_of(response);
            // A lease may expire in the restored member.
            pairs.retain(|_, pair| pair["lease"].is_null());
            pairs
        });
        assert!(original.len() > 1_000, "the store has only {} keys", original.len());
        assert_same("the restored revision", &original, &restored);
    }

    /// The name of the second oldest backup; the retention may delete the oldest at any moment.
    fn old_backup(&self) -> String {
        let list = run(&mut command("list", &self.dir));
        let mut names = list.split_whitespace().filter(|word| word.starts_with("scheduled-"));
        names.nth_back(1).unwrap_or_else(|| panic!("too few backups: {list}")).to_owned()
    }

    pub(super) fn assert_healthy(&mut self) {
        assert_eq!(self.service.exited(), None, "{}", self.log.tail(20));
        eventually("a recent backup and an archive that works", SOON, || {
            let text = metrics::of(&self.address);
            let saved = metrics::total(&text, "quorate_backup_last_success_timestamp_seconds");
            let saved = UNIX_EPOCH + Duration::from_secs_f64(saved);
            let is_failing = metrics::find(&text, "quorate_backup_failing") != Some(0.0);
            if is_failing || saved + BACKUP_AGE_MAX < SystemTime::now() {
                return Err(format!("{text}{}", self.log.tail(20)));
            }
            Ok(())
        });
    }

    pub(super) fn usage(&self) -> Sample {
        let mut sample = growth::of_process("backup service", self.service.id());
        let archiver = archiver_of(self.service.id());
        sample.extend(growth::of_process("archiver", archiver));
        // The archive has a file for every few seconds since the oldest backup, so their number
        // varies with the time since the last one.
        let files = growth::of_files("backups", &self.dir).into_iter();
        sample.extend(files.map(|(name, amount)| (name, Amount::Varying(amount.value()))));
        sample
    }
}

/// The ID of the archiver, which is the service's only child between two backups.
fn archiver_of(service: u32) -> u32 {
    eventually("an archiver", SOON, || {
        let read = |path: PathBuf| fs::read_to_string(path).unwrap_or_default();
        let threads = fs::read_dir(format!("/proc/{service}/task")).expect("the service runs");
        let children: String =
            threads.flatten().map(|thread| read(thread.path().join("children"))).collect();
        children.trim().parse().map_err(|_| format!("the children are {children:?}"))
    })
}

/// `quorate-backup` with the flags of the store.
fn command(name: &str, dir: &Path) -> Command {
    let mut command = Command::new(quorate().with_file_name("quorate-backup"));
    command.args([name, "--directory=soak", "--store"]).arg(dir.join("store"));
    command.arg("--encryption-key-file").arg(dir.join("key"));
    command
}
