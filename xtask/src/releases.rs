//! The programs of the last release, for the test of an upgrade and the recording of fixtures.
//!
//! It is built from this repository's history, once per user. `target/tools/release-COMMIT` links to
//! its source tree, whose directory `bin` has the programs.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::{Result, git, install, paths, steps};

/// The only release that can be upgraded to this build, as the name of a toolset.
pub(crate) const LATEST: &str = "release-a0263612";

const PROGRAMS: [&str; 3] = ["quorate", "quorate-operator", "quorate-backup"];

/// Builds the release if necessary, and links it in `target/tools`.
pub(crate) fn ensure(name: &str) -> Result<()> {
    let tree = paths::cache()?.join("tools").join(name);
    if !tree.join("bin").is_dir() {
        build(name.trim_start_matches("release-"), &tree)?;
    }
    install::link(&tree, &paths::tools_dir().join(name))
}

fn build(commit: &str, tree: &Path) -> Result<()> {
    let failed = |error| format!("cannot write to {}: {error}", tree.display());
    let archive = tree.join("source.tar");
    let target = tree.join("target");
    let bin = tree.join("bin.unfinished");
    fs::create_dir_all(&bin).map_err(failed)?;
    git::output(&["archive", commit, "--output", &archive.to_string_lossy()]).map_err(|error| {
        format!("{error}; the clone must contain commit {commit}: git fetch --unshallow")
    })?;
    steps::output(Command::new("tar").current_dir(tree).arg("-xf").arg(&archive))?;
    let mut cargo = steps::cargo(&["build", "--bins", "--target-dir"]);
    cargo.arg(&target).current_dir(tree).env("QUORATE_COMMIT", commit);
    // The tests of a release measure no speed, and optimisation takes most of the time of a build.
    for table in ["profile.dev", r#"profile.dev.package."*""#] {
        for setting in ["opt-level=0", "debug=false", "incremental=false"] {
            cargo.arg(format!("--config={table}.{setting}"));
        }
    }
    cargo.args(PROGRAMS.map(|program| format!("--package={program}")));
    steps::step(&format!("build {commit}"), &mut cargo)?;
    for program in PROGRAMS {
        fs::rename(target.join("debug").join(program), bin.join(program)).map_err(failed)?;
    }
    fs::remove_dir_all(target).map_err(failed)?;
    fs::remove_file(archive).map_err(failed)?;
    fs::rename(bin, tree.join("bin")).map_err(failed)
}
