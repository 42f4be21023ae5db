//! `quorate util check`: verifies the checksums of a data directory, a database or a snapshot.
//!
//! A running member reuses the pages of earlier commits, which would look like damage. The lock of
//! the database is therefore tested before and after the check. It is not kept in between, because
//! that would prevent the member from starting.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use backend::Report;
use clap::Args;
use platform::{Disk, DiskFile, OpenMode, RealDisk};
use readable::printable;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

use crate::recover::{shell_word, shown};
use crate::show;

const EXIT_DAMAGED: i32 = 1;
const EXIT_NOT_CHECKED: i32 = 2;

/// Pages are multiples of this size. etcd recognises the SHA-256 of a snapshot by the remainder.
const SECTOR_BYTES: u64 = 512;

/// Contains both meta pages for every page size, so each commit changes these bytes.
const HEAD_BYTES: u64 = 128 << 10;

const READ_BYTES: usize = 1 << 20;

const EXPECTED: &str =
    "expected a data directory, its file member/snap/db, or a file of `etcdctl snapshot save`";

/// Verifies the checksums of a data directory, a database or a snapshot, and names the damaged keys
///
/// Changes nothing. The member of a data directory must be stopped.
/// Exits with 0 if it finds no damage, 1 if it finds damage, and 2 if it cannot check.
#[derive(Debug, Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Flags {
    /// A data directory, a file such as member/snap/db, or a file of `etcdctl snapshot save`
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// The WAL directory, if it is outside the data directory
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
}

/// The files that a path stands for.
struct Files {
    databases: Vec<PathBuf>,
    wal_dir: Option<PathBuf>,
    /// They are in a data directory, so one that is not a database has been destroyed.
    is_member: bool,
}

#[derive(Debug, Default)]
struct Findings {
    text: String,
    /// Present if there is damage.
    remedy: Option<&'static str>,
    has_uncovered_pages: bool,
}

pub(crate) fn main(flags: &Flags) {
    match check(&RealDisk, flags) {
        Ok(findings) => {
            show(&findings.text);
            if findings.remedy.is_some() {
                std::process::exit(EXIT_DAMAGED);
            }
        }
        Err(error) => {
            eprintln!("quorate: {}", printable(&format!("{error:#}")));
            std::process::exit(EXIT_NOT_CHECKED);
        }
    }
}

fn check(disk: &dyn Disk, flags: &Flags) -> Result<Findings> {
    let files = Files::find(disk, flags)?;
    let heads = || -> Result<Vec<Vec<u8>>> {
        files.databases.iter().map(|path| head_if_unused(disk, path)).collect()
    };
    let before = heads()?;
    let mut findings = Findings::default();
    for (path, head) in files.databases.iter().zip(&before) {
        if !files.is_member {
            reject_other_formats(path, head)?;
        }
        findings.check_database(disk, path, files.is_member)?;
    }
    if let Some(dir) = &files.wal_dir {
        findings.check_log(disk, dir)?;
    } else if files.is_member {
        findings.line("log", "not checked, because it is not here; set --wal-dir");
    }
    ensure!(
        heads()? == before,
        "{} has changed during the check; stop the process that writes it, and check again",
        flags.path.display()
    );
    findings.conclude();
    Ok(findings)
}

