//! Paths of the programs that tests run, and a wrapper around etcdctl.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").components().collect()
}

/// The path of a program that `make tools` builds; `None` if it was not built.
pub fn tool(name: &str) -> Option<PathBuf> {
    let folder = std::env::var_os("QUORATE_TOOLS")
        .map_or_else(|| workspace().join("target/tools"), PathBuf::from);
    let path = folder.join(name);
    path.exists().then_some(path)
}

/// The path of the `quorate` program: `QUORATE_BIN`, which `make test` sets, or the program of the
/// same build.
pub fn quorate() -> PathBuf {
    if let Some(path) = std::env::var_os("QUORATE_BIN") {
        return path.into();
    }
    built("quorate")
}

/// A command for this benchmark of `tests/bench`, which measures [`quorate`].
pub fn bench_etcd(benchmark: &str) -> std::process::Command {
    let mut command = std::process::Command::new(built("bench-etcd"));
    command.arg(benchmark).arg("--program").arg(quorate());
    command
}

/// The program of this package, from the same build as the test.
pub fn built(package: &str) -> PathBuf {
    let here = std::env::current_exe().expect("the path of the test program is known");
    let build = here.ancestors().find(|folder| folder.ends_with("build"));
    let path = build.expect("a test program is below <profile>/build").with_file_name(package);
    assert!(
        path.exists(),
        "{} does not exist; build it with `cargo build -p {package}`",
        path.display()
    );
    path
}

/// Reports that a test was skipped. xtask prints the reasons at its end.
///
/// # Panics With `QUORATE_TESTS=all` outside of xtask, where nothing else would notice.
pub fn report_skipped_test(test: &str, reason: &str) {
    eprintln!("skipped: {test}: {reason}");
    if let Some(path) = std::env::var_os("QUORATE_SKIPPED_FILE") {
        let line = format!("{test}\t{reason}\n");
        std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(path)
            .and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("the file of QUORATE_SKIPPED_FILE is writable");
    } else if std::env::var("QUORATE_TESTS").is_ok_and(|value| value == "all") {
        panic!("QUORATE_TESTS=all is set, but {test} cannot run: {reason}");
    }
}

/// Runs etcdctl against fixed endpoints.
#[derive(Debug, Clone)]
pub struct Etcdctl {
    program: PathBuf,
    endpoints: String,
    flags: Vec<String>,
}

impl Etcdctl {
    /// Returns `None` if etcdctl was not built.
    pub fn new(endpoints: &[String]) -> Option<Self> {
        Some(Self { program: tool("etcdctl")?, endpoints: endpoints.join(","), flags: Vec::new() })
    }

    /// Adds a global flag, for example a certificate.
    #[must_use]
    pub fn flag(mut self, name: &str, value: &str) -> Self {
        self.flags.push(format!("{name}={value}"));
        self
    }

    pub fn run(&self, arguments: &[&str]) -> Output {
        Command::new(&self.program)
            .env("ETCDCTL_ENDPOINTS", &self.endpoints)
            .args(&self.flags)
            .args(arguments)
            .output()
            .expect("etcdctl starts")
    }

    /// Runs a command that must succeed, and returns its output.
    pub fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(
            output.status.success(),
            "etcdctl {arguments:?} failed: {}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a command with `-w json` and parses its output.
    pub fn json(&self, arguments: &[&str]) -> serde_json::Value {
        let mut all = arguments.to_vec();
        all.extend(["-w", "json"]);
        let text = self.ok(&all);
        serde_json::from_str(&text).unwrap_or_else(|error| {
            panic!("etcdctl {all:?} returned invalid JSON ({error}): {text}")
        })
    }
}
