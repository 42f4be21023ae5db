//! The programs and privileges of the machine that the runs use.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::patroni;

/// The arguments of `unshare` for a run.
pub(crate) const NAMESPACES: [&str; 5] = ["--mount", "--net", "--pid", "--fork", "--mount-proc"];

/// Each with its Debian package.
const PROGRAMS: &[(&str, &str)] = &[
    ("cc", "gcc"),
    ("fsfreeze", "util-linux"),
    ("ip", "iproute2"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mount", "mount"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
    ("prlimit", "util-linux"),
    ("unshare", "util-linux"),
];

/// Returns an error that lists all that is missing.
pub(crate) fn check_machine() -> Result<()> {
    let mut missing = Vec::new();
    if !rustix::process::geteuid().is_root() {
        missing.push("root, for namespaces, mounts and control groups".to_owned());
    } else if let Err(error) = run("unshare", NAMESPACES.into_iter().chain(["true"])) {
        missing
            .push(format!("the right to create namespaces, as in a privileged container: {error}"));
    }
    if !Path::new("/dev/loop-control").exists() {
        missing.push("loop devices: modprobe loop".to_owned());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    for (program, package) in PROGRAMS {
        if !std::env::split_paths(&path).any(|folder| folder.join(program).exists()) {
            missing.push(format!("{program} on PATH: apt-get install {package}"));
        }
    }
    let tools = ["etcd", "faultload"].into_iter().chain(patroni::VERSIONS.map(|(_, tool)| tool));
    for tool in tools.filter(|tool| testkit::tool(tool).is_none()) {
        missing.push(format!("{tool}: cargo xtask tools {tool}"));
    }
    ensure!(missing.is_empty(), "the scenarios need\n  {}", missing.join("\n  "));
    Ok(())
}

/// Runs a program that must succeed.
pub(crate) fn run(
    program: &str,
    arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
) -> Result<()> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null());
    let output = command.output().with_context(|| format!("cannot start {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {}", errors.trim());
    Ok(())
}

/// A path as an argument.
pub(crate) fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
