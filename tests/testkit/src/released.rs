//! The files that released versions have written, and their programs. `tests/released/README.md`
//! describes them.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::tools::{tool, workspace};

/// The version of this build.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The minor version that is `count` after that of this build, for tests of upgrades.
pub fn later_version(count: u32) -> String {
    let minor: u32 = env!("CARGO_PKG_VERSION_MINOR").parse().expect("cargo has checked it");
    format!("{}.{}.0", env!("CARGO_PKG_VERSION_MAJOR"), minor + count)
}

/// A released commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release(pub &'static str);

impl Release {
    /// Has neither TLS, nor auth, nor backups.
    pub const FIRST: Self = Self("5da4480");
    /// Has neither an index cache nor migrations.
    pub const SECOND: Self = Self("6400519");
    /// Has no audit log.
    pub const THIRD: Self = Self("b1b9fe91");
    pub const FOURTH: Self = Self("a0263612");
    /// The only release that can be upgraded to this build: an upgrade skips no minor version.
    pub const LATEST: Self = Self::FOURTH;
    pub const ALL: [Self; 4] = [Self::FIRST, Self::SECOND, Self::THIRD, Self::FOURTH];

    /// The version that the programs of the release report.
    pub fn version(self) -> &'static str {
        if self == Self::FOURTH { "0.2.0" } else { "0.1.0" }
    }

    /// Whether tests write the fixtures of this release before they read them. Only the programs of
    /// the latest release are built.
    pub fn is_recorded_now(self) -> bool {
        self == Self::LATEST && std::env::var("QUORATE_RECORD").is_ok_and(|commit| commit == self.0)
    }

    /// The source tree of the release, with its programs in `bin`.
    pub fn tree(self) -> PathBuf {
        let name = format!("release-{}", self.0);
        tool(&name).unwrap_or_else(|| panic!("{name} is missing; run `cargo xtask tools {name}`"))
    }

    /// The path of a program of the release.
    pub fn program(self, name: &str) -> PathBuf {
        self.tree().join("bin").join(name)
    }

    /// A [`Member::launcher`](crate::Member::launcher) that runs the `quorate` of the release.
    pub fn launcher(self) -> Vec<String> {
        let program = self.program("quorate").display().to_string();
        let script = r#"shift; exec "$0" "$@""#;
        ["sh", "-c", script, &program].map(str::to_owned).into()
    }

    fn file(self, name: &str, extension: &str) -> PathBuf {
        workspace().join(format!("tests/released/{}/{name}.{extension}", self.0))
    }

    /// Writes a fixture: the files of a directory, and what a test needs to know about them.
    pub fn record(self, name: &str, dir: &Path, description: &Value) {
        let archive = self.file(name, "tar.gz");
        let parent = archive.parent().expect("a file has a directory");
        std::fs::create_dir_all(parent).expect("the workspace is writable");
        let flags = ["--sparse", "--hole-detection=raw", "--sort=name", "--owner=0", "--group=0"];
        // tar looks for holes only in a file with fewer blocks than its length needs.
        let sparse = tempfile::tempdir().expect("a temporary directory");
        let mut copy = Command::new("cp");
        copy.args(["-a", "--sparse=always"]).arg(dir.join(".")).arg(sparse.path());
        assert!(copy.status().expect("cp is installed").success(), "{copy:?}");
        tar(&archive, sparse.path(), &[&flags[..], &["--create", "."]].concat());
        let text = format!("{description:#}\n");
        std::fs::write(self.file(name, "json"), text).expect("the workspace is writable");
    }

    /// Writes the files of a fixture into a directory.
    pub fn unpack(self, name: &str, dir: &Path) {
        tar(&self.file(name, "tar.gz"), dir, &["--extract", "--no-same-owner"]);
    }

    /// The description of a fixture.
    pub fn description(self, name: &str) -> Value {
        let file = File::open(self.file(name, "json")).expect("the fixture exists");
        serde_json::from_reader(std::io::BufReader::new(file)).expect("the fixture is JSON")
    }

    /// Waits until no other test run uses a fixture, whose members have fixed addresses.
    pub fn lock(self, name: &str) -> File {
        let path = std::env::temp_dir().join(format!("quorate-test-{}-{name}.lock", self.0));
        let file = File::open(&path).or_else(|_| File::create(&path));
        let file = file.expect("the temporary directory is writable");
        file.lock().expect("the file can be locked");
        file
    }
}

fn tar(archive: &Path, dir: &Path, flags: &[&str]) {
    let mut command = Command::new("tar");
    command.arg("--gzip").arg("--file").arg(archive);
    let status = command.arg("--directory").arg(dir).args(flags).status();
    assert!(status.expect("tar is installed").success(), "{command:?}");
}
