//! Inserts etcd's failpoints into its Go source, as etcd's Makefile does.
//!
//! gofail rewrites files, and Go's module cache must not be changed. So the module is copied, and
//! another go.mod replaces the module by the copy:
//!
//! ```text
//! go list -m ──▶ module cache/server ──copy──▶ FOLDER/source ◀── gofail enable
//! go.mod ──copy──▶ FOLDER/go.mod, replace server => FOLDER/source ──▶ go build -modfile
//! ```

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Result, steps};

/// The Go module with the failpoints.
const MODULE: &str = "go.etcd.io/etcd/server/v3";

/// The packages that have failpoints in etcd 3.6.
const PACKAGES: &[&str] = &[
    "etcdserver",
    "etcdserver/api/membership",
    "etcdserver/api/rafthttp",
    "etcdserver/api/v3rpc",
    "lease",
    "lease/leasehttp",
    "storage/backend",
    "storage/mvcc",
    "storage/wal",
];

/// Returns the go.mod for `go build -modfile`. `module` is a directory with a go.mod that has etcd's
/// server and gofail as tools; `folder` receives the copies.
pub(crate) fn enable(module: &Path, folder: &Path) -> Result<PathBuf> {
    let go = |arguments: &[&str]| {
        let mut command = Command::new("go");
        command.current_dir(module).args(arguments);
        command
    };
    // A module has a directory only after it was downloaded.
    steps::output(&mut go(&["mod", "download", MODULE]))?;
    let original = steps::output(&mut go(&["list", "-m", "-f", "{{.Dir}}", MODULE]))?;
    let source = folder.join("source");
    // Files in the module cache are read-only.
    steps::output(
        Command::new("cp").args(["-r", "--no-preserve=mode", original.trim()]).arg(&source),
    )?;
    let packages = PACKAGES.iter().map(|package| source.join(package));
    steps::output(go(&["tool", "gofail", "enable"]).args(packages))?;
    let modfile = folder.join("go.mod");
    steps::output(Command::new("cp").args(["go.mod", "go.sum"]).arg(folder).current_dir(module))?;
    let replace = format!("-replace={MODULE}={}", source.display());
    steps::output(go(&["mod", "edit", &replace]).arg(&modfile))?;
    Ok(modfile)
}