impl Files {
    fn find(disk: &dyn Disk, flags: &Flags) -> Result<Files> {
        let path = &flags.path;
        let mut wal_dir = flags.wal_dir.clone();
        let names = match disk.read_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
                return Ok(Files { databases: vec![path.clone()], wal_dir, is_member: false });
            }
            names => names.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        let (snap_dir, default_wal_dir) = if has("member") {
            (path.join("member/snap"), path.join("member/wal"))
        } else if has("snap") {
            (path.join("snap"), path.join("wal"))
        } else if has("db") {
            // A path such as `.` has no last name to replace.
            let wal = path.file_name().map_or(path.join("../wal"), |_| path.with_file_name("wal"));
            (path.clone(), wal)
        } else if wal::exists(disk, path)? {
            bail!(
                "{} is a WAL directory; name the data directory, and set --wal-dir if the WAL is outside it",
                path.display()
            );
        } else {
            bail!("{} contains no member; {EXPECTED}", path.display());
        };
        if wal_dir.is_none() && wal::exists(disk, &default_wal_dir)? {
            wal_dir = Some(default_wal_dir);
        }
        let mut names = disk
            .read_dir(&snap_dir)
            .with_context(|| format!("cannot read {}", snap_dir.display()))?;
        // At its next start, the member may replace its database with one that it has received.
        names.retain(|name| name == "db" || name.ends_with(".snap.db"));
        names.sort();
        ensure!(
            !names.is_empty(),
            "{} is missing; to check a file such as db.broken, name that file",
            snap_dir.join("db").display()
        );
        let databases = names.iter().map(|name| snap_dir.join(name)).collect();
        Ok(Files { databases, wal_dir, is_member: true })
    }
}

