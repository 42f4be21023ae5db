//! Prometheus, for the tests of the alerts and the dashboard.
//!
//! A build from its source takes minutes, so Debian's package is unpacked into the cache. This needs no
//! root, and starts no service as an installation would. Programs on `PATH` have precedence.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Result, paths, steps, tools};

/// The name in `cargo xtask tools`.
pub(crate) const NAME: &str = "prometheus";

/// Downloads and unpacks the package in the current directory. The package lists of the system may be
/// missing or old, and only root may update them, so apt gets its own.
const UNPACK: &str = r#"
mkdir -p lists/partial
set -- -qq -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD/lists" -o APT::Sandbox::User="$(id -un)"
# A source that cannot be reached need not be the one with the package.
apt-get "$@" update || true
apt-get "$@" download prometheus
dpkg-deb --extract prometheus_*.deb package
package/usr/bin/prometheus --version > /dev/null
"#;

/// Links the program in `target/tools`.
pub(crate) fn ensure() -> Result<()> {
    let links = paths::tools_dir();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let others = std::env::split_paths(&path).filter(|dir| *dir != links);
    let program = match others.map(|dir| dir.join(NAME)).find(|file| file.is_file()) {
        Some(installed) => installed,
        None => unpacked().map_err(|error| {
            format!("{error}; without apt-get, install Prometheus so that it is on PATH")
        })?,
    };
    tools::link(&program, &links.join(NAME))
}

fn unpacked() -> Result<PathBuf> {
    let program = paths::cache()?.join("tools").join(NAME);
    if program.is_file() {
        return Ok(program);
    }
    let unfinished = program.with_extension(format!("unfinished-{}", std::process::id()));
    create(&unfinished)?;
    let mut shell = Command::new("sh");
    shell.args(["-euc", UNPACK]).current_dir(&unfinished);
    let done = steps::step("unpack prometheus", &mut shell).and_then(|()| {
        fs::rename(unfinished.join("package/usr/bin").join(NAME), &program)
            .map_err(|error| format!("cannot create {}: {error}", program.display()))
    });
    // What remains only takes space.
    let _ = fs::remove_dir_all(&unfinished);
    done.map(|()| program)
}

fn create(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir).map_err(|error| format!("cannot create {}: {error}", dir.display()))
}
