//! Makes etcd's test framework read the whole output of the programs that it starts.
//!
//! The framework reads from a pseudo-terminal until the first error. If a program exits during a read,
//! Linux can return that error before it has delivered the last output, and a test then misses the
//! message of etcdctl that it expects. A read that begins after the exit gets that output.

use std::path::{Path, PathBuf};

use crate::{Result, module_copy};

const MODULE: &str = "go.etcd.io/etcd/pkg/v3";
const FILE: &str = "expect/expect.go";
const ORIGINAL: &str = "bufio.NewReader(ep.fpty)";
const REPLACEMENT: &str = "bufio.NewReader(rereader{ep.fpty})";

/// The Go code that is appended to [`FILE`].
pub(crate) const READER: &str = "
type rereader struct{ terminal io.Reader }

func (r rereader) Read(buffer []byte) (int, error) {
\tif n, err := r.terminal.Read(buffer); n > 0 || err == nil {
\t\treturn n, nil
\t}
\treturn r.terminal.Read(buffer)
}
";

/// Returns the go.mod for `go build -modfile`. `module` is a directory with a go.mod that requires the
/// framework; `folder` receives the copies.
pub(crate) fn replace_reader(module: &Path, folder: &Path) -> Result<PathBuf> {
    let copy = module_copy::create(module, MODULE, folder)?;
    copy.replace(FILE, ORIGINAL, REPLACEMENT, READER)?;
    Ok(copy.modfile)
}
