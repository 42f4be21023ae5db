//! Queries of the workspace's git repository.

use std::process::Command;
use std::time::{Duration, SystemTime};

use crate::{Result, paths, steps};

/// The files of the working tree that differ from a commit: changed, deleted, and new ones that git
/// does not ignore. A renamed file is listed with both names.
pub(crate) fn changed_since(commit: &str) -> Result<Vec<String>> {
    let tracked = git(&["diff", "--name-only", "--no-renames", "-z", commit, "--"])?;
    let new = git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    Ok((tracked + &new).split_terminator('\0').map(str::to_owned).collect())
}

/// When a commit was made; `None` if the repository does not have it.
pub(crate) fn time_of(commit: &str) -> Option<SystemTime> {
    let seconds = git(&["show", "--no-patch", "--format=%ct", commit, "--"]).ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds.trim().parse().ok()?))
}

fn git(arguments: &[&str]) -> Result<String> {
    steps::output(Command::new("git").current_dir(paths::workspace()).args(arguments))
}
