//! Queries of the workspace's git repository.

use std::process::Command;

use crate::{Result, paths, steps};

/// The files of the working tree that differ from a commit: changed, deleted, and new ones that git
/// does not ignore. A renamed file is listed with both names.
pub(crate) fn changed_since(commit: &str) -> Result<Vec<String>> {
    let tracked = output(&["diff", "--name-only", "--no-renames", "-z", commit, "--"])?;
    let new = output(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    Ok((tracked + &new).split_terminator('\0').map(str::to_owned).collect())
}

/// The hash of the checked-out commit; `None` outside of a git work tree.
pub(crate) fn commit() -> Option<String> {
    output(&["rev-parse", "HEAD"]).ok().map(|text| text.trim().to_owned())
}

/// Whether the repository has a commit of this name.
pub(crate) fn has_commit(name: &str) -> bool {
    output(&["rev-parse", "--verify", &format!("{name}^{{commit}}")]).is_ok()
}

/// The standard output of git in the workspace.
pub(crate) fn output(arguments: &[&str]) -> Result<String> {
    steps::output(Command::new("git").current_dir(paths::workspace()).args(arguments))
}
