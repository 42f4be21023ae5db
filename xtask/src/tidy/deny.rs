//! Runs cargo-deny, which checks the licences, sources and versions of dependencies (`deny.toml`).
//!
//! Advisories are left out: their database changes, so a commit could fail that passed before.

use std::path::PathBuf;

use crate::{Result, install, steps};

const PROGRAM: &str = "cargo-deny";

/// Returns its findings. If it cannot be installed, that is a problem only if `all_or_fail`.
pub(super) fn check(all_or_fail: bool) -> Option<String> {
    let program = match program() {
        Ok(program) => program,
        Err(reason) => return super::linters::skip(&reason, all_or_fail).pop(),
    };
    let mut deny = steps::in_workspace(program.as_os_str());
    deny.args(["--locked", "check", "licenses", "sources", "bans"]);
    // An exception for a version that is no longer used is an error too.
    deny.arg("--deny=unmatched-skip");
    steps::output(&mut deny).err()
}

/// The program on `PATH`, or else conda-forge's: a build from the source takes minutes.
fn program() -> Result<PathBuf> {
    let installed = || Ok(install::conda(PROGRAM)?.join("bin").join(PROGRAM));
    install::on_path(PROGRAM).map_or_else(installed, Ok).map_err(|error: String| {
        format!("dependencies are not checked: {error}; or run `cargo install --locked {PROGRAM}`")
    })
}
