//! Inserts etcd's failpoints into a copy of its Go source, as etcd's Makefile does.

use std::path::{Path, PathBuf};

use crate::module_copy::{self, go};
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
    let copy = module_copy::create(module, MODULE, folder)?;
    let packages = PACKAGES.iter().map(|package| copy.source.join(package));
    steps::output(go(module, &["tool", "gofail", "enable"]).args(packages))?;
    Ok(copy.modfile)
}