/// The first bytes of a file that no member has locked.
fn head_if_unused(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>> {
    let failed = || format!("cannot read {}", path.display());
    let file = disk.open(path, OpenMode::Read).with_context(failed)?;
    // A file system that cannot lock a file for a reader, such as NFS, leaves the comparison of the
    // first bytes.
    ensure!(
        file.try_lock_exclusive().unwrap_or(true),
        "{} is in use by a running member; stop the member first, or check a file of `etcdctl snapshot save`",
        path.display()
    );
    let mut head = vec![0; file.len().with_context(failed)?.min(HEAD_BYTES) as usize];
    file.read_exact_at(&mut head, 0).with_context(failed)?;
    Ok(head)
}

/// Explains the files that people mistake for a snapshot.
fn reject_other_formats(path: &Path, head: &[u8]) -> Result<()> {
    let name = path.display();
    ensure!(!head.is_empty(), "{name} is empty; {EXPECTED}");
    ensure!(
        !head.starts_with(b"\x1f\x8b"),
        "{name} is compressed; unpack it with `gunzip < {} > snapshot.db`, and check snapshot.db",
        shell_word(path)
    );
    ensure!(
        !head.starts_with(b"QUORATE\x01"),
        "{name} is an encrypted backup; `quorate-backup restore` into an empty directory verifies it, and names the damaged keys"
    );
    Ok(())
}

impl Findings {
    fn check_database(&mut self, disk: &dyn Disk, path: &Path, is_member: bool) -> Result<()> {
        let failed = || format!("cannot read {}", path.display());
        let file = disk.open(path, OpenMode::Read).with_context(failed)?;
        let bytes = file.len().with_context(failed)?;
        let is_snapshot = bytes > SECTOR_BYTES && bytes % SECTOR_BYTES == SHA256_OUTPUT_LEN as u64;
        let mut damage = Vec::new();
        let kind = if is_snapshot { "snapshot" } else { "database" };
        self.line(kind, &format!("{}, {}", shown(path), readable::size(bytes)));
        match backend::check_file(disk, path) {
            Ok(report) => {
                self.line("  pages", &coverage(&report));
                self.has_uncovered_pages |= report.uncovered_bytes > 0;
                damage = mvcc::describe_damage(&report);
            }
            Err(backend::Error::NotBolt { .. }) if !is_member => bail!(
                "{} is not a database, or its first two pages are destroyed; {EXPECTED}",
                path.display()
            ),
            Err(error) if error.is_damage() => damage.push(error.to_string()),
            Err(error) => return Err(error.into()),
        }
        if !is_snapshot && bytes % SECTOR_BYTES != 0 {
            damage.push("the file ends neither with a page nor with a SHA-256".to_owned());
        } else if is_snapshot && matches_sha256(&*file, bytes).with_context(failed)? {
            self.line("  SHA-256", "matches, so the file is as the member has sent it");
        } else if is_snapshot {
            damage.push("the file does not match the SHA-256 at its end".to_owned());
        }
        let remedy = if is_member {
            "If other members are intact, start this one: it replaces its database with theirs. Otherwise restore a backup."
        } else {
            "Do not restore this file. Use another backup, or save a snapshot from an intact member."
        };
        self.add_damage(&damage, remedy);
        Ok(())
    }

    fn check_log(&mut self, disk: &dyn Disk, dir: &Path) -> Result<()> {
        self.line("log", &shown(dir));
        // The search for the snapshot verifies the records of all segments.
        let start = wal::start_snapshot(disk, dir, |_| true);
        match start.and_then(|start| wal::read(disk, dir, &start)) {
            Ok(_) => self.line("  records", "all match their checksums"),
            Err(error @ (wal::Error::Io { .. } | wal::Error::NotFound { .. })) => {
                return Err(error.into());
            }
            Err(error) => self.add_damage(
                &[error.to_string()],
                "If the other members have a quorum, replace this one with `quorate repair`. Otherwise restore a backup.",
            ),
        }
        Ok(())
    }

    fn add_damage(&mut self, lines: &[String], remedy: &'static str) {
        for line in lines {
            self.line("  damaged", line);
            // The log is checked last, and its remedy replaces the database too.
            self.remedy = Some(remedy);
        }
    }

    fn conclude(&mut self) {
        if let Some(remedy) = self.remedy {
            self.line("next", remedy);
            self.text.push_str("The data is damaged. Nothing was changed.\n");
        } else if self.has_uncovered_pages {
            self.text.push_str("No damage was found, but a changed key or value in a page without a checksum cannot be found.\nTo find one, compare the running members with `quorate migrate verify`.\n");
        } else {
            self.text.push_str("No damage was found.\n");
        }
    }

    fn line(&mut self, label: &str, text: &str) {
        let _ = writeln!(self.text, "{label:<11}{}", printable(text));
    }
}

/// Which share of the intact pages has checksums.
fn coverage(report: &Report) -> String {
    let Report { checked_bytes, uncovered_bytes, .. } = *report;
    let size = readable::size(checked_bytes);
    if checked_bytes == 0 {
        "none is intact".to_owned()
    } else if uncovered_bytes == 0 {
        format!("{size} match their checksums")
    } else if uncovered_bytes == checked_bytes {
        format!(
            "{size} without checksums, as etcd and Quorate before 0.3 write them; only their structure was checked"
        )
    } else {
        // Rounded down, so that only complete coverage is 100%.
        let percent = (checked_bytes - uncovered_bytes) * 100 / checked_bytes;
        format!(
            "{percent}% of {size} match their checksums; the others have none yet, so only their structure was checked"
        )
    }
}

fn matches_sha256(file: &dyn DiskFile, bytes: u64) -> io::Result<bool> {
    let mut expected = [0; SHA256_OUTPUT_LEN];
    let end = bytes - expected.len() as u64;
    file.read_exact_at(&mut expected, end)?;
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; READ_BYTES];
    for offset in (0..end).step_by(READ_BYTES) {
        let part = &mut buffer[..(end - offset).min(READ_BYTES as u64) as usize];
        file.read_exact_at(part, offset)?;
        hash.update(part);
    }
    Ok(hash.finish().as_ref() == expected)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use backend::Backend;
    use testplatform::MemDisk;

    use super::*;
    use crate::recover::tests::{add_accounts, disk_of, flip};

    const DATABASE: &str = "/a/member/snap/db";

    fn member() -> Arc<dyn Disk> {
        let disk: Arc<dyn Disk> = Arc::new(MemDisk::new());
        add_accounts(&disk, &disk_of(&disk, "a", 9, 9));
        disk
    }

    fn run(disk: &Arc<dyn Disk>, path: &str) -> Result<Findings> {
        check(&**disk, &Flags { path: path.into(), wal_dir: None })
    }

    #[track_caller]
    fn assert_finds(disk: &Arc<dyn Disk>, path: &str, is_damaged: bool, text: &str) {
        let findings = run(disk, path).expect("it can be checked");
        assert_eq!(findings.remedy.is_some(), is_damaged, "{}", findings.text);
        assert!(findings.text.contains(text), "{}", findings.text);
    }

    fn write(disk: &Arc<dyn Disk>, path: &str, bytes: &[u8]) {
        let file = disk.open(Path::new(path), OpenMode::Create).expect("a file");
        file.set_len(0).and_then(|()| file.write_all_at(bytes, 0)).expect("written");
    }

    fn snapshot(disk: &Arc<dyn Disk>) -> Vec<u8> {
        let database = platform::read_all(&**disk, Path::new(DATABASE), u64::MAX).expect("a file");
        [&database, ring::digest::digest(&SHA256, &database).as_ref()].concat()
    }

    #[test]
    fn a_damaged_key_is_named_for_each_path_to_its_database() {
        let disk = member();
        let paths = ["/a", "/a/member", "/a/member/snap", DATABASE];
        for path in paths {
            assert_finds(&disk, path, false, "match their checksums");
        }
        flip(&disk, Path::new(DATABASE), b"balance=07");
        for path in paths {
            assert_finds(&disk, path, true, r#"it holds key "account-7" at revision 9"#);
        }
    }

    #[test]
    fn a_damaged_log_is_found() {
        let disk = member();
        let segment = Path::new("/a/member/wal/0000000000000000-0000000000000000.wal");
        flip(&disk, segment, b"http://b:2380");
        assert_finds(&disk, "/a", true, "quorate repair");
    }

    #[test]
    fn a_snapshot_must_match_its_sha256_and_its_page_checksums() {
        let disk = member();
        let intact = snapshot(&disk);
        write(&disk, "/saved", &intact);
        assert_finds(&disk, "/saved", false, "SHA-256  matches");
        flip(&disk, Path::new("/saved"), b"balance=07");
        assert_finds(&disk, "/saved", true, "account-7");
        assert_finds(&disk, "/saved", true, "does not match the SHA-256");
        write(&disk, "/saved", &intact[..intact.len() - 1]);
        assert_finds(&disk, "/saved", true, "ends neither");
        write(&disk, "/saved", &intact[..8192]);
        assert_finds(&disk, "/saved", true, "is truncated");

        // The sender has computed the SHA-256 after the damage.
        flip(&disk, Path::new(DATABASE), b"balance=07");
        write(&disk, "/saved", &snapshot(&disk));
        assert_finds(&disk, "/saved", true, "account-7");
    }

    #[test]
    fn other_files_and_a_running_member_are_not_called_damaged() {
        let disk = member();
        write(&disk, "/empty", b"");
        write(&disk, "/b.db.gz", b"\x1f\x8b\x08");
        write(&disk, "/b.db.gz.enc", b"QUORATE\x01salt");
        write(&disk, "/text", &[b'x'; 5000]);
        let options = backend::Options::default();
        let _running = Backend::open(disk.clone(), Path::new(DATABASE), options).expect("unused");
        for (path, text) in [
            ("/missing", "cannot read /missing"),
            ("/empty", "is empty"),
            ("/b.db.gz", "gunzip < /b.db.gz"),
            ("/b.db.gz.enc", "quorate-backup restore"),
            ("/text", "is not a database"),
            ("/", "contains no member"),
            ("/a/member/wal", "is a WAL directory"),
            ("/a", "in use by a running member"),
            (DATABASE, "in use by a running member"),
        ] {
            let error = run(&disk, path).expect_err("it cannot be checked").to_string();
            assert!(error.contains(text), "{path}: {error}");
        }
    }

    #[test]
    fn pages_without_checksums_are_not_called_verified() {
        let text = |uncovered_bytes| {
            coverage(&Report { checked_bytes: 1000, uncovered_bytes, ..Report::default() })
        };
        assert!(text(1).starts_with("99% of"), "{}", text(1));
        assert!(text(1000).contains("without checksums, as etcd"), "{}", text(1000));
    }
}
